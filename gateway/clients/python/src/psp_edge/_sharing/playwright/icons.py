"""Ends Chromium's own requests for `/favicon.ico`, which a site may answer with a new cookie or a refresh.

Playwright reads and writes storage in a hidden tab. That tab's request leaves with the cookies if the tab closes first,
and then only a CDP session of the whole browser sees it. That session cannot tell its context.
"""

from contextlib import suppress
from functools import partial
from typing import Any

from ..runtime import Runtime

_PATTERNS = [{"urlPattern": "*/favicon.ico", "resourceType": "Other"}]
"""A page's own request for that path has another type."""


class Icons:
    def __init__(self, runtime: Runtime, browser: Any, timeout: float) -> None:
        self._runtime, self._browser, self._timeout = runtime, browser, timeout
        self._has_begun = False
        self._session: Any = None

    async def block(self) -> None:
        """It holds for documents that load afterwards. Only Chromium has CDP."""
        if self._has_begun:
            return
        self._has_begun = True
        with suppress(Exception):
            self._session = await self._runtime.bounded(self._browser.new_browser_cdp_session, self._timeout)
            self._session.on("Fetch.requestPaused", self._fail)
            await self._send("Fetch.enable", patterns=_PATTERNS)

    async def close(self) -> None:
        if self._session:
            with suppress(Exception):
                await self._runtime.bounded(self._session.detach, self._timeout)

    def _fail(self, paused: dict[str, Any]) -> None:
        fail = partial(self._send, "Fetch.failRequest", requestId=paused["requestId"], errorReason="Aborted")
        self._runtime.spawn(fail)

    async def _send(self, method: str, **details: object) -> None:
        with suppress(Exception):
            await self._runtime.bounded(partial(self._session.send, method, details), self._timeout)
