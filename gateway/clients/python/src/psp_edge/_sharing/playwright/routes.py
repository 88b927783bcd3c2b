"""Keeps held requests from escaping. Chromium sends one as it is when its tab closes or its route is removed."""

from collections.abc import Callable
from typing import Any

from ..._browser import done
from ..runtime import Runtime
from .traffic import frame_of

_UNLOAD_TIMEOUT_MS = 10_000


async def attempt(call: Callable[..., Any], *arguments: object, **options: object) -> bool:
    """For calls that fail only because their page is gone. Returns whether the call has worked."""
    try:
        await done(call(*arguments, **options))
    except Exception:
        return False
    return True


async def unload(page: Any) -> None:
    """Ends a tab's document. Its requests end with it, except those with `keepalive`."""
    # Another navigation can overtake the first attempt. It waits for the load: Chromium can lose an earlier `close`.
    for _ in range(2):
        if await attempt(page.goto, "about:blank", timeout=_UNLOAD_TIMEOUT_MS):
            return


class HeldRoutes:
    """Wraps `page.close` and `context.unroute_all`. The routes that the context has at this time stay for good."""

    def __init__(self, runtime: Runtime, context: Any) -> None:
        self._runtime = runtime
        self._by_request: dict[Any, Any] = {}
        context.on("response", lambda response: self._by_request.pop(response.request, None))
        context.on("page", self._guard_close)
        for page in context.pages:
            self._guard_close(page)

        add_route = context.route
        urls: set[object] = set()

        def route(url: object, *rest: object, **options: object) -> Any:
            urls.add(url)
            return add_route(url, *rest, **options)

        async def unroute_all(**_options: object) -> None:
            while urls:
                await done(context.unroute(urls.pop()))

        context.route, context.unroute_all = route, runtime.expose(unroute_all)

    def add(self, route: Any) -> None:
        self._by_request[route.request] = route

    async def abort(self, page: Any = None) -> None:
        """Ends the routes of a tab that is unloaded, or all. Playwright keeps a task for each until then."""
        for request, route in list(self._by_request.items()):
            if page is None or ((frame := frame_of(request)) and frame.page is page):
                self._by_request.pop(request, None)
                await attempt(route.abort)

    def _guard_close(self, page: Any) -> None:
        close = page.close

        async def unload_and_close(**options: object) -> None:
            # Also with no held request: the event of one may be on its way.
            if not options.get("run_before_unload"):
                await unload(page)
            await self.abort(page)
            await done(close(**options))

        page.close = self._runtime.expose(unload_and_close)
