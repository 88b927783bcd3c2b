"""One `use` from its start to its end: it gets a login that works, serves refreshes during the work, and saves."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass

from .._errors import NotLoggedInError, PSPError
from .._identity import Identity, identity_of
from .._types import State
from .api import Snapshot
from .driver import Capture, Generations, HeldRequest, UnsharedRequest
from .good_versions import GoodVersions
from .late_patterns import LatePatterns
from .logins import Logins, Parts
from .operations import Kind, kind_of
from .parking import Parking
from .passed import PassedRequests
from .queue import Queue
from .reasons import Advice, Reason, not_logged_in, redacted
from .rotations import Rotations
from .saves import changed_sites, save_changes
from .states import is_same, unique
from .tokens import keeps_login, may_lose_login, seems_logged_out
from .unshared import contain_unshared

_UNLOCKED_TRIES = 3
"""Tries without the lock, so that many agents check at once. Later tries hold it, so the login cannot change."""
_MAX_HELD_REQUESTS = 256
"""Refresh requests of one context that wait. Further ones fail."""


@dataclass(frozen=True)
class _Failed:
    """A stored login that does not work."""

    snapshot: Snapshot
    reason: str


class Agent:
    """It is the driver's `Interceptor`."""

    def __init__(self, parts: Parts) -> None:
        self._parts, self._api, self._lock, self._copy = parts, parts.api, parts.lock, parts.copy
        self._driver, self._settings = parts.driver, parts.settings
        self.is_exclusive = parts.settings.is_exclusive
        self._logins = Logins(parts)
        self._good = GoodVersions(parts, self._logins)
        self._late = LatePatterns(parts)
        self._passed = PassedRequests(parts)
        self._rotations = Rotations(parts, self._logins)
        self._queue = Queue(parts.api.runtime)
        """Refreshes, restores and the last save of a context never overlap."""
        self._parking = Parking(parts.api.runtime)
        self._opened_as: Identity | None = None
        self._is_working = self._is_sealed = False
        self._failure: BaseException | None = None
        """Why a refresh request could not be served. Nothing is saved after that."""
        if parts.settings.is_exclusive:
            parts.lock.on_save, parts.lock.on_refresh = self._follow_save, self._hand_over

    @asynccontextmanager
    async def run(self) -> AsyncIterator[None]:
        """Its block is the work."""
        end = time.monotonic() + self._settings.wait_for_login
        try:
            while True:
                async with self._lock.hold_throughout() if self._settings.is_exclusive else nullcontext():
                    failed = await self._open()
                    if not failed:
                        async with self._work():
                            yield
                        return
                await self._logins.await_other(failed.snapshot, failed.reason, lambda: end)
        finally:
            await self._seal()

    def patterns(self) -> list[str]:
        return unique([*self._logins.patterns, *self._late.patterns])

    def expects_pattern(self) -> bool:
        return self._late.is_expected

    async def learn(self, method: str, hosts: list[str]) -> None:
        await self._late.learn(method, hosts)

    def generations(self) -> Generations:
        return dict(self._copy.generations)

    def warn(self, warning: str) -> None:
        self._api.warn(warning)

    async def drain(self) -> None:
        async with self._queue.turn():
            pass

    async def handle(self, request: HeldRequest) -> None:
        kind = kind_of(request.content, self.patterns(), self._copy.evidence())
        if kind in ("other", "batched"):
            await request.pass_on()
            return await self._warn_if_batched(kind, request.content.url)
        if self._queue.length >= _MAX_HELD_REQUESTS:
            return await request.abort()
        # An exclusive agent is alone, and saves before the next one loads.
        if self.is_exclusive and request.redirect and not self._parking.is_active:
            self._passed.expect()
            return await request.pass_on()

        async def decide() -> None:
            # The request stays unanswered: an error could make the page log out, also at the site.
            if self._is_sealed:
                return
            self._require_guards()
            await self._rotations.handle(request, kind)
            if self._is_working:
                await self._note()

        await self._parking.enter(request)
        await self._serve(decide)
        self._parking.leave(request)

    async def renew(self, callback: Callable[[State], object], state: State) -> object:
        """Runs the callback of `refresh` inside shared work. It has the lock, for which a page's refresh would wait."""
        try:
            async with self._parking.run():
                with self._parking.explain():
                    return await self._api.runtime.call(callback, state)
        finally:
            self._parking.resume()

    async def contain(self, request: UnsharedRequest) -> None:
        kind = kind_of(request.content, self.patterns(), self._copy.evidence())
        if kind in ("other", "batched"):
            await self._warn_if_batched(kind, request.content.url)
            return
        # An exclusive agent is alone, and saves before the next one loads.
        if self.is_exclusive:
            self._passed.add(request)
        elif self._queue.length < _MAX_HELD_REQUESTS:
            generations = self.generations()
            await self._serve(lambda: contain_unshared(self._parts, request, generations))

    async def _warn_if_batched(self, kind: Kind, url: str) -> None:
        async def warn() -> None:
            self.warn(
                f"A request to {redacted(url)} combines the refresh with other operations, so it was not shared. "
                f"That can log out the other agents. {Advice.TAKE_TURNS}"
            )

        if kind == "batched" and not self.is_exclusive:
            await self._serve(warn)

    async def _serve(self, task: Callable[[], Awaitable[None]]) -> None:
        """Runs the task of a refresh request in its turn. Its failure ends the work."""
        async with self._queue.turn():
            if self._failure:
                return
            try:
                if len(self.patterns()) > len(self._logins.patterns):
                    await self._copy.inspect()
                await task()
            except Exception as error:
                self._failure = error
                await self._driver.close()

    def _require_guards(self) -> None:
        """Without CDP, a redirect or the browser of a dead agent could send a spent token."""
        if not self.is_exclusive and (patterns := self.patterns()) and self._driver.browser_type != "chromium":
            raise PSPError(
                f'Session "{self._api.name}" cannot share the refresh "{patterns[0]}" in {self._driver.browser_type}: '
                "that browser could send a spent token. Use Chromium, or pass `exclusive`."
            )

    async def _open(self) -> _Failed | None:
        """Leaves the context logged in, or returns why an agent without `login` is not."""
        tries = 0
        while True:
            tries += 1
            is_last = tries > _UNLOCKED_TRIES
            async with self._lock.hold() if is_last else nullcontext():
                failed = await self._try()
                if not failed:
                    return None
                async with self._queue.turn():
                    if self._settings.has_login:
                        await self._log_in(failed, is_last)
                    elif confirmed := await self._confirm(failed, is_last):
                        await self._logins.report("needs_login", confirmed.snapshot.version)
                        return confirmed

    async def _try(self) -> _Failed | None:
        """Puts the stored login into the context, and checks it."""
        api, copy, driver = self._api, self._copy, self._driver
        api.id = None
        snapshot = await self._logins.load()
        self._require_guards()
        reason = self._logins.problem_of(snapshot)
        if reason and not (reason == Reason.MISSING and self._settings.may_start_empty):
            return _Failed(snapshot, reason)
        if not reason and self._settings.is_unverified and seems_logged_out(snapshot.state):
            api.warn(f"No stored cookie looks like a credential, so the work may begin logged out. {Advice.VERIFY}")
        api.id = snapshot.sites.id
        for host in self._settings.sites if snapshot.sites.id else []:
            if not any(it.stored for it in snapshot.sites.members(copy.site_of(host))):
                api.warn(f"`sites` has {host}, but the session has nothing of that site. Check its spelling.")
        for warning in snapshot.warnings:
            api.warn(warning)
        async with self._queue.turn():
            if self._opened_as == identity_of(snapshot.state):
                await driver.restore(snapshot.state, lambda _host: True, lambda: copy.restored(snapshot))
            else:
                copy.restored(snapshot)
                await driver.open(snapshot.state, self)
                self._opened_as = identity_of(snapshot.state)
        self._rotations.unshown.clear()
        await self._configure()
        await self._note()
        if refusal := await self._check():
            await self._remove_unspent_notes()
            if copy.doubtful and not self._settings.has_login:
                message = f'Session "{api.name}" cannot be checked: {Reason.TURNED_AWAY}. Try again later.'
                raise PSPError(message, code="site_failed")
            api.id = None
            return _Failed(snapshot, refusal)
        await self._good.report()
        return None

    async def _confirm(self, failed: _Failed, is_last: bool) -> _Failed | None:
        """Returns None if another agent has stored a login meanwhile."""
        snapshot = await self._logins.load()
        was_checked = failed.reason.startswith(Reason.CHECK)
        is_unchanged = was_checked and not self._copy.is_outdated_by(snapshot, self._logins.home)
        reason = self._logins.problem_of(snapshot) or (failed.reason if is_unchanged or is_last else None)
        return _Failed(snapshot, reason) if reason else None

    async def _log_in(self, failed: _Failed, is_last: bool) -> None:
        async with self._lock.hold() as held:
            confirmed = await self._confirm(failed, is_last)
            if not confirmed:
                return
            # Another agent's death can interrupt even a new login. Any other failure would only repeat.
            if self._logins.count >= (_UNLOCKED_TRIES if confirmed.reason == Reason.INTERRUPTED else 1):
                await self._logins.report("needs_login", confirmed.snapshot.version)
                reason = f"{Reason.NOT_RESTORED}: {confirmed.reason}"
                raise not_logged_in(self._api.name, self._logins.home, reason, Advice.MEND_SITES)
            await self._logins.log_in(held.token, confirmed.snapshot)

    async def _configure(self) -> None:
        """Stores the given pattern and group, so that they also hold for agents that name none."""
        copy, home, refresh = self._copy, self._logins.home, self._settings.refresh
        if not copy.sites.id:
            return
        if refresh and home and refresh not in copy.sites.status(home).refresh:
            copy.sites = await self._api.configure(home, refresh=[refresh])
        group = list(map(copy.site_of, self._settings.group))
        if group and not set(group) <= set(copy.group_of(group[0])):
            copy.sites = await self._api.configure(group[0], group=self._settings.group)

    async def _note(self) -> None:
        """Any page of an exclusive agent may spend the token. With the note, its death leads to a login."""
        copy, home, token = self._copy, self._logins.home, self._lock.token
        if not (self._settings.is_exclusive and copy.sites.id and token):
            return
        if not home:
            if self._is_working:
                self.warn("If this agent dies, the next one may send a spent token. Pass `sites` or `url`.")
            return
        status = copy.sites.status(home)
        if status.refresh_state == "idle" and copy.has(home):
            copy.sites = await self._api.begin_refresh(token, home, status.generation)
            copy.noted.add(home)

    @property
    def _can_follow(self) -> bool:
        """Whether a call of the user can wait for the queue. Inside `login` or `refresh`, it would wait for itself."""
        return self._is_working and not (self._is_sealed or self._logins.is_running or self._parking.is_active)

    async def _hand_over(self, site: str | None, refresh: Callable[[], Awaitable[State]]) -> State:
        """The user's `refresh` sends the stored token. So the context is saved before it, and restored after it."""
        if not self._can_follow:
            return await refresh()
        copy = self._copy
        outcomes: list[State | BaseException] = []

        async def lend() -> None:
            await self._passed.settle(site)
            await self._rotations.save_late()
            await self._adopt(await self._save_unless_lost())
            # `refresh` makes its own note, which stays if it fails.
            await (self._remove_notes() if site and self._logins.home in copy.group_of(site) else self._note())
            try:
                with self._parking.explain():
                    outcomes.append(await refresh())
            except BaseException as error:
                # Also after a cancellation, the stored login may be newer than the context's.
                outcomes.append(error)
            snapshot = await copy.load()
            if sites := [it for it in snapshot.sites.names if copy.is_outdated_by(snapshot, it)]:
                await self._driver.restore(snapshot.state, copy.within(sites), lambda: copy.restored(snapshot, sites))
            for restored in sites:
                self._rotations.unshown.pop(restored, None)

        async def park_and_lend() -> None:
            # Parking could unload a tab that awaits its answer. `lend` waits for requests that pass meanwhile.
            await self._passed.settle(site)
            # From the save to the restore, a redirect that passed would send the same token as the callback.
            async with self._parking.run():
                await lend()
            await self._note()
            self._parking.resume()

        await self._serve(park_and_lend)
        outcome = self._failure or outcomes[0]
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    async def _follow_save(self, captured: Capture | None) -> None:
        """A save by exclusive work raises the generation and removes the note, but the pages go on."""
        driver = self._driver

        async def follow() -> None:
            # A page may have written since the capture.
            own = captured if captured and captured.context is driver.context else None
            await self._adopt(own.state if own else await driver.read())
            await self._note()

        if self._can_follow:
            await self._serve(follow)

    async def _adopt(self, state: State) -> None:
        """Takes the generation of each site that is stored as in `state`, a present or earlier state of the context."""
        copy, snapshot = self._copy, await self._copy.load()
        risen = [it for it in snapshot.sites.names if snapshot.sites.status(it).saved_generation > copy.generation(it)]
        if saved := [it for it in risen if is_same(copy.part(state, it), copy.part(snapshot.state, it))]:
            copy.restored(snapshot, saved)

    async def _remove_unspent_notes(self) -> None:
        """A false `check` may be the user's mistake. Without `login`, the note would end a login that still works."""
        copy = self._copy
        if self._settings.has_login or not copy.noted:
            return
        state = await self._driver.read()
        if all(keeps_login(copy.part(copy.baseline, it), copy.part(state, it)) for it in copy.noted - copy.doubtful):
            await self._remove_notes()

    async def _remove_notes(self) -> None:
        if token := self._lock.token:
            for site in self._copy.noted:
                if (await self._copy.inspect()).status(site).refresh_state == "refreshing":
                    await self._api.cancel_refresh(token, site)
            self._copy.noted.clear()

    async def _check(self) -> str | None:
        try:
            with self._unless_failed():
                return await self._logins.check()
        except Exception:
            try:
                await self._save_unchecked()
            except Exception as failure:
                self.warn(f"The login was not saved after `check` had failed: {failure}")
            raise

    async def _save_unchecked(self) -> None:
        """After `check` has raised, an exclusive agent may have the only cookie that still works."""
        await self._seal()
        if self._settings.is_exclusive and not self._failure:
            await self._save_unless_lost()
            await self._remove_notes()

    async def _save_unless_lost(self) -> State:
        """Saves without `check`, so it leaves out the sites that may have logged out. Returns the context's state."""
        copy, state = self._copy, await self._driver.read()
        changed = changed_sites(copy, self._logins, state)
        lost = [it for it in changed if may_lose_login(copy.part(copy.baseline, it), copy.part(state, it))]
        # Their notes stay on the server: the stored token may be spent.
        copy.noted.difference_update(lost)
        await save_changes(self._parts, self._logins, state, [*self._rotations.unshown, *copy.doubtful, *lost])
        return state

    @contextmanager
    def _unless_failed(self) -> Iterator[None]:
        """A failure closes the context. The user needs its cause, and not the errors that follow from it."""
        try:
            yield
        except Exception:
            if not self._failure:
                raise
        if self._failure:
            raise self._failure

    @asynccontextmanager
    async def _work(self) -> AsyncIterator[None]:
        self._is_working = True
        async with self._queue.turn():
            await self._note()
        try:
            with self._unless_failed():
                yield
        except BaseException:
            if not self._failure:
                try:
                    await self._finish(saves_changes=self._settings.is_exclusive)
                except Exception as failure:
                    self.warn(f"The login was not saved after the work had failed: {failure}")
            raise
        await self._finish(saves_changes=True)

    async def _finish(self, *, saves_changes: bool) -> None:
        """Lets a running refresh end, and saves. A login that ends after the work does not undo the work."""
        self._rotations.is_ending = True
        try:
            with self._unless_failed():
                await self._save(saves_changes)
        except NotLoggedInError as error:
            self.warn(f"The work is done, but its state was not saved. {error}")

    async def _save(self, saves_changes: bool) -> None:
        copy, driver, logins = self._copy, self._driver, self._logins
        await (self.drain() if saves_changes else self._seal())
        # A page that goes on running could rotate an exclusive agent's cookie after the save.
        if self._settings.is_exclusive or self._rotations.unshown:
            await driver.unload()
        async with self._queue.turn():
            await self._rotations.save_late()
            has_changes = saves_changes and bool(changed_sites(copy, logins, await driver.read()))
            has_changes |= saves_changes and self._good.is_unchecked
        refusal = await self._check() if has_changes else None
        await self._seal()
        if self._failure:
            return
        if refusal:
            await self._remove_unspent_notes()
            snapshot = await logins.load()
            if not copy.doubtful and not copy.is_outdated_by(snapshot, logins.home):
                await logins.report("needs_login", snapshot.version)
            raise not_logged_in(self._api.name, logins.home, refusal, "The stored login stays as it was.")
        if has_changes:
            unsafe = [*self._rotations.unshown, *([] if self._settings.has_check else copy.doubtful)]
            state = await driver.read()
            await save_changes(self._parts, logins, state, unsafe)
            await self._good.report_if_saved(state)
        await self._remove_notes()

    async def _seal(self) -> None:
        """Waits for the refresh that has begun. No other one begins."""
        self._is_sealed = True
        await self._late.close()
        await self.drain()
