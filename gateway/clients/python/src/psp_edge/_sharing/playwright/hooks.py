"""Changes objects of Playwright for the time of one `use`. A context that the user has given outlives that."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any


class Hooks:
    """Replaced methods and added listeners."""

    def __init__(self, *, is_undone: bool = False) -> None:
        """The hooks of a context that closes with its `use` need no undoing, and must not keep closed tabs alive."""
        self._undoings = ExitStack() if is_undone else None

    def replace(self, owner: object, name: str, method: Callable[..., object]) -> None:
        """Replaces a method."""
        if self._undoings:
            self._undoings.callback(setattr, owner, name, getattr(owner, name))
        setattr(owner, name, method)

    def on(self, source: Any, event: str, listener: Callable[..., object]) -> None:
        """Adds a listener."""
        source.on(event, listener)
        if self._undoings:
            self._undoings.callback(source.remove_listener, event, listener)

    def undo(self) -> None:
        """Leaves all objects as they were."""
        if self._undoings:
            self._undoings.close()
