"""The `Adapter` of `js/src/sharing/adapter.ts`, which describes each step. An object's handle is its `id`."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from ..._browser import Target, read_storage
from ..._errors import PSPError
from ..._identity import Identity, context_options, read_identity
from ..._restore import rewrite
from ..._session_storage import mirror
from ..._tabs import ask, attempt, check_tabs, done, origins_of, own_tabs, unload
from ..._types import State
from ..block import Block
from ..options import UseOptions
from ..runtime import Runtime
from ..sidecar import snake_case
from ..states import HostFilter, within
from .hooks import Hooks
from .requests import pass_calls, pass_requests

_FRAME_TIMEOUT_MS = 1_000


@dataclass(frozen=True)
class Lent:
    """A browser whose context for the work is made by a test runner."""

    browser: Any
    context: Any


_busy: set[int] = set()
"""The handles of the contexts in which a `use` runs."""


def is_context(given: object) -> bool:
    return not hasattr(given, "new_context") and hasattr(given, "add_cookies") and hasattr(given, "browser")


@contextmanager
def claimed(context: object) -> Iterator[None]:
    """The engine can follow only one login in a context."""
    if id(context) in _busy:
        raise PSPError("This context is in another `use`: wait for that, or pass its browser.")
    _busy.add(id(context))
    try:
        yield
    finally:
        _busy.discard(id(context))


async def unwrap(runtime: Runtime, browser: Any, timeout: float) -> Any:
    """Playwright's own browser. A wrapper may have only `new_context`, so an empty context reveals its browser."""
    if hasattr(browser, "_impl_obj"):
        return browser
    context = await runtime.bounded(lambda: runtime.call(browser.new_context), timeout)
    found = getattr(context, "browser", None)
    if hasattr(context, "close"):
        await runtime.bounded(context.close, timeout)
    if not hasattr(found, "_impl_obj"):
        raise PSPError("`new_context` must return a context of Playwright, whose `browser` is its browser.")
    return found


class PlaywrightAdapter:
    def __init__(self, runtime: Runtime, browser: Any, options: UseOptions, timeout: float, block: Block) -> None:
        self.objects: dict[int, Any] = {}
        self.unwrapped: Any = None
        """The browser behind a wrapper. The engine sees the requests of no other."""
        self._runtime, self._browser, self._options, self._timeout = runtime, browser, options, timeout
        self._block = block
        self._closers: dict[int, Callable[..., object]] = {}
        """For what is still open. pytest-playwright has wrapped that of a lent context, and keeps its artifacts."""
        self._hooks = Hooks()
        self._lent: Any = None
        self._stored: Identity = {}
        """The identity that was stored when the last context was made."""
        self._is_disposed = self._is_paused = False

    async def step(self, name: str, args: list[Any]) -> object:
        return await self._runtime.bounded(lambda: getattr(self, f"_{snake_case(name)}")(*args), self._timeout)

    async def goto(self, tab: int, url: str, *, may_fail: bool) -> int | None:
        try:
            response = await done(self.objects[tab].goto(url))
        except Exception:
            if not may_fail:
                raise
            await attempt(self.objects[tab].wait_for_url, re.compile("^chrome-error:"), timeout=1_000)
            return None
        return int(response.status) if response else None

    async def run(self, callback: str, tab: int) -> object:
        result = await self._runtime.call(getattr(self._options, callback), self.objects[tab])
        if callable(result) or hasattr(result, "wait_for"):
            return "uncalled"
        return None if result is None else bool(result)

    async def adopt(self, opened: Any) -> int:
        """The handle of a context or tab that must be closed, also if the engine has gone."""
        self.objects[id(opened)], self._closers[id(opened)] = opened, opened.close
        if self._is_disposed:
            await self.dispose()
        return id(opened)

    async def borrow(self, context: Any) -> int:
        """The handle of a test's context."""
        self._lent, pause_at = context, context.clock.pause_at

        def note_pause(time: object) -> object:
            self._is_paused = True
            return pause_at(time)

        context.clock.pause_at = note_pause
        return await self.adopt(context)

    def enter(self, context: Any) -> int:
        """The handle of a context that stays open."""
        self._hooks = Hooks(is_undone=True)
        self.objects[id(context)] = context
        return id(context)

    def unguard(self) -> None:
        """Ends the engine's part in a context that stays open."""
        self._hooks.undo()

    async def dispose(self) -> None:
        self._is_disposed = True
        for handle in list(self._closers):
            with suppress(PSPError):
                await self.step("close", [handle])

    async def _new_context(self, identity: Identity, state: State | None = None) -> int:
        self._stored = identity
        given = self._options.own.for_login if self._options.own else self._options.context
        options = {"service_workers": "block", **context_options(identity, given)}
        return await self.adopt(await done(self._browser.new_context(**options, storage_state=state)))

    async def _observe(self, context: int, requests: str, login: str) -> None:
        pass_requests(self.objects[context], self._tell, self._hooks, only_documents=requests == "documents")
        await mirror(self.objects[context], everywhere=True, keeps_all=login == "new")

    def _guard(self, handle: int) -> None:
        context = self.objects[handle]
        if self.unwrapped and context.browser is not self.unwrapped:
            raise PSPError("`new_context` has made contexts in several browsers: give `use` one of them.")
        for name in ("add_cookies", "clear_cookies"):
            self._hooks.replace(context, name, self._announced(getattr(context, name)))
        if hasattr(context, "set_storage_state"):
            self._hooks.replace(context, "set_storage_state", self._replacing(context.set_storage_state))
        self._hooks.replace(context, "close", self._closing(context))
        self._hooks.on(context, "requestfailed", self._note_failure)
        self._hooks.on(context, "page", self._delay_close)
        for page in context.pages:
            self._delay_close(page)
        if not pass_calls(context, self._block, self._hooks):
            self._tell("warn", "This Playwright hides `context.request`, so that must not refresh the login.")

    async def _write(self, context: int, state: State, only: dict[str, list[str]] | None = None) -> None:
        has: HostFilter = within(only["sites"], only["known"]) if only else lambda _host: True
        await rewrite(self.objects[context], state, has)

    async def _read(self, context: int) -> object:
        read = await read_storage(Target(self.objects[context]), [])
        return {"state": read.state, "warnings": read.warnings}

    async def _read_identity(self, context: int) -> Identity | None:
        identity = await read_identity(self.objects[context])
        for part in self._options.own.unstored if self._options.own else ():
            identity[part] = self._stored.get(part)
        return {part: value for part, value in identity.items() if value is not None} or None

    async def _ask_frames(self, context: int, expression: str) -> list[object]:
        frames = [it for tab in self.objects[context].pages for it in tab.frames if it.parent_frame]
        found = [await ask(it, expression, _FRAME_TIMEOUT_MS) for it in frames if origins_of([it.url])]
        return [it for it in found if it is not None]

    async def _new_tab(self, context: int) -> int:
        # The engine opens a tab in a test's context only before and after the test.
        if self.objects[context] is self._lent:
            await done(self._lent.set_offline(False))
            if self._is_paused:
                await done(self._lent.clock.resume())
        tab = await done(self.objects[context].new_page())
        check_tabs.add(tab)
        return await self.adopt(tab)

    def _tabs_of(self, context: int) -> list[int]:
        tabs = {id(page): page for page in self.objects[context].pages}
        self.objects |= tabs
        return list(tabs)

    def _urls_of(self, tab: int) -> list[str]:
        return [it.url for it in (self.objects[tab], *self.objects[tab].frames)]

    async def _shows(self, tab: int, selector: str) -> bool:
        frames = self.objects[tab].frames
        return any([await done(it.locator(selector).filter(visible=True).count()) for it in frames if it.url])

    async def _unload(self, tabs: list[int]) -> None:
        for tab in tabs:
            await unload(self.objects[tab])

    async def _close(self, handle: int) -> None:
        if close := self._closers.pop(handle, None):
            self.objects[handle].close = close
            await done(close(reason="The shared login has ended: see the result of psp.use."))

    def _tell(self, name: str, *args: object) -> None:
        self._block.sidecar.notify("tell", use=self._block.id, name=name, args=args)

    async def _ask(self, name: str) -> object:
        reply = self._block.sidecar.call("tell", use=self._block.id, name=name, args=[])
        await self._runtime.wait(reply)
        return reply.result().get("result")

    def _note_failure(self, request: Any) -> None:
        self._tell("cancelled", request.url, (request.post_data_buffer or b"").decode("latin1"))

    def _delay_close(self, page: Any) -> None:
        close = page.close

        async def settle_and_close(**options: object) -> None:
            # A tab of the package's own is closed inside a turn, which must not wait for itself.
            if page not in own_tabs:
                await self._ask("settled")
            await done(close(**options))

        self._hooks.replace(page, "close", self._runtime.expose(settle_and_close))

    def _closing(self, context: Any) -> Callable[..., Any]:
        """The engine must read the context before the work closes it."""
        close = context.close

        async def read_and_close(**options: object) -> None:
            if await self._ask("closing"):
                self._closers.pop(id(context), None)
                await done(close(**options))

        return self._runtime.expose(read_and_close)

    def _replacing(self, replace: Callable[..., object]) -> Callable[..., object]:
        """The engine sees no request when Playwright writes to the origins."""

        def announce(*arguments: object, **options: object) -> object:
            self._tell("replacing")
            return replace(*arguments, **options)

        return announce

    def _announced(self, change: Callable[..., object]) -> Callable[..., Any]:
        """The engine must not take the work's own change of cookies for a rotation."""

        async def announce(*arguments: object, **options: object) -> None:
            async with Block(self._block.sidecar, self._runtime).around("changeCookies", use=self._block.id):
                await done(change(*arguments, **options))

        return self._runtime.expose(announce)
