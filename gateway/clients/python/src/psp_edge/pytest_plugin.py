"""pytest with a shared login: a test with `@pytest.mark.psp_login("shop")` runs inside `PSP.use`.

`context` and `page` of pytest-playwright get the login. Other tests need neither Playwright nor a cluster.
A name such as "qa.*" leases a login of that pool. `save` defaults to "rotations".
The marker `login` does the same, unless the project registers a marker of that name itself.
"""

import re
import traceback
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any
from urllib.parse import urljoin

import pytest

from ._attach import drive
from ._client import PSP
from ._errors import PSPError
from ._identity import Identity, context_options, identity_of
from ._sharing.options import UseOptions
from ._sharing.playwright.adapter import Lent
from ._sharing.pool import Pool
from ._sharing.runtime import Blocking

_MARKER_HELP = "(name, **options): gives `context` and `page` a login of PSP Edge"
_TYPED = re.compile(r'(?<=\b(?:fill|type)\(").*(?="\))|(?<= value=")[^"\n]*')
"""Playwright's call log quotes typed text, and the attributes of the field."""
_FIELD = re.compile(r"^(.*?)- '?textbox\b.*(?:\n\1 .*)*", re.MULTILINE)
"""A failed `expect` has a snapshot of the page, with the content of each field."""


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


def _without_secrets(error: BaseException) -> str:
    """Python's own traceback has neither arguments nor variables. pytest's summary shows the first line."""
    start = error.__traceback__
    while start and start.tb_frame.f_globals.get("__name__", "").startswith(("_pytest.", "pluggy.")):
        start = start.tb_next
    summary = f"{type(error).__name__}: {error}".splitlines()[0]
    text = "".join([summary, "\n\n", *traceback.format_exception(type(error), error, start)])
    return _FIELD.sub(r"\1- textbox ***", _TYPED.sub("***", text))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: Any, call: Any) -> Generator[None, Any, None]:
    """Notes the result, which a fixture cannot see otherwise, and keeps passwords out of the report."""
    report = (yield).get_result()
    item._psp_has_passed = report.when == "call" and report.passed
    # The report of a skipped test is a tuple, without a traceback.
    if call.excinfo and getattr(item, "_psp_has_secrets", False) and not isinstance(report.longrepr, tuple):
        report.longrepr = _without_secrets(call.excinfo.value)


def _configured(request: Any) -> dict[str, Any]:
    """The test's options for a context."""
    marker = request.node.get_closest_marker("browser_context_args")
    return {**request.getfixturevalue("browser_context_args"), **(marker.kwargs if marker else {})}


def _options_for(request: Any, given: dict[str, Any]) -> UseOptions:
    """`login` runs online and without a recording, which would have the password."""
    omitted = ("storage_state", "record_", "offline")
    context = {name: value for name, value in _configured(request).items() if not name.startswith(omitted)}
    options = {"save": "rotations", **{name: it for name, it in given.items() if name != "lock" and it is not None}}
    if options.get("url") and context.get("base_url"):
        options["url"] = urljoin(context["base_url"], options["url"])
    return UseOptions(**options, context=context)


def _with_identity(psp: PSP, name: str, browser: Any, make_context: Callable[[], Any]) -> Any:
    """A context takes an identity only when it is made. `use` reports a login that cannot be loaded."""
    identity: Identity = {}
    with suppress(PSPError):
        identity = identity_of(drive(psp._browsers.stored(name)))
    identity.pop("viewport", None)
    new_context = partial(browser.new_context, service_workers="block")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(browser, "new_context", lambda **own: new_context(**context_options(identity, own)))
        return make_context()


@contextmanager
def _logged_in(
    request: Any, name: str, given: dict[str, Any], make_context: Callable[[], Any]
) -> Iterator[tuple[Any, str]]:
    # The options may have a password, so any failure outside the test's own work could show it.
    had_secrets, request.node._psp_has_secrets = getattr(request.node, "_psp_has_secrets", False), True
    psp, browser = PSP(), request.getfixturevalue("browser")
    options, locking = _options_for(request, given), given.get("lock")

    @asynccontextmanager
    async def try_out(candidate: str, its_options: UseOptions) -> AsyncIterator[UseOptions]:
        """pytest makes the test's context only once, so another one shows whether a pool's login works."""
        async with psp._sharing.use(candidate, browser, its_options, locking):
            pass
        yield its_options

    with ExitStack() as lease:
        if isinstance(name, str) and name.endswith("*"):
            options, name = lease.enter_context(Blocking(Pool(psp._sharing, name, options, locking).hold(try_out)))
        context = _with_identity(psp, name, browser, make_context)
        with suppress(_NotPassedError), Blocking(psp._sharing.use(name, Lent(browser, context), options, locking)):
            if _configured(request).get("offline"):
                context.set_offline(True)
            request.node._psp_has_secrets = had_secrets or options.create
            yield context, name
            request.node._psp_has_secrets = True
            if not getattr(request.node, "_psp_has_passed", False):
                raise _NotPassedError


@pytest.fixture(autouse=True)
def _psp_login(request: Any) -> Iterator[str | None]:
    marker = next((it for it in request.node.iter_markers() if _is_ours(it, request.config)), None)
    if marker is None or not {"context", "browser_context_args"} <= set(request.fixturenames):
        yield None
        return
    options = dict(marker.kwargs)
    names = [*marker.args, *([options.pop("name")] if "name" in options else [])]
    if len(names) != 1:
        raise PSPError(
            f"The marker `{marker.name}` has {len(names)} names: pass one, and the options of `use` as keywords."
        )
    state = _configured(request).get("storage_state")
    if isinstance(state, dict) and not any(state.values()):
        yield None
        return
    with _logged_in(request, names[0], options, lambda: request.getfixturevalue("context")) as (_context, name):
        yield name


@pytest.fixture
def psp_login_name(_psp_login: str | None, context: Any) -> str | None:
    """The name of the login that `context` has. With a pool, it is the leased one."""
    return _psp_login


@pytest.fixture
def psp_open_login(request: Any, new_context: Callable[[], Any]) -> Iterator[Callable[..., tuple[Any, str]]]:
    """A function with the marker's arguments. It opens one more context, and returns that and its login's name."""
    with ExitStack() as opened:
        yield lambda name, **options: opened.enter_context(_logged_in(request, name, options, new_context))
