"""Reads a login from a running browser for `save`, and puts one into it for `restore`.

Both clients share these coroutines. For the synchronous one, all their waits block.
"""

import threading
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from ._attach import Step, check_browser, playwright_version, run, run_async
from ._base import encode
from ._browser import capture
from ._errors import PSPError
from ._identity import beside_others, leaves_others
from ._leftovers import apply_and_check
from ._losses import lost_on_capture
from ._session_storage import keeping_unseen
from ._sharing.states import empty_state
from ._tabs import origins_of
from ._types import Loaded, State
from ._whole import WHOLE, without_ignored

T = TypeVar("T")
Load = Callable[[str, dict[str, str]], Awaitable[Loaded]]
"""Loads a name's storage state with more query parameters. It returns its warnings, and does not pass them on."""
_MAX_REMEMBERED_NAMES = 1_000
_UNREADABLE = (400, 403, 404, 409, 410, 422)
"""The statuses of a login that is missing, has expired, or is not given out to this key or in this format."""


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
    ) -> tuple[State, list[str]]:
        """What a save sends, and the warnings about what it lacks."""
        if not all(origins_of([origin]) for origin in origins):
            raise PSPError("`origins` must be a list of addresses that begin with http:// or https://.")
        check_browser(browser)
        # A profile from an earlier run has storage that no tab has shown.
        stored = await self.stored(name)
        more = [*origins, *self._origins.get(name, []), *(it["origin"] for it in stored["origins"])]
        read = keeping_unseen(await self._run(browser, lambda target: capture(target, more)), stored)
        is_beside = leaves_others(read.state, stored, sites)
        state, warnings = beside_others(read.state, stored) if is_beside else (read.state, [])
        self._remember(name, state)
        lost = lost_on_capture(encode(state), playwright_version())
        return state, lost + read.warnings + warnings

    async def stored(self, name: str) -> State:
        """The whole login of a name, or an empty one."""
        try:
            return dict((await self._load(name, WHOLE)).state)
        except PSPError as error:
            if error.status in _UNREADABLE:
                return empty_state()
            raise

    async def restore(self, name: str, browser: object) -> Loaded:
        loaded = await self._load(name, WHOLE)
        warnings = self._warn(name, without_ignored(loaded.warnings))
        with self._lock:
            known = [origin for origins in self._origins.values() for origin in origins]
        kept = await self._run(browser, lambda target: apply_and_check(target, loaded.state, known))
        self._remember(name, loaded.state)
        return Loaded(loaded.state, loaded.etag, warnings + self._warn(name, kept))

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
