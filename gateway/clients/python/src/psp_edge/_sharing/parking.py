"""Unloads the tabs whose refresh requests wait for the user's `refresh` inside the work.

Its callback may send the token, so no page may. If the callback waited for such a page, neither would ever end.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

from .._errors import PSPError
from .driver import HeldRequest
from .queue import Queue
from .runtime import Runtime

_EXPLANATION = (
    "The callback of `refresh` failed after a page had begun its own refresh. That page was unloaded, because only one "
    "of them may send the token. Use no pages in the callback: they refresh without `refresh`."
)


class Parking:
    def __init__(self, runtime: Runtime) -> None:
        self.is_active = False
        """Whether the user's `refresh` runs."""
        self._has_parked = False
        self._waiting: set[HeldRequest] = set()
        """The requests that wait for their turn or for the lock."""
        self._unloads = Queue(runtime)
        self._loaders: list[Callable[[], None]] = []
        """Each loads a tab again."""

    async def enter(self, request: HeldRequest) -> None:
        self._waiting.add(request)
        if self.is_active:
            await self._park(request)

    def leave(self, request: HeldRequest) -> None:
        self._waiting.discard(request)

    @asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        self.is_active, self._has_parked = True, False
        try:
            for request in list(self._waiting):
                await self._park(request)
            yield
        finally:
            self.is_active = False
            async with self._unloads.turn():
                pass

    @contextmanager
    def explain(self) -> Iterator[None]:
        """Within `run`, adds its likely cause to an error of the user's code."""
        try:
            yield
        except Exception as cause:
            if not self._has_parked:
                raise
            raise PSPError(f"{_EXPLANATION} {cause}") from cause

    def resume(self) -> None:
        """Loads the tabs again."""
        while self._loaders:
            self._loaders.pop()()

    async def _park(self, request: HeldRequest) -> None:
        async with self._unloads.turn():
            if request.is_alive():
                self._has_parked = True
                self._loaders.append(await request.unload())
