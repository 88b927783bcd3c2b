"""Decides between a test's login and its other options, by where each is set.

`js/src/testing/settings.ts` has the same rules.
"""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest

from .._sharing.options import OwnSettings
from .folders import has_all_tests
from .markers import depth_of_fixture, scopes_of

CALL = math.inf
"""The depth of a call in a test."""
_ARGS = "browser_context_args"
_IDENTITY = {"user_agent": "userAgent", "locale": "locale", "timezone_id": "timezoneId", "viewport": "viewport"}
_EMULATION = (
    *_IDENTITY,
    "no_viewport",
    "screen",
    "device_scale_factor",
    "is_mobile",
    "has_touch",
    "java_script_enabled",
    "geolocation",
    "color_scheme",
    "contrast",
    "forced_colors",
    "reduced_motion",
)
"""What a site may adapt to, and remember in a login. Other options, such as a proxy, are needed to reach the site."""
_NOT_FOR_LOGIN = ("storage_state", "record_", "offline")
"""`login` runs online and without a recording, which would have the password."""


@dataclass(frozen=True, repr=False)
class Layer:
    """The options that are set in one place. `None` removes one."""

    depth: float
    options: Mapping[str, Any]
    folder: str | None = None
    """The folder whose tests have them in all runs, if there is one. It is empty for a plugin."""


@dataclass(frozen=True, eq=False, repr=False)
class _Arguments:
    """The value of a fixture `browser_context_args`, and the layers of that fixture and of those that it overrides."""

    value: Mapping[str, Any]
    layers: list[Layer]


def _merged(layers: list[Layer]) -> dict[str, Any]:
    options = {name: value for layer in layers for name, value in layer.options.items()}
    return {name: value for name, value in options.items() if value is not None}


class ContextArguments:
    """Notes which definition of the fixture `browser_context_args` has set which option."""

    def __init__(self) -> None:
        self._active: list[_Arguments] = []

    def note(self, fixture: Any, request: Any, item: Any, value: Mapping[str, Any]) -> None:
        """Takes a definition that has just run for a test."""
        wider = self._layers_of(request.getfixturevalue(_ARGS)) if _ARGS in fixture.argnames else []
        inherited = _merged(wider)
        changes = {name: value.get(name) for name in {*value, *inherited} if value.get(name) != inherited.get(name)}
        places = [node for node, mark in item.iter_markers_with_node("parametrize") if _ARGS in str(mark.args[:1])]
        depth = max([depth_of_fixture(fixture, item), *(len(scopes_of(it)) for it in places)])
        # pytest-playwright's own definition, the first one, has the device of this run.
        has_device = not wider and request.config.getoption("--device", None)
        is_constant = depth == 0 and fixture.scope == "session" and not hasattr(request, "param") and not has_device
        arguments = _Arguments(value, [*wider, Layer(depth, changes, fixture.baseid if is_constant else None)])
        self._active.append(arguments)
        request.addfinalizer(lambda: self._active.remove(arguments))

    def layers_for(self, request: Any) -> list[Layer]:
        """There are none without pytest-playwright, or for a fixture that lasts longer than `browser_context_args`."""
        with suppress(pytest.FixtureLookupError, pytest.fail.Exception):
            return self._layers_of(request.getfixturevalue(_ARGS))
        return []

    def _layers_of(self, value: object) -> list[Layer]:
        known = (it.layers for it in reversed(self._active) if it.value is value)
        return next(known, [Layer(0, value if isinstance(value, Mapping) else {})])


class Settings:
    """The options for the contexts of a test, or of a fixture that lasts longer."""

    def __init__(self, node: Any, fixtures: list[Layer]) -> None:
        self._config = node.config
        self._fixtures = fixtures
        marks = node.iter_markers_with_node(_ARGS)
        self._markers = [Layer(len(scopes_of(owner)), mark.kwargs) for owner, mark in marks]
        self._calls: list[Layer] = []

    @property
    def options(self) -> dict[str, Any]:
        return _merged(self._down_to(CALL))

    def has_own_state(self, given: Mapping[str, Any]) -> bool:
        """Whether a call names a storage state other than the configured one."""
        return given.get("storage_state") not in (None, self.options.get("storage_state"))

    def add_call(self, depth: float, given: Mapping[str, Any]) -> None:
        """Adds the arguments of a call that makes a context, except those that it only passes on."""
        options = self.options
        self._calls.append(Layer(depth, {name: value for name, value in given.items() if value != options.get(name)}))

    def choose_state(self, login_depth: int, name: str) -> tuple[bool, str | None]:
        """Whether the storage state wins over the login, and what the test's author may not expect of that."""
        state = self.options.get("storage_state")
        if state is None:
            return False, None
        depth = [it.depth for it in self._down_to(CALL) if "storage_state" in it.options][-1]
        if isinstance(state, dict) and not any(state.values()):
            warning = (
                f'A test with the login "{name}" runs logged out, because an empty `storage_state` applies to it, too. '
                "Set that state only for the tests that need it."
            )
            return True, warning if depth < login_depth else None
        warning = (
            f'The login "{name}" replaces the storage state that is set in the same place. '
            "Remove `storage_state`, or set it for only the tests that need it."
        )
        return depth > login_depth, warning if depth == login_depth else None

    def own(self, depth: float) -> OwnSettings:
        """What a test must not pass on. `depth` is the last that applies to the context in which the login is made."""
        layers = self._down_to(depth)
        reaching = {name: value for name, value in self.options.items() if name not in _EMULATION}
        emulation = {name: value for name, value in _merged(layers).items() if name in _EMULATION}
        for_login = {name: it for name, it in (reaching | emulation).items() if not name.startswith(_NOT_FOR_LOGIN)}
        private = _merged([it for it in layers if not self._is_common(it)])
        return OwnSettings(for_login, [part for name, part in _IDENTITY.items() if name in private])

    def _is_common(self, layer: Layer) -> bool:
        """Whether all tests and runs have its options."""
        return layer.folder is not None and has_all_tests(self._config, layer.folder)

    def _down_to(self, depth: float) -> list[Layer]:
        """pytest-playwright applies only the closest marker."""
        closest = [it for it in self._markers if it.depth <= depth][:1]
        return [it for it in (*self._fixtures, *closest, *self._calls) if it.depth <= depth]
