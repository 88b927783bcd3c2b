"""Holds a redirect to the refresh URL before it leaves.

Playwright continues redirects without asking a route, but a CDP session of our own sees them first. It misses frames of
other sites, and a popup's first moments.

Chromium sends all waiting requests when its agent dies. So a second session pads each before it begins to wait.
"""

import base64
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ..._tabs import done
from ..answers import SiteAnswer, headers_for
from ..driver import Sent, UnsharedRequest
from ..patterns import endpoint_of, matches, wildcard_of
from ..runtime import POLL, Runtime
from ..states import empty_state
from ..tokens import SiteRequest, Step, replaced_tokens
from .closed_tabs import ClosedTabs
from .guard import LATE_PADDING, PADDING_HEADER, entries_of, unpadded

_EVENT_TIMEOUT = 30.0
_RETRY_HEADERS = ("set-cookie", "access-control-allow-")
"""A redirect from another origin needs the headers of CORS, too."""
_PREFLIGHTED = [{"resourceType": it} for it in ("XHR", "Fetch", "Ping")]
"""After a preflight, a redirect looks like a new request, but has a known id. So the holder sees all of these."""
_MAX_KNOWN_IDS = 10_000
"""How many of a tab's last request ids are known."""


class Hop:
    """The target of a redirect, while it waits. It is the protocol's `UnsharedRequest`."""

    def __init__(self, runtime: Runtime, page: Any, session: Any, paused: dict[str, Any]) -> None:
        request = paused["request"]
        meant = unpadded(request["headers"])
        headers = {name.lower(): value for name, value in meant.items()}
        self.content = SiteRequest(request["url"], request["method"], headers, request.get("postData", ""))
        self.page, self.page_host, self.has_ended, self.has_left = page, "", False, False
        self.redirected_from: str | None = None
        self.retry_url: str | None = None
        """For a tab's navigation: where it can begin again, with newer cookies."""
        self.sent: UnsharedRequest | None = None
        """Playwright's request, which comes after the hop has left."""
        self._runtime, self._session, self._id = runtime, session, paused["requestId"]
        self._unpadded = entries_of(meant)

    async def outcome(self) -> Sent:
        self.has_left = True
        # Chromium forgets the request of a document that is gone.
        if "Invalid InterceptionId" in await self._end("Fetch.continueRequest", headers=self._unpadded):
            return "not_sent"
        end = time.monotonic() + _EVENT_TIMEOUT
        while not self.sent:
            if time.monotonic() > end:
                return "unknown"
            await self._runtime.sleep(POLL)
        self.redirected_from = self.sent.redirected_from
        return await self.sent.outcome()

    async def pass_on(self) -> None:
        await self._end("Fetch.continueRequest", headers=self._unpadded)

    async def abort(self) -> None:
        await self._end("Fetch.failRequest", errorReason="Aborted")

    def accepts(self, answer: SiteAnswer) -> bool:
        if self.retry_url or self._is_refresh_of_page(answer):
            return True
        return Step(self.content, answer, empty_state()).is_in_cookies

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        """Only the page's own refresh gets the body. Any other request would take it for its result."""
        headers = headers_for(answer, self.content.headers.get("origin") if is_own_site else None)
        lines = [(name, line) for name, value in headers.items() for line in value.split("\n")]
        if self.retry_url or not self._is_refresh_of_page(answer):
            return await self.retry(it for it in lines if it[0].startswith(_RETRY_HEADERS))
        await self._fulfill(answer.status, lines, answer.body)

    async def retry(self, headers: Iterable[tuple[str, str]] = ()) -> None:
        """Without `retry_url`, the hop comes again with the newer cookies, and the site answers it."""
        await self._fulfill(307, [*headers, ("location", self.retry_url or self.content.url)], b"")

    def _is_refresh_of_page(self, answer: SiteAnswer) -> bool:
        """Whether the body has the token. Any request may have it in a header, and the site may put it into the URL."""
        content = self.content
        request = replace(content, url=endpoint_of(content.url), headers={"cookie": content.headers.get("cookie", "")})
        return bool(replaced_tokens(request, answer, empty_state()))

    async def _fulfill(self, status: int, lines: list[tuple[str, str]], body: bytes) -> None:
        headers, text = [{"name": name, "value": value} for name, value in lines], base64.b64encode(body).decode()
        await self._end("Fetch.fulfillRequest", responseCode=status, responseHeaders=headers, body=text)

    async def _end(self, method: str, **details: object) -> str:
        """Returns the browser's error, or an empty string."""
        if not self.has_ended:
            self.has_ended = True
            try:
                await self._runtime.bounded(partial(self._session.send, method, {"requestId": self._id, **details}))
            except Exception as failure:
                return str(failure)
        return ""


class Redirects:
    def __init__(self, runtime: Runtime, context: Any, handle: Callable[[Hop, bool], Awaitable[None]]) -> None:
        self._runtime, self._context, self._handle = runtime, context, handle
        self.closed_tabs = ClosedTabs(runtime, context, self._is_refresh)
        self._sessions: dict[Any, list[Any]] = {}
        self._hops: set[Hop] = set()
        self._patterns: list[str] = []
        context.on("page", lambda page: runtime.spawn(partial(self._enable, page)))
        open_page = context.new_page

        async def new_page(**options: object) -> Any:
            page = await done(open_page(**options))
            await self._enable(page)
            return page

        context.new_page = runtime.expose(new_page)

    def hold(self, patterns: list[str]) -> None:
        self._patterns = patterns
        self._runtime.spawn(partial(self.closed_tabs.watch, patterns))
        # A tab may be waiting for the request that has led here.
        for page in self._context.pages:
            self._runtime.spawn(partial(self._enable, page))

    async def abort(self, page: Any) -> None:
        """Ends the hops of a tab that is about to close. Chromium would send those with `keepalive`."""
        for hop in [it for it in self._hops if it.page is page]:
            await hop.abort()

    def claim(self, request: UnsharedRequest, page: Any) -> bool:
        """Gives a request to the hop that has let it leave. Returns whether there is one."""
        for hop in self._hops:
            if hop.has_left and not hop.sent and hop.page is page and hop.content.url == request.content.url:
                hop.sent = request
                return True
        return False

    async def _enable(self, page: Any) -> None:
        if not self._patterns:
            return
        with suppress(Exception):
            holder, padder = self._sessions.get(page) or await self._attach(page)
            await self.closed_tabs.watch(self._patterns)
            patterns = [{"urlPattern": wildcard_of(it)} for it in self._patterns]
            for session, seen in ((holder, patterns + _PREFLIGHTED), (padder, patterns)):
                await self._runtime.bounded(partial(session.send, "Fetch.enable", {"patterns": seen}))

    def _is_refresh(self, url: str) -> bool:
        return any(matches(pattern, url) for pattern in self._patterns)

    async def _attach(self, page: Any) -> list[Any]:
        """A later session sees a request first."""
        sessions = [await self._attach_holder(page), await self._attach_padder(page)]
        page.on("close", lambda _page: self._sessions.pop(page, None))
        # Of two pairs that attach at once, only the first is enabled.
        return self._sessions.setdefault(page, sessions)

    async def _attach_holder(self, page: Any) -> Any:
        session = await self._runtime.bounded(partial(self._context.new_cdp_session, page))
        target = (await self._runtime.bounded(partial(session.send, "Target.getTargetInfo")))["targetInfo"]
        self.closed_tabs.follow(session, target["targetId"])
        known: deque[str] = deque(maxlen=_MAX_KNOWN_IDS)

        async def decide(paused: dict[str, Any]) -> None:
            is_redirect = "redirectedRequestId" in paused or paused.get("networkId") in known
            if "networkId" in paused:
                known.append(paused["networkId"])
            if not is_redirect or not self._is_refresh(paused["request"]["url"]):
                return await self._continue(session, paused)
            hop = Hop(self._runtime, page, session, paused)
            self._hops.add(hop)
            try:
                await self._handle(
                    hop, paused["resourceType"] == "Document" and paused["frameId"] == target["targetId"]
                )
            except Exception:
                await hop.abort()
            finally:
                self._hops.discard(hop)

        session.on("Fetch.requestPaused", lambda paused: self._runtime.spawn(partial(decide, paused)))
        return session

    async def _attach_padder(self, page: Any) -> Any:
        """A hop or the package's route removes the padding."""
        session = await self._runtime.bounded(partial(self._context.new_cdp_session, page))

        async def pad(paused: dict[str, Any]) -> None:
            url, method, headers = (paused["request"][it] for it in ("url", "method", "headers"))
            if method == "OPTIONS" or PADDING_HEADER in headers or not self._is_refresh(url):
                return await self._continue(session, paused)
            await self._continue(session, paused, headers=[*entries_of(headers), LATE_PADDING])

        session.on("Fetch.requestPaused", lambda paused: self._runtime.spawn(partial(pad, paused)))
        return session

    async def _continue(self, session: Any, paused: dict[str, Any], **changes: object) -> None:
        details = {"requestId": paused["requestId"], **changes}
        with suppress(Exception):
            await self._runtime.bounded(partial(session.send, "Fetch.continueRequest", details))
