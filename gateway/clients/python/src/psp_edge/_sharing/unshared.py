"""Limits the harm of a refresh request that the browser has sent by itself, as after a redirect.

The new state is saved at once, and other agents restore it. If none appears, the site stays interrupted.
"""

import time
from dataclasses import replace

from .._types import State
from .answers import SiteAnswer
from .api import Snapshot
from .copy import WorkingCopy
from .driver import Generations, UnsharedRequest
from .logins import Parts
from .patterns import matches
from .reasons import redacted
from .states import host_of, is_same
from .tokens import Step, loses_login, rotates, spends_nothing

_STORE_TIMEOUT = 5.0
"""How long the page may take to store its answer."""
_POLL = 0.1


async def contain_unshared(parts: Parts, request: UnsharedRequest, generations: Generations) -> None:
    """`generations` are those of the context when the request was noticed."""
    copy, settings, content = parts.copy, parts.settings, request.content
    if spends_nothing(content) or not copy.sites.id:
        return
    given = [settings.refresh] if settings.refresh and not settings.sites else []
    for host in (host_of(content.url), request.page_host):
        site = await copy.resolve(host)
        stored = [pattern for it in copy.sites.members(site) for pattern in it.refresh]
        if copy.has(site) and any(matches(pattern, content.url) for pattern in stored + given):
            break
    else:
        return
    copy.matched.add(site)
    async with parts.lock.hold() as held:
        is_safe = await _settle(parts, held.token, request, site, generations.get(site, 0))
    result = "The stored login is up to date." if is_safe else "The site may need a new login."
    advice = "Pass `refresh` to every agent, and add your routes inside the work."
    if request.redirected_from:
        advice = (
            f"{redacted(request.redirected_from)} redirects there: use `exclusive` in every agent. "
            "If that URL only refreshes, by a 307 or 308 within its origin, name it in `refresh` instead."
        )
    parts.api.warn(f"A request to {redacted(content.url)} was not shared. {result} {advice}")


async def _is_outdated(copy: WorkingCopy, request: UnsharedRequest, site: str, noticed_at: int, stored: State) -> bool:
    """Whether the request had another token than the stored one."""
    history, generation = copy.history(site), copy.sites.status(site).generation
    if history.generation_of(request.content, noticed_at) == generation:
        return False
    # It may have the cookie of a refresh that was saved after it was noticed.
    sent = await request.outcome()
    replaces_stored = not isinstance(sent, str) and Step(request.content, sent, stored).replaces_stored
    return (
        history.generation_of(request.content, copy.generation(site) if replaces_stored else noticed_at) != generation
    )


def _with_new_cookies(answer: SiteAnswer, state: State, earlier: State) -> SiteAnswer:
    """After the package has answered a redirect, Playwright gives the next answer the headers of an earlier one."""
    old = {it["value"] for it in earlier["cookies"]}
    lines = [("set-cookie", f"{it['name']}={it['value']}") for it in state["cookies"] if it["value"] not in old]
    return replace(answer, headers=answer.headers + lines)


async def _settle(parts: Parts, token: str, request: UnsharedRequest, site: str, noticed_at: int) -> bool:
    """Returns whether the stored token is known to be unspent."""
    api, copy = parts.api, parts.copy
    stored = copy.part((await copy.load()).state, site)
    status = copy.sites.status(site)
    generation = status.generation
    if copy.is_blocked(site) or await _is_outdated(copy, request, site, noticed_at, stored):
        return False
    copy.sites = await api.begin_refresh(token, site, generation)
    sent = await request.outcome()
    answer = None if isinstance(sent, str) else sent
    if sent == "not_sent" or (answer and answer.status == 429):
        copy.sites = await api.cancel_refresh(token, site)
        copy.doubtful.add(site)
        return sent != "not_sent"
    if answer and answer.status >= 400:
        return False
    step = Step(request.content, answer, stored) if answer else None
    # A redirect can have the new token in its target, where `Step` does not look.
    is_vague = answer and step and answer.status >= 300 and not step.replaced
    start, elapsed = time.monotonic(), 0.0
    while elapsed < _STORE_TIMEOUT:
        await api.runtime.sleep(_POLL)
        elapsed = time.monotonic() - start
        state = copy.part(await parts.driver.read(), site)
        is_early = is_vague and elapsed < _STORE_TIMEOUT
        is_shown = step and step.is_shown_by(state, elapsed, is_page_alive=False) and not is_early
        is_rotated = status.saved_generation == generation and rotates(stored, state)
        if (is_shown or is_rotated) and not loses_login(stored, state) and not copy.history(site).has_spent(state):
            break
    else:
        return False
    if is_same(state, stored):
        copy.sites = await api.cancel_refresh(token, site)
        return True
    group = copy.group_of(site)
    saved = await api.save(token, state, group, is_new_login=True)
    if saved.kept:
        return False
    copy.restored(Snapshot(state, saved.version, await copy.inspect(), []), group)
    if answer:
        taken = Step(request.content, _with_new_cookies(answer, state, stored), stored)
        copy.history(site).record(taken, after=generation, to=copy.generation(site))
    return not copy.is_blocked(site)
