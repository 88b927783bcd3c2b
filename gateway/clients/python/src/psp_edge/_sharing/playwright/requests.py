"""Holds a context's refresh requests for the protocol, and knows which document has made each."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any
from urllib.parse import urljoin
from weakref import WeakKeyDictionary, WeakSet

from ..._browser import done
from ..._errors import PSPError
from ..answers import SiteAnswer, headers_for
from ..driver import Generations, Interceptor, Sent
from ..patterns import endpoint_of, matches
from ..reasons import redacted
from ..runtime import POLL, Runtime
from ..states import host_of
from .exchanges import Unshared, content_of, send
from .guard import guard_script, unpadded
from .routes import HeldRoutes, attempt, unload
from .traffic import frame_of, page_host_of


class _Held:
    """The protocol's `HeldRequest` for a route."""

    def __init__(self, runtime: Runtime, requests: "Requests", route: Any) -> None:
        request = route.request
        self._runtime, self._requests, self._route, self._frame = runtime, requests, route, frame_of(request)
        self._document = requests.document_of(self._frame)
        self.generations = dict(self._document)
        self.page_host, self.content = page_host_of(request), content_of(request)

    def is_alive(self) -> bool:
        frame = self._frame
        is_gone = frame and (
            frame.is_detached() or frame.page.is_closed() or self._requests.document_of(frame) is not self._document
        )
        return not is_gone and not self._route.request.failure

    def advance(self, site: str, generation: int) -> None:
        self._document[site] = generation

    async def send(self) -> Sent:
        return await send(self._runtime, self._route, self.content)

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        headers = headers_for(answer, self.content.headers.get("origin") if is_own_site else None)
        fulfill = partial(self._route.fulfill, status=answer.status, headers=headers, body=answer.body)
        await attempt(self._runtime.bounded, fulfill)

    async def pass_on(self) -> None:
        await attempt(self._route.fallback, headers=unpadded(self._route.request.headers))

    async def abort(self) -> None:
        await attempt(self._runtime.bounded, self._route.abort)

    async def reload(self) -> None:
        async with self._requests.unloaded([self._frame.page] if self._frame else []):
            pass


class Requests:
    def __init__(self, runtime: Runtime, context: Any, interceptor: Interceptor, base_url: str | None) -> None:
        self.reloads = 0
        """How often tabs were loaded again."""
        self.held: HeldRoutes | None = None
        self._runtime, self._context, self._interceptor = runtime, context, interceptor
        self._is_chromium = bool(context.browser and context.browser.browser_type.name == "chromium")
        self._base_url = base_url or "http://base.invalid"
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
        for method in ("fetch", "get", "head", "post", "put", "patch", "delete"):
            setattr(context.request, method, partial(self._call_api, getattr(context.request, method)))

    async def intercept(self) -> None:
        """Begins to intercept, once a pattern is known or expected. A route turns the browser's cache off."""
        runtime, context = self._runtime, self._context
        added = [it for it in self._interceptor.patterns() if it not in self._guarded]
        self._guarded.update(added)
        if added or not self.held:
            self._is_expecting = self._interceptor.expects_pattern()
        if not self.held and (added or self._is_expecting):
            add_route = partial(context.route, self._is_held, runtime.expose(self._route))
            self.held = HeldRoutes(runtime, context, self._is_refresh)
            await runtime.bounded(add_route)
        if added:
            script = guard_script(added, pads=self._is_chromium)
            await runtime.bounded(partial(context.add_init_script, script))
            # A frame may be waiting for the request that has led here.
            for frame in [frame for page in context.pages for frame in page.frames]:
                runtime.spawn(partial(attempt, frame.evaluate, script))

    @asynccontextmanager
    async def unloaded(self, pages: list[Any]) -> AsyncIterator[None]:
        """Unloads tabs for a block, and loads them again.

        A page can write its old tokens while it unloads, so that comes first. Requests wait meanwhile: they would find
        half a login.
        """
        urls = {page: self._next_url(page) or page.url for page in pages}
        self._is_paused = True
        self.reloads += 1
        try:
            for page in pages:
                await unload(page)
            yield
        finally:
            self._is_paused = False
        for page, url in urls.items():
            # The work may have sent the tab elsewhere. The load is not awaited, because it may need a refresh.
            if self._next_url(page) is None:
                self._runtime.spawn(partial(attempt, page.goto, url, wait_until="commit"))

    def document_of(self, frame: Any) -> Generations:
        generations = self._interceptor.generations()
        return self._documents.setdefault(frame, generations) if frame else generations

    def _next_url(self, page: Any) -> str | None:
        request = self._navigations.get(page.main_frame)
        return request.url if request and not request.failure else None

    def _is_refresh(self, url: str) -> bool:
        return any(matches(pattern, url) for pattern in self._guarded.union(self._interceptor.patterns()))

    def _is_held(self, url: str) -> bool:
        return self._is_expecting or self._is_paused or self._is_refresh(url)

    def _follow(self, page: Any) -> None:
        for frame in page.frames:
            self.document_of(frame)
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
        if not self.held or request.redirected_from:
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
            if not self._is_refresh(request.url):
                await self._learn(request)
            if not self._guarded.issuperset(self._interceptor.patterns()):
                self._runtime.spawn(partial(attempt, self.intercept))
            is_mocked = self.held and request in self.held.mocked
            if self._is_refresh(request.url) and request not in self._seen and not is_mocked:
                self._seen.add(request)
                await self._interceptor.contain(Unshared(self._runtime, request))

    def _call_api(self, call: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Routes do not see `context.request`, and Playwright cannot give it a stored answer."""
        target = arguments[0] if arguments else options.get("url") or options.get("url_or_request", "")
        url = urljoin(self._base_url, target if isinstance(target, str) else target.url)
        if self._is_refresh(url):
            raise PSPError(
                f"context.request would spend the refresh token of all agents at {redacted(url)}. "
                'Send this request from a page, as with page.evaluate("fetch(...)"), or use psp.refresh.'
            )
        return call(*arguments, **options)

    async def _route(self, route: Any, request: Any) -> None:
        try:
            # The document may change during any wait.
            held = _Held(self._runtime, self, route)
            if not self._is_refresh(request.url):
                await self._learn(request)
                await self.intercept()
            if not self._is_refresh(request.url):
                while self._is_paused:
                    await self._runtime.sleep(POLL)
                await done(route.fallback())
                return
            self._seen.add(request)
            if self.held:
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
