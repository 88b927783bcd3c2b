"""Tells when the requests of a page or context have come to rest."""

import time
from typing import Any

from ..runtime import Runtime

_POLL = 0.02
_MAX_WAIT = 5.0
"""A page that polls or streams never rests."""


def frame_of(request: Any) -> Any:
    """The frame of a request; None for the first navigation of a popup."""
    try:
        return request.frame
    except Exception:
        return None


class Traffic:
    """Follows the requests that begin from now on."""

    def __init__(self, runtime: Runtime, source: Any) -> None:
        self._runtime = runtime
        self._running: set[Any] = set()
        self._last_event = time.monotonic()
        source.on("request", self._on_request)
        source.on("response", self._on_response)
        source.on("requestfinished", self._forget)
        source.on("requestfailed", self._forget)

    @property
    def running(self) -> list[Any]:
        return [it for it in self._running if not ((frame := frame_of(it)) and frame.page.is_closed())]

    def next_url(self, page: Any) -> str | None:
        """Where a tab is navigating to."""
        urls = [it.url for it in self.running if it.is_navigation_request() and frame_of(it) is page.main_frame]
        return urls[-1] if urls else None

    def _forget(self, request: Any) -> None:
        if request in self._running:
            self._running.remove(request)
            self._last_event = time.monotonic()

    async def rest(self, quiet: float) -> None:
        """Waits until no request has run for `quiet`, counted from the call at the earliest."""
        start = time.monotonic()
        while time.monotonic() - start < _MAX_WAIT:
            # The wait comes first, because synchronous Playwright delivers events only in it.
            await self._runtime.sleep(_POLL)
            if not self.running and time.monotonic() - max(start, self._last_event) >= quiet:
                return

    def _on_request(self, request: Any) -> None:
        # The requests of a document that is gone may never get their event.
        if request.is_navigation_request():
            self._running = {it for it in self.running if frame_of(it) is not frame_of(request)}
        if request.resource_type in ("document", "script", "fetch", "xhr"):
            self._running.add(request)

    def _on_response(self, response: Any) -> None:
        # A request whose body the page does not read never finishes.
        if response.request.resource_type == "fetch":
            self._forget(response.request)
