"""Reads a login out of a Playwright context and writes one into it. The user's pages are not reloaded or navigated.

The functions serve Playwright's synchronous API, too: with it, they never suspend.
"""

import inspect
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from ._errors import PSPError
from ._types import State


@dataclass(frozen=True)
class Target:
    """A Playwright context to work with."""

    context: Any
    attached: Any = None
    """The connection to another tool's browser; None for the user's own Playwright."""


async def done(result: Any) -> Any:
    """The result of a call of either API."""
    return await result if inspect.isawaitable(result) else result


def origins_of(urls: Iterable[str]) -> list[str]:
    """The origins of web addresses, each once; none for `about:blank` and its like."""
    found = (re.match(r"(https?://)(?:[^/?#]*@)?([^/?#]+)", url, re.IGNORECASE) for url in urls)
    return list(dict.fromkeys((match[1] + match[2]).lower() for match in found if match))


def _open_origins(context: Any) -> list[str]:
    return origins_of(frame.url for page in context.pages for frame in page.frames)


async def _refuse_other_contexts(browser: Any) -> None:
    """An attached Playwright takes the pages of all contexts for the default one's, and would mix their logins."""
    session = await browser.new_browser_cdp_session()
    others = (await session.send("Target.getBrowserContexts"))["browserContextIds"]
    targets = (await session.send("Target.getTargets"))["targetInfos"]
    if origins_of(it["url"] for it in targets if it["type"] == "page" and it.get("browserContextId") in others):
        raise PSPError(
            "This browser has pages outside its default context, and only that context can be read over CDP. "
            "Close those pages, or save the cookies of their context with `format`."
        )


async def _visited_urls(context: Any) -> list[str]:
    """The addresses of the open tabs, and of their histories."""
    urls = _open_origins(context)
    for page in context.pages:
        try:
            history = await (await context.new_cdp_session(page)).send("Page.getNavigationHistory")
            urls += [entry["url"] for entry in history["entries"]]
        except Exception:
            if not page.is_closed():
                raise
    return urls


_HAS_STORAGE = "indexedDB.databases().then((databases) => databases.length + localStorage.length > 0)"


async def _missed_urls(context: Any, state: State) -> list[str]:
    """The addresses of open tabs that have storage, and whose origin a state lacks."""
    saved = {it["origin"] for it in state["origins"]}
    missed = []
    for page in context.pages:
        # A page that closes, navigates or may not have storage has none to save.
        with suppress(Exception):
            if set(origins_of([page.url])) - saved and await done(page.evaluate(_HAS_STORAGE)):
                missed.append(page.url)
    return missed


async def _announce_origins(context: Any, origins: list[str]) -> None:
    """Playwright saves only origins that it has seen loading. So a tab of ours loads an empty page for each one."""
    if not origins:
        return
    page = await done(context.new_page())
    try:
        session = None
        # Only Chromium has CDP.
        with suppress(Exception):
            session = await done(context.new_cdp_session(page))
        if session:
            await done(session.send("Network.enable"))
            await done(session.send("Network.setBypassServiceWorker", {"bypass": True}))
        empty = "<link rel=icon href=data:,>"
        await done(page.route("**/*", lambda route: route.fulfill(content_type="text/html", body=empty)))
        for origin in origins:
            await done(page.goto(origin))
    finally:
        await done(page.close())


async def capture(target: Target, origins: list[str]) -> State:
    """Reads cookies, localStorage and IndexedDB. `origins` are read in addition to those that the tabs know."""
    context = target.context
    if target.attached:
        await _refuse_other_contexts(target.attached)
        urls = origins + await _visited_urls(context)
    else:
        # The user's Playwright may have connected after a tab was opened, or has forgotten it in a restore.
        state = dict(await done(context.storage_state(indexed_db=True)))
        urls = await _missed_urls(context, state)
        if not urls:
            return state
    await _announce_origins(context, origins_of(urls))
    return dict(await done(context.storage_state(indexed_db=True)))


def _domain(cookie: dict[str, Any]) -> str:
    return str(cookie["domain"]).removeprefix(".").lower()


def _merge(saved: State, present: State) -> State:
    """The saved login, and what the context has of other sites: Playwright clears all that it is not given."""
    origins = {it["origin"] for it in saved["origins"]}
    domains = {urlsplit(origin).hostname for origin in origins} | set(map(_domain, saved["cookies"]))
    return {
        **saved,
        "cookies": [it for it in present["cookies"] if _domain(it) not in domains] + saved["cookies"],
        "origins": [it for it in present["origins"] if it["origin"] not in origins] + saved["origins"],
    }


async def _release_databases(context: Any, origins: list[str]) -> None:
    """A database cannot be replaced while a page has it open. Chromium can close such connections by force."""
    if not origins:
        return
    page = await done(context.new_page())
    try:
        try:
            session = await done(context.new_cdp_session(page))
        except Exception:
            message = f"Close the pages of {', '.join(origins)} first: this browser cannot replace their databases."
            raise PSPError(message) from None
        for origin in origins:
            await done(session.send("Storage.clearDataForOrigin", {"origin": origin, "storageTypes": "indexeddb"}))
    finally:
        await done(page.close())


def _filled_stores(state: State) -> set[tuple[str, str, str]]:
    """The object stores of a state that have records, each as its origin, database and name."""
    return {
        (origin["origin"], database["name"], store["name"])
        for origin in state["origins"]
        for database in origin.get("indexedDB") or []
        for store in database["stores"]
        if store["records"]
    }


async def _set_whole(context: Any, state: State) -> None:
    """Playwright leaves its page before it knows that a database is committed. So the state is read back."""
    wanted = _filled_stores(state)
    for _ in range(3):
        await done(context.set_storage_state(state))
        if not wanted or wanted <= _filled_stores(await done(context.storage_state(indexed_db=True))):
            return
    raise PSPError("A database lost its records three times: close the site's pages.", code="browser_failed")


async def _apply(target: Target, saved: State) -> None:
    """Replaces the cookies of the login's domains and the storage of its origins. Other sites keep theirs."""
    context = target.context
    if not hasattr(context, "set_storage_state"):
        raise PSPError("This Playwright cannot restore into a context: update it, or pass `load` to `new_context`.")
    # A login of cookies alone leaves all storage as it is.
    if not saved["origins"] and "credentials" not in saved:
        for domain in set(map(_domain, saved["cookies"])):
            await done(context.clear_cookies(domain=domain))
            await done(context.clear_cookies(domain=f".{domain}"))
        await done(context.add_cookies(saved["cookies"]))
        return
    # An attached Playwright knows nothing of what the other tool's pages and workers have stored.
    await rewrite(context, lambda present: _merge(saved, present), saved["origins"] if target.attached else None)


async def rewrite(context: Any, change: Callable[[State], State], busy: list[dict[str, Any]] | None = None) -> None:
    """Replaces the whole state of a context. `busy` origins may have open databases: by default, those of its tabs."""
    present = await done(context.storage_state(indexed_db=True))
    if busy is None:
        shown = set(_open_origins(context))
        busy = [it for it in present["origins"] if it.get("indexedDB") and it["origin"] in shown]
    await _release_databases(context, [it["origin"] for it in busy])
    await _set_whole(context, change(present))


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


async def _leftovers(target: Target, saved: State, known: list[str]) -> list[str]:
    context = target.context
    replaced = {it["origin"] for it in saved["origins"]}

    def kept(urls: list[str]) -> list[str]:
        return [origin for origin in origins_of(urls) if origin not in replaced and _covers(saved, origin)]

    if target.attached:
        await _announce_origins(context, kept(known + await _visited_urls(context)))
    stored = [it["origin"] for it in (await done(context.storage_state(indexed_db=True)))["origins"]]
    stored += await _tab_origins_with(context, saved, _HAS_STORAGE)
    tabs = await _tab_origins_with(context, saved, "sessionStorage.length > 0")
    risk = "which may be another user's. To change users,"
    return [
        f"The browser keeps the localStorage or IndexedDB of {origin}, {risk} use a new context or profile."
        for origin in kept(stored)
    ] + [f"An open tab keeps the sessionStorage of {origin}, {risk} use a new tab." for origin in tabs]


async def apply_and_check(target: Target, saved: State, known: list[str]) -> list[str]:
    """Applies a login, and returns warnings of the storage that is left on its hosts.

    That storage is not cleared, because callers add cookies to the storage of the same user. `known` origins are read
    in addition to those that the tabs know.
    """
    await _apply(target, saved)
    try:
        return await _leftovers(target, saved, known)
    except Exception:
        return ["The login is restored, but the browser could not be checked for another user's storage."]
