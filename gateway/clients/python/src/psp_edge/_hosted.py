"""`connect`: tabs in a browser that the cluster runs."""

import re
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar
from urllib.parse import urlsplit

from ._attach import drive
from ._base import check_name
from ._errors import PSPError
from ._hosted_files import FilePath, Transfer
from ._hosted_playwright import carry_downloads
from ._hosted_requests import ask, with_json, with_name
from ._login_proxy import Proxy, check_knows_proxies, proxy_body
from ._retries import Request
from ._sharing.client import Sharing
from ._tabs import done
from ._types import AsyncBrowser, Browser, Context

_Launched_co = TypeVar("_Launched_co", covariant=True)
T = TypeVar("T")
_HAS_ENDED = (
    "The cluster had already closed your tabs, as it does at the idle limit (`idle_seconds`). "
    "Their downloads are gone, and sites that are not part of the login were not saved."
)


class Chromium(Protocol[_Launched_co]):
    """Playwright's `chromium`, as far as the types need it."""

    def launch(self) -> _Launched_co: ...


@dataclass(frozen=True)
class Captured:
    """What `capture` has saved."""

    cookie_count: int
    origin_count: int


@dataclass(frozen=True)
class HostedDownload:
    """A file that a page has downloaded, and that is still on the worker."""

    id: str
    name: str
    """The file name that the site suggests."""
    bytes: int


@dataclass(frozen=True)
class ConnectOptions:
    """The options of `connect`."""

    url: str | None
    create: bool
    proxy: Proxy | None
    viewport: Mapping[str, object] | None
    locale: str | None
    timezone_id: str | None
    idle_seconds: int | None
    all_sites: bool

    def body(self) -> dict[str, object]:
        fields = {
            "url": self.url,
            "create": self.create or None,
            "proxy": None if self.proxy is None else proxy_body(self.proxy),
            "viewport": self.viewport,
            "locale": self.locale,
            "timezoneId": self.timezone_id,
            "idleSeconds": self.idle_seconds,
            "allSites": self.all_sites or None,
        }
        return {name: value for name, value in fields.items() if value is not None}


class TabGroup:
    """The steps of both clients. It has an address after the first `reconnect`."""

    def __init__(self, sharing: Sharing, name: str, options: ConnectOptions) -> None:
        check_name(name)
        self.id = self.cdp_url = self.live_view_url = ""
        self._sharing, self._name = sharing, name
        # The idempotency key selects the same tabs each time.
        request = Request("POST", name, route="/connect", idempotency_key=str(uuid.uuid4()), waits_for_browser=True)
        self._connect = with_json(request, options.body())
        self._has_proxy = options.proxy is not None
        self._attached: Any = None
        self._is_closed = False

    @asynccontextmanager
    async def open(self, wrap: Callable[["TabGroup"], T]) -> AsyncIterator[T]:
        if self._has_proxy:
            await check_knows_proxies(self._sharing, self._name)
        await self.reconnect()
        try:
            yield wrap(self)
        except BaseException:
            with suppress(PSPError):
                await self.close()
            raise
        await self.close()

    async def reconnect(self) -> None:
        if self._is_closed:
            raise PSPError("This hosted browser is closed: call `connect` again.")
        fields = ("browserId", "browserWSEndpoint", "liveViewUrl")
        body = await ask(self._sharing, self._connect, *fields)
        self.id, self.cdp_url, self.live_view_url = (body[field] for field in fields)
        self._warn(body)

    async def attach(self, chromium: Any, *, is_sync: bool) -> Any:
        if not hasattr(chromium, "connect_over_cdp") or chromium.name != "chromium":
            raise PSPError("`attach` needs `playwright.chromium` itself, not a browser. Other tools take `cdp_url`.")
        if hasattr(chromium, "_sync") != is_sync:
            raise PSPError("Use PSP with Playwright's sync API, and AsyncPSP with its async API.")
        if not (self._attached and self._attached.is_connected()):
            try:
                await self._dial(chromium)
            except PSPError as error:
                if error.status == 404:
                    self._sharing.warn(self._name, [_HAS_ENDED])
                await self.reconnect()
                await self._dial(chromium)
            carry_downloads(self._attached.contexts[0], self.download)
        return self._attached.contexts[0]

    async def upload(self, path: FilePath) -> str:
        return await Transfer(self._sharing, self.id).upload(path)

    async def downloads(self) -> list[HostedDownload]:
        body = await ask(self._sharing, self._request("GET", "/downloads"), "downloads")
        return [HostedDownload(it["id"], it["name"], it["bytes"]) for it in body["downloads"]]

    async def download(self, download_id: str, target: FilePath) -> None:
        await Transfer(self._sharing, self.id).download(download_id, target)

    async def capture(self, *, all_sites: bool) -> Captured:
        request = with_json(self._request("POST", "/capture"), {"allSites": True} if all_sites else {})
        body = await ask(self._sharing, request, "cookieCount", "originCount")
        self._warn(body)
        return Captured(body["cookieCount"], body["originCount"])

    async def close(self) -> None:
        """The cluster also ends Playwright's connection."""
        self._is_closed, self._attached = True, None
        try:
            answer = await self._sharing.runtime.send(self._sharing.cluster, self._request("DELETE"))
        except PSPError as error:
            if error.code != "browser_not_found":
                raise
            self._sharing.warn(self._name, [_HAS_ENDED])
        else:
            self._warn(answer.members())

    def _warn(self, body: dict[str, Any]) -> None:
        warnings = body.get("warnings") or []
        self._sharing.warn(self._name, [with_name(str(warning), self._name) for warning in warnings])

    def _request(self, method: str, below: str = "") -> Request:
        return Request(method, "", api=f"/browsers/{self.id}{below}", waits_for_browser=True)

    async def _dial(self, chromium: Any) -> None:
        timeout = self._sharing.cluster.timeout * 1000
        try:
            self._attached = await done(chromium.connect_over_cdp(self.cdp_url, timeout=timeout))
            return
        except Exception as failure:
            why = re.search(r"(?<= )(E[A-Z]{6,}|Timeout|[45]\d\d|certificate)\b", str(failure))
        # Playwright's error repeats the address, so it must not become the context of this one.
        raise PSPError(
            f"Cannot attach to the hosted browser at {urlsplit(self.cdp_url).netloc} ({why[0] if why else 'refused'}). "
            "Check that proxies in front of the cluster pass WebSockets.",
            code="browser_failed",
            status=int(why[0]) if why and why[0].isdigit() else None,
        )


class _Addresses:
    def __init__(self, group: TabGroup) -> None:
        self._group = group

    @property
    def id(self) -> str:
        """The `browserId` of the HTTP API."""
        return self._group.id

    @property
    def cdp_url(self) -> str:
        """The WebSocket address for any CDP client. It gives access to the whole login, so keep it out of logs."""
        return self._group.cdp_url

    @property
    def live_view_url(self) -> str:
        """The console's page on which signed-in members watch these tabs."""
        return self._group.live_view_url


class HostedBrowser(_Addresses):
    """What the block of `PSP.connect` gets: your tabs in the login's browser. Other agents have their own."""

    def attach(self, chromium: Chromium[Browser[Context]]) -> Context:
        """Connects Playwright, and returns the logged-in context, whose downloads can be saved as usual.

        Call it again after a lost connection.
        """
        context: Context = drive(self._group.attach(chromium, is_sync=True))
        return context

    def reconnect(self) -> None:
        """Renews `cdp_url` through a node that works. If the browser has ended, it starts another, with a new `id`."""
        drive(self._group.reconnect())

    def upload(self, path: FilePath) -> str:
        """Sends a file of at most 256 MiB to the browser, and returns its path there, for a CDP client to attach."""
        return drive(self._group.upload(path))

    def downloads(self) -> list[HostedDownload]:
        """The complete downloads of your tabs, the oldest first. They are deleted with the browser."""
        return drive(self._group.downloads())

    def download(self, id: str, target: FilePath) -> None:
        """Writes a download to the file `target`. It replaces an existing file, but only with a complete one."""
        drive(self._group.download(id, target))

    def capture(self, *, all_sites: bool = False) -> Captured:
        """Saves the login now. A skipped site that has credentials causes a warning.

        Args:
            all_sites: Whether sites that are not the login's own are saved too, from now on.
        """
        return drive(self._group.capture(all_sites=all_sites))


class AsyncHostedBrowser(_Addresses):
    """What the block of `AsyncPSP.connect` gets: your tabs in the login's browser. Other agents have their own."""

    async def attach(self, chromium: Chromium[Awaitable[AsyncBrowser[Context]]]) -> Context:
        """Connects Playwright, and returns the logged-in context, whose downloads can be saved as usual.

        Call it again after a lost connection.
        """
        context: Context = await self._group.attach(chromium, is_sync=False)
        return context

    async def reconnect(self) -> None:
        """Renews `cdp_url` through a node that works. If the browser has ended, it starts another, with a new `id`."""
        await self._group.reconnect()

    async def upload(self, path: FilePath) -> str:
        """Sends a file of at most 256 MiB to the browser, and returns its path there, for a CDP client to attach."""
        return await self._group.upload(path)

    async def downloads(self) -> list[HostedDownload]:
        """The complete downloads of your tabs, the oldest first. They are deleted with the browser."""
        return await self._group.downloads()

    async def download(self, id: str, target: FilePath) -> None:
        """Writes a download to the file `target`. It replaces an existing file, but only with a complete one."""
        await self._group.download(id, target)

    async def capture(self, *, all_sites: bool = False) -> Captured:
        """Saves the login now. A skipped site that has credentials causes a warning.

        Args:
            all_sites: Whether sites that are not the login's own are saved too, from now on.
        """
        return await self._group.capture(all_sites=all_sites)
