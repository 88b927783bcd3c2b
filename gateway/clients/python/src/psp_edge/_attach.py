"""Turns what the user calls a browser into a Playwright context. Other tools' browsers are attached over CDP."""

import asyncio
import inspect
import re
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib import metadata
from typing import Any, TypeVar

from ._browser import Target
from ._errors import PSPError
from ._limits import limit, within

T = TypeVar("T")
Step = Callable[[Target], Coroutine[Any, Any, T]]
"""Work on a context."""
_DATA_ADVICE = "`save` also takes data that is not empty: a list of cookies, a dict, or the text or bytes of a file."
_BIDI_ADDRESS = re.compile(r"wss?://[^/]+/session(/[\w-]+)?")
"""An endpoint of WebDriver BiDi."""


def playwright_version() -> str | None:
    """The release of the installed Playwright, such as 1.66.1."""
    try:
        found = re.match(r"\d+\.\d+(\.\d+)?", metadata.version("playwright"))
    except metadata.PackageNotFoundError:
        return None
    return found[0] if found else None


def is_older(version: str, than: str) -> bool:
    """Whether the first of two versions is older."""
    return list(map(int, re.findall(r"\d+", version))) < list(map(int, re.findall(r"\d+", than)))


def own_context(browser: Any) -> Any:
    if hasattr(browser, "storage_state") and hasattr(browser, "new_page"):
        return browser
    if hasattr(browser, "main_frame") and hasattr(browser, "context"):
        return browser.context
    if not hasattr(browser, "new_browser_cdp_session"):
        return None
    if len(browser.contexts) != 1:
        count = len(browser.contexts)
        raise PSPError(f"This Playwright browser has {count} contexts: pass the context, not the browser.")
    return browser.contexts[0]


def _address_of(browser: Any) -> str:
    if isinstance(browser, str):
        address: Any = browser
    elif hasattr(browser, "cdp_url"):
        # browser-use 1.0 has no public member for the address of a browser that it has started.
        address = browser.cdp_url or (getattr(browser, "_daemon_env", None) or {}).get("BU_CDP_WS")
    elif hasattr(browser, "capabilities"):
        known = browser.capabilities
        debugger = (known.get("goog:chromeOptions") or known.get("ms:edgeOptions") or {}).get("debuggerAddress")
        address = known.get("se:cdp") or (debugger and f"http://{debugger}")
    else:
        raise PSPError(
            "This is no browser: pass a Playwright context, a Selenium driver or a CDP address. "
            f"Did you forget `await`? {_DATA_ADVICE}"
        )
    if not isinstance(address, str) or not re.match(r"(http|ws)s?://", address, re.IGNORECASE):
        raise PSPError(
            "There is no CDP address (http://HOST:PORT or ws://...) here. Start the browser first, as Chromium with a "
            f"debugging port. For other browsers, save and load their cookies. {_DATA_ADVICE}"
        )
    return address


def check_browser(browser: object) -> None:
    """Refuses what is no running browser, before any request is sent."""
    if own_context(browser) is None:
        _address_of(browser)


def browser_failed(failure: Exception) -> PSPError:
    why = " ".join(str(failure).split("\nCall log")[0].splitlines()[:2]) or "not done in time"
    advice = "Check that the browser is open, and close pages that show a dialog or keep a database busy."
    if isinstance(failure, TypeError) and "indexed_db" in why:
        advice = "Reading a browser's storage needs Playwright 1.51 or later: run `pip install -U playwright`."
    return PSPError(f"A step in the browser failed: {why}. {advice}", code="browser_failed")


@contextmanager
def as_browser_failure() -> Iterator[None]:
    """Turns Playwright's errors, and a timeout, into the package's."""
    try:
        yield
    except PSPError:
        raise
    except Exception as failure:
        raise browser_failed(failure) from None


async def _bounded(work: Coroutine[Any, Any, T], timeout: float) -> T:
    with as_browser_failure():
        return await within(work, timeout)


async def _attached(address: str, step: Step[T], timeout: float) -> T:
    if is_older(playwright_version() or "0", "1.60"):
        raise PSPError(
            "This browser is read and written through Playwright 1.60 or later: run `pip install -U playwright`. "
            "It downloads no browser. Cookies alone need no Playwright: see the option `format`.",
            code="playwright_missing",
        )
    from playwright.async_api import Error, async_playwright

    async with async_playwright() as playwright:
        try:
            browser = await playwright.chromium.connect_over_cdp(address, no_defaults=True, timeout=timeout * 1000)
        except Error as failure:
            # Playwright's message is left out: it repeats the address, which may hold a token.
            why = re.search(r"\bE[A-Z]{6,}\b|Timeout", str(failure))
            host = re.split(r"[/?#]", address)[2].rpartition("@")[2]
            advice = "Check that it runs, that this is its debugging port, and that no page shows a dialog."
            if not why and _BIDI_ADDRESS.fullmatch(address):
                advice = "It seems to be Firefox, and only Chromium can be attached. Save and load its cookies instead."
            raise PSPError(
                f"Cannot attach to the browser at {host} ({why[0] if why else 'refused'}). {advice}",
                code="browser_failed",
            ) from None
        try:
            # Without a listener, Playwright would dismiss the dialogs of the other tool's pages.
            browser.contexts[0].on("dialog", lambda _dialog: None)
            return await _bounded(step(Target(browser.contexts[0], browser)), timeout)
        finally:
            await browser.close()


def drive(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine whose waits all block."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("synchronous work does not suspend")


def run(browser: object, step: Step[T], timeout: float) -> T:
    """Runs a step on the context of a browser, and detaches again. The browser keeps running."""
    context = own_context(browser)
    if context is None:
        address = _address_of(browser)
        # In a thread, because this one may have an event loop already, such as that of a notebook.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(asyncio.run, _attached(address, step, timeout)).result()
    if inspect.iscoroutinefunction(context.storage_state):
        raise PSPError("This context is of Playwright's async API: use AsyncPSP.")
    with as_browser_failure(), limit(context, timeout):
        return drive(step(Target(context)))


async def run_async(browser: object, step: Step[T], timeout: float) -> T:
    """As `run`, in the running event loop."""
    context = own_context(browser)
    if context is None:
        return await _attached(_address_of(browser), step, timeout)
    if not inspect.iscoroutinefunction(context.storage_state):
        raise PSPError("This context is of Playwright's sync API: use PSP.")
    return await _bounded(step(Target(context)), timeout)
