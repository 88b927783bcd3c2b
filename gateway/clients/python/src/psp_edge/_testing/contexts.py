"""Gives a marker's login to the contexts of a test, however the test gets them, or warns that one has none.

A test of pytest-bdd asks for its fixtures only while it runs. So the plugin follows the setup of each fixture.
"""

import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from .._errors import PSPError, PSPWarning
from .browsers import Browsers, call_new_context
from .logins import Logins, Wanted
from .markers import Marker, depth_of_fixture, marker_of
from .reports import Reports
from .settings import CALL, ContextArguments, Settings

_MAIN_FIXTURES = ("page", "context")


@dataclass(frozen=True, repr=False)
class _Origin:
    """Where the login of a context comes from. Without a marker, the test has chosen it in a call.

    With a marker and without a name, a storage state has won over that marker.
    """

    marker: Marker | None = None
    name: str | None = None


@dataclass(frozen=True, repr=False)
class _Setup:
    """A fixture that is being set up."""

    fixture: Any
    request: Any


def _origin_of(context: Any) -> _Origin | None:
    return getattr(context, "_psp_origin", None)


def _with_origin(context: Any, origin: _Origin) -> Any:
    context._psp_origin = origin
    return context


def _warn(warning: str) -> None:
    warnings.warn(warning, PSPWarning, stacklevel=2)


def _is_beside_main_fixture(test_request: Any, caller: Any) -> bool:
    """Whether a test uses a `page` or `context` that is not built on the fixture which calls."""
    used = set(_MAIN_FIXTURES) & set(test_request.fixturenames)
    while caller:
        used.discard(caller.fixturename)
        caller = getattr(caller, "_parent_request", None)
    return bool(used)


class Contexts:
    """The contexts of one process."""

    def __init__(self) -> None:
        self.reports = Reports()
        self._logins = Logins(self.reports)
        self._arguments = ContextArguments()
        self._browsers = Browsers(self._own_context)
        self._item: Any = None
        self._test_request: Any = None
        self._setups: list[_Setup] = []
        """The fixtures that are being set up, the innermost last."""
        self._lasting: dict[str, Any] = {}
        """The values of the fixtures `page` and `context`, if they last longer than a test."""
        self._is_making = False
        """Set while the plugin lets a context be made."""
        self._has_warned_of_guest = False

    def begin(self, item: Any) -> None:
        """Notes the test whose fixtures are set up next."""
        self._item = item
        self._test_request = None
        self._has_warned_of_guest = False
        self.reports.has_secrets = False

    @contextmanager
    def for_test(self, request: Any) -> Iterator[None]:
        """Surrounds a test. If that is known to need pytest-playwright's `context`, it logs that in."""
        self._test_request = request
        marker = marker_of(request.node)
        # The login of a class or module may have been opened for an earlier test.
        if marker and marker.options.get("create") and self._lasting:
            self.reports.has_secrets = True
        with ExitStack() as stack:
            if marker and {"context", "browser_context_args"} <= set(request.fixturenames):
                self._log_in_fixture(request, marker, stack)
            elif "context" in self._lasting and "context" in request.fixturenames:
                self._check_fixture(request, "context", self._lasting["context"])
            if "page" in self._lasting and "page" in request.fixturenames:
                self._check_page(request, self._lasting["page"])
            yield
        self._test_request = None

    @contextmanager
    def setting_up(self, fixture: Any, request: Any) -> Iterator[None]:
        """Surrounds the setup of a fixture."""
        self._watch_browsers()
        self._setups.append(_Setup(fixture, request))
        try:
            yield
        finally:
            self._setups.pop()

    def adapt(self, fixture: Any, request: Any, value: Any) -> Any:
        """Returns what tests get for the value of a fixture. Without a marker, that is the unchanged value."""
        name = fixture.argname
        if name == "browser_context_args" and self._item and isinstance(value, Mapping):
            self._arguments.note(fixture, request, self._item, value)
        elif name == "_artifacts_recorder":
            self._logins.recorder = value
        elif name == "browser":
            self._browsers.note(value)
            self._watch_browsers()
        elif (
            name == "new_context"
            and marker_of(request.node)
            and fixture.func.__module__.startswith("pytest_playwright.")
        ):
            stack = ExitStack()
            request.addfinalizer(stack.close)
            return partial(self._new_context, request, stack, value)
        elif name in _MAIN_FIXTURES and request.scope != "function":
            self._lasting[name] = value
            request.addfinalizer(lambda: self._lasting.pop(name, None))
        elif name == "page":
            self._check_page(request, value)
        return value

    def name_of(self, context: Any) -> str | None:
        """The name of a context's login."""
        return (_origin_of(context) or _Origin()).name

    @contextmanager
    def open(self, request: Any, name: str | None, options: dict[str, Any], make: Callable[[], Any]) -> Iterator[Any]:
        """Its block gets one more context, and the name of its login. The default is the marker's login."""
        depth = CALL
        if name is None:
            marker = marker_of(request.node)
            if not marker:
                raise PSPError("`psp_open_login` has no login to open: pass a name, or add the marker `psp_login`.")
            name = marker.name
            options = {**marker.options, **options}
            depth = marker.depth
        wanted = Wanted(
            name=name,
            options=options,
            depth=depth,
            settings=self._settings(request),
            node=request.node,
            browser=request.getfixturevalue("browser"),
            make_context=partial(self._make, make),
        )
        with self._logins.open(wanted) as (context, opened):
            yield _with_origin(context, _Origin(name=opened)), opened

    def _watch_browsers(self) -> None:
        if self._item and marker_of(self._item):
            self._browsers.watch()

    def _caller(self) -> Any:
        """The request of the fixture or test that is running."""
        return self._setups[-1].request if self._setups else self._test_request

    def _depth_of_caller(self) -> float:
        return depth_of_fixture(self._setups[-1].fixture, self._item)

    def _settings(self, request: Any) -> Settings:
        return Settings(request.node, self._arguments.layers_for(request))

    def _make(self, make: Callable[[], Any]) -> Any:
        was_making = self._is_making
        self._is_making = True
        try:
            return make()
        finally:
            self._is_making = was_making

    def _applies(self, marker: Marker, settings: Settings) -> bool:
        """Whether a marker wins over the storage state."""
        state_wins, warning = settings.choose_state(marker.depth, marker.name)
        if warning:
            _warn(warning)
        return not state_wins

    def _marker_for(self, request: Any) -> Marker | None:
        """The marker for a context that is made now."""
        marker = marker_of(request.node) if request and not self._is_making else None
        # A project's own fixtures may read a marker `login` that it has not registered.
        if not marker or (marker.mark.name == "login" and len(marker.names) != 1):
            return None
        return marker

    def _wanted(
        self, request: Any, marker: Marker, settings: Settings, browser: Any, make: Callable[[], Any]
    ) -> Wanted:
        return Wanted(
            name=marker.name,
            options=marker.options,
            depth=marker.depth,
            settings=settings,
            node=request.node,
            browser=browser,
            make_context=partial(self._make, make),
        )

    def _log_in(self, marker: Marker, wanted: Wanted, stack: ExitStack) -> Any:
        context, name = stack.enter_context(self._logins.open(wanted))
        return _with_origin(context, _Origin(marker, name))

    def _log_in_fixture(self, request: Any, marker: Marker, stack: ExitStack) -> None:
        """Logs in whatever the fixture `context` returns, unless that lasts longer and has a marker's login."""
        settings = self._settings(request)
        if not self._applies(marker, settings):
            return
        if hasattr(self._lasting.get("context"), "_psp_has_ended"):
            raise PSPError(
                "The fixture `context` lasts longer than its marker, so it was closed with an earlier test's login. "
                "Give it the scope of the class or module that has the marker."
            )
        origin = _origin_of(self._lasting.get("context"))
        if origin and origin.marker:
            self._check_context("context", marker, self._lasting["context"])
            return
        browser = request.getfixturevalue("browser")
        wanted = self._wanted(request, marker, settings, browser, lambda: request.getfixturevalue("context"))
        wanted = replace(wanted, state_wins=partial(self._state_of_call_wins, request, marker))
        context = self._log_in(marker, wanted, stack)
        stack.callback(setattr, context, "_psp_has_ended", True)

    def _state_of_call_wins(self, request: Any, marker: Marker, given: Mapping[str, Any]) -> bool:
        """For a call of the fixture that is being set up."""
        settings = self._settings(request)
        if not settings.has_own_state(given):
            return False
        settings.add_call(self._depth_of_caller(), given)
        return not self._applies(marker, settings)

    def _new_context(self, request: Any, stack: ExitStack, original: Callable[..., Any], **given: Any) -> Any:
        """Stands in for pytest-playwright's `new_context`."""
        browser = request.getfixturevalue("browser")
        make = partial(call_new_context, original, browser, given)
        marker = self._marker_for(request)
        if not marker:
            return self._make(make)
        caller = self._caller()
        is_main = caller and caller.fixturename in _MAIN_FIXTURES
        if "storage_state" in given and not is_main:
            return _with_origin(self._make(make), _Origin())
        settings = self._settings(request)
        settings.add_call(self._depth_of_caller() if is_main else CALL, given)
        if not self._applies(marker, settings):
            return _with_origin(self._make(make), _Origin(marker))
        if not is_main and _is_beside_main_fixture(request, caller):
            self._warn_of_guest(marker)
            return self._make(make)
        return self._log_in(marker, self._wanted(request, marker, settings, browser, make), stack)

    def _warn_of_guest(self, marker: Marker) -> None:
        if self._has_warned_of_guest:
            return
        self._has_warned_of_guest = True
        _warn(
            f'new_context() does not get the login "{marker.name}" in a test that also uses `page` or `context`. '
            "For one more context with the login, call `psp_open_login()`. For a guest, pass an empty `storage_state`."
        )

    def _own_context(self, browser: Any, given: Mapping[str, Any]) -> Any:
        """For a call of the browser itself: the context that the marker decides, if `page` or `context` calls."""
        request = self._caller()
        marker = self._marker_for(request)
        if not marker:
            return None
        settings = self._settings(request)
        if request.fixturename not in _MAIN_FIXTURES:
            if not settings.has_own_state(given) and self._applies(marker, settings):
                _warn(
                    f'browser.new_context() and browser.new_page() get the login "{marker.name}" only in a fixture '
                    "named `page` or `context`. Call `psp_open_login()`. For a guest, pass an empty `storage_state`."
                )
            return None

        def make() -> Any:
            return browser.new_context(**given)

        settings.add_call(self._depth_of_caller(), given)
        if not self._applies(marker, settings):
            return _with_origin(self._make(make), _Origin(marker))
        stack = ExitStack()
        # It runs after the fixture's own teardown, which may still need the context.
        request.addfinalizer(stack.close)
        return self._log_in(marker, self._wanted(request, marker, settings, browser, make), stack)

    def _check_page(self, request: Any, page: Any) -> None:
        if self._marker_for(request) and hasattr(page, "_impl_obj"):
            self._check_fixture(request, "page", getattr(page, "context", None))

    def _check_fixture(self, request: Any, fixture: str, context: Any) -> None:
        marker = self._marker_for(request)
        if marker and self._applies(marker, self._settings(request)):
            self._check_context(fixture, marker, context)

    def _check_context(self, fixture: str, marker: Marker, context: Any) -> None:
        origin = _origin_of(context)
        if origin and (origin.marker is None or origin.marker.mark is marker.mark):
            return
        _warn(
            f'The fixture `{fixture}` does not have the login "{marker.name}" of the marker. Make it from `context`, '
            "`new_context` or `browser`. If it lasts for a class or a module, put the marker there."
        )
