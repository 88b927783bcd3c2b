"""Gets the site's answer to a refresh request: by sending a held one, or from a browser that has sent it by itself."""

import re
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urljoin

from ..._tabs import origins_of
from ..answers import portable
from ..driver import Sent
from ..runtime import POLL, Runtime
from ..states import empty_state
from ..tokens import SiteRequest, Step
from .routes import attempt
from .traffic import page_host_of

_SEND_TIMEOUT = 30.0
_BODY_TIMEOUT = 5.0
"""Playwright never gets a body that the page does not read."""
_MAX_REDIRECTS = 3
_NOT_SENT = re.compile(r"ECONNREFUSED|ENOTFOUND|EAI_AGAIN|connect E[A-Z]+|certificate|before secure TLS connection")
"""Failures before a connection existed: the site has seen nothing of the request."""


def content_of(request: Any) -> SiteRequest:
    """It lacks the cookies."""
    body = (request.post_data_buffer or b"").decode(errors="replace")
    return SiteRequest(request.url, request.method, request.headers, body)


async def send(runtime: Runtime, route: Any, content: SiteRequest) -> Sent:
    """It follows only a redirect that passes the request on unprocessed, within its origin."""
    # A kept connection can break just as it is used again, and then the token's fate is unknown.
    headers = {**content.headers, "connection": "close", "accept-encoding": "gzip, deflate, br"}
    fetch = partial(route.fetch, max_redirects=0, max_retries=0, timeout=_SEND_TIMEOUT * 1000)
    url = content.url
    try:
        for _ in range(_MAX_REDIRECTS + 1):
            response = await runtime.bounded(partial(fetch, url=url, headers=headers), 2 * _SEND_TIMEOUT)
            body = await runtime.bounded(response.body)
            await attempt(runtime.bounded, response.dispose)
            location = response.headers.get("location")
            if response.status not in (307, 308) or not location or "set-cookie" in response.headers:
                break
            url = urljoin(url, location)
            if origins_of([url]) != origins_of([content.url]) or "\\" in url:
                break
            # Playwright adds the cookies of the new path.
            headers.pop("cookie", None)
    except Exception as failure:
        # The error goes no further: its call log has the request's cookies.
        return "not_sent" if _NOT_SENT.search(str(failure).partition("\n")[0]) else "unknown"
    return portable(content.url, response.status, response.headers_array, body)


class Unshared:
    """The protocol's `UnsharedRequest`. The answer is read at once, because it goes with its document."""

    def __init__(self, runtime: Runtime, request: Any) -> None:
        self.content, self.page_host = content_of(request), page_host_of(request)
        self.redirected_from: str | None = request.redirected_from.url if request.redirected_from else None
        self._runtime, self._request = runtime, request
        self._sent: Sent = "unknown"
        self._has_ended = False
        runtime.spawn(self._follow)

    async def outcome(self) -> Sent:
        while not self._has_ended:
            await self._runtime.sleep(POLL)
        return self._sent

    async def _follow(self) -> None:
        try:
            with suppress(Exception):
                self._sent = await self._read()
        finally:
            self._has_ended = True

    async def _read(self) -> Sent:
        bounded = self._runtime.bounded
        response = await bounded(self._request.response)
        if not response:
            return "unknown"
        # A route has answered it.
        if not self.redirected_from and not await bounded(response.server_addr):
            return "not_sent"
        body = b"" if response.status >= 300 or response.status == 204 else None
        if body is None:
            with suppress(Exception):
                body = await bounded(response.body, _BODY_TIMEOUT)
        self.content.headers = await bounded(self._request.all_headers)
        answer = portable(self.content.url, response.status, await bounded(response.headers_array), body or b"")
        return "unknown" if body is None and not Step(self.content, answer, empty_state()).is_in_cookies else answer
