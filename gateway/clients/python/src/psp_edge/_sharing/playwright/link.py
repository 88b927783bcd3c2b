"""Gives the sidecar a CDP session with a browser. `js/src/sidecar/browsers.ts` is the other half.

The sidecar connects to the socket of `browser.bind()`. Without that, its messages pass this process's event loop.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from ..._attach import browser_failed
from ..._tabs import done
from ..runtime import Queue, Runtime
from ..sidecar import Call, Sidecar, numbers


def _is_remote(browser: Any) -> bool:
    """It is an attribute or a method, by Playwright's version."""
    is_remote = getattr(browser._impl_obj._connection, "is_remote", False)
    return bool(is_remote() if callable(is_remote) else is_remote)


class _Link:
    """All `use`s of a browser share one."""

    def __init__(self, runtime: Runtime, browser: Any) -> None:
        self.id = next(numbers)
        self.users = 0
        self._runtime, self._browser = runtime, browser
        self._spawn = runtime.spawner()
        self._changes = Queue(runtime)
        self._path: str | None = None
        self._session: Any = None

    def receive(self, call: Call) -> None:
        async def serve() -> None:
            try:
                call.reply(await getattr(self, f"_{call.method}")(call.sidecar, **call.args))
            except Exception as failure:
                call.fail(browser_failed(failure))

        self._spawn(serve)

    async def close_if_unused(self) -> None:
        async with self._changes.turn():
            if self.users == 0:
                await self._detach()
                await self._unbind()

    async def _bind(self, _sidecar: Sidecar) -> str | None:
        """The socket. A remote browser would have it on its own machine, and the user may end a binding of theirs."""
        browser = self._browser
        async with self._changes.turn():
            if not self._path and hasattr(browser, "bind") and not _is_remote(browser):
                try:
                    self._path = str((await done(browser.bind("psp-edge")))["endpoint"])
                except Exception as failure:
                    # Playwright also counts a binding that has failed.
                    if "already started" not in str(failure):
                        await done(browser.unbind())
            if self._path and os.name == "posix":
                os.chmod(self._path, 0o600)
            return self._path

    async def _unbind(self) -> None:
        path, self._path = self._path, None
        if path:
            with suppress(Exception):
                await self._runtime.bounded(self._browser.unbind)

    async def _attach(self, _sidecar: Sidecar) -> None:
        async with self._changes.turn():
            await self._detach()
            self._session = await done(self._browser.new_browser_cdp_session())

    async def _detach(self, _sidecar: Sidecar | None = None) -> None:
        session, self._session = self._session, None
        if session:
            with suppress(Exception):
                await self._runtime.bounded(session.detach)

    async def _listen(self, sidecar: Sidecar, event: str) -> None:
        self._session.on(event, lambda it: sidecar.notify("emit", link=self.id, event=event, parameters=it))

    async def _send(self, _sidecar: Sidecar, method: str, parameters: object = None) -> object:
        return await done(self._session.send(method, parameters))


_links: dict[object, _Link] = {}


@asynccontextmanager
async def linked(runtime: Runtime, browser: Any, sidecar: Sidecar) -> AsyncIterator[int]:
    """Gives the number by which the sidecar reaches the browser. The last block that ends undoes the binding."""
    link = _links[browser] = _links.get(browser) or _Link(runtime, browser)
    sidecar.targets[link.id] = link.receive
    link.users += 1
    try:
        yield link.id
    finally:
        link.users -= 1
        await link.close_if_unused()
        if link.users == 0:
            _links.pop(browser, None)
            sidecar.targets.pop(link.id, None)
