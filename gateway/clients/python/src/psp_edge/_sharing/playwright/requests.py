"""Holds a context's refresh requests for the protocol, and knows which document has made each."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ..._tabs import done
from ..answers import SiteAnswer
from ..driver import Generations, Interceptor, Sent, UnsharedRequest
from ..patterns import endpoint_of, matches
from ..runtime import POLL, Runtime
from ..states import host_of
from .api_requests import ApiRequests
from .bare_requests import Opener
from .exchanges import Unshared, content_of
from .guard import PADDING_HEADER, guard_script, unpadded
from .redirects import Hop, Redirects
from .routes import HeldRoutes, attempt, is_unloaded, unload
from .sender import Sender
from .traffic import frame_of, page_host_of

_STALL = 10.0
"""Playwright cannot replace the storage while a navigation waits. After this time, its tab is loaded again, too."""


class _Held:
    """The protocol's `HeldRequest` for a route."""

    def __init__(self, runtime: Runtime, requests: "Requests", route: Any) -> None:
        request = route.request
        self._runtime, self._requests, self._route, self._frame = runtime, requests, route, frame_of(request)
        self._document = requests.document_of(self._frame)
        self.generations = dict(self._document)
        self.page_host, self.content = page_host_of(request), content_of(request)
        self.is_unguarded, self.why_not_sent = False, ""
        self._sender = requests.sender_for(route)
        self.redirect: UnsharedRequest | None = None

    def is_alive(self) -> bool:
        frame = self._frame
        is_gone = frame and (
            frame.is_detached() or frame.page.is_closed() or self._requests.document_of(frame) is not self._document
        )
        return not is_gone and not self._route.request.failure

    def accepts(self, answer: SiteAnswer) -> bool:
        return True

    def advance(self, site: str, generation: int) -> None:
        self._document[site] = generation

    async def send(self) -> Sent:
        sent = await self._sender.send(self.content.headers)
        self.why_not_sent = self._sender.cause
        return sent

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        await self._sender.answer(answer, self.content.headers.get("origin") if is_own_site else None)

    async def pass_on(self) -> None:
        # The response to the cookies from before a restore could end the restored login.
        if await self._requests.await_pause() and not self.is_alive():
            return await self.abort()
        await self._sender.pass_on(self.content.headers)

    async def abort(self) -> None:
        await attempt(self._runtime.bounded, self._route.abort)

    async def reload(self) -> None:
        async with self._requests.unloaded([self._frame.page] if self._frame else []):
            pass

    async def unload(self) -> Callable[[], None]:
        return await self._requests.park(self._frame.page) if self._frame else lambda: None


class _HeldHop:
    """The protocol's `HeldRequest` for the target of a redirect."""

    def __init__(self, requests: "Requests", hop: Hop) -> None:
        self._requests, self._hop, self._loaded = requests, hop, requests.document_of(hop.page.main_frame)
        # A navigation has the context's cookies, and nothing of its tab's document.
        self._document = requests.document_of(None) if hop.retry_url else self._loaded
        self.content, self.page_host, self.generations = hop.content, hop.page_host, dict(self._document)
        self.send, self.answer, self.pass_on, self.abort = hop.outcome, hop.answer, hop.pass_on, hop.abort
        self.accepts, self.is_unguarded, self.why_not_sent = hop.accepts, False, ""
        self.redirect: UnsharedRequest | None = hop

    def is_alive(self) -> bool:
        page = self._hop.page
        return not page.is_closed() and self._requests.document_of(page.main_frame) is self._loaded

    def advance(self, site: str, generation: int) -> None:
        self._document[site] = generation

    async def reload(self) -> None:
        if self._hop.retry_url:
            return await self._hop.retry()
        async with self._requests.unloaded([self._hop.page]):
            pass

    async def unload(self) -> Callable[[], None]:
        return await self._requests.park(self._hop.page)


class Requests:
    def __init__(self, runtime: Runtime, context: Any, interceptor: Interceptor, opener: Opener) -> None:
        self.reloads = 0
        """How often tabs were loaded again."""
        self.redirects = Redirects(runtime, context, self._redirect)
        self.sender_for = partial(Sender, runtime, context, opener)
        self._api = ApiRequests(runtime, context, interceptor, opener)
        self.held = HeldRoutes(runtime, context, self.is_refresh, self._api, self.redirects)
        self._runtime, self._context, self._interceptor = runtime, context, interceptor
        self._is_chromium = bool(context.browser and context.browser.browser_type.name == "chromium")
        self._documents: WeakKeyDictionary[Any, Generations] = WeakKeyDictionary()
        """The generations of each frame's document. A new document has a new dict."""
        self._navigations: dict[Any, Any] = {}
        """The request for each frame's next document. `framenavigated` alone may be a change of the history."""
        self._seen: WeakSet[Any] = WeakSet()
        self._asked: WeakSet[Any] = WeakSet()
        self._guarded: set[str] = set()
        """The patterns that documents have a guard for."""
        self._is_paused = self._is_expecting = False
        context.on("page", self._follow)
        for page in context.pages:
            self._follow(page)
        context.on("request", self._on_request)
        # A route of the user may have sent it.
        context.on("response", self._on_response)

    async def intercept(self) -> None:
        """Begins to intercept, once a pattern is known or expected. A route turns the browser's cache off."""
        runtime, context = self._runtime, self._context
        added = [it for it in self._interceptor.patterns() if it not in self._guarded]
        self._guarded.update(added)
        if added or not self.held.is_active:
            self._is_expecting = self._interceptor.expects_pattern()
        if not self.held.is_active and (added or self._is_expecting):
            await self.held.activate(self._is_held, runtime.expose(self._route))
        if added:
            if self._is_chromium:
                self.redirects.hold(list(self._guarded))
            script = guard_script(added, pads=self._is_chromium)
            await runtime.bounded(partial(context.add_init_script, script))
            # A frame may be waiting for the request that has led here.
            for frame in [frame for page in context.pages for frame in page.frames]:
                runtime.spawn(partial(attempt, frame.evaluate, script))
            for worker in [worker for page in context.pages for worker in page.workers]:
                self._guard_worker(worker, added)

    @asynccontextmanager
    async def unloaded(self, pages: list[Any]) -> AsyncIterator[None]:
        """Unloads tabs for a block, and loads them again.

        A page can write its old tokens while it unloads, so that comes first. Requests wait meanwhile: they would find
        half a login.
        """
        urls = {page: self.next_url(page) or page.url for page in pages}
        stall_at, is_watching = time.monotonic() + _STALL, True

        async def leave_late() -> None:
            nonlocal is_watching
            while time.monotonic() < stall_at:
                await self._runtime.sleep(POLL)
            for page in self._context.pages:
                if stall_at and (url := self.next_url(page)):
                    urls[page] = url
                    await unload(page)
            is_watching = False

        self._runtime.spawn(leave_late)
        self._is_paused = True
        self.reloads += 1
        try:
            for page in pages:
                await unload(page)
            yield
        finally:
            self._is_paused, stall_at = False, 0
        while is_watching:
            await self._runtime.sleep(POLL)
        for page, url in urls.items():
            self._load(page, url)

    async def park(self, page: Any) -> Callable[[], None]:
        """Unloads a tab, and returns the function that loads it again."""
        url = self.next_url(page) or page.url
        await unload(page)
        return lambda: self._load(page, url) if is_unloaded(page) else None

    async def close(self) -> None:
        """Ends what outlasts the context."""
        await self.held.abort()
        await self.redirects.closed_tabs.close()
        await self._api.bare.close()

    def document_of(self, frame: Any) -> Generations:
        generations = self._interceptor.generations()
        return self._documents.setdefault(frame, generations) if frame else generations

    def next_url(self, page: Any) -> str | None:
        """Where a tab is navigating."""
        request = self._navigations.get(page.main_frame)
        return request.url if request and not request.failure else None

    def is_refresh(self, url: str) -> bool:
        return any(matches(pattern, url) for pattern in self._guarded.union(self._interceptor.patterns()))

    def _load(self, page: Any, url: str) -> None:
        """The work may have sent the tab elsewhere. The load is not awaited, because it may need a refresh."""
        if self.next_url(page) is None:
            self._runtime.spawn(partial(attempt, page.goto, url, wait_until="commit"))

    def _is_held(self, url: str) -> bool:
        return self._is_expecting or self._is_paused or self.is_refresh(url)

    def _follow(self, page: Any) -> None:
        for frame in page.frames:
            self.document_of(frame)
        page.on("worker", lambda worker: self._guard_worker(worker, list(self._guarded)))
        page.on("frameattached", self.document_of)
        page.on("framenavigated", self._on_navigated)

    def _on_navigated(self, frame: Any) -> None:
        request = self._navigations.get(frame)
        is_requested = request and not request.failure and endpoint_of(request.url) == endpoint_of(frame.url)
        if is_requested:
            del self._navigations[frame]
        if is_requested or frame.url == "about:blank":
            self._documents[frame] = self._interceptor.generations()

    def _on_request(self, request: Any) -> None:
        if request.is_navigation_request() and (frame := frame_of(request)):
            for gone in [it for it in self._navigations if it.is_detached() or it.page.is_closed()]:
                del self._navigations[gone]
            self._navigations[frame] = request
        # No route sees the target of a redirect.
        if not self.held.is_active or request.redirected_from:
            self._runtime.spawn(partial(self._watch, request))

    def _on_response(self, response: Any) -> None:
        self._runtime.spawn(partial(self._watch, response.request))

    async def _learn(self, request: Any) -> None:
        if request not in self._asked:
            self._asked.add(request)
            await self._interceptor.learn(request.method, [host_of(request.url), page_host_of(request)])

    async def _watch(self, request: Any) -> None:
        """Follows a request that the package's route may have missed."""
        with suppress(Exception):
            if not self.is_refresh(request.url):
                await self._learn(request)
            if not self._guarded.issuperset(self._interceptor.patterns()):
                self._runtime.spawn(partial(attempt, self.intercept))
            is_mocked = request in self.held.mocked
            if self.is_refresh(request.url) and request not in self._seen and not is_mocked:
                self._seen.add(request)
                sent, frame = Unshared(self._runtime, request), frame_of(request)
                if not self.redirects.claim(sent, frame and frame.page):
                    await self._interceptor.contain(sent)

    def _guard_worker(self, worker: Any, patterns: list[str]) -> None:
        """A worker has no script that runs before its own, so its first request may lack the guard."""
        if patterns and self._is_chromium:
            self._runtime.spawn(partial(attempt, worker.evaluate, guard_script(patterns, pads=True)))

    async def _redirect(self, hop: Hop, is_navigation: bool) -> None:
        # A beacon has outlived its document, and the last save may be over.
        if not is_navigation and is_unloaded(hop.page):
            return await hop.abort()
        if is_navigation:
            previous = self._navigations.get(hop.page.main_frame)
            hop.retry_url = previous.url if previous and previous.method == hop.content.method else hop.content.url
        elif hop.page.url.startswith("http"):
            hop.page_host = host_of(hop.page.url)
        held = _HeldHop(self, hop)
        await self._interceptor.handle(held)
        if is_navigation:
            return await hop.retry()
        # An error could make the page log out.
        if not hop.has_ended and held.is_alive():
            await unload(hop.page)
        await hop.abort()

    async def await_pause(self) -> bool:
        """Waits while the storage is replaced, and returns whether it had to."""
        was_paused = self._is_paused
        while self._is_paused:
            await self._runtime.sleep(POLL)
        return was_paused

    async def _route(self, route: Any, request: Any) -> None:
        try:
            # The document may change during any wait.
            held = _Held(self._runtime, self, route)
            held.is_unguarded = self.is_refresh(request.url) and PADDING_HEADER not in request.headers
            if not self.is_refresh(request.url):
                await self._learn(request)
                await self.intercept()
            if not self.is_refresh(request.url):
                await self.await_pause()
                await done(route.fallback())
                return
            self._seen.add(request)
            self.held.add(route)
            held.content.headers = unpadded(await self._runtime.bounded(partial(self._headers_of, request)))
            await self._interceptor.handle(held)
        except Exception:
            await attempt(route.abort)

    async def _headers_of(self, request: Any) -> dict[str, str]:
        """The headers with the cookies of this moment.

        Without a Cookie header, `route.fetch` would add those of the moment in which it sends, whatever SameSite says.
        Only Chromium shows which cookies it would have sent.
        """
        if self._is_chromium:
            return {"cookie": "", **await done(request.all_headers())}
        cookies = await done(self._context.cookies(request.url))
        return {"cookie": "; ".join(f"{it['name']}={it['value']}" for it in cookies), **request.headers}
