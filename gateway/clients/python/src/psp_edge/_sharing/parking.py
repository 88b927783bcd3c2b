"""Unloads the tabs whose refresh requests wait for the user's `refresh` inside exclusive work.

Its callback may send the token, so no page may. If the callback waited for such a page, neither would ever end.
"""

from collections.abc import Awaitable, Callable

from .._errors import PSPError
from .._types import State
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
        self._waiting: set[HeldRequest] = set()
        """The requests that wait for their turn."""
        self._unloads = Queue(runtime)
        self._loaders: list[Callable[[], None]] = []
        """Each loads a tab again."""

    async def enter(self, request: HeldRequest) -> None:
        self._waiting.add(request)
        if self.is_active:
            await self._park(request)

    def leave(self, request: HeldRequest) -> None:
        self._waiting.discard(request)

    async def run(self, refresh: Callable[[], Awaitable[State]]) -> State:
        self.is_active = True
        try:
            for request in list(self._waiting):
                await self._park(request)
            return await refresh()
        except Exception as cause:
            if not self._waiting:
                raise
            raise PSPError(f"{_EXPLANATION} {cause}") from cause
        finally:
            self.is_active = False
            async with self._unloads.turn():
                pass

    def resume(self) -> None:
        """Loads the tabs again, once the context has the new state."""
        while self._loaders:
            self._loaders.pop()()

    async def _park(self, request: HeldRequest) -> None:
        async with self._unloads.turn():
            if request.is_alive():
                self._loaders.append(await request.unload())
