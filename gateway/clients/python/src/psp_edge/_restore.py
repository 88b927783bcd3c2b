"""Writes a login into a context.

Playwright can only replace a whole context, and loses what it cannot read, such as a CryptoKey. So the package writes
each origin itself if other sites must stay.
"""

import re
from typing import Any

from ._browser import Target
from ._errors import PSPError
from ._page_scripts import WRITE_ORIGIN, call_of
from ._session_storage import fill_tabs, folded, mirror
from ._sharing.states import HostFilter, part_of, related_to, sites_in
from ._tabs import done, new_page, open_origins, serve_empty, visit_empty
from ._types import State


async def _release_databases(context: Any, origins: list[str]) -> None:
    """A database cannot be replaced while a page has it open. Chromium can close such connections by force."""
    if not origins:
        return
    async with new_page(context) as page:
        try:
            session = await done(context.new_cdp_session(page))
        except Exception:
            message = f"Close the pages of {', '.join(origins)} first: this browser cannot replace their databases."
            raise PSPError(message) from None
        for origin in origins:
            await done(session.send("Storage.clearDataForOrigin", {"origin": origin, "storageTypes": "indexeddb"}))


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


async def _write_origins(context: Any, origins: list[dict[str, Any]]) -> None:
    if not origins:
        return
    shown = open_origins(context)
    async with new_page(context) as page:
        if session := await serve_empty(page):
            # A cached page may be the earlier user's.
            await done(session.send("Network.clearBrowserCache"))
        for stored in origins:
            origin = stored["origin"]
            await visit_empty(page, origin)
            if session:
                await done(session.send("Storage.clearDataForOrigin", {"origin": origin, "storageTypes": "indexeddb"}))
            elif origin in shown and await done(page.evaluate("indexedDB.databases()")):
                await _release_databases(context, [origin])
            await done(page.evaluate(call_of(WRITE_ORIGIN, stored)))


async def replace_cookies(context: Any, cookies: list[dict[str, Any]], has: HostFilter) -> None:
    """Replaces the cookies of some hosts. Those of other hosts are not written."""
    old = part_of({"cookies": await done(context.cookies()), "origins": []}, has)["cookies"]
    await done(context.add_cookies([{**cookie, "expires": 1} for cookie in old]))
    await done(context.add_cookies(cookies))


async def _add_passkeys(context: Any, passkeys: list[dict[str, Any]]) -> None:
    if not passkeys or not hasattr(context, "credentials"):
        return
    for old in await done(context.credentials.get()):
        if any(it["rpId"] == old["rpId"] for it in passkeys):
            await done(context.credentials.delete(old["id"]))
    for passkey in passkeys:
        options = {re.sub("(?=[A-Z])", "_", name).lower(): value for name, value in passkey.items()}
        await done(context.credentials.create(**options))
    await done(context.credentials.install())


async def apply(target: Target, saved: State) -> None:
    """Replaces the storage of the login's origins, and the cookies of its hosts, their parents and their subdomains."""
    context = target.context
    await _write_origins(context, (saved if target.attached else folded(saved))["origins"])
    await replace_cookies(context, saved["cookies"], related_to(sites_in(saved, [])))
    await _add_passkeys(context, saved.get("credentials") or [])
    if in_tabs := [it for it in saved["origins"] if it.get("sessionStorage")]:
        # A script for new tabs would end with the connection to another tool's browser.
        await (fill_tabs(context, in_tabs) if target.attached else mirror(context, everywhere=False))


async def rewrite(context: Any, state: State, has: HostFilter) -> None:
    """Gives some hosts of a context of `use` exactly what a state has of them."""
    present = await done(context.storage_state(indexed_db=True))
    old = part_of(present, has)["origins"]
    wanted = folded(part_of(state, has), old)
    # Another site may rotate a cookie meanwhile, so its cookies are not written back either.
    # An older Playwright cannot replace a whole context.
    if not all(map(has, sites_in(present, []))) or not hasattr(context, "set_storage_state"):
        await _write_origins(context, wanted["origins"])
        await replace_cookies(context, wanted["cookies"], has)
        return
    # Playwright's own tab is hidden from the work, and from a test's video.
    shown = open_origins(context)
    await _release_databases(context, [it["origin"] for it in old if it.get("indexedDB") and it["origin"] in shown])
    await _set_whole(context, {**state, **wanted})
