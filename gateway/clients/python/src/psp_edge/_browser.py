"""Reads a login out of a Playwright context. The user's pages are not reloaded or navigated.

The functions serve Playwright's synchronous API, too: with it, they never suspend.
"""

from dataclasses import dataclass
from typing import Any

from ._errors import PSPError
from ._frames import lost_in_frames
from ._identity import read_identity
from ._session_storage import Reading, with_session_storage
from ._tabs import done, new_page, open_origins, origins_of, serve_empty, visit_empty
from ._types import State


@dataclass(frozen=True)
class Target:
    """A Playwright context to work with."""

    context: Any
    attached: Any = None
    """The connection to another tool's browser; None for the user's own Playwright."""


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


HAS_STORAGE = "indexedDB.databases().then((all) => all.length + Object.keys(localStorage).length > 0)"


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
    async with new_page(context) as page:
        await serve_empty(page)
        for origin in origins:
            await visit_empty(page, origin)


async def _read_state(target: Target, origins: list[str]) -> State:
    context = target.context
    if target.attached:
        await _refuse_other_contexts(target.attached)
        urls = origins + await visited_urls(context)
    else:
        # The user's Playwright may have connected after a tab was opened, or has forgotten it in a restore.
        state = dict(await done(context.storage_state(indexed_db=True)))
        read = {it["origin"] for it in state["origins"]}
        urls = [it for it in origins_of(origins) if it not in read] + await _missed_urls(context, state)
        if not urls:
            return state
    await announce_origins(context, origins_of(urls))
    return dict(await done(context.storage_state(indexed_db=True)))


async def read_storage(target: Target, origins: list[str]) -> Reading:
    """Reads cookies and all storage. `origins` are read in addition to those that the tabs know."""
    return await with_session_storage(target.context, lambda: _read_state(target, origins))


async def capture(target: Target, origins: list[str]) -> Reading:
    """Reads the whole login: the storage, and the browser's identity."""
    reading = await read_storage(target, origins)
    if identity := await read_identity(target.context):
        reading.state["browserContext"] = identity
    reading.warnings.extend(await lost_in_frames(target.context, reading.state))
    return reading
