"""Runs the user's `check` and `login`. A page that is still loading or refreshing is not taken for logged out."""

import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from ..._browser import capture
from ..._errors import PSPError
from ..._tabs import ask, attempt, done, origins_of, unload
from ..options import UseOptions
from ..patterns import endpoint_of
from ..runtime import Runtime
from ..states import host_of
from .traffic import Traffic, frame_of

_RECHECK_QUIET = (0.1, 0.3, 0.7)
"""After each false `check`, the page gets so long without a request, and is asked again."""
_RECHECK = 5.0
"""A page may render late without any request, so a false `check` is repeated for at least this long."""
QUIET = 0.15
"""The time in which a page stores an answer or sends its next request."""
_FRAME_TIMEOUT_MS = 1_000
_READ_FRAME = """() => ({ origin: location.origin,
  localStorage: Object.entries(localStorage).map(([name, value]) => ({ name, value })) })"""


def _redacted(url: str) -> str:
    """A URL for a message. Its user, parameters and fragment may be secret."""
    return re.sub(r"(?s)(?<=//)[^/?#]*@|[;?#].*", "", url)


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
            fact = f"{_redacted(address)} answered with status {response.status}"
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

    async def log_in(self, context: Any, guess: str | None) -> dict[str, object]:
        """Logs in, in a clean context. No other agent has this login yet, so its refreshes go out as they are."""
        traffic, visited = Traffic(self._runtime, context), visits_of(context)
        requested: dict[str, None] = {}
        uses_proofs = False

        def note(request: Any) -> None:
            nonlocal uses_proofs
            uses_proofs |= "dpop" in request.headers
            if request.resource_type in ("document", "fetch", "xhr"):
                requested[endpoint_of(request.url)] = None

        context.on("request", note)
        page = await self.new_page(context)
        await self.visit(page, guess)
        if self._options.login:
            await self._call("login", self._options.login, page)
        # A navigation or a capture in the middle of a refresh would keep the spent token.
        await traffic.rest(QUIET)
        self.login_page = next(iter(origins_of([page.url])), None)
        if self._options.check:
            # The same tab, because two tabs could each send the token. `check` may navigate, too.
            await self.visit(page, guess or self.login_page)
            await traffic.rest(QUIET)
            if not await self.passes(page, traffic.rest):
                return {"failedAt": _redacted(page.url)}
        await traffic.rest(QUIET)
        frames = [it for tab in context.pages for it in tab.frames if it.parent_frame and origins_of([it.url])]
        framed = [found for frame in frames if (found := await ask(frame, _READ_FRAME, _FRAME_TIMEOUT_MS))]
        # A page that goes on running could spend the token that is saved.
        for tab in context.pages:
            await unload(tab)
        read = await self._runtime.step(context, lambda target: capture(target, []), self._timeout)
        seen = {"visited": visited, "requested": list(requested), "framed": framed, "usesProofs": uses_proofs}
        return {"state": read.state, **seen}
