"""Runs the user's `check` and `login`. A page that is still loading or refreshing is not taken for logged out."""

import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from ..._browser import capture
from ..._errors import PSPError
from ..._session_storage import mirror
from ..._tabs import done, origins_of
from ..driver import NewLogin
from ..options import UseOptions
from ..patterns import matches
from ..reasons import redacted
from ..runtime import Runtime
from ..states import host_of, unique
from .guard import guard_script
from .routes import attempt
from .traffic import Traffic, frame_of

_RECHECK_QUIET = (0.1, 0.3, 0.7)
"""After each false `check`, the page gets so long without a request, and is asked again."""
_RECHECK = 5.0
"""A page may render late without any request, so a false `check` is repeated for at least this long."""
QUIET = 0.15
"""The time in which a page stores an answer or sends its next request."""


def visits_of(source: Any) -> list[str]:
    """Collects the hosts to which the tabs of a page or context are sent."""
    hosts: list[str] = []

    def note(request: Any) -> None:
        frame = frame_of(request)
        if request.is_navigation_request() and not (frame and frame.parent_frame):
            hosts.append(host_of(request.url))

    source.on("request", note)
    return hosts


class Callbacks:
    def __init__(self, runtime: Runtime, options: UseOptions, timeout: float) -> None:
        self.login_page: str | None = None
        """The front page of the site at which `login` has ended."""
        self._runtime, self._options, self._timeout = runtime, options, timeout
        site_url = options.sites[0] if options.sites and origins_of(options.sites[:1]) else None
        self._url = options.url or site_url or options.context.get("base_url")

    async def visit(self, page: Any, guess: str | None) -> None:
        """Opens the page for a callback. If a guessed one fails, the callback may still open its own."""
        address = self._url or guess
        if not address:
            return
        try:
            response = await done(page.goto(address))
        except Exception:
            if self._url:
                raise
            # Chromium's error page would interrupt the callback's own navigation.
            await attempt(page.wait_for_url, re.compile("^chrome-error:"), timeout=1_000)
            return
        if response and (response.status >= 500 or response.status == 429):
            fact = f"{redacted(address)} answered with status {response.status}"
            raise PSPError(f"{fact}, so the login is unknown. Try again later.", code="site_failed")

    async def new_page(self, context: Any) -> Any:
        return await self._runtime.step(context, lambda _target: done(context.new_page()), self._timeout)

    async def close(self, context: Any, close: Callable[..., object], **options: object) -> None:
        """Closes a context or one of its pages, if the browser can."""
        with suppress(PSPError):
            await self._runtime.step(context, lambda _target: attempt(close, **options), self._timeout)

    async def _call(self, name: str, callback: Callable[..., Any], page: Any) -> Any:
        """Runs a callback of the user, and explains a timeout on the blank page."""
        try:
            return await self._runtime.call(callback, page)
        except Exception as error:
            if type(error).__name__ != "TimeoutError" or page.url != "about:blank":
                raise
            raise PSPError(f"`{name}` failed on a blank page: pass `url`, or open a page in it. {error}") from error

    async def passes(self, page: Any, rest: Callable[[float], Awaitable[None]]) -> bool:
        """Asks `check` until it is true or the page has come to rest."""
        check = self._options.check
        end, quiets = time.monotonic() + _RECHECK, [0, *_RECHECK_QUIET]
        while quiets or time.monotonic() < end:
            if not quiets:
                await self._runtime.sleep(QUIET)
            quiet = quiets.pop(0) if quiets else QUIET
            if quiet:
                await rest(quiet)
            result = check is None or await self._call("check", check, page)
            if result is None:
                raise PSPError("`check` returned None: return whether the page is logged in.")
            if callable(result) or hasattr(result, "wait_for"):
                fact = "`check` returned a locator or a function, which is always true"
                raise PSPError(f"{fact}: call it, as in is_visible().")
            if result:
                return True
        return False

    async def log_in(self, context: Any, guess: str | None, patterns: list[str]) -> NewLogin | str:
        """Logs in, in a clean context, and closes it. No other agent has this login yet, so its refreshes go out."""
        traffic, visited = Traffic(self._runtime, context), visits_of(context)
        refreshed: list[str] = []
        blocked: list[Any] = []
        is_sealed = False

        def is_refresh(url: str) -> bool:
            return any(matches(pattern, url) for pattern in patterns)

        async def on_route(route: Any, request: Any) -> None:
            refreshed.append(host_of(request.url))
            if is_sealed:
                traffic.forget(request)
                blocked.append(route)
            else:
                await attempt(route.fallback)

        async def rest(quiet: float) -> None:
            """A navigation or a capture in the middle of a refresh would keep the spent token."""
            end = time.monotonic() + self._timeout
            while time.monotonic() < end:
                await traffic.rest(quiet)
                if not any(is_refresh(request.url) for request in traffic.running):
                    return
            raise PSPError("The site did not answer a refresh during `login`. Try again later.", code="site_failed")

        try:
            await self._runtime.bounded(lambda: mirror(context, everywhere=True))
            if patterns:
                await self._runtime.bounded(lambda: context.add_init_script(guard_script(patterns)))
                await self._runtime.bounded(lambda: context.route(is_refresh, self._runtime.expose(on_route)))
            page = await self.new_page(context)
            await self.visit(page, guess)
            if self._options.login:
                await self._call("login", self._options.login, page)
            await rest(QUIET)
            self.login_page = next(iter(origins_of([page.url])), None)
            if self._options.check:
                # The same tab, because two tabs could each send the token. `check` may navigate, too.
                await self.visit(page, guess or self.login_page)
                await rest(QUIET)
                if not await self.passes(page, rest):
                    return re.sub(r"[?#].*|(?<=//)[^/?#]*@", "", page.url)
            is_sealed = True
            await rest(QUIET)
            read = await self._runtime.step(context, lambda target: capture(target, []), self._timeout)
            return NewLogin(read.state, visited, unique(refreshed))
        finally:
            await self.close(context, context.close)
            for route in blocked:
                await attempt(self._runtime.bounded, route.abort)
