"""A refresh without a browser. It stores no answer, so its save replaces the login, and browsers restore that."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass

from .._errors import PSPError
from .._types import State
from .api import SessionApi, Sites, SiteStatus, Snapshot
from .copy import only_site
from .lock import Lock
from .reasons import Advice, Reason, not_logged_in
from .states import is_empty, is_prolonged, is_same, part_of, sites_in, within
from .tokens import has_refresh_token


def _checked(state: object) -> State:
    if isinstance(state, dict) and isinstance(state.get("cookies"), list) and isinstance(state.get("origins"), list):
        return state
    raise PSPError("The callback must return a storage state, with the lists `cookies` and `origins`.")


def _problem_of(group: list[SiteStatus]) -> str | None:
    """Why the stored token must not be sent. The caller holds the lock, so no other refresh is running."""
    if not any(it.stored for it in group):
        return Reason.MISSING
    if any(it.refresh_state != "idle" for it in group):
        return Reason.INTERRUPTED
    return Reason.UNSAVED if any(it.saved_generation < it.generation for it in group) else None


async def _choose_site(api: SessionApi, stored: Snapshot, host: str | None) -> str | None:
    if host is not None:
        return host if not stored.sites.id or host in stored.sites.names else await api.site_of(host)
    site = only_site(stored)
    if site is not None or is_empty(stored.state):
        return site
    raise PSPError(f'Session "{api.name}" has several sites: pass one of {", ".join(stored.sites.names)} as `site`.')


@dataclass(frozen=True, repr=False)
class _Turn:
    """One call of `refresh` that has got the lock."""

    token: str
    renew: Callable[[State], object]
    host: str | None
    login: Callable[[], object] | None
    at_call: Sites
    at_turn: Sites
    """The sites when it got the lock. Their difference from `at_call` is the work of other callers."""


async def refresh(
    api: SessionApi, lock: Lock, renew: Callable[[State], object], host: str | None, login: Callable[[], object] | None
) -> State:
    """Returns a state that is newer than the one that was stored at the call, unless `renew` changes nothing."""
    at_call = await api.inspect()
    async with lock.hold() as held:
        stored = await api.load()
        turn = _Turn(held.token, renew, host, login, at_call, stored.sites)
        if not (hand_over := lock.hand_over):
            return await _renew_stored(api, stored, turn)

        async def load_and_renew() -> State:
            return await _renew_stored(api, await api.load(), turn)

        return await hand_over(await _choose_site(api, stored, host), load_and_renew)


async def _renew_stored(api: SessionApi, stored: Snapshot, turn: _Turn) -> State:
    sites, token, login = stored.sites, turn.token, turn.login
    api.id = sites.id
    site = await _choose_site(api, stored, turn.host)

    def part(state: State, of: str) -> State:
        return part_of(state, within(sites.with_groups([of]), sites.names))

    async def save(state: State, *, is_new_login: bool = False) -> None:
        if is_empty(part(state, site) if site and api.id else state):
            reason = "the callback returned no login, so nothing was saved"
            raise not_logged_in(api.name, site, reason, Advice.LOG_IN)
        found = sites_in(state, sites.names)
        changed = [it for it in found if not is_same(part(state, it), part(stored.state, it))]
        saved = sites.with_groups([site, *changed] if site else changed)
        if (await api.save(token, state, saved, is_new_login=is_new_login)).kept:
            raise not_logged_in(api.name, site, Reason.LOGIN_SPENT, Advice.LOG_IN)

    problem = site and _problem_of(sites.members(site))
    if site is None or problem:
        if not login:
            first = "Open the site with `use`. Or: " if problem == Reason.UNSAVED else ""
            raise not_logged_in(api.name, site, problem or Reason.MISSING, first + Advice.LOG_IN)
        await save(_checked(await api.runtime.call(login)), is_new_login=True)
        return (await api.load()).state
    has_risen = any(it.generation != turn.at_call.status(it.site).saved_generation for it in turn.at_turn.members(site))
    if has_risen or turn.at_turn.id != turn.at_call.id:
        return stored.state

    await api.begin_refresh(token, site, sites.status(site).generation)
    # After an error, the note stays: the site may have spent the token.
    state = _checked(await api.runtime.call(turn.renew, deepcopy(stored.state)))
    if has_refresh_token(part(stored.state, site)) and not has_refresh_token(part(state, site)):
        reason = "the callback returned no refresh token, so nothing was saved"
        raise not_logged_in(api.name, site, reason, Advice.LOG_IN)
    if not is_same(state, stored.state) or is_prolonged(state, stored.state):
        await save(state)
    if is_same(part(state, site), part(stored.state, site)):
        await api.cancel_refresh(token, site)
    return state
