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


def open_origins(context: Any) -> list[str]:
    """The origins that the open tabs and their frames show."""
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


async def visited_urls(context: Any) -> list[str]:
    """The addresses of the open tabs, and of their histories."""
    urls = open_origins(context)
    for page in context.pages:
        try:
            session = await done(context.new_cdp_session(page))
            history = await done(session.send("Page.getNavigationHistory"))
            urls += [entry["url"] for entry in history["entries"]]
        except Exception:
            if not page.is_closed():
                raise
    return urls


HAS_STORAGE = "indexedDB.databases().then((databases) => databases.length + localStorage.length > 0)"


async def _may_have_storage(page: Any) -> bool:
    """A tab does not answer while its navigation waits for the site, and `evaluate` has no timeout."""
    try:
        await done(
            page.wait_for_function(
                f"{HAS_STORAGE}.then((has) => has || Promise.reject(Error(`psp-${{has}}`)))", timeout=1000
            )
        )
    except Exception as failure:
        return "psp-false" not in str(failure) and not page.is_closed()
    return True


async def _missed_urls(context: Any, state: State) -> list[str]:
    """The addresses of open tabs that have storage, and whose origin a state lacks."""
    saved = {it["origin"] for it in state["origins"]}
    return [it.url for it in context.pages if set(origins_of([it.url])) - saved and await _may_have_storage(it)]


async def announce_origins(context: Any, origins: list[str]) -> None:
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
        urls = origins + await visited_urls(context)
    else:
        # The user's Playwright may have connected after a tab was opened, or has forgotten it in a restore.
        state = dict(await done(context.storage_state(indexed_db=True)))
        urls = await _missed_urls(context, state)
        if not urls:
            return state
    await announce_origins(context, origins_of(urls))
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


async def apply(target: Target, saved: State) -> None:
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
        shown = set(open_origins(context))
        busy = [it for it in present["origins"] if it.get("indexedDB") and it["origin"] in shown]
    await _release_databases(context, [it["origin"] for it in busy])
    await _set_whole(context, change(present))
