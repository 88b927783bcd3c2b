"""Holds a context's refresh requests for the protocol, and knows which document has made each."""

import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from urllib.parse import urljoin
from weakref import WeakKeyDictionary, WeakSet

from ..._browser import done
from ..._errors import PSPError
from ..answers import SiteAnswer, headers_for, portable
from ..driver import Generations, Interceptor, Sent
from ..patterns import endpoint_of, matches
from ..runtime import POLL, Runtime
from ..states import host_of
from ..tokens import SiteRequest
from .routes import HeldRoutes, attempt, unload
from .traffic import frame_of

_SEND_TIMEOUT_MS = 30_000
_NOT_SENT = re.compile(r"ECONNREFUSED|ENOTFOUND|EAI_AGAIN|connect E[A-Z]+|certificate|before secure TLS connection")
"""Failures before a connection existed: the site has seen nothing of the request."""


class _Held:
    """The protocol's `HeldRequest` for a route."""

    def __init__(self, requests: "Requests", route: Any) -> None:
        request = route.request
        self._requests, self._route, self._frame = requests, route, frame_of(request)
        self._document = requests.document_of(self._frame)
        self.generations = dict(self._document)
        self.page_host = host_of(self._frame.url) if self._frame and self._frame.url.startswith("http") else ""
        body = (request.post_data_buffer or b"").decode(errors="replace")
        self.content = SiteRequest(request.url, request.method, {}, body)

    def is_alive(self) -> bool:
        frame = self._frame
        is_gone = frame and (
            frame.is_detached() or frame.page.is_closed() or self._requests.document_of(frame) is not self._document
        )
        return not is_gone and not self._route.request.failure

    def advance(self, site: str, generation: int) -> None:
        self._document[site] = generation

    async def send(self) -> Sent:
        # A kept connection can break just as it is used again, and then the token's fate is unknown.
        headers = {**self.content.headers, "connection": "close", "accept-encoding": "gzip, deflate, br"}
        try:
            response = await done(
                self._route.fetch(headers=headers, max_redirects=0, max_retries=0, timeout=_SEND_TIMEOUT_MS)
            )
            body = await done(response.body())
        except Exception as failure:
            # The error goes no further: its call log has the request's cookies.
            return "not_sent" if _NOT_SENT.search(str(failure).partition("\n")[0]) else "unknown"
        await attempt(response.dispose)
        return portable(self.content.url, response.status, response.headers_array, body)

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        headers = headers_for(answer, self.content.headers.get("origin") if is_own_site else None)
        await attempt(self._route.fulfill, status=answer.status, headers=headers, body=answer.body)

    async def pass_on(self) -> None:
        await attempt(self._route.fallback)

    async def abort(self) -> None:
        await attempt(self._route.abort)

    async def reload(self) -> None:
        async with self._requests.unloaded([self._frame.page] if self._frame else []):
            pass


class Requests:
    def __init__(self, runtime: Runtime, context: Any, interceptor: Interceptor, base_url: str | None) -> None:
        self.reloads = 0
        """How often tabs were loaded again."""
        self.held: HeldRoutes | None = None
        self._runtime, self._context, self._interceptor = runtime, context, interceptor
        self._base_url = base_url or "http://base.invalid"
        self._documents: WeakKeyDictionary[Any, Generations] = WeakKeyDictionary()
        """The generations of each frame's document. A new document has a new dict."""
        self._navigations: dict[Any, Any] = {}
        """The request for each frame's next document. `framenavigated` alone may be a change of the history."""
        self._seen: WeakSet[Any] = WeakSet()
        self._is_paused = False
        context.on("page", self._follow)
        for page in context.pages:
            self._follow(page)
        context.on("request", self._on_request)
        context.on("response", self._on_response)
        for method in ("fetch", "get", "head", "post", "put", "patch", "delete"):
            setattr(context.request, method, partial(self._call_api, getattr(context.request, method)))

    async def intercept(self) -> None:
        """Begins to intercept, once there is a pattern. A route turns the browser's cache off."""
        if self.held or not self._interceptor.patterns():
            return
        handler = self._runtime.expose(self._route)
        await done(self._context.route(lambda url: self._is_paused or self._is_refresh(url), handler))
        self.held = HeldRoutes(self._runtime, self._context, self._is_refresh)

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
        return any(matches(pattern, url) for pattern in self._interceptor.patterns())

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

    def _on_response(self, response: Any) -> None:
        if self._is_refresh(response.url) and response.request not in self._seen:
            self._interceptor.warn(
                f"A request to {endpoint_of(response.url)} was not shared, and may have spent the token. "
                "Unless a route of yours has answered it, a redirect has led there: use `exclusive`."
            )

    def _call_api(self, call: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Routes do not see `context.request`, and Playwright cannot give it a stored answer."""
        target = arguments[0] if arguments else options.get("url") or options.get("url_or_request", "")
        url = urljoin(self._base_url, target if isinstance(target, str) else target.url)
        if self._is_refresh(url):
            raise PSPError(
                f"context.request would spend the refresh token of all agents at {endpoint_of(url)}. "
                'Send this request from a page, as with page.evaluate("fetch(...)"), or use psp.refresh.'
            )
        return call(*arguments, **options)

    async def _route(self, route: Any, request: Any) -> None:
        try:
            if not self._is_refresh(request.url):
                while self._is_paused:
                    await self._runtime.sleep(POLL)
                await done(route.fallback())
                return
            self._seen.add(request)
            if self.held:
                self.held.add(route)
            held = _Held(self, route)
            held.content.headers = await self._headers_of(request)
            await self._interceptor.handle(held)
        except Exception:
            await attempt(route.abort)

    async def _headers_of(self, request: Any) -> dict[str, str]:
        """The headers with the cookies of this moment.

        Without a Cookie header, `route.fetch` would add those of the moment in which it sends, whatever SameSite says.
        Only Chromium shows which cookies it would have sent.
        """
        if self._context.browser and self._context.browser.browser_type.name == "chromium":
            return {"cookie": "", **await done(request.all_headers())}
        cookies = await done(self._context.cookies(request.url))
        return {"cookie": "; ".join(f"{it['name']}={it['value']}" for it in cookies), **request.headers}
