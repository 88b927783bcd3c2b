"""Warns of storage that a restore leaves on the login's hosts.

It is not cleared, because callers add cookies to the storage of the same user. A browser does not list its origins, so
a used profile always gets a warning.
"""

import re
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from ._browser import HAS_STORAGE, Target, announce_origins, visited_urls
from ._identity import differences, identity_of, read_identity
from ._restore import apply
from ._tabs import done, open_origins, origins_of
from ._types import State

_UNCHECKED = "could not be checked for another user's storage. To change users, use a new context or profile."
_MAX_GUESSES = 8
"""Each guessed origin costs two loads of an empty page."""
_WEB_SCHEMES = (1, 2)
"""The buckets of http and https in Chromium's count of navigations."""
_TAB_TIMEOUT_MS = 2_000
"""How long a tab may take to answer: one that shows a dialog never does."""


def _covers(saved: State, origin: str) -> bool:
    """Whether a login has storage for an origin, or a cookie that its host gets."""
    host = re.sub(r":\d+$", "", urlsplit(origin).netloc)
    return any(it["origin"] == origin for it in saved["origins"]) or any(
        f".{host}".endswith(it["domain"]) if it["domain"].startswith(".") else host == it["domain"]
        for it in saved["cookies"]
    )


async def _tab_origins_with(context: Any, saved: State, expression: str) -> list[str]:
    """The origins of the login's open tabs in which an expression is true."""
    urls = []
    for page in context.pages:
        if any(_covers(saved, origin) for origin in origins_of([page.url])):
            with suppress(Exception):
                if await done(page.locator(":root").evaluate(expression, timeout=_TAB_TIMEOUT_MS)):
                    urls.append(page.url)
    return origins_of(urls)


async def _ask_browser(context: Any, method: str, **parameters: str) -> Any:
    """Asks the browser over CDP. The answer is None if the browser refuses, or is not Chromium."""
    with suppress(Exception):
        session = await done(context.browser.new_browser_cdp_session())
        try:
            return await done(session.send(method, parameters))
        finally:
            await done(session.detach())
    return None


async def _is_used(context: Any) -> bool:
    """Whether the context has a cookie, or its browser has loaded a web page, also in a tab that is closed by now."""
    if await done(context.cookies()):
        return True
    counts = await _ask_browser(context, "Browser.getHistograms", query="Navigation.MainFrameScheme")
    return bool(counts) and any(
        bucket["low"] in _WEB_SCHEMES for it in counts["histograms"] for bucket in it["buckets"]
    )


async def _may_be_restarted(context: Any) -> bool:
    """Whether the profile may be from an earlier run. Chromium's headless shell lacks these counts of its start."""
    count = partial(_ask_browser, context, "Browser.getHistograms")
    sites = await count(query="ContentSettings.RegularProfile.Exceptions.site-engagement")
    if sites is None:
        return False
    if not sites["histograms"] or sites["histograms"][0]["sum"]:
        return True
    # A killed browser may not have written its settings.
    return bool((await count(query="History.DatabaseVersion"))["histograms"])


async def _is_in_profile(target: Target, saved: State) -> bool:
    """Whether the login may be in the browser's default context. Of each other one, Playwright has seen all origins."""
    if target.attached:
        return True
    context = target.context
    profile = await _ask_browser(context, "Storage.getCookies")
    if profile is None:
        return True
    if {it["domain"] for it in saved["cookies"]}.isdisjoint(it["domain"] for it in profile["cookies"]):
        return False
    others = (await _ask_browser(context, "Target.getBrowserContexts"))["browserContextIds"]
    if not others:
        return True
    # Playwright for Python promises no order of contexts, so a page tells which one this is.
    page = await done(context.new_page())
    try:
        session = await done(context.new_cdp_session(page))
        return (await done(session.send("Target.getTargetInfo")))["targetInfo"]["browserContextId"] not in others
    finally:
        await done(page.close())


def _usual_origins(saved: State) -> list[str]:
    """The usual origins of the login's cookies. An IP address and `localhost` have no usual port."""
    hosts = []
    for cookie in sorted(saved["cookies"], key=lambda it: not it.get("httpOnly")):
        domain = cookie["domain"]
        if not re.search(r"(localhost|\.\d+|\])$", domain):
            hosts += [domain[1:], f"www{domain}"] if domain.startswith(".") else [domain]
    return origins_of(f"https://{host}" for host in hosts)


def _origins_in_tabs(state: State) -> list[str]:
    return [it["origin"] for it in state["origins"] if it.get("sessionStorage")]


async def _unrestored(target: Target, saved: State) -> list[str]:
    """What a running browser cannot take."""
    identity, warnings = identity_of(saved), []
    if target.attached and (in_tabs := ", ".join(_origins_in_tabs(saved))):
        warnings.append(
            f"Only open tabs that are blank or show the site have got the sessionStorage of {in_tabs}. "
            "If the login needs it, go on in such a tab, or use `psp-edge browser`."
        )
    if identity and (other := differences(identity, await read_identity(target.context))):
        warnings.append(
            f"The login was saved with {other}, unlike this browser. If the site compares that, "
            "start the browser with the login's `browserContext`, as `use` does."
        )
    return warnings


async def _leftovers(target: Target, saved: State, known: list[str], was_used: bool, visited: list[str]) -> list[str]:
    context = target.context
    replaced = {it["origin"] for it in saved["origins"]}

    def kept(urls: list[str]) -> list[str]:
        return [origin for origin in origins_of(urls) if origin not in replaced and _covers(saved, origin)]

    is_unchecked = False
    if await _is_in_profile(target, saved):
        is_unchecked = bool(saved["cookies"] and (was_used or visited))
        guesses = [] if is_unchecked else kept(_usual_origins(saved))[:_MAX_GUESSES]
        is_unchecked = is_unchecked or bool(saved["cookies"] and await _may_be_restarted(context))
        await announce_origins(context, kept(known + visited + guesses))
    stored = [it["origin"] for it in (await done(context.storage_state(indexed_db=True)))["origins"]]
    found = kept(stored + await _tab_origins_with(context, saved, HAS_STORAGE))
    tabs = await _tab_origins_with(context, saved, "sessionStorage.length > 0")
    tabs = [origin for origin in tabs if origin not in _origins_in_tabs(saved)]
    risk = "which may be another user's. To change users,"
    warnings = [
        f"The browser keeps the localStorage or IndexedDB of {origin}, {risk} use a new context or profile."
        for origin in found
    ] + [f"An open tab keeps the sessionStorage of {origin}, {risk} use a new tab." for origin in tabs]
    if is_unchecked and not found:
        used = "has been used" if was_used else "may have been used"
        warnings.append(f"The login is in a browser that {used}, which {_UNCHECKED}")
    return warnings


async def apply_and_check(target: Target, saved: State, known: list[str]) -> list[str]:
    """Applies a login, and returns the warnings. `known` origins are read in addition to those that the tabs know."""
    was_used = True
    with suppress(Exception):
        was_used = await _is_used(target.context)
    visited = open_origins(target.context)
    # Only Chromium tells a tab's history. It is read first, because the restore itself loads pages.
    with suppress(Exception):
        visited = origins_of(await visited_urls(target.context))
    await apply(target, saved)
    try:
        kept = await _leftovers(target, saved, known, was_used, visited)
    except Exception:
        kept = [f"The login is restored, but the browser {_UNCHECKED}"]
    return kept + await _unrestored(target, saved)
