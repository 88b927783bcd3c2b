"""The proxy that a login's hosted browsers use."""

from collections.abc import Mapping

from ._base import check_name
from ._errors import PSPError
from ._hosted_requests import ask, with_json
from ._retries import Request
from ._sharing.client import Sharing

Proxy = str | Mapping[str, object]
"""A URL that may contain `USER:PASSWORD@`, or Playwright's `{"server": ..., "username": ..., "password": ...}`."""


def proxy_body(proxy: Proxy) -> dict[str, object]:
    if isinstance(proxy, str):
        return {"server": proxy}
    if not isinstance(proxy, Mapping):
        raise PSPError('A proxy must be a URL, or {"server": ..., "username": ..., "password": ...}.')
    return dict(proxy)


async def _server(sharing: Sharing, request: Request) -> str | None:
    server: str | None = (await ask(sharing, request, "server"))["server"]
    return server


def _request(method: str, name: str) -> Request:
    check_name(name)
    return Request(method, name, route="/proxy", waits_for_browser=method != "GET")


async def get_proxy(sharing: Sharing, name: str) -> str | None:
    return await _server(sharing, _request("GET", name))


async def set_proxy(sharing: Sharing, name: str, proxy: Proxy | None) -> str | None:
    if proxy is None:
        return await _server(sharing, _request("DELETE", name))
    return await _server(sharing, with_json(_request("PUT", name), proxy_body(proxy)))


async def check_knows_proxies(sharing: Sharing, name: str) -> None:
    """An older cluster would ignore the proxy of `connect`, and show the site the worker's address."""
    try:
        await get_proxy(sharing, name)
    except PSPError as error:
        if error.status != 404:
            raise
        if error.code != "session_not_found":
            raise PSPError("This cluster is too old for `proxy`: ask its operator to upgrade it.") from None
