"""Leases one login of a pool: the names with one prefix. `js/src/sharing/pool.ts` has the same rules.

The names are listed once. A wait calls only `/sites` and `/lock`, which do not count towards the daily calls.
"""

import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import replace
from typing import Any

from .._base import check_name
from .._errors import NotLoggedInError, PSPError, SessionNotFoundError
from .._history import body_of
from .._retries import Request
from .._types import LockOptions
from .api import SessionApi, Sites
from .client import Sharing
from .lock import Lock, lock_settings
from .options import UseOptions, hosts_in
from .scopes import Scope, inside
from .states import host_of, site_of

_LOOKS_PER_SECOND = 10
"""A waiter looks at so many logins a second, and at each one at most once."""
_MAX_NAMED = 10
_DEAD_WAIT_SECONDS = 10
"""The default wait while no login works. Each test of a suite waits so long."""
_REFUSAL_SECONDS = 600
_refusals: dict[str, tuple[str, float]] = {}
"""Version and time of this process's failed logins. To try a wrong password in each test could lock its account."""
_random = random.SystemRandom()
"""Tests often give all workers the same seed."""

Opener = Callable[[str, UseOptions], AbstractAsyncContextManager[Any]]
"""Uses a login. If that does not work, it raises on entry."""


def _is_dead(sites: Sites, hosts: list[str]) -> bool:
    """An expired site beside a live one may be a tracker. An interrupted refresh gets one more try."""
    named = [site for host in hosts if (site := site_of(host, sites.names)) in sites.names]
    visited = [site for site in sites.names if sites.status(site).is_visited]
    own = [sites.status(site) for site in sites.with_groups(named or visited or sites.names)]
    reasons = {it.site: it.reason for it in own if it.health == "needs_login"}
    return "reported" in reasons.values() or all(not it.stored or reasons.get(it.site) == "end" for it in own)


class Pool:
    """One caller's search for a login."""

    def __init__(self, client: Sharing, pattern: str, options: UseOptions, locking: LockOptions | None) -> None:
        try:
            check_name(pattern[:-1] if isinstance(pattern, str) and pattern.endswith("*") else "")
        except PSPError:
            advice = 'use a name prefix and "*", as in "qa.*".'
            raise PSPError(f"The pool {pattern!r} is invalid: {advice}") from None
        if options.create or options.wait_for_login:
            raise PSPError("A pool takes neither `create` nor `wait_for_login`: pass `login`, or `wait_seconds`.")
        self._client, self._pattern, self._options = client, pattern, options
        self._locking: LockOptions = locking or {}
        self._wait: float = lock_settings(self._locking)["waitSeconds"]
        page = options.url or options.context.get("base_url") or ""
        self._hosts = [host_of(page), *([] if options.sites is None else hosts_in("sites", options.sites))]
        self._refused: dict[str, str] = {}
        """The version at which a login has not worked, by its name."""
        self._reasons: dict[str, str] = {}
        """Why each login was not available."""
        self._refusal: Exception | None = None

    def lease(self, browser: Any) -> AbstractAsyncContextManager[tuple[Any, str]]:
        """Its block gets the context of a `use`, and the name."""
        return self.hold(lambda name, options: self._client.use(name, browser, options, self._locking))

    @asynccontextmanager
    async def hold(self, opener: Opener) -> AsyncIterator[tuple[Any, str]]:
        """Its block has the lock of a login that works, and gets the opener's value and the name."""
        async with AsyncExitStack() as stack:
            yield await self._find(stack, opener)

    async def _find(self, stack: AsyncExitStack, opener: Opener) -> tuple[Any, str]:
        start, members, own = time.monotonic(), await self._members(), self._api(self._pattern)
        for name, (version, failed_at) in list(_refusals.items()):
            if start - failed_at > _REFUSAL_SECONDS:
                _refusals.pop(name, None)
            elif self._options.login and any(api.name == name for api in members):
                self._refused[name] = version
        if len(self._refused) == len(members):
            self._refused.clear()
        while True:
            busy, doubtful = [], []
            for api in members:
                if not self._is_usable(api.name, sites := await api.inspect()):
                    continue
                busy.append(api)
                lock = sites.body.get("lock") or {}
                self._reasons[api.name] = f"is held by {lock.get('holder') or 'another agent'}"
                has_ended = any(sites.status(site).health == "needs_login" for site in sites.names)
                if not lock and (has_ended or _is_dead(sites, self._hosts)):
                    doubtful.append(api)
                elif not lock and (found := await self._try(api, 0, stack, opener)):
                    return found
            for api in doubtful:
                if found := await self._try(api, 0, stack, opener):
                    return found
            if self._options.login and self._refusal and len(self._refused) == len(members):
                raise self._refusal
            busy = [api for api in busy if api.name not in self._refused]
            limit = self._wait if busy or "wait_seconds" in self._locking else _DEAD_WAIT_SECONDS
            seconds = min(max(1, len(members) / _LOOKS_PER_SECOND), start + limit - time.monotonic())
            if seconds <= 0:
                raise self._exhausted(limit, is_busy=bool(busy))
            if not busy:
                own.warn(f"No login of this pool works. Waiting up to {limit} s for a new one.")
                await own.runtime.sleep(seconds)
            # Without a place in a lock's queue, a worker that leases again immediately would always come first.
            elif found := await self._try(_random.choice(busy), seconds, stack, opener):
                return found

    async def _members(self) -> list[SessionApi]:
        """In a random order, so that callers spread over the pool."""
        client, prefix, names = self._client, self._pattern[:-1], set[str]()
        query = {"prefix": prefix}
        while True:
            with body_of(await client.runtime.send(client.cluster, Request("GET", "", query, api="/search"))) as body:
                names.update(it.get("pspName") or "" for it in body["sessions"] if not it.get("expired"))
            if body.get("nextCursor") in (None, query.get("cursor")):
                break
            query["cursor"] = body["nextCursor"]
        if not (members := [self._api(name) for name in names if name.startswith(prefix)]):
            raise SessionNotFoundError(
                f'The pool "{self._pattern}" is empty: this API key sees no login whose name begins with "{prefix}". '
                f'Save one for each account, such as "{prefix}1".',
                code="session_not_found",
            )
        return _random.sample(members, len(members))

    def _is_usable(self, name: str, sites: Sites) -> bool:
        if self._refused.get(name) != sites.version:
            self._refused.pop(name, None)
        if sites.id and name not in self._refused and (self._options.login or not _is_dead(sites, self._hosts)):
            return True
        self._reasons[name] = "needs a login" if sites.id else "was deleted"
        return False

    async def _try(self, api: SessionApi, wait: float, stack: AsyncExitStack, opener: Opener) -> tuple[Any, str] | None:
        """The lock borrows no enclosing one: a lease inside a lease gets another login."""
        lock, login, has_logged_in = (
            Lock(api, {**self._locking, "wait_seconds": wait}, None),
            self._options.login,
            False,
        )

        def log_in(page: Any) -> object:
            nonlocal has_logged_in
            has_logged_in = True
            return login and login(page, api.name)

        async with AsyncExitStack() as held:
            try:
                await held.enter_async_context(lock.hold_throughout())
            except PSPError as error:
                if error.code not in ("locked", "lock_lost", "too_many_requests"):
                    raise
                return None
            # The last holder may have ended the login.
            if not self._is_usable(api.name, await api.inspect()):
                return None
            held.enter_context(inside(Scope(api.cluster, api.name, lock)))
            options = replace(self._options, login=log_in if login else None)
            try:
                value = await held.enter_async_context(opener(api.name, options))
            except Exception as error:
                if not (isinstance(error, NotLoggedInError) or (has_logged_in and not isinstance(error, PSPError))):
                    raise
                await self._skip(api, error)
                return None
            stack.push_async_exit(held.pop_all())
            return value, api.name

    async def _skip(self, api: SessionApi, refusal: Exception) -> None:
        self._refusal, self._reasons[api.name] = refusal, "needs a login"
        self._refused[api.name] = (await api.inspect()).version
        if self._options.login:
            _refusals[api.name] = self._refused[api.name], time.monotonic()
        # The message of the user's own error may quote a password.
        why = refusal if isinstance(refusal, PSPError) else "`login` has failed."
        api.warn(f'The pool "{self._pattern}" skips this login. {why}')

    def _exhausted(self, seconds: float, *, is_busy: bool) -> PSPError:
        reasons = sorted(map(" ".join, self._reasons.items()))
        shown = ", ".join(reasons[:_MAX_NAMED] + (["and so on"] if len(reasons) > _MAX_NAMED else []))
        message = f'The pool "{self._pattern}" had no free, healthy login for {seconds} s: {shown}.'
        if is_busy:
            return PSPError(f"{message} Add accounts, run fewer workers, or raise `wait_seconds`.", code="locked")
        return NotLoggedInError(f"{message} Pass `login`, or run `psp-edge why NAME`.", code="needs_login")

    def _api(self, name: str) -> SessionApi:
        return SessionApi(self._client.cluster, self._client.runtime, name, self._client.warn)
