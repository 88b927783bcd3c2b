"""Gets the site's answer to a refresh request from a browser that has sent it by itself."""

from contextlib import suppress
from typing import Any

from ..answers import portable
from ..driver import Sent
from ..runtime import POLL, Runtime
from ..states import empty_state
from ..tokens import SiteRequest, Step
from .traffic import page_host_of

_BODY_TIMEOUT = 5.0
"""Playwright never gets a body that the page does not read."""


def content_of(request: Any) -> SiteRequest:
    """It lacks the cookies."""
    body = (request.post_data_buffer or b"").decode(errors="replace")
    return SiteRequest(request.url, request.method, request.headers, body)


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
