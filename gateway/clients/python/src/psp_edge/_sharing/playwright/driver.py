"""The `Driver` of `js/src/sharing/driver.ts`: one context for the work, and a clean one for each login."""

from collections.abc import Callable
from contextlib import nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from ..._base import encode, format_version
from ..._browser import read_storage
from ..._errors import PSPError
from ..._identity import Identity, context_options, differences, identity_of, read_identity
from ..._losses import lost_on_capture
from ..._restore import rewrite
from ..._session_storage import folded, mirror
from ..._tabs import attempt, done, own_tabs, unload
from ..._types import State
from ..block import Block
from ..options import UseOptions
from ..runtime import Runtime
from ..sidecar import present
from ..states import HostFilter, host_of, is_empty, within
from .callbacks import QUIET, Callbacks, visits_of
from .calls import pass_calls
from .traffic import Traffic

_MAX_CHECKS = 10
"""How often `check` begins again because a restore has replaced its page."""
_is_writing = ContextVar("psp_edge_is_writing", default=False)
"""Whether the driver itself sets cookies. Each call of the engine has a context of its own."""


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
    METHODS = ("open", "mark", "read", "restore", "check", "unload", "close")
    # `open` sets these.
    context: Any = None
    _traffic: Traffic
    _close: Callable[..., object]

    def __init__(self, runtime: Runtime, browser: Any, options: UseOptions, timeout: float, block: Block) -> None:
        self._runtime, self._browser, self._options, self._timeout = runtime, browser, options, timeout
        self._block, self._spawn = block, runtime.spawner()
        self._callbacks = Callbacks(runtime, options, timeout)
        self._identity: Identity = {}
        """The identity of the stored login."""
        self._is_first = False
        """Whether the work has begun without a login. If it logs in, the context's identity is saved."""
        self._user_agent: str | None = None
        """That of the last navigation. A context does not tell its options."""
        self._restores = 0
        self._closed: object = None
        self._is_disposed = False

    async def open(self, state: State) -> None:
        lent = self._browser.context if isinstance(self._browser, Lent) else None
        self._identity, self._is_first = identity_of(state), is_empty(state)
        if self.context and lent:
            return await self.restore(state)
        await self.close()
        # `rewrite` reads databases back, since Playwright can lose their records.
        is_plain = not lent and not any(it.get("indexedDB") for it in state["origins"])
        context = self.context = lent or await self._new_context(folded(state) if is_plain else None)
        self._traffic = Traffic(self._runtime, context)
        self._close, context.close = context.close, self._runtime.expose(_stay_open)
        if self._is_disposed:
            return await self.dispose()
        if not is_plain:
            await self._rewrite(state, lambda _host: True)
        await self._runtime.bounded(lambda: mirror(context, everywhere=True))
        context.on("request", self._note_user_agent)
        context.on("requestfailed", self._note_failure)
        context.on("page", self._delay_close)
        for page in context.pages:
            self._delay_close(page)
        context.add_cookies, context.clear_cookies = map(self._announced, (context.add_cookies, context.clear_cookies))
        if not pass_calls(context, self._block):
            self._tell("warn", warning="This Playwright hides `context.request`, so that must not refresh the login.")

    async def mark(self, name: str) -> None:
        _is_writing.set(True)
        cookie = {"name": name, "value": "1", "domain": "psp-edge.invalid", "path": "/"}
        await self._runtime.bounded(lambda: self.context.add_cookies([cookie]))

    async def read(self) -> State:
        read = await self._runtime.step(self.context, lambda target: read_storage(target, []), self._timeout)
        for warning in read.warnings + lost_on_capture(encode(read.state), format_version()):
            self._tell("warn", warning=warning)
        if not self._options.context.get("user_agent"):
            self._warn_of_mismatch()
        if not self._is_first or is_empty(read.state):
            return read.state
        self._identity = self._identity or await self._runtime.bounded(lambda: read_identity(self.context))
        return {**read.state, "browserContext": self._identity}

    async def restore(self, state: State, only: dict[str, list[str]] | None = None) -> None:
        """A page can write its old tokens while it unloads, so that comes first."""
        has: HostFilter = within(only["sites"], only["known"]) if only else lambda _host: True
        urls = {page: self._traffic.next_url(page) or page.url for page in self.context.pages}
        tabs = [it for it in urls if any(has(host_of(url)) for url in [urls[it], *(frame.url for frame in it.frames)])]
        self._identity = identity_of(state)
        self._restores += 1
        for page in tabs:
            await unload(page)
        await self._rewrite(state, has)
        # The work may have sent a tab elsewhere. The load is not awaited, because its request waits for this restore.
        for page in tabs:
            if not self._traffic.next_url(page):
                self._spawn(lambda page=page: attempt(page.goto, urls[page], wait_until="commit"))

    async def check(self, guess: str | None = None) -> dict[str, object]:
        for _ in range(_MAX_CHECKS):
            restores = self._restores
            page = await self._callbacks.new_page(self.context)
            visited = visits_of(page)
            outcome: bool | Exception
            try:
                outcome = await self._check_page(page, guess or self._callbacks.login_page)
            except Exception as error:
                outcome = error
            url = page.url
            await self._settle()
            await self._callbacks.close(self.context, page.close)
            if outcome is True or self._restores == restores:
                break
        if isinstance(outcome, Exception):
            raise outcome
        if not outcome:
            self._warn_of_mismatch()
        return present(isLoggedIn=outcome, host=next(iter(visited), None), url=url)

    async def log_in(self, stored: State, guess: str | None = None) -> dict[str, object]:
        self._identity = identity_of(stored)
        context = await self._new_context(None)
        try:
            await self._runtime.bounded(lambda: mirror(context, everywhere=True))
            return await self._callbacks.log_in(context, guess)
        finally:
            await self._callbacks.close(context, context.close)

    async def unload(self) -> None:
        await self._traffic.rest(0)
        for page in self.context.pages:
            await unload(page)

    async def close(self) -> None:
        if self.context and self._closed is not self.context:
            self._closed = self.context
            reason = "The shared login has ended: see the result of psp.use."
            await self._callbacks.close(self.context, self._close, reason=reason)

    async def dispose(self) -> None:
        """Closes the context. pytest-playwright has wrapped the `close` of a lent one, and keeps its artifacts."""
        self._is_disposed = True
        if self.context:
            self.context.close = self._close
        await self.close()

    def _tell(self, method: str, **args: object) -> None:
        self._block.sidecar.notify(method, use=self._block.id, **args)

    async def _settle(self) -> None:
        """Waits for the requests that may rotate a credential."""
        await self._runtime.wait(self._block.sidecar.call("settled", use=self._block.id))

    def _delay_close(self, page: Any) -> None:
        close = page.close

        async def settle_and_close(**options: object) -> None:
            # A tab of the package's own is closed inside a turn, which must not wait for itself.
            if page not in own_tabs:
                await self._settle()
            await done(close(**options))

        page.close = self._runtime.expose(settle_and_close)

    def _announced(self, change: Callable[..., object]) -> Callable[..., Any]:
        """The engine must not take the work's own change of cookies for a rotation."""

        async def announce(*arguments: object, **options: object) -> None:
            block = Block(self._block.sidecar, self._runtime)
            async with nullcontext() if _is_writing.get() else block.around("changeCookies", use=self._block.id):
                await done(change(*arguments, **options))

        return self._runtime.expose(announce)

    def _note_failure(self, request: Any) -> None:
        self._tell("cancelled", url=request.url, body=(request.post_data_buffer or b"").decode("latin1"))

    def _note_user_agent(self, request: Any) -> None:
        if request.is_navigation_request():
            self._user_agent = request.headers.get("user-agent", self._user_agent)

    def _warn_of_mismatch(self) -> None:
        if other := differences(self._identity, {"userAgent": self._user_agent}):
            advice = "If the site compares that, start again without a user agent of your own."
            self._tell("warn", warning=f"The login was saved with {other}, unlike this context. {advice}")

    async def _check_page(self, page: Any, guess: str | None) -> bool:
        traffic = Traffic(self._runtime, page)

        async def rest(quiet: float) -> None:
            await self._settle()
            await traffic.rest(quiet)

        await self._callbacks.visit(page, guess)
        is_logged_in = await self._callbacks.passes(page, rest)
        if not is_logged_in and not page.url.startswith("http"):
            raise PSPError("`check` returned false without a page of the site: pass `url`, and check that it is up.")
        # The response to any request may rotate an exclusive agent's cookie.
        if self._options.exclusive:
            await rest(QUIET)
        return is_logged_in

    async def _rewrite(self, state: State, has: HostFilter) -> None:
        _is_writing.set(True)
        await self._runtime.step(self.context, lambda target: rewrite(target.context, state, has), self._timeout)

    async def _new_context(self, state: State | None) -> Any:
        options = {"service_workers": "block", **context_options(self._identity, self._options.context)}
        options["storage_state"] = state
        return await self._runtime.bounded(lambda: self._browser.new_context(**options), self._timeout)
