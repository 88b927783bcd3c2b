"""The save at the end of an agent's work. It takes only sites that have changed and whose tokens are current."""

from .._identity import beside_others
from .._types import State
from .copy import WorkingCopy
from .logins import Logins, Parts
from .reasons import Advice
from .states import is_prolonged, is_same, sites_in, unique
from .tokens import keeps_login, loses_login, loses_secret, may_lose_login, rotates

_ROTATION = "If the site rotates its tokens, pass a `refresh` that matches its request, or `exclusive`."


def _differs(state: State, earlier: State) -> bool:
    return not is_same(state, earlier) or is_prolonged(state, earlier)


def changed_sites(copy: WorkingCopy, logins: Logins, state: State) -> list[str]:
    """The sites that the work has changed and may save, with their groups."""
    found = unique(sites_in(state, copy.known) + sites_in(copy.baseline, copy.known))
    sites = logins.wanted or found
    # For a free name, only the server knows which hosts the wanted sites have.
    if not copy.sites.id:
        return sites if found else []
    return copy.sites.with_groups(it for it in sites if _differs(copy.part(state, it), copy.part(copy.baseline, it)))


async def save_changes(parts: Parts, logins: Logins, state: State, unsafe: list[str]) -> None:
    """Saves what has changed, except the groups of `unsafe` sites.

    It takes the lock: otherwise a refresh could be interrupted just before the save, and the server would take this
    state, with its spent token, for a new login.
    """
    api, copy, settings = parts.api, parts.copy, parts.settings
    if not changed_sites(copy, logins, state):
        return
    # They come last, because the user may turn a warning into an error.
    warnings: list[str] = []
    async with parts.lock.hold() as held:
        stored = await logins.load()
        is_first = not stored.sites.id
        by_base: dict[str | None, list[str]] = {}
        kept: list[str] = []
        logged_out: list[str] = []
        seen: set[str] = set()
        for site in changed_sites(copy, logins, state):
            if site in seen:
                continue
            group, ours = copy.group_of(site), copy.part(state, site)
            seen.update(group)
            if not is_first and not _differs(ours, copy.part(stored.state, site)):
                continue
            earlier = copy.part(copy.baseline, site)
            if not settings.has_check and copy.replayed.intersection(group) and loses_secret(earlier, ours):
                warnings.append(
                    f"A page of {site} lost credentials after a shared refresh, so it was not saved. Pass `check`."
                )
                continue
            if site in unsafe and may_lose_login(earlier, ours):
                warnings.append(
                    f"A page of {site} lost its credentials, so its changes were not saved. It may need a login."
                )
                continue
            if not settings.is_exclusive and copy.matched.isdisjoint(group) and rotates(earlier, ours):
                warnings.append(f"A refresh token of {site} has changed, but no pattern matched a request. {_ROTATION}")
            if not settings.has_check and loses_login(earlier, ours):
                logged_out += group
            is_unsafe = any(member in unsafe or copy.history(member).has_spent(ours) for member in group)
            if is_unsafe or copy.is_behind(site) or copy.is_blocked(site):
                kept += group
                continue
            # Any change by an exclusive agent may be a rotation. A save without a base raises the generation.
            by_base.setdefault(None if settings.is_exclusive else copy.base(site), []).extend(group)
        new_group = settings.group if is_first and len(settings.group) > 1 else []
        for base, sites in by_base.items():
            whole, doubts = beside_others(state, stored.state)
            warnings += doubts
            saved = await api.save(
                held.token,
                whole,
                sites + new_group,
                base=base,
                generations=copy.claims(sites) if base else None,
                keeps_on_conflict=base is not None,
                refresh=settings.refresh if is_first or settings.sites else None,
                group=new_group,
            )
            kept += saved.kept
            copy.rebase([it for it in sites if it not in saved.kept], state, saved.version)
        # These sites were not saved. With other credentials, the stored token may be spent, so the note must stay.
        for site in changed_sites(copy, logins, state):
            ours, theirs = copy.part(state, site), copy.part(stored.state, site)
            is_turned_away = site in copy.doubtful and may_lose_login(theirs, ours)
            if not is_turned_away and not keeps_login(theirs, ours):
                copy.noted.discard(site)
        for site in (it for it in logged_out if it not in kept):
            warnings.append(f"A logout of {site} was saved, so it needs a new login, or a `rollback`.")
            await logins.report("needs_login", (await copy.inspect()).version, site)
    if kept:
        fact = f"The changes to {', '.join(kept)} were not saved: another agent or a refresh has changed the login."
        advice = f"Repeat them. {Advice.KEEP_ALL}" if logins.patterns else _ROTATION
        warnings.append(f"{fact} {advice}")
    for warning in warnings:
        api.warn(warning)
