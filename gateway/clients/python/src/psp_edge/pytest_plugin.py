"""pytest with a shared login: a test with `@pytest.mark.psp_login("shop")` runs inside `PSP.use`.

`context` and `page` get the login, also if they are your own. So does `new_context` in a test that uses neither.
Other tests need neither Playwright nor a cluster.
A name such as "qa.*" leases a login of that pool. `save` defaults to "rotations".
The marker `login` does the same, unless the project registers a marker of that name itself.
"""

from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from ._testing.contexts import Contexts
from ._testing.markers import MARKER_HELP


def _contexts(config: Any) -> Contexts:
    contexts: Contexts = config._psp_contexts
    return contexts


def pytest_configure(config: Any) -> None:
    """Declares the markers."""
    config._psp_contexts = Contexts()
    for name in ("psp_login", "login"):
        config.addinivalue_line("markers", name + MARKER_HELP)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: Any) -> None:
    """Notes the test, which a fixture of a class or module cannot see otherwise."""
    _contexts(item.config).begin(item)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, Any, None]:
    """Follows the fixtures that make contexts, or have their options."""
    contexts = _contexts(request.config)
    with contexts.setting_up(fixturedef, request):
        outcome = yield
    if outcome.excinfo:
        contexts.reports.note_fixture_error(outcome.excinfo[1])
        return
    value = outcome.get_result()
    adapted = contexts.adapt(fixturedef, request, value)
    if adapted is not value:
        # Tests get the cached value, not the hook's result.
        fixturedef.cached_result = (adapted, *fixturedef.cached_result[1:])
        outcome.force_result(adapted)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: Any, call: Any) -> Generator[None, Any, None]:
    """Notes the result, which a fixture cannot see otherwise, and keeps passwords out of the report."""
    report = (yield).get_result()
    _contexts(item.config).reports.note(item, call, report)


@pytest.fixture(autouse=True)
def _psp_login(request: Any) -> Iterator[None]:
    with _contexts(request.config).for_test(request):
        yield


@pytest.fixture
def psp_login_name(request: Any, _psp_login: None, context: Any) -> str | None:
    """The name of the login that `context` has. With a pool, it is the leased one."""
    return _contexts(request.config).name_of(context)


@pytest.fixture
def psp_open_login(request: Any, new_context: Callable[[], Any]) -> Iterator[Callable[..., tuple[Any, str]]]:
    """A function with the marker's arguments. It opens one more context, and returns that and its login's name.

    Without a name, it opens the login of the test's marker.
    """
    contexts = _contexts(request.config)
    with ExitStack() as opened:
        yield lambda name=None, **options: opened.enter_context(contexts.open(request, name, options, new_context))
