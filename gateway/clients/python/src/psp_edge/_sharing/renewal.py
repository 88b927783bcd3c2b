"""A refresh without a browser. It stores no answer, so its save replaces the login, and browsers restore that."""

from collections.abc import Callable
from copy import deepcopy

from .._errors import PSPError
from .._types import State
from .api import SessionApi, Sites, SiteStatus, Snapshot
from .credentials import has_refresh_token
from .reasons import FAILED_TWICE, INTERRUPTED, LOGIN_SPENT, MISSING, UNSAVED, is_unsent, not_logged_in
from .states import is_empty, is_prolonged, is_same, part_of, sites_in, within


def checked(state: object) -> State:
    if isinstance(state, dict) and isinstance(state.get("cookies"), list) and isinstance(state.get("origins"), list):
        return state
    raise PSPError("The callback must return a storage state, with the lists `cookies` and `origins`.")


def _problem_of(group: list[SiteStatus]) -> str | None:
    """Why the stored token cannot be sent. The caller holds the lock, so no other refresh is running."""
    if not any(it.stored for it in group):
        return MISSING
    if any(it.refresh_state != "idle" for it in group):
        return INTERRUPTED
    return UNSAVED if any(it.saved_generation < it.generation for it in group) else None


async def _choose_site(api: SessionApi, stored: Snapshot, host: str | None) -> str | None:
    if host is not None:
        return host if not stored.sites.id or host in stored.sites.names else await api.site_of(host)
    sites = stored.sites

    def has_login(site: str) -> bool:
        part = part_of(stored.state, within([site], sites.names))
        return bool(part["origins"]) or any(cookie.get("httpOnly") for cookie in part["cookies"])

    named = [site for site in sites.names if sites.status(site).stored]
    found = list(filter(has_login, named)) or named
    if found and set(found[1:]) <= set(sites.status(found[0]).group):
        return found[0]
    if is_empty(stored.state):
        return None
    raise PSPError(f'Session "{api.name}" has several sites: pass one of {", ".join(stored.sites.names)} as `site`.')


async def refresh(
    api: SessionApi,
    token: str,
    at_call: Sites,
    renew: Callable[[State], object],
    host: str | None,
    login: Callable[[], object] | None,
) -> State:
    """Runs under the lock. What has changed since `at_call` is the work of other callers."""
    stored = await api.load()
    sites, api.id = stored.sites, stored.sites.id
    site = await _choose_site(api, stored, host)

    def part(state: State, of: str) -> State:
        return part_of(state, within(sites.with_groups([of]), sites.names))

    async def save(state: State, *, is_new_login: bool = False) -> None:
        if is_empty(part(state, site) if site and api.id else state):
            reason = "the callback returned no login, so nothing was saved"
            raise not_logged_in(api.name, site, reason)
        found = sites_in(state, sites.names)
        changed = [it for it in found if not is_same(part(state, it), part(stored.state, it))]
        saved = sites.with_groups([site, *changed] if site else changed)
        if (await api.save(token, state, saved, is_new_login=is_new_login)).kept:
            raise not_logged_in(api.name, site, LOGIN_SPENT)

    async def log_in(reason: str) -> State:
        if not login:
            raise not_logged_in(api.name, site, reason)
        await save(checked(await api.runtime.call(login)), is_new_login=True)
        return (await api.load()).state

    if site is None:
        return await log_in(MISSING)
    # A new login is the worst that can follow, so the token of an interrupted refresh gets one more try.
    if is_retry := _problem_of(sites.members(site)) == INTERRUPTED:
        await api.resume(token, site)
        sites = await api.inspect()
    if problem := _problem_of(sites.members(site)):
        return await log_in(problem)
    has_risen = any(it.generation != at_call.status(it.site).saved_generation for it in sites.members(site))
    if not is_retry and (has_risen or sites.id != at_call.id):
        return stored.state

    # After an error, this marker stays: the site may have spent the token.
    await api.begin_refresh(token, site, sites.status(site).generation)
    try:
        returned = await api.runtime.call(renew, deepcopy(stored.state))
    except Exception as error:
        if is_unsent(error):
            await api.cancel_refresh(token, site)
        elif is_retry:
            return await log_in(FAILED_TWICE)
        raise
    state = checked(returned)
    if has_refresh_token(part(stored.state, site)) and not has_refresh_token(part(state, site)):
        reason = "the callback returned no refresh token, so nothing was saved"
        raise not_logged_in(api.name, site, reason)
    if not is_same(state, stored.state) or is_prolonged(state, stored.state):
        await save(state)
    if is_same(part(state, site), part(stored.state, site)):
        await api.cancel_refresh(token, site)
    return state
