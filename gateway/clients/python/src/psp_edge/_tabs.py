"""Steps in the tabs of a context: in the user's, which may not answer, and in one of the package's own."""

import inspect
import re
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Any
from weakref import WeakSet

TAB_TIMEOUT_MS = 5_000
"""A tab does not answer while it shows a dialog, or while its navigation waits for the site."""
_UNLOAD_TIMEOUT_MS = 10_000
own_tabs: WeakSet[Any] = WeakSet()
"""The tabs that `new_page` has opened."""
check_tabs: WeakSet[Any] = WeakSet()
"""The tabs that the engine has opened for `check`, `login` and probes."""


async def done(result: Any) -> Any:
    """The result of a call of either API."""
    return await result if inspect.isawaitable(result) else result


async def attempt(call: Callable[..., Any], *arguments: object, **options: object) -> bool:
    """For calls that fail only because their page is gone. Returns whether the call has worked."""
    try:
        await done(call(*arguments, **options))
    except Exception:
        return False
    return True


async def unload(page: Any) -> None:
    """Ends a tab's document. Its requests end with it, except those with `keepalive`."""
    # Another navigation can overtake the first attempt. It waits for the load: Chromium can lose an earlier `close`.
    for _ in range(2):
        if await attempt(page.goto, "about:blank", timeout=_UNLOAD_TIMEOUT_MS):
            return


def origins_of(urls: Iterable[str]) -> list[str]:
    """The origins of web addresses, each once; none for `about:blank` and its like."""
    found = (re.match(r"(https?://)(?:[^/?#]*@)?([^/?#]+)", url, re.IGNORECASE) for url in urls)
    return list(dict.fromkeys((match[1] + match[2]).lower() for match in found if match))


def open_origins(context: Any) -> list[str]:
    """The origins that the open tabs and their frames show."""
    return origins_of(frame.url for page in context.pages for frame in page.frames)


async def ask(frame: Any, expression: str, timeout_ms: int = TAB_TIMEOUT_MS) -> Any:
    """The value of an expression in a frame of the user; None if it is busy or gone. Only a locator has a timeout."""
    with suppress(Exception):
        return await done(frame.locator(":root").evaluate(expression, timeout=timeout_ms))
    return None


@asynccontextmanager
async def new_page(context: Any) -> AsyncIterator[Any]:
    """A new tab, which is closed afterwards."""
    try:
        page = await done(context.new_page())
    except Exception as failure:
        # The context of `browser.new_page` gets further tabs only from its page.
        if not context.pages or "browser.new_context" not in str(failure):
            raise
        known = list(context.pages)
        await done(known[0].evaluate("void window.open('about:blank', '', 'noopener')"))
        page = next((it for it in context.pages if it not in known), None) or await done(context.wait_for_event("page"))
    own_tabs.add(page)
    try:
        yield page
    finally:
        await done(page.close())


async def serve_empty(page: Any) -> Any:
    """Answers a tab's requests with an empty page. Returns its CDP session, which only Chromium has."""
    session = None
    with suppress(Exception):
        session = await done(page.context.new_cdp_session(page))
    if session:
        await done(session.send("Network.enable"))
        await done(session.send("Network.setBypassServiceWorker", {"bypass": True}))
    empty = "<link rel=icon href=data:,>"
    await done(page.route("**/*", lambda route: route.fulfill(content_type="text/html", body=empty)))
    return session


async def visit_empty(page: Any, origin: str) -> None:
    """Loads an origin after `serve_empty`. The fragment keeps the mirror of sessionStorage out of this page."""
    await done(page.goto(f"{origin}#psp-edge"))
