"""pytest with a shared login: a test with `@pytest.mark.psp_login("shop")` runs inside `PSP.use`.

`context` and `page` of pytest-playwright get the login. Other tests need neither Playwright nor a cluster.
The marker `login` does the same, unless the project registers a marker of that name itself.
"""

import re
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import urljoin

import pytest

from ._attach import drive
from ._client import PSP
from ._errors import PSPError
from ._identity import Identity, context_options, identity_of
from ._sharing.playwright.adapter import Lent

_MARKER_HELP = "(name, **options): gives `context` and `page` a login of PSP Edge"


class _NotPassedError(Exception):
    """Tells `use` that the work has failed. pytest has the test's own error."""


def pytest_configure(config: Any) -> None:
    """Declares the markers."""
    for name in ("psp_login", "login"):
        config.addinivalue_line("markers", name + _MARKER_HELP)


def _is_ours(marker: Any, config: Any) -> bool:
    """Decides at the time of a test: a conftest.py may register its markers as late as the collection."""
    if marker.name != "login":
        return bool(marker.name == "psp_login")
    lines = [line for line in config.getini("markers") if re.match(r"\s*login\s*([(:]|$)", line)]
    # A project may also select its tests with a bare marker that it has not registered.
    return all(line.endswith(_MARKER_HELP) for line in lines) and bool(marker.args or "name" in marker.kwargs)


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


def _add_context_options(request: Any, name: str, own: dict[str, Any]) -> None:
    """A context takes these only when it is made. `use` reports a login that cannot be loaded."""
    identity: Identity = {}
    with suppress(PSPError):
        identity = identity_of(drive(PSP()._browsers.stored(name)))
    wanted = {"service_workers": "block", **context_options(identity, own)}
    marker = request.node.get_closest_marker("browser_context_args")
    options = {**(marker.kwargs if marker else {}), **{key: it for key, it in wanted.items() if own.get(key) is None}}
    request.node.add_marker(pytest.mark.browser_context_args(**options), append=False)


@pytest.fixture(autouse=True)
def _psp_login(request: Any) -> Iterator[None]:
    marker = next((it for it in request.node.iter_markers() if _is_ours(it, request.config)), None)
    if marker is None or not {"context", "browser_context_args"} <= set(request.fixturenames):
        yield
        return
    options = dict(marker.kwargs)
    names = [*marker.args, *([options.pop("name")] if "name" in options else [])]
    if len(names) != 1:
        raise PSPError(
            f"The marker `{marker.name}` has {len(names)} names: pass one, and the options of `use` as keywords."
        )
    context = _context_options(request)
    if options.get("url") and context.get("base_url"):
        options["url"] = urljoin(context["base_url"], options["url"])
    _add_context_options(request, names[0], context)
    browser: Any = Lent(request.getfixturevalue("browser"), request.getfixturevalue("context"))
    with suppress(_NotPassedError), PSP().use(names[0], browser, context=context, **options):
        yield
        if not getattr(request.node, "_psp_has_passed", False):
            raise _NotPassedError
