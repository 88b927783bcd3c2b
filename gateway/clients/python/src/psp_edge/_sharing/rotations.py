"""One refresh for all: decides what becomes of a page's refresh request, as docs/design/sharing.md describes.

A request leaves only under the lock, after its note, and at most once. The caller passes one request at a time.
"""

import time
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Literal

from .._errors import PSPError
from .._types import State
from .answers import SiteAnswer, bridge, from_json
from .chain import has_hidden_spent, has_newest_token, is_other_call, is_spent_by_guess, spent_at, stamped
from .driver import HeldRequest
from .logins import Logins, Parts
from .operations import Kind, call_of
from .patterns import endpoint_of, matches
from .reasons import Advice, Reason, not_logged_in, not_sent, redacted
from .replayed import Replayed, divergence, drops_changes
from .states import host_of, part_of
from .tokens import (
    NO_GENERATION,
    SHORT_GRACE,
    Step,
    date_of,
    has_expired,
    has_values,
    keeps_login,
    new_secrets,
    replaced_tokens,
    spends_nothing,
)
from .unshared import contain_unshared

_STORE_TIMEOUT = 5.0
"""How long a page may take to store an answer. After that, other agents go on with the stored answer."""
_FIRST_POLL = 0.01
_MAX_POLL = 0.25
_MAX_ROUNDS = 5
"""How often a request may lose its lock or find its plan outdated."""
_MAX_REPAIRS = 3
"""Logins, or restores of one version, with no good refresh between them. More would repeat without end."""
_REPAIR_WINDOW = 600.0
"""A repair that has lasted so long no longer counts."""
_OVERTAKEN = ("lock_lost", "outdated_generation", "refresh_interrupted", "refresh_in_progress")


@dataclass
class _Refresh:
    """A request on its way through the protocol."""

    request: HeldRequest
    site: str
    generation: int
    is_own_site: bool
    """Whether its page belongs to the site."""
    kind: Kind
    call: set[str] | None
    """Set if its URL may serve other calls, too."""
    is_sent: bool = False
    is_answered: bool = False
    is_misjudged: bool = False
    """Whether its token is older than its page seemed to be. The saved state may hide the same token."""
    warning: str | None = None
    """It comes last, because the user may turn a warning into an error."""


@dataclass(frozen=True)
class _Replay:
    answer: SiteAnswer
    to: int
    is_expired: bool
    is_guess: bool
    """Whether the request's token may have stayed valid. Then the page has no other one to send."""


@dataclass(frozen=True)
class _Login:
    reason: str


@dataclass(frozen=True)
class _Unshown:
    step: Step
    to: int


_Plan = Literal["send", "pass", "restore", "done"] | _Replay | _Login


class Rotations:
    def __init__(self, parts: Parts, logins: Logins) -> None:
        self.is_ending = False
        """Set when the work is over: a new login would serve no purpose."""
        self.unshown: dict[str, _Unshown] = {}
        """The newest answer of each site that a page has got, and that the storage does not show yet."""
        self._parts = parts
        self._api, self._lock, self._copy = parts.api, parts.lock, parts.copy
        self._driver, self._settings, self._logins = parts.driver, parts.settings, logins
        self._priors: dict[str, State] = {}
        """The baseline of each site before a page first got its newest answer."""
        self._befores: dict[str, State] = {}
        """The state of each site's group just before its pages got the last answer."""
        self._overwrites: list[str] = []
        """Warnings that come last, because the user may turn one into an error."""
        self._answered: dict[str, set[str]] = {}
        """The values of the last answer that each site's pages have got."""
        self._tried: dict[str, int] = {}
        """The generation of each site's expired answer that was replayed for a token that is spent by a guess."""
        self._repairs: list[float] = []
        """The times of the last repairs."""

    async def handle(self, request: HeldRequest, kind: Kind) -> None:
        """Ends a request, or replaces its page. Raises if the agent cannot go on."""
        refresh = await self._identify(request, kind)
        if not refresh:
            return await request.pass_on()
        if request.is_unguarded and not self._settings.is_exclusive:
            refresh.warning = (
                f"If this process dies, its browser may still send the token to {redacted(request.content.url)}. "
                f"The package prevents that only for fetch and XMLHttpRequest in Chromium. {Advice.TAKE_TURNS}"
            )
        for number in range(1, _MAX_ROUNDS + 1):
            try:
                await self._decide(refresh)
                break
            except PSPError as error:
                if error.code not in _OVERTAKEN or number == _MAX_ROUNDS:
                    raise
        if refresh.warning:
            self._api.warn(refresh.warning)
        self._warn_of_overwrites()

    async def save_late(self) -> None:
        """Saves the answers that pages have stored late, as some do when they unload."""
        for site, unshown in list(self.unshown.items()):
            state = await self._read(site)
            if unshown.step.is_shown_by(state, 0, is_page_alive=False) and not self._copy.history(site).has_spent(
                state
            ):
                del self.unshown[site]
                self._copy.generations[site] = unshown.to
                await self._save_if_missing(site, state)
        self._warn_of_overwrites()

    async def _overwrites_by(self, site: str, state: State) -> list[str]:
        """The warning, if any, for a refresh's save of `state`. Call it first: older versions may not be kept."""
        copy, version = self._copy, self._copy.sites.version
        if version == copy.base(site):
            return []
        try:
            stored = await self._api.load_state()
        except PSPError:
            # A failed read must not prevent the save.
            stored = None
        if stored and not drops_changes(
            baseline=copy.part(copy.baseline, site),
            ours=copy.part(stored, site),
            theirs=state,
            answered=self._answered.get(site, set()),
            before=self._befores.get(site),
        ):
            return []
        warning = (
            f"The save of a refresh {'has' if stored else 'may have'} replaced another agent's changes to {site}. "
            f"Version {version} has them if it is kept (see `history`), but a `rollback` would restore its spent "
            f"token, so repeat them. {Advice.KEEP_ALL}"
        )
        return [warning]

    def _warn_of_overwrites(self) -> None:
        while self._overwrites:
            self._api.warn(self._overwrites.pop(0))

    async def _identify(self, request: HeldRequest, kind: Kind) -> _Refresh | None:
        """Finds a request's site, and stores pattern and group. Returns None if it spends no token of the session."""
        copy, content = self._copy, request.content
        if spends_nothing(content) or not copy.sites.id:
            return None
        site = await copy.resolve(host_of(content.url))
        page_site = await copy.resolve(request.page_host) if request.page_host else site
        involved = copy.sites.with_groups(filter(copy.has, [site, page_site]))
        stored = [pattern for it in involved for pattern in copy.sites.status(it).refresh]
        is_wanted = any(it in involved for it in self._logins.wanted or involved)
        given = [self._settings.refresh] if self._settings.refresh and is_wanted else []
        pattern = next((it for it in stored + given if matches(it, content.url)), None)
        if pattern is None:
            return None
        copy.matched.add(site)
        if pattern not in stored:
            copy.sites = await self._api.configure(site, refresh=[pattern])
        if page_site not in copy.group_of(site) and copy.has(page_site):
            copy.sites = await self._api.configure(site, group=[site, page_site])
        generation = copy.history(site).generation_of(content, request.generations.get(site, 0))
        call = None if kind == "dedicated" else call_of(content, copy.evidence())
        return _Refresh(request, site, generation, is_own_site=site == page_site, kind=kind, call=call)

    async def _decide(self, refresh: _Refresh) -> None:
        copy, request, site = self._copy, refresh.request, refresh.site
        plan = await self._plan(refresh)
        # Only the lock's holder can tell a running refresh from an interrupted one.
        if plan == "send" or isinstance(plan, _Login):
            async with self._lock.hold() as held:
                plan = await self._decide_locked(refresh, held.token)
        if isinstance(plan, _Replay):
            await self._replay(refresh, plan)
        elif isinstance(plan, _Login):
            await self._await_login(site, plan.reason)
        elif plan == "pass":
            await request.pass_on()
        elif plan == "restore":
            is_tab_behind = any(request.generations.get(it, 0) < copy.generation(it) for it in copy.group_of(site))
            if is_tab_behind and not copy.is_behind(site) and not refresh.is_sent:
                await request.reload()
            else:
                await self._restore(site)

    async def _decide_locked(self, refresh: _Refresh, token: str) -> _Plan:
        """Returns what is left to do without the lock."""
        plan = await self._plan(refresh)
        if plan == "send":
            plan = await self._send(refresh, token)
        if not isinstance(plan, _Login) or self.is_ending or not self._logins.can_log_in(refresh.site):
            return plan
        if refresh.is_sent:
            self._count_repair(refresh.site, plan.reason)
        await self._logins.log_in(token, await self._logins.load(), refresh.site)
        status = (await self._copy.inspect()).status(refresh.site)
        # `login` may have been for another site.
        return plan if self._copy.is_blocked(refresh.site) or status.saved_generation < status.generation else "restore"

    async def _plan(self, refresh: _Refresh) -> _Plan:
        request, site, generation = refresh.request, refresh.site, refresh.generation
        if not request.is_alive() and not refresh.is_sent:
            await request.abort()
            return "done"
        sites = self._copy.sites = await self._api.answers(site, 0)
        stored = sites.body.get("answers", [])
        if (spent := spent_at(stored, request.content)) is not None and spent < generation:
            generation = refresh.generation = spent
            refresh.is_misjudged = True
        status, *others = sites.members(site)
        if self._copy.is_blocked(site):
            return _Login(Reason.INTERRUPTED)
        if not any(it.stored for it in [status, *others]):
            return _Login(Reason.MISSING)
        is_group_ahead = any(it.saved_generation > request.generations.get(it.site, 0) for it in others)
        if is_group_ahead or generation > status.generation or generation == NO_GENERATION:
            return "restore"
        if generation == status.generation:
            if has_hidden_spent(stored, request.content):
                return _Login(Reason.UNSAVED)
            return _Login(Reason.INTERRUPTED) if refresh.is_sent else "send"
        later = [it for it in stored if it["generation"] > generation]
        missed, is_guess = list(map(from_json, later)), is_spent_by_guess(later, request.content)
        here = [it for it in stored if endpoint_of(it["url"]) == endpoint_of(request.content.url)]
        if refresh.kind == "possible" and not refresh.is_sent and is_other_call(here, refresh.call):
            refresh.warning = (
                f"A request to {redacted(request.content.url)} differs from the refresh, so it went to the site with "
                "an outdated login. If that logs agents out, use `exclusive` in every agent."
            )
            return "pass"
        own = [it for it in later if not is_other_call([it], refresh.call)]
        answer = bridge(own, request.content.url, after=generation, to=status.generation)
        # A page that refreshes only once would log out with an expired token. After a restore, its own request leaves.
        is_expired = (is_guess or not refresh.is_misjudged) and any(has_expired(it, time.time()) for it in missed[-1:])
        if is_expired and status.saved_generation == status.generation and not refresh.is_misjudged:
            return "restore"
        is_tried = is_guess and self._tried.get(site) == status.generation
        if is_tried or (is_guess and refresh.is_misjudged):
            refresh.warning = f"At {site}, {Reason.REPEATED}."
        if is_tried:
            return _Login(Reason.REPEATED)
        if answer and has_newest_token(answer, missed) and request.accepts(answer):
            return _Replay(answer, status.generation, is_expired, is_guess)
        return "restore" if status.saved_generation > generation else _Login(Reason.UNSAVED)

    async def _send(self, refresh: _Refresh, token: str) -> _Plan:
        api, copy, request, site = self._api, self._copy, refresh.request, refresh.site
        if request.redirect:
            refresh.is_sent = True
            await contain_unshared(self._parts, request.redirect, copy.generations | {site: refresh.generation})
            return "done"
        stored = copy.sites.body.get("answers", [])
        before = await self._read(site)
        if copy.sites.status(site).refresh_state == "idle":
            await api.begin_refresh(token, site, refresh.generation)
        # From here on, the note stands for this request, and stays if the request fails.
        copy.noted.discard(site)
        self._lock.note_request(site)
        refresh.is_sent = True
        sent = await request.send()
        if sent == "unknown":
            return _Login(Reason.UNANSWERED)
        if isinstance(sent, str) or sent.status == 429:
            copy.sites = await api.cancel_refresh(token, site)
            copy.doubtful.add(site)
            if isinstance(sent, str):
                refresh.warning = not_sent(request.content.url, request.why_not_sent)
            await (request.abort() if isinstance(sent, str) else request.answer(sent, refresh.is_own_site))
            return "done"
        is_refused = not 200 <= sent.status < 300
        is_other = refresh.kind == "possible" and is_other_call(stored, refresh.call)
        if refresh.call and (not is_refused or is_other) and not await self._has_rotated(refresh, sent, before):
            try:
                copy.sites = await api.cancel_refresh(token, site)
            except PSPError as error:
                # The page has its answer, so the request must not be decided again.
                if error.code != "lock_lost":
                    raise
            return "done"
        if is_refused:
            return _Login(Reason.REFUSED.format(status=sent.status))
        is_stored = await self._store(
            token,
            site,
            stamped(sent, request.content, stored=stored, before=before, now=time.time(), call=refresh.call),
        )
        state = await self._deliver(refresh, sent, refresh.generation + 1, before)
        is_safe = self._settings.is_exclusive or (is_stored and replaced_tokens(request.content, sent, before))
        if state and not is_safe and Step(request.content, sent, before).is_hidden_in(state):
            refresh.warning = (
                f"A page of {site} seems to encrypt its token, so a spent one may be saved. {Advice.TAKE_TURNS}"
            )
        if is_stored:
            if state:
                await self._save(token, site, state)
            return "done"
        if not state:
            return _Login(Reason.INTERRUPTED)
        # Without a stored answer, the other agents restore this state as a new login.
        group = copy.group_of(site)
        overwrites = await self._overwrites_by(site, state)
        saved = await api.save(token, state, group, is_new_login=True)
        self._overwrites += overwrites
        copy.rebase(group, state, saved.version)
        for member in (await copy.inspect()).members(site):
            copy.generations[member.site] = member.saved_generation
            request.advance(member.site, member.saved_generation)
        return "done"

    async def _has_rotated(self, refresh: _Refresh, answer: SiteAnswer, before: State) -> bool:
        """Whether an answer replaces a credential. Unless its fields show that, the page gets it: the storage tells."""
        content = refresh.request.content
        secrets = new_secrets(content, answer, before)
        if any(it.is_refresh_token for it in secrets) or replaced_tokens(content, answer, before):
            return True
        # Its page may store the token late, or encrypted.
        if refresh.kind == "named" and Step(content, answer, before).proofs:
            return True
        await refresh.request.answer(answer, refresh.is_own_site)
        refresh.is_answered = True
        if not secrets:
            return False
        await self._api.runtime.sleep(SHORT_GRACE)
        state = await self._read(refresh.site)
        return not keeps_login(before, state) and any(has_values(state, {it.value}) for it in secrets)

    async def _store(self, token: str, site: str, answer: SiteAnswer) -> bool:
        """Returns false for an answer that is above the server's limits."""
        try:
            self._copy.sites = await self._api.store_answer(token, site, answer)
        except PSPError as error:
            if error.status in (400, 413):
                return False
            raise
        return True

    async def _replay(self, refresh: _Refresh, replay: _Replay) -> None:
        copy, site = self._copy, refresh.site
        before = await self._read(site)
        copy.replayed.add(site)
        if replay.is_expired and replay.is_guess:
            self._tried[site] = replay.to
        # Only a page can turn an answer into a state. It must not try an expired token meanwhile, and log out.
        async with self._driver.paused() if replay.is_expired else nullcontext():
            state = await self._deliver(refresh, replay.answer, replay.to, before)
            if replay.is_expired and (state or replay.is_guess):
                await refresh.request.reload()
        if not state:
            return
        await self._save_if_missing(site, state)
        await self._rebase(refresh, replay.answer, before, state)

    async def _rebase(self, refresh: _Refresh, answer: SiteAnswer, before: State, ours: State) -> None:
        """Leaves to the last save only what the stored state lacks. If both have their own changes, that save warns."""
        copy, site = self._copy, refresh.site
        if copy.is_unchanged(ours, site):
            return
        baseline, stored, now = copy.part(copy.baseline, site), await copy.load(), time.time()
        theirs = copy.part(stored.state, site)
        is_overtaken = stored.sites.status(site).saved_generation > copy.generation(site)
        replayed = Replayed(
            baseline=baseline,
            prior=self._priors.get(site, baseline),
            before=before,
            ours=ours,
            theirs=theirs,
            age=now - (date_of(answer) or now),
            outdated=Step(refresh.request.content, answer, before).answered if is_overtaken else set(),
        )
        is_ours_ahead, is_theirs_ahead = divergence(replayed)
        if not is_theirs_ahead and not is_overtaken:
            copy.rebase(copy.group_of(site), theirs if is_ours_ahead else ours, stored.version)
        elif not is_ours_ahead:
            copy.rebase(copy.group_of(site), ours)

    async def _deliver(self, refresh: _Refresh, answer: SiteAnswer, to: int, before: State) -> State | None:
        """Gives the page an answer. Returns the state of the site's group once it shows the answer, or else None."""
        copy, request, site = self._copy, refresh.request, refresh.site
        step, history = Step(request.content, answer, before), copy.history(site)
        self._befores[site] = before
        history.record(step, after=refresh.generation, to=to)
        if copy.generation(site) < to:
            self.unshown[site] = _Unshown(step, to)
            self._priors[site] = copy.part(copy.baseline, site)
        self._answered[site] = step.answered
        self._repairs.clear()
        if not refresh.is_answered:
            await request.answer(answer, refresh.is_own_site)
        start, pause = time.monotonic(), _FIRST_POLL
        while True:
            await self._api.runtime.sleep(pause)
            elapsed, was_alive = time.monotonic() - start, request.is_alive()
            state = await self._read(site)
            if step.is_shown_by(state, elapsed, is_page_alive=request.is_alive()) and not history.has_spent(state):
                history.spend_dropped(before, state, refresh.generation)
                history.spend(step.dropped_by(state), refresh.generation)
                self._answered[site] = step.values_in(state)
                request.advance(site, to)
                copy.generations[site] = to
                copy.doubtful.discard(site)
                self.unshown.pop(site, None)
                return state
            if not was_alive:
                return None
            if elapsed > _STORE_TIMEOUT:
                self._api.warn(
                    f"A page of {site} has not stored the answer to its refresh. Eight such answers cost a new login."
                )
                return None
            pause = min(2 * pause, _MAX_POLL)

    async def _save_if_missing(self, site: str, state: State) -> None:
        """The agent that stored an answer may have died before it saved."""
        copy = self._copy

        def is_missing() -> bool:
            return copy.sites.status(site).saved_generation < copy.generation(site)

        if is_missing():
            await copy.inspect()
        if not is_missing():
            return
        async with self._lock.hold() as held:
            await copy.inspect()
            if is_missing() and not copy.is_blocked(site):
                await self._save(held.token, site, state)

    async def _save(self, token: str, site: str, state: State) -> None:
        copy, sites, base = self._copy, self._copy.group_of(site), self._copy.sites.version
        overwrites = await self._overwrites_by(site, state)
        try:
            # The higher generation wins over any base, and the present version cannot be too old.
            saved = await self._api.save(token, state, sites, base=base, generations=copy.claims(sites))
        except PSPError as error:
            # The page has its answer, so the request must not be decided again. Another agent can save in its place.
            if error.code == "lock_lost":
                return
            raise
        if not saved.kept:
            self._overwrites += overwrites
            copy.rebase(sites, state, saved.version)

    async def _await_login(self, site: str, reason: str) -> None:
        generation = self._copy.sites.status(site).generation
        # No other agent can save a login while an exclusive one has the lock.
        end = time.monotonic() + (0 if self._settings.is_exclusive else self._settings.wait_for_login)
        await self._logins.report("needs_login", self._copy.sites.version, site)
        while (snapshot := await self._logins.load()).sites.status(site).generation == generation:
            await self._logins.await_other(snapshot, reason, lambda: 0 if self.is_ending else end, site)
        await self._restore(site)

    async def _restore(self, site: str) -> None:
        copy, snapshot = self._copy, await self._logins.load()
        if snapshot.version == copy.base(site):
            self._count_repair(site, Reason.NOT_RESTORED)
        # A new login may have replaced sites that are in no group with this one.
        candidates = self._logins.wanted or snapshot.sites.names
        replaced = [it for it in candidates if snapshot.sites.status(it).saved_generation > copy.generation(it)]
        sites = copy.sites.with_groups([site, *replaced])
        lost = await self._with_own_changes(sites, snapshot.state)
        await self._driver.restore(snapshot.state, copy.within(sites), lambda: copy.restored(snapshot, sites))
        for member in sites:
            self.unshown.pop(member, None)
        for member in lost:
            self._api.warn(
                f"The work's unsaved changes to {member} are lost: a page needed a newer login, so the stored cookies "
                f"and storage were restored. Repeat the changes. {Advice.TAKE_TURNS}"
            )

    async def _with_own_changes(self, sites: list[str], stored: State) -> list[str]:
        """The sites of which the work has changes that it would save, and that `stored` lacks."""
        # A `check` before the end of the work precedes the work.
        if self._logins.is_checking and not self.is_ending:
            return []
        copy, state = self._copy, await self._driver.read()
        answered = {value for values in self._answered.values() for value in values}

        def has_changes(site: str) -> bool:
            baseline, ours, theirs = (part_of(it, copy.within([site])) for it in (copy.baseline, state, stored))
            return drops_changes(baseline=baseline, ours=ours, theirs=theirs, answered=answered)

        return [it for it in sites if it in (self._logins.wanted or sites) and has_changes(it)]

    def _count_repair(self, site: str, reason: str) -> None:
        now = time.monotonic()
        self._repairs = [*(it for it in self._repairs if now - it < _REPAIR_WINDOW), now]
        if len(self._repairs) > _MAX_REPAIRS:
            advice = f"Check that `refresh` matches only the refresh request. {Advice.MEND_SITES}"
            raise not_logged_in(self._api.name, site, f"{reason}, also after {_MAX_REPAIRS} attempts", advice)

    async def _read(self, site: str) -> State:
        return self._copy.part(await self._driver.read(), site)
