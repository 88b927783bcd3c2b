"""Opens the logins of tests. Each is a `use` whose block lasts as long as a fixture."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urljoin

import pytest

from .._attach import drive
from .._client import PSP
from .._errors import PSPError
from .._identity import Identity, context_options, identity_of
from .._sharing.options import UseOptions
from .._sharing.playwright.adapter import Lent
from .._sharing.pool import Pool
from .._sharing.runtime import Blocking
from .._tabs import check_tabs, own_tabs
from .reports import Reports
from .settings import CALL, Settings


class _NotPassedError(Exception):
    """Tells `use` that the work has failed. pytest has the test's own error."""


@dataclass(frozen=True, repr=False, kw_only=True)
class Wanted:
    """A request for a logged-in context."""

    name: Any
    options: dict[str, Any]
    depth: float
    """That of the marker, or `CALL`. All contexts of a marker get the same account of a pool."""
    settings: Settings
    node: Any
    """The test, class or module that the context lasts for."""
    browser: Any
    make_context: Callable[[], Any]
    state_wins: Callable[[Mapping[str, Any]], bool] | None = None
    """Gets the arguments of each `browser.new_context` that `make_context` calls, if they are not known before."""


@dataclass(repr=False)
class _Account:
    """A leased login of a pool."""

    name: str
    lease: ExitStack
    users: int = 0


def _options_for(wanted: Wanted) -> UseOptions:
    given = {name: value for name, value in wanted.options.items() if name != "lock" and value is not None}
    options = {"save": "rotations", **given}
    context = wanted.settings.own(CALL).for_login
    if options.get("url") and context.get("base_url"):
        options["url"] = urljoin(context["base_url"], options["url"])
    # A test with `create` logs in in its own context.
    own = wanted.settings.own(CALL if options.get("create") else wanted.depth)
    return UseOptions(**options, context=context, own=own)


def _with_identity(psp: PSP, name: str, wanted: Wanted) -> tuple[Any, bool]:
    """Returns the context, and whether its own storage state has won.

    A context takes an identity only when it is made. `use` reports a login that cannot be loaded.
    """
    identity: Identity = {}
    with suppress(PSPError):
        identity = identity_of(drive(psp._browsers.stored(name)))
    identity.pop("viewport", None)
    original = wanted.browser.new_context
    with_own_state: list[Any] = []

    def new_context(**own: Any) -> Any:
        if wanted.state_wins and wanted.state_wins(own):
            with_own_state.append(original(**own))
            return with_own_state[-1]
        # The file of a state that the login replaces may be gone.
        return original(**{"service_workers": "block", **context_options(identity, own), "storage_state": None})

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(wanted.browser, "new_context", new_context)
        context = wanted.make_context()
    return context, context in with_own_state


class Logins:
    """The open logins of one process."""

    def __init__(self, reports: Reports) -> None:
        self.recorder: Any = None
        """pytest-playwright's recorder of the latest test."""
        self._reports = reports
        self._accounts: dict[str, _Account] = {}
        """Those of markers, by their pools."""

    @contextmanager
    def open(self, wanted: Wanted) -> Iterator[tuple[Any, str | None]]:
        """Its block gets the context and the name of its login, or `None` if a storage state has won."""
        reports = self._reports
        had_secrets = reports.has_secrets
        # The options may have a password, so any failure outside the test's own work could show it.
        reports.has_secrets = True
        psp = PSP()
        name = wanted.name
        options = _options_for(wanted)
        with ExitStack() as stack:
            if isinstance(name, str) and name.endswith("*"):
                name = stack.enter_context(self._account(psp, wanted, options))
                if login := options.login:
                    options = replace(options, login=lambda page: login(page, name))
            context, has_own_state = _with_identity(psp, name, wanted)
            if has_own_state:
                stack.close()
                reports.has_secrets = had_secrets
                yield context, None
                return
            stack.enter_context(self._without_own_videos(context))
            using = psp._sharing.use(name, Lent(wanted.browser, context), options, wanted.options.get("lock"))
            with suppress(_NotPassedError), Blocking(using):
                if wanted.settings.options.get("offline"):
                    context.set_offline(True)
                reports.has_secrets = had_secrets or options.create
                yield context, name
                reports.has_secrets = True
                if not reports.has_passed(wanted.node):
                    raise _NotPassedError

    @contextmanager
    def _account(self, psp: PSP, wanted: Wanted, options: UseOptions) -> Iterator[str]:
        """Leases a login of a pool. The last context that uses it ends the lease."""
        locking = wanted.options.get("lock")

        @asynccontextmanager
        async def try_out(candidate: str, its_options: UseOptions) -> AsyncIterator[None]:
            """pytest makes the test's context only once, so another one shows whether a pool's login works."""
            async with psp._sharing.use(candidate, wanted.browser, its_options, locking):
                pass
            yield

        accounts = {} if wanted.depth == CALL else self._accounts
        if wanted.name not in accounts:
            lease = ExitStack()
            _, name = lease.enter_context(Blocking(Pool(psp._sharing, wanted.name, options, locking).hold(try_out)))
            accounts[wanted.name] = _Account(name, lease)
        account = accounts[wanted.name]
        account.users += 1
        try:
            yield account.name
        finally:
            account.users -= 1
            if account.users == 0:
                del accounts[wanted.name]
                account.lease.close()

    @contextmanager
    def _without_own_videos(self, context: Any) -> Iterator[None]:
        """pytest-playwright would keep a video of each tab that the package has opened, and before the test's own."""
        pages: list[Any] = []
        context.on("page", lambda page: pages.append(page))
        try:
            yield
        finally:
            recorded = getattr(self.recorder, "_all_pages", [])
            for tab in (it for it in pages if it in check_tabs or it in own_tabs):
                if tab in recorded:
                    recorded.remove(tab)
                # A tab that has closed before its first frame has no file.
                with suppress(Exception):
                    if tab.video and tab.is_closed():
                        tab.video.delete()
