"""Gives a marker's login to the contexts of a test, however the test gets them, or warns that one has none.

A test of pytest-bdd asks for its fixtures only while it runs. So the plugin follows the setup of each fixture.
"""

import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._errors import PSPWarning
from .logins import Logins, Wanted
from .markers import Marker, marker_of, scopes_of
from .reports import Reports
from .settings import CALL, ContextArguments, Settings


@dataclass(frozen=True, repr=False)
class _Origin:
    """Where the login of a context comes from. Without a marker, the test has chosen it in a call."""

    marker: Marker | None = None
    name: str | None = None


def _origin_of(context: Any) -> _Origin | None:
    return getattr(context, "_psp_origin", None)


def _with_origin(context: Any, origin: _Origin) -> Any:
    context._psp_origin = origin
    return context


def _noted(context: Any, given: Mapping[str, Any]) -> Any:
    """A call that names a storage state has chosen the context's user."""
    return _with_origin(context, _Origin()) if given.get("storage_state") else context


def _warn(warning: str) -> None:
    warnings.warn(warning, PSPWarning, stacklevel=2)


def _has_own_state(given: Mapping[str, Any], settings: Settings) -> bool:
    """Whether a call names a storage state other than the configured one. The package's own calls name `None`."""
    if "storage_state" not in given:
        return False
    return given["storage_state"] is None or given["storage_state"] != settings.options.get("storage_state")


class Contexts:
    """The contexts of one process."""

    def __init__(self) -> None:
        self.reports = Reports()
        self._logins = Logins(self.reports)
        self._arguments = ContextArguments()
        self._item: Any = None
        self._test_request: Any = None
        self._requests: list[Any] = []
        """Those of the fixtures that are being set up, the innermost last."""
        self._lasting: dict[str, Any] = {}
        """The values of the fixtures `page` and `context`, if they last longer than a test."""
        self._is_making = False
        """Set while the plugin lets a context be made."""

    def begin(self, item: Any) -> None:
        """Notes the test whose fixtures are set up next."""
        self._item = item
        self._test_request = None
        self.reports.has_secrets = False

    @contextmanager
    def for_test(self, request: Any) -> Iterator[None]:
        """Surrounds a test. If that is known to need pytest-playwright's `context`, it logs that in."""
        self._test_request = request
        marker = marker_of(request.node)
        with ExitStack() as stack:
            if marker and {"context", "browser_context_args"} <= set(request.fixturenames):
                self._log_in_fixture(request, marker, stack)
            if "page" in self._lasting and "page" in request.fixturenames:
                self._check_page(request, self._lasting["page"])
            yield
        self._test_request = None

    @contextmanager
    def setting_up(self, request: Any) -> Iterator[None]:
        """Surrounds the setup of a fixture."""
        self._requests.append(request)
        try:
            yield
        finally:
            self._requests.pop()

    def adapt(self, fixture: Any, request: Any, value: Any) -> Any:
        """Returns what tests get for the value of a fixture."""
        name = fixture.argname
        if name == "browser_context_args" and isinstance(value, Mapping):
            self._arguments.note(fixture, request, self._item, value)
        elif name == "_artifacts_recorder":
            self._logins.recorder = value
        elif name == "browser" and hasattr(value, "_sync"):
            self._watch(value)
        elif name == "new_context" and fixture.func.__module__.startswith("pytest_playwright."):
            stack = ExitStack()
            request.addfinalizer(stack.close)
            return partial(self._new_context, request, stack, value)
        elif name in ("page", "context") and request.scope != "function":
            self._lasting[name] = value
            request.addfinalizer(lambda: self._lasting.pop(name, None))
        elif name == "page":
            self._check_page(request, value)
        return value

    def name_of(self, context: Any) -> str | None:
        """The name of a context's login."""
        return (_origin_of(context) or _Origin()).name

    @contextmanager
    def open(self, request: Any, name: str, options: dict[str, Any], make: Callable[[], Any]) -> Iterator[Any]:
        """Its block gets a context with another login than the marker's, and the name of that."""
        wanted = Wanted(
            name=name,
            options=options,
            depth=CALL,
            settings=self._settings(request),
            node=request.node,
            browser=request.getfixturevalue("browser"),
            make_context=partial(self._make, make),
        )
        with self._logins.open(wanted) as (context, opened):
            yield _with_origin(context, _Origin(name=opened)), opened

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
        state_wins, warning = settings.choose_state(len(scopes_of(marker.node)), marker.name)
        if warning:
            _warn(warning)
        return not state_wins

    def _marker_for(self, request: Any) -> Marker | None:
        """The marker for a context that is made now."""
        marker = marker_of(request.node) if request and not self._is_making else None
        # A project's own fixtures may read a marker `login` that it has not registered.
        if not marker or (marker.mark.name == "login" and len(marker.names) != 1):
            return None
        return marker if self._applies(marker, self._settings(request)) else None

    def _log_in(
        self, request: Any, marker: Marker, settings: Settings, browser: Any, make: Callable[[], Any], stack: ExitStack
    ) -> Any:
        wanted = Wanted(
            name=marker.name,
            options=marker.options,
            depth=len(scopes_of(marker.node)),
            settings=settings,
            node=request.node,
            browser=browser,
            make_context=partial(self._make, make),
        )
        context, name = stack.enter_context(self._logins.open(wanted))
        return _with_origin(context, _Origin(marker, name))

    def _log_in_fixture(self, request: Any, marker: Marker, stack: ExitStack) -> None:
        """Logs in whatever the fixture `context` returns, unless that lasts longer and has a marker's login."""
        settings = self._settings(request)
        if not self._applies(marker, settings):
            return
        origin = _origin_of(self._lasting.get("context"))
        if origin and origin.marker:
            self._check_context("context", marker, self._lasting["context"])
            return
        browser = request.getfixturevalue("browser")
        self._log_in(request, marker, settings, browser, lambda: request.getfixturevalue("context"), stack)

    def _new_context(self, request: Any, stack: ExitStack, original: Callable[..., Any], **given: Any) -> Any:
        """Stands in for pytest-playwright's `new_context`."""
        make = partial(original, **given)
        marker = self._marker_for(request)
        if not marker:
            return self._make(make)
        if "storage_state" in given:
            return _with_origin(self._make(make), _Origin())
        settings = self._settings(request)
        settings.add_call(CALL, given)
        return self._log_in(request, marker, settings, request.getfixturevalue("browser"), make, stack)

    def _watch(self, browser: Any) -> None:
        if hasattr(browser, "_psp_is_watched"):
            return
        browser._psp_is_watched = True
        new_context = browser.new_context
        new_page = browser.new_page

        def watched_new_context(**given: Any) -> Any:
            return self._own_context(browser, given) or _noted(new_context(**given), given)

        def watched_new_page(**given: Any) -> Any:
            if context := self._own_context(browser, given):
                return context.new_page()
            page = new_page(**given)
            _noted(page.context, given)
            return page

        browser.new_context = watched_new_context
        browser.new_page = watched_new_page

    def _own_context(self, browser: Any, given: Mapping[str, Any]) -> Any:
        """For a call of the browser itself: a logged-in context, if a fixture `page` or `context` calls."""
        request = self._requests[-1] if self._requests else self._test_request
        if not request or self._is_making or not marker_of(request.node):
            return None
        settings = self._settings(request)
        marker = None if _has_own_state(given, settings) else self._marker_for(request)
        if not marker:
            return None
        if request.fixturename not in ("page", "context"):
            _warn(
                f'browser.new_context() and browser.new_page() get the login "{marker.name}" only in a fixture named '
                "`page` or `context`. Use the fixture `new_context`. For a guest, pass an empty `storage_state`."
            )
            return None
        settings.add_call(len(scopes_of(marker.node)), given)
        stack = ExitStack()
        # It runs after the fixture's own teardown, which may still need the context.
        request.addfinalizer(stack.close)
        return self._log_in(request, marker, settings, browser, lambda: browser.new_context(**given), stack)

    def _check_page(self, request: Any, page: Any) -> None:
        marker = self._marker_for(request) if hasattr(page, "_impl_obj") else None
        if marker:
            self._check_context("page", marker, getattr(page, "context", None))

    def _check_context(self, fixture: str, marker: Marker, context: Any) -> None:
        origin = _origin_of(context)
        if origin and (origin.marker is None or origin.marker.mark is marker.mark):
            return
        _warn(
            f'The fixture `{fixture}` does not have the login "{marker.name}" of the marker. Make it from `context`, '
            "`new_context` or `browser`. If it lasts for a class or a module, put the marker there."
        )
