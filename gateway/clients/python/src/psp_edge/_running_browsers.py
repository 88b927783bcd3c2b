"""Reads a login from a running browser for `save`, and puts one into it for `restore`.

Both clients share these coroutines. For the synchronous one, all their waits block.
"""

import threading
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from ._attach import Step, own_context, playwright_version, run, run_async
from ._base import encode
from ._browser import capture, origins_of
from ._errors import PSPError
from ._leftovers import apply_and_check
from ._losses import lost_on_capture
from ._sharing.driver import Capture
from ._types import Loaded, State

T = TypeVar("T")
Load = Callable[[str, dict[str, str]], Awaitable[Loaded]]
"""Loads a name's storage state with more query parameters. It returns its warnings, and does not pass them on."""
_MAX_REMEMBERED_NAMES = 1_000


class RunningBrowsers:
    """The steps in browsers of one client."""

    def __init__(
        self, load: Load, warn: Callable[[str, list[str]], list[str]], timeout: float, *, is_async: bool
    ) -> None:
        self._load = load
        self._warn = warn
        self._timeout = timeout
        self._is_async = is_async
        self._origins: dict[str, list[str]] = {}
        """The origins that each name had last. A save reads them again, also if no tab has shown them since."""
        self._lock = threading.Lock()

    async def capture(
        self, name: str, browser: object, *, origins: Sequence[str], sites: Sequence[str] | None
    ) -> tuple[Capture, list[str]]:
        """What a save sends, and the warnings about what it lacks."""
        if not all(origins_of([origin]) for origin in origins):
            raise PSPError("`origins` must be a list of addresses that begin with http:// or https://.")
        more = [*origins, *self._origins.get(name, [])]
        state = await self._run(browser, lambda target: capture(target, more))
        self._remember(name, state)
        return Capture(own_context(browser), state), lost_on_capture(encode(state), playwright_version())

    async def restore(self, name: str, browser: object) -> Loaded:
        loaded = await self._load(name, {})
        self._warn(name, loaded.warnings)
        with self._lock:
            known = [origin for origins in self._origins.values() for origin in origins]
        kept = await self._run(browser, lambda target: apply_and_check(target, loaded.state, known))
        self._remember(name, loaded.state)
        return Loaded(loaded.state, loaded.etag, loaded.warnings + self._warn(name, kept))

    async def _run(self, browser: object, step: Step[T]) -> T:
        if self._is_async:
            return await run_async(browser, step, self._timeout)
        return run(browser, step, self._timeout)

    def _remember(self, name: str, state: State) -> None:
        with self._lock:
            self._origins.pop(name, None)
            self._origins[name] = [it["origin"] for it in state["origins"]]
            if len(self._origins) > _MAX_REMEMBERED_NAMES:
                del self._origins[next(iter(self._origins))]
