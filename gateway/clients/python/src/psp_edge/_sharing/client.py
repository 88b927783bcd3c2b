"""Joins the parts of `use`, `lock`, `refresh` and `report` for one client."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from .._base import check_name
from .._errors import Answer, PSPError
from .._retries import Cluster, Request
from .._types import HeldLock, LockOptions, Reported, State
from .agent import Agent
from .api import SessionApi
from .copy import WorkingCopy
from .driver import Capture
from .lock import Lock
from .logins import Parts, Settings
from .options import UseOptions, check_callbacks, hosts_in
from .playwright.driver import Lent, PlaywrightDriver
from .renewal import refresh
from .runtime import Runtime
from .states import host_of, site_of


@dataclass(frozen=True)
class _Scope:
    owner: Cluster | str
    """One client, or the identity of all clients with the same nodes and key."""
    name: str
    lock: Lock
    agent: Agent | None

    def is_for(self, cluster: Cluster, name: str) -> bool:
        return self.name == name and self.owner in (cluster, cluster.identity)


_scopes: ContextVar[tuple[_Scope, ...]] = ContextVar("psp_edge_locks", default=())
"""The locks in whose blocks the present code runs, the innermost first."""
_agents: ContextVar[tuple[_Scope, ...]] = ContextVar("psp_edge_agents", default=())
"""The agents, except exclusive ones, in whose work the present code runs."""


@dataclass(frozen=True)
class Sharing:
    cluster: Cluster
    runtime: Runtime
    warn: Callable[[str, list[str]], object]

    @asynccontextmanager
    async def use(
        self, name: str, browser: Any, options: UseOptions, locking: LockOptions | None
    ) -> AsyncIterator[Any]:
        api = self._api(name)
        if not hasattr(browser, "new_context"):
            raise PSPError(
                "`use` needs a Playwright browser, as `chromium.launch()` returns it: not a context, a page or "
                "`chromium` itself. Other tools have `lock` and `refresh`."
            )
        is_lent, login = isinstance(browser, Lent), options.login
        settings = Settings(
            sites=[] if options.sites is None else hosts_in("sites", options.sites),
            group=[] if options.group is None else hosts_in("group", options.group),
            refresh=options.refresh,
            host=options.url and host_of(options.url),
            has_check=options.check is not None,
            has_login=login is not None,
            may_start_empty=options.create,
            is_unverified=not (options.check or login or options.wait_for_login or is_lent),
            is_exclusive=options.exclusive,
            wait_for_login=options.wait_for_login,
        )
        lock = self._lock(api, locking)
        if login:

            async def log_in(page: object) -> None:
                with self._inside(name, lock):
                    await self.runtime.call(login, page)

            options = replace(options, login=self.runtime.expose(log_in))
        driver = PlaywrightDriver(self.runtime, browser, options, self.cluster.timeout)
        agent = Agent(Parts(api, lock, WorkingCopy(api), driver, settings))
        with self.runtime.using(browser.browser if is_lent else browser):
            try:
                async with agent.run():
                    # A test cannot reach the client of its fixture.
                    is_for_all = is_lent or not options.exclusive
                    with self._inside(name, lock, None if options.exclusive else agent, is_for_all=is_for_all):
                        yield driver.context
            finally:
                await driver.dispose()

    @asynccontextmanager
    async def lock(self, name: str, options: LockOptions) -> AsyncIterator[HeldLock]:
        lock = self._lock(self._api(name), options)
        async with lock.hold_throughout() as held:
            # The block may wait for a page whose refresh needs the lock.
            for agent in _agents.get():
                if agent.is_for(self.cluster, name):
                    agent.lock.borrow_from(lock)
            with self._inside(name, lock):
                yield held

    async def refresh(
        self,
        name: str,
        renew: Callable[[State], object],
        site: str | None,
        login: Callable[[], object] | None,
        locking: LockOptions | None,
    ) -> State:
        api = self._api(name)
        if not callable(renew):
            raise PSPError(f"The second argument of `refresh` is of type {type(renew).__name__}: pass a function.")
        check_callbacks(login=login)
        host = None if site is None else hosts_in("site", [site])[0]
        lock = self._lock(api, locking)
        for scope in _agents.get():
            if scope.agent and scope.is_for(self.cluster, name):
                renew = self.runtime.expose(partial(scope.agent.renew, renew))
        with self._inside(name, lock):
            return await refresh(api, lock, renew, host, login)

    async def report(self, name: str, site: str, status: str, version: str | None) -> Reported:
        [host] = hosts_in("site", [site])
        sites = await self._api(name).report(host, status, version)
        site = sites.body.get("site", host)
        return Reported(site, sites.status(site).health, sites.body.get("ignored", False))

    async def write(
        self,
        request: Request,
        sites: Sequence[str] | None = None,
        base: str | None = None,
        captured: Capture | None = None,
    ) -> Answer:
        """Sends a save or a deletion, with the token of the lock in whose block the caller runs."""
        query = {} if sites is None else {"sites": ",".join(hosts_in("sites", sites))}
        if base is not None:
            query["base"] = base
        # An older server would ignore the query and replace all sites, so it is asked first.
        if query:
            await self._api(request.name).inspect()
        lock = self._enclosing(request.name)
        if lock and lock.noted_by_others and request.method == "PUT":
            await self._check_save(request.name, lock.noted_by_others, sites)
        headers = {"PSP-Lock": lock.token} if lock and lock.token else {}
        request = replace(request, query=request.query | query, headers=request.headers | headers)
        answer = await self.runtime.send(self.cluster, request)
        if lock and request.method == "DELETE":
            lock.note_deletion()
        elif lock:
            await lock.note_save(captured)
        return answer

    async def _check_save(self, name: str, noted: list[str], named: Sequence[str] | None) -> None:
        """Refuses a save that would remove a refresh's note. The server cannot tell, since both have one token."""
        sites = await self._api(name).inspect()
        saved = sites.with_groups(site_of(it, sites.names) for it in hosts_in("sites", named)) if named else noted
        for site in noted:
            if site in saved and sites.status(site).refresh_state == "refreshing":
                raise PSPError(
                    f'Session "{name}" was not saved: a refresh of {site} under this lock has no stored answer, so its '
                    "token may be spent. Let the refresh end. If it has failed, save a new login after this lock.",
                    code="refresh_interrupted",
                )

    def _enclosing(self, name: str) -> Lock | None:
        own = (it.lock for it in _scopes.get() if it.is_for(self.cluster, name))
        return next((lock for lock in own if lock.token), None)

    @contextmanager
    def _inside(self, name: str, lock: Lock, agent: Agent | None = None, *, is_for_all: bool = False) -> Iterator[None]:
        scope = _Scope(self.cluster.identity if is_for_all else self.cluster, name, lock, agent)
        scopes = _agents if agent else _scopes
        scopes.set((scope, *scopes.get()))
        try:
            yield
        finally:
            # `reset` would fail in a fixture that ends in another task than it began in.
            scopes.set(tuple(it for it in scopes.get() if it is not scope))

    def _api(self, name: str) -> SessionApi:
        check_name(name)
        return SessionApi(self.cluster, self.runtime, name, self.warn)

    def _lock(self, api: SessionApi, options: LockOptions | None) -> Lock:
        return Lock(api, options or {}, self._enclosing(api.name))
