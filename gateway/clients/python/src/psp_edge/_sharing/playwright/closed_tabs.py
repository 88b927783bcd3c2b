"""Ends a redirect to the refresh URL whose tab is closed.

A beacon or a `keepalive` request outlives its tab, and the tab's CDP sessions and routes. A session of the whole
browser still sees it, after all others.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from ..patterns import wildcard_of
from ..queue import Queue
from ..runtime import Runtime
from .guard import LATE_PADDING, entries_of, unpadded

_TYPES = ("Ping", "XHR", "Fetch")
"""The types of requests that can outlive their tab."""


class ClosedTabs:
    def __init__(self, runtime: Runtime, context: Any, is_refresh: Callable[[str], bool]) -> None:
        self._runtime, self._context, self._is_refresh = runtime, context, is_refresh
        self._tabs: dict[str, Any] = {}
        """The session of each frame's tab, by frame id. Other frames belong to other contexts."""
        self._queue = Queue(runtime)
        self._session: Any = None
        self._globs: list[str] = []
        self._is_closed = False

    async def watch(self, globs: list[str]) -> None:
        """It holds for documents that load afterwards, and for tabs whose session begins to intercept afterwards."""
        async with self._queue.turn():
            if self._is_closed or globs == self._globs:
                return
            self._globs = globs
            patterns = [{"urlPattern": wildcard_of(glob), "resourceType": it} for glob in globs for it in _TYPES]
            with suppress(Exception):
                if not self._session:
                    self._session = await self._runtime.bounded(self._context.browser.new_browser_cdp_session)
                    self._session.on("Fetch.requestPaused", lambda it: self._runtime.spawn(partial(self._decide, it)))
                await self._send(self._session, "Fetch.enable", patterns=patterns)

    def follow(self, tab: Any, main_frame_id: str) -> None:
        """Notes the frames of a tab. A tab that navigates answers only afterwards, so nothing waits for that."""

        async def add_present() -> None:
            with suppress(Exception):
                await self._send(tab, "Page.enable")
                trees = [(await self._send(tab, "Page.getFrameTree"))["frameTree"]]
                while trees:
                    tree = trees.pop()
                    self._tabs[tree["frame"]["id"]] = tab
                    trees += tree.get("childFrames", [])

        self._tabs[main_frame_id] = tab
        tab.on("Page.frameAttached", lambda frame: self._tabs.update({frame["frameId"]: tab}))
        self._runtime.spawn(add_present)

    async def close(self) -> None:
        """The session would hold the requests of other contexts."""
        async with self._queue.turn():
            self._is_closed = True
            if self._session:
                with suppress(Exception):
                    await self._runtime.bounded(self._session.detach)

    async def _decide(self, paused: dict[str, Any]) -> None:
        request, details = paused["request"], {"requestId": paused["requestId"]}
        tab = self._tabs.get(paused["frameId"]) if self._is_refresh(request["url"]) else None
        # After a preflight, a redirect begins as a new request. If no hop has held it, it still has its padding.
        if tab and LATE_PADDING["name"] in request["headers"]:
            details["headers"] = entries_of(unpadded(request["headers"]))
        with suppress(Exception):
            if tab is None or await self._is_open(tab):
                await self._send(self._session, "Fetch.continueRequest", **details)
            else:
                await self._send(
                    self._session, "Fetch.failRequest", requestId=paused["requestId"], errorReason="Aborted"
                )

    async def _is_open(self, tab: Any) -> bool:
        """The tab's `close` event may come later than its request."""
        try:
            await self._send(tab, "Target.getTargetInfo")
        except Exception:
            return False
        return True

    async def _send(self, session: Any, method: str, **details: object) -> Any:
        return await self._runtime.bounded(partial(session.send, method, details))
