"""Gets an agent a login that works: it runs `login` under the lock, or reports and waits for another agent's."""

import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from .._errors import PSPError
from .._identity import beside_others
from .._types import State
from .api import SessionApi, Snapshot
from .copy import WorkingCopy, only_site
from .driver import Driver, NewLogin
from .lock import Lock
from .reasons import Advice, Reason, checked_at, not_logged_in
from .similar import similar_names
from .states import host_of, is_empty, sites_in, supersedes, unique

_POLL = 1.0


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The options of `use`, as the protocol needs them. Sites are given by hosts."""

    sites: list[str]
    """Empty for all."""
    group: list[str]
    refresh: str | None
    host: str | None
    """The host of `url`."""
    has_check: bool
    has_login: bool
    is_unverified: bool
    """Whether no option and no fixture looks after the login."""
    may_start_empty: bool
    """Whether the work may begin without a login, to log in itself."""
    is_exclusive: bool
    wait_for_login: float


@dataclass(frozen=True)
class Parts:
    """What the parts of one `use` share."""

    api: SessionApi
    lock: Lock
    copy: WorkingCopy
    driver: Driver
    settings: Settings


def _tails_of(hosts: list[str]) -> set[str]:
    return {".".join(host.split(".")[-2:]) for host in hosts}


class Logins:
    """A `site` that is left out is `home`."""

    def __init__(self, parts: Parts) -> None:
        self.count = 0
        """How often this agent has logged in."""
        self.is_running = False
        """Whether the user's `login` is running."""
        self.is_checking = False
        """Whether the user's `check` is running."""
        self._api, self._copy, self._driver, self._settings = parts.api, parts.copy, parts.driver, parts.settings
        self._named_host = parts.settings.host or next(iter(parts.settings.sites), None)
        self._guessed_site: str | None = None

    @property
    def home(self) -> str | None:
        """The site that `check` and `login` are about, if it is known."""
        site = self._copy.site_of(self._named_host) if self._named_host else self._guessed_site
        # The page's own site may have no part of the login.
        return next((it for it in [site, *self.wanted] if it and self._copy.sites.status(it).stored), site)

    @property
    def wanted(self) -> list[str]:
        """The sites that the agent may save, with their groups; empty for all."""
        copy, settings = self._copy, self._settings
        return copy.sites.with_groups(map(copy.site_of, settings.sites + settings.group)) if settings.sites else []

    @property
    def patterns(self) -> list[str]:
        """The given pattern and the stored ones."""
        sites = self._copy.sites
        stored = [pattern for site in sites.names for pattern in sites.status(site).refresh]
        return unique(filter(None, [self._settings.refresh, *stored]))

    async def load(self) -> Snapshot:
        """Loads the session, and learns the sites of the hosts in the options."""
        snapshot = await self._copy.load()
        for host in [self._named_host or "", *self._settings.sites, *self._settings.group]:
            await self._copy.resolve(host)
        self._guessed_site = self._guessed_site or only_site(snapshot)
        return snapshot

    def problem_of(self, snapshot: Snapshot) -> str | None:
        """Why a snapshot is not worth a try. With `check`, the page decides over reports and expiry times."""
        settings, site, state = self._settings, self.home, snapshot.state
        if is_empty(state if site is None else self._copy.part(state, site)):
            return None if settings.has_check and not settings.sites and not is_empty(state) else Reason.MISSING
        if site is None:
            return None
        if any(it.refresh_state == "interrupted" for it in snapshot.sites.members(site)):
            return Reason.INTERRUPTED
        status = snapshot.sites.status(site)
        if settings.has_check or status.health != "needs_login":
            return None
        if status.reason == "reported":
            return Reason.REPORTED
        return Reason.END if settings.has_login and self.count == 0 else None

    async def check(self) -> str | None:
        """Runs `check`, if there is one. Returns the reason for the user if it is false."""
        if not self._settings.has_check:
            return None
        start = time.monotonic()
        self.is_checking = True
        try:
            checked = await self._driver.check(self._guess_page(self._copy.baseline))
        finally:
            self.is_checking = False
        self._named_host = self._named_host or checked.host
        seconds = round(time.monotonic() - start)
        return None if checked.is_logged_in else f"{Reason.CHECK} for {seconds} s {checked_at(checked.url)}"

    def can_log_in(self, site: str) -> bool:
        """Whether `login` is for this site."""
        return self._settings.has_login and (not self.home or site in self._copy.group_of(self.home) + self.wanted)

    async def log_in(self, token: str, failed: Snapshot, site: str | None = None) -> None:
        """Runs `login`, and saves it in the place of the one that has failed. The caller holds the lock."""
        api, copy, settings, site = self._api, self._copy, self._settings, site or self.home
        self.is_running = True
        try:
            login = await self._driver.log_in(self._guess_page(failed.state), self.patterns, failed.state)
            if isinstance(login, str):
                raise not_logged_in(api.name, site, f"{Reason.LOGIN_FAILED} {checked_at(login)}", Advice.MEND_LOGIN)
        except Exception:
            # The user needs the error of the login more than that of the report.
            with suppress(PSPError):
                await self.report("needs_login", failed.version, site)
            raise
        finally:
            self.is_running = False
        self._named_host = self._named_host or self._guessed_site or next(iter(login.visited), None)
        joined = login.refreshed + login.visited[:1] if login.refreshed else []
        group = unique(map(copy.site_of, settings.group + joined))
        sites = copy.sites.with_groups(self._sites_of(login, failed, site) + group)
        # For a free name, only the server knows that www.shop.example has the cookies of shop.example.
        if not _tails_of(sites_in(login.state, copy.known)) & _tails_of(sites):
            given = f" (`sites` is {', '.join(settings.sites)})" if settings.sites else ""
            raise not_logged_in(api.name, site, Reason.LOGIN_EMPTY + given, Advice.MEND_LOGIN)
        group = group if len(group) > 1 else []
        is_alone = set(sites_in(failed.state, copy.known)) <= set(sites)
        state, warnings = (login.state, []) if is_alone else beside_others(login.state, failed.state)
        if (await api.save(token, state, sites, refresh=settings.refresh, group=group, is_new_login=True)).kept:
            raise not_logged_in(api.name, site, Reason.LOGIN_SPENT, Advice.MEND_LOGIN)
        for warning in warnings:
            api.warn(warning)
        if not settings.has_check:
            api.warn("The result of `login` was saved unverified. Pass `check` to verify it.")
        self.count += 1

    async def report(self, status: str, version: str, site: str | None = None) -> None:
        """Reports a site's health, unless the server knows it already."""
        site = site or self.home
        if site is None:
            return
        known = self._copy.sites.status(site)
        if status == "ok":
            is_marked = known.is_last_good and version == self._copy.sites.version
            is_known = is_marked and known.health in ("ok", "ends_soon")
        else:
            is_known = known.health == "needs_login" and known.reason != "end"
        if known.stored and not is_known:
            self._copy.sites = await self._api.report(site, status, version)

    async def await_other(
        self, failed: Snapshot, reason: str, end: Callable[[], float], site: str | None = None
    ) -> None:
        """Waits until the session has another login than one that has failed. Raises at `end`, a monotonic time."""
        site = site or self.home

        def is_down() -> bool:
            return site is not None and any(it.health == "needs_login" for it in self._copy.sites.members(site))

        was_down = is_down()
        while time.monotonic() < end():
            await self._api.runtime.sleep(min(_POLL, end() - time.monotonic()))
            sites = await self._copy.inspect()
            if sites.id != failed.sites.id or sites.version != failed.version or (was_down and not is_down()):
                return
        similar = "" if failed.sites.id else await similar_names(self._api)
        create = f" {Advice.CREATE}" if reason == Reason.MISSING and self._settings.is_unverified else ""
        raise not_logged_in(self._api.name, site, reason, Advice.WAIT + create + similar)

    def _sites_of(self, login: NewLogin, failed: Snapshot, site: str | None) -> list[str]:
        """The sites that a login replaces. One that it has not touched may have a login of its own."""
        copy = self._copy
        shown = list(map(copy.site_of, login.visited))

        def is_untouched(it: str) -> bool:
            return failed.sites.status(it).stored and it not in shown and is_empty(copy.part(login.state, it))

        if self.wanted:
            return [it for it in self.wanted if not is_untouched(it)]
        # A tracker's cookie must not replace another login.
        found = [
            it
            for it in sites_in(login.state, copy.known)
            if it in shown or supersedes(copy.part(login.state, it), copy.part(failed.state, it))
        ]
        return [site, *found] if site in shown else found

    def _guess_page(self, state: State) -> str | None:
        host = next(iter(self._settings.sites), self._guessed_site)
        if host is None:
            return None
        has = self._copy.within([host])
        stored: list[str] = [it["origin"] for it in state["origins"] if has(host_of(it["origin"]))]
        if stored:
            return min(stored, key=len)
        # An address or a local name says nothing of scheme and port.
        is_public = re.search(r"\.[a-z][^.]*$", host) and not host.endswith(".localhost")
        return f"https://{host}" if is_public else None
