"""Keeps held requests from escaping. Chromium sends one as it is when its tab closes or its route is removed."""

import copy
import inspect
from collections.abc import Callable
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from ..._errors import PSPError
from ..._tabs import done
from ..runtime import POLL, Runtime
from .api_requests import ApiRequests
from .redirects import Redirects
from .traffic import frame_of

_UNLOAD_TIMEOUT_MS = 10_000
_unloaded: WeakSet[Any] = WeakSet()


async def attempt(call: Callable[..., Any], *arguments: object, **options: object) -> bool:
    """For calls that fail only because their page is gone. Returns whether the call has worked."""
    try:
        await done(call(*arguments, **options))
    except Exception:
        return False
    return True


def is_unloaded(page: Any) -> bool:
    """Whether a tab has no document since `unload`."""
    return page in _unloaded and page.url == "about:blank"


async def unload(page: Any) -> None:
    """Ends a tab's document. Its requests end with it, except those with `keepalive`."""
    _unloaded.add(page)
    # Another navigation can overtake the first attempt. It waits for the load: Chromium can lose an earlier `close`.
    for _ in range(2):
        if await attempt(page.goto, "about:blank", timeout=_UNLOAD_TIMEOUT_MS):
            return


class _GuardedRoute:
    """A refresh request as the user's handlers get it: they can answer or abort it, but not send it themselves."""

    def __init__(self, runtime: Runtime, route: Any, mocked: WeakSet[Any]) -> None:
        self._route, self._mocked = route, mocked
        self.request, self.abort = route.request, route.abort
        self.continue_ = self.fallback = runtime.expose(self._fall_back)

    def fulfill(self, **options: object) -> Any:
        self._mocked.add(self.request)
        return self._route.fulfill(**options)

    def fetch(self, **_options: object) -> None:
        raise PSPError("route.fetch() would spend the refresh token of all agents: call route.continue_() for it.")

    async def _fall_back(self, *, headers: dict[str, str] | None = None, **options: object) -> None:
        # The browser would keep its cookies, whatever headers the handler gives.
        if headers is not None and (cookie := (await done(self.request.all_headers())).get("cookie")):
            headers = {**headers, "cookie": cookie}
        await done(self._route.fallback(headers=headers, **options))


def _with_fetch(route: Any, fetch: Callable[..., Any]) -> Any:
    """Any other request as the user's handlers get it."""
    given = copy.copy(route)
    given.fetch = fetch
    return given


def _call_handler(handler: Callable[..., Any], route: object, request: object) -> Any:
    """Passes as many arguments as the handler takes, as Playwright does."""
    for arguments in ((route, request), (route,)):
        try:
            inspect.signature(handler).bind(*arguments)
        except (TypeError, ValueError):
            continue
        return handler(*arguments)
    return handler()


class HeldRoutes:
    """Wraps `page.close` and the methods for routes."""

    def __init__(
        self, runtime: Runtime, context: Any, is_refresh: Callable[[str], bool], api: ApiRequests, redirects: Redirects
    ) -> None:
        self.is_active = False
        """Whether the package has its route. Then the routes from before the work stay for good."""
        self._api, self._redirects, self._add_route = api, redirects, context.route
        self._runtime, self._is_refresh = runtime, is_refresh
        self.mocked: WeakSet[Any] = WeakSet()
        """The refresh requests that the user's handlers have answered."""
        calls = self._guard_handlers(context)
        self._by_request: dict[Any, Any] = {}
        context.on("response", lambda response: self._by_request.pop(response.request, None))
        context.on("page", self._guard_page)
        for page in context.pages:
            self._guard_page(page)

        add_route, remove_all = context.route, context.unroute_all
        urls: set[object] = set()

        def route(url: object, *rest: object, **options: object) -> Any:
            urls.add(url)
            return add_route(url, *rest, **options)

        async def unroute_all(*, behavior: str | None = None) -> None:
            if not self.is_active:
                await done(remove_all(behavior=behavior))
                return
            if behavior == "ignoreErrors":
                calls.clear()
            while urls:
                await done(context.unroute(urls.pop()))
            while behavior == "wait" and calls:
                await runtime.sleep(POLL)

        context.route, context.unroute_all = route, runtime.expose(unroute_all)

    async def activate(self, is_held: Callable[[str], bool], handler: Callable[..., Any]) -> None:
        self.is_active = True
        await self._runtime.bounded(lambda: self._add_route(is_held, handler))

    def add(self, route: Any) -> None:
        self._by_request[route.request] = route

    async def abort(self, page: Any = None) -> None:
        """Ends the routes of a tab that is unloaded, or all. Playwright keeps a task for each until then."""
        for request, route in list(self._by_request.items()):
            if page is None or ((frame := frame_of(request)) and frame.page is page):
                self._by_request.pop(request, None)
                await attempt(self._runtime.bounded, route.abort)

    def _guard_handlers(self, owner: Any) -> set[object]:
        """Returns the running calls of handlers. The error of a call that is removed from them is ignored."""
        calls: set[object] = set()
        add, remove = owner.route, owner.unroute
        wrappers: WeakValueDictionary[object, Callable[..., Any]] = WeakValueDictionary()

        def add_guarded(url: object, handler: Callable[..., Any], **options: object) -> Any:
            async def wrapper(route: Any, request: Any) -> None:
                given = (
                    _GuardedRoute(self._runtime, route, self.mocked)
                    if self._is_refresh(request.url)
                    else _with_fetch(route, self._api.fetch_for(request))
                )
                calls.add(call := object())
                try:
                    await done(_call_handler(handler, given, request))
                except Exception:
                    if call in calls:
                        raise
                finally:
                    calls.discard(call)

            return add(url, wrappers.setdefault(handler, self._runtime.expose(wrapper)), **options)

        owner.route = add_guarded
        owner.unroute = lambda url, handler=None: remove(url, wrappers.get(handler, handler))
        return calls

    def _guard_page(self, page: Any) -> None:
        self._guard_handlers(page)
        close = page.close

        async def unload_and_close(**options: object) -> None:
            # Also with no held request: the event of one may be on its way.
            if self.is_active and not options.get("run_before_unload"):
                await unload(page)
            await self.abort(page)
            await self._redirects.abort(page)
            await done(close(**options))

        page.close = self._runtime.expose(unload_and_close)
