"""The protocol's `Driver` for a Playwright browser: one context for the work, and a clean one for each login."""

import functools
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any

from ..._attach import playwright_version
from ..._base import encode
from ..._browser import read_storage
from ..._errors import PSPError
from ..._identity import Identity, context_options, differences, identity_of, read_identity
from ..._losses import lost_on_capture
from ..._restore import replace_cookies, rewrite
from ..._session_storage import folded, mirror
from ..._types import State
from ..driver import Checked, Interceptor, NewLogin
from ..options import UseOptions
from ..runtime import Runtime
from ..states import HostFilter, host_of, is_empty, is_same, part_of, splice
from .callbacks import QUIET, Callbacks, visits_of
from .icons import Icons
from .requests import Requests
from .routes import unload
from .traffic import Traffic

_MAX_CHECKS = 10
"""How often `check` begins again because a restore has replaced its page."""
_BLOCK_WORKERS = "if (self.ServiceWorkerContainer) ServiceWorkerContainer.prototype.register = async () => {};"
"""What `service_workers="block"` does, for a context that exists already."""
_playwright_version = functools.cache(playwright_version)


@dataclass(frozen=True)
class Lent:
    """A browser whose context for the work is made by a test runner."""

    browser: Any
    context: Any

    def new_context(self, **options: object) -> Any:
        return self.browser.new_context(**options)


async def _stay_open(**_options: object) -> None:
    """Work that closes its context would cut off a running refresh, and leave nothing to save."""


class PlaywrightDriver:
    # `open` sets these.
    context: Any = None
    _interceptor: Interceptor
    _requests: Requests
    _traffic: Traffic
    _close: Callable[..., object]

    def __init__(self, runtime: Runtime, browser: Any, options: UseOptions, timeout: float) -> None:
        self._runtime, self._browser, self._options, self._timeout = runtime, browser, options, timeout
        self._callbacks = Callbacks(runtime, options, timeout)
        self._identity: Identity = {}
        """The identity of the stored login."""
        self._is_first = False
        """Whether the work has begun without a login. If it logs in, the context's identity is saved."""
        self._user_agent: str | None = None
        """That of the last navigation. A context does not tell its options."""
        self._icons = Icons(runtime, browser.browser if isinstance(browser, Lent) else browser, timeout)

    @property
    def browser_type(self) -> str:
        return str((self._browser.browser if isinstance(self._browser, Lent) else self._browser).browser_type.name)

    async def open(self, state: State, interceptor: Interceptor) -> None:
        await self._block_icons(interceptor.patterns())
        lent = self._browser.context if isinstance(self._browser, Lent) else None
        self._identity, self._is_first = identity_of(state), is_empty(state)
        if self.context and lent:
            await self.restore(state, lambda _host: True, lambda: None)
            return
        if self.context:
            await self.close()
            await self._requests.close()
        # `rewrite` reads databases back, since Playwright can lose their records.
        is_plain = not lent and not any(it.get("indexedDB") for it in state["origins"])
        context = lent or await self._new_context(folded(state) if is_plain else None)
        self._requests = Requests(self._runtime, context, interceptor, functools.partial(self._new_context, None))
        self.context, self._interceptor, self._traffic = context, interceptor, Traffic(self._runtime, context)
        self._close, context.close = context.close, self._runtime.expose(_stay_open)
        if lent:
            await self._runtime.bounded(lambda: lent.add_init_script(_BLOCK_WORKERS))
        if not is_plain:
            await self._rewrite(state, lambda _host: True)
        await self._runtime.bounded(lambda: mirror(context, everywhere=True))
        context.on("request", self._note_user_agent)
        await self._requests.intercept()

    async def read(self) -> State:
        await self._block_icons(self._interceptor.patterns())
        read = await self._runtime.step(self.context, lambda target: read_storage(target, []), self._timeout)
        for warning in read.warnings + lost_on_capture(encode(read.state), _playwright_version()):
            self._interceptor.warn(warning)
        if not self._options.context.get("user_agent"):
            self._warn_of_mismatch()
        if not self._is_first or is_empty(read.state):
            return read.state
        self._identity = self._identity or await self._runtime.bounded(lambda: read_identity(self.context))
        return {**read.state, "browserContext": self._identity}

    async def restore(self, state: State, has: HostFilter, restored: Callable[[], None]) -> None:
        context, requests = self.context, self._requests
        self._identity = identity_of(state)

        def keeps_storage(present: State) -> bool:
            return is_same(present, {**present, "origins": splice(present, state, has)["origins"]})

        # A navigation that is redirected to the refresh URL can go on with new cookies.
        spares_navigations = any(map(requests.next_url, context.pages)) and keeps_storage(await self.read())

        def must_unload(page: Any) -> bool:
            target = requests.next_url(page)
            urls = [target, *(frame.url for frame in page.frames)]
            is_spared = target and spares_navigations and not requests.is_refresh(target)
            return not is_spared and any(has(host_of(url)) for url in urls if url)

        await requests.intercept()
        async with requests.unloaded(list(filter(must_unload, context.pages))):
            if spares_navigations:
                await self._runtime.bounded(lambda: replace_cookies(context, part_of(state, has)["cookies"], has))
            else:
                await self._rewrite(state, has)
            restored()

    def paused(self) -> AbstractAsyncContextManager[None]:
        return self._requests.unloaded([])

    async def check(self, guess: str | None) -> Checked:
        for _ in range(_MAX_CHECKS):
            reloads = self._requests.reloads
            page = await self._callbacks.new_page(self.context)
            visited = visits_of(page)
            outcome: bool | Exception
            try:
                outcome = await self._check_page(page, guess or self._callbacks.login_page)
            except Exception as error:
                outcome = error
            url = page.url
            await self._interceptor.drain()
            await self._callbacks.close(self.context, page.close)
            if outcome is True or self._requests.reloads == reloads:
                break
        if isinstance(outcome, Exception):
            raise outcome
        if not outcome:
            self._warn_of_mismatch()
        return Checked(outcome, next(iter(visited), None), url)

    async def log_in(self, guess: str | None, patterns: list[str], stored: State) -> NewLogin | str:
        self._identity = identity_of(stored)
        await self._block_icons(patterns)
        return await self._callbacks.log_in(await self._new_context(None), guess, patterns)

    async def unload(self) -> None:
        await self._traffic.rest(0)
        for page in self.context.pages:
            await unload(page)

    async def close(self) -> None:
        await self._callbacks.close(
            self.context, self._close, reason="The shared login has ended: see the result of psp.use."
        )

    async def dispose(self) -> None:
        """Closes the context. pytest-playwright has wrapped the `close` of a lent one, and keeps its artifacts."""
        if self.context:
            self.context.close = self._close
            await self.close()
            await self._requests.close()
        await self._icons.close()

    def _note_user_agent(self, request: Any) -> None:
        if request.is_navigation_request():
            self._user_agent = request.headers.get("user-agent", self._user_agent)

    def _warn_of_mismatch(self) -> None:
        if other := differences(self._identity, {"userAgent": self._user_agent}):
            advice = "If the site compares that, start again without a user agent of your own."
            self._interceptor.warn(f"The login was saved with {other}, unlike this context. {advice}")

    async def _block_icons(self, patterns: list[str]) -> None:
        if self._options.exclusive or patterns:
            await self._icons.block()

    async def _check_page(self, page: Any, guess: str | None) -> bool:
        traffic = Traffic(self._runtime, page)

        async def rest(quiet: float) -> None:
            await self._interceptor.drain()
            await traffic.rest(quiet)

        await self._callbacks.visit(page, guess)
        is_logged_in = await self._callbacks.passes(page, rest)
        if not is_logged_in and not page.url.startswith("http"):
            raise PSPError("`check` returned false without a page of the site: pass `url`, and check that it is up.")
        # The answer to any request may rotate an exclusive agent's cookie.
        if self._options.exclusive:
            await rest(QUIET)
        return is_logged_in

    async def _rewrite(self, state: State, has: HostFilter) -> None:
        await self._runtime.step(self.context, lambda target: rewrite(target.context, state, has), self._timeout)

    async def _new_context(self, state: State | None, **changes: object) -> Any:
        options = context_options(self._identity, self._options.context)
        options |= {**changes, "storage_state": state, "service_workers": "block"}
        return await self._runtime.bounded(lambda: self._browser.new_context(**options), self._timeout)
