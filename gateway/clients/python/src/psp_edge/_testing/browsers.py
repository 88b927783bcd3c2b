"""Lets the plugin see and change the calls that make a context of a browser."""

import inspect
from collections.abc import Callable, Mapping
from typing import Any
from weakref import WeakSet

import pytest

Substitute = Callable[[Any, Mapping[str, Any]], Any]
"""Gets a browser and the arguments of a call. It returns a context for that call, or `None`."""


def _is_called_by_use() -> bool:
    """`use` and `lease` make contexts with the state of a login, also while a fixture is being set up."""
    frame = inspect.currentframe()
    while frame and not frame.f_globals.get("__name__", "").startswith("psp_edge._sharing."):
        frame = frame.f_back
    return frame is not None


class Browsers:
    """The values of the fixture `browser`. They stay unchanged until a test has a marker."""

    def __init__(self, substitute: Substitute) -> None:
        self._substitute = substitute
        self._unwatched: WeakSet[Any] = WeakSet()

    def note(self, value: Any) -> None:
        """Ignores all but a synchronous `Browser`. Reading an attribute of the value itself could start a lazy one."""
        if hasattr(type(value), "_sync") and hasattr(type(value), "new_context"):
            self._unwatched.add(value)

    def watch(self) -> None:
        """From now on, `substitute` sees the calls of all noted browsers."""
        while self._unwatched:
            self._watch(self._unwatched.pop())

    def _watch(self, browser: Any) -> None:
        if hasattr(browser, "_psp_is_watched"):
            return
        browser._psp_is_watched = True
        new_context = browser.new_context
        new_page = browser.new_page

        def substitute(given: Mapping[str, Any]) -> Any:
            return None if _is_called_by_use() else self._substitute(browser, given)

        def watched_new_context(**given: Any) -> Any:
            return substitute(given) or new_context(**given)

        def watched_new_page(**given: Any) -> Any:
            context = substitute(given)
            return context.new_page() if context else new_page(**given)

        browser.new_context = watched_new_context
        browser.new_page = watched_new_page


def call_new_context(fixture: Callable[..., Any], browser: Any, given: Mapping[str, Any]) -> Any:
    """Calls pytest-playwright's `new_context`, which refuses a `storage_state` if one is configured, too."""
    if "storage_state" not in given:
        return fixture(**given)
    others = dict(given)
    state = others.pop("storage_state")
    original = browser.new_context
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(browser, "new_context", lambda **options: original(**{**options, "storage_state": state}))
        return fixture(**others)
