"""pytest with a shared login: a test with `@pytest.mark.login("shop")` runs inside `PSP.use`.

`context` and `page` of pytest-playwright get the login. Other tests need neither Playwright nor a cluster.
"""

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import urljoin

import pytest

from ._attach import drive
from ._client import PSP
from ._errors import PSPError
from ._identity import context_options, identity_of
from ._sharing.playwright.driver import Lent


class _NotPassedError(Exception):
    """Tells `use` that the work has failed. pytest has the test's own error."""


def pytest_configure(config: Any) -> None:
    """Declares the marker."""
    config.addinivalue_line("markers", "login(name, **options): gives `context` and `page` a login of PSP Edge")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: Any) -> Generator[None, Any, None]:
    """Notes the result, which a fixture cannot see otherwise."""
    report = (yield).get_result()
    item._psp_has_passed = report.when == "call" and report.passed


def _context_options(request: Any) -> dict[str, Any]:
    """The test's options for the context of a login. A recording would have the password."""
    marker = request.node.get_closest_marker("browser_context_args")
    options = {**request.getfixturevalue("browser_context_args"), **(marker.kwargs if marker else {})}
    return {name: value for name, value in options.items() if not name.startswith(("storage_state", "record_"))}


def _add_identity(request: Any, name: str, own: dict[str, Any]) -> None:
    """A context takes an identity only when it is made. `use` reports a login that cannot be loaded."""
    with suppress(PSPError):
        identity = identity_of(drive(PSP()._browsers.stored(name)))
        added = {key: value for key, value in context_options(identity, own).items() if own.get(key) is None}
        marker = request.node.get_closest_marker("browser_context_args")
        options = {**(marker.kwargs if marker else {}), **added}
        request.node.add_marker(pytest.mark.browser_context_args(**options), append=False)


@pytest.fixture(autouse=True)
def _psp_login(request: Any) -> Iterator[None]:
    # A project may have a bare marker of this name, to select its tests.
    marker = next((it for it in request.node.iter_markers("login") if it.args or "name" in it.kwargs), None)
    if marker is None or not {"context", "browser_context_args"} <= set(request.fixturenames):
        yield
        return
    options = dict(marker.kwargs)
    names = [*marker.args, *([options.pop("name")] if "name" in options else [])]
    if len(names) != 1:
        raise PSPError(f"The marker `login` has {len(names)} names: pass one, and the options of `use` as keywords.")
    context = _context_options(request)
    if options.get("url") and context.get("base_url"):
        options["url"] = urljoin(context["base_url"], options["url"])
    _add_identity(request, names[0], context)
    browser = Lent(request.getfixturevalue("browser"), request.getfixturevalue("context"))
    with suppress(_NotPassedError), PSP().use(names[0], browser, context=context, **options):
        yield
        if not getattr(request.node, "_psp_has_passed", False):
            raise _NotPassedError
