"""The Python package with a browser that is in use. browsers.test.mjs starts the cluster and the sites, and runs it."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import BrowserContext, sync_playwright

from psp_edge import PSP, PSPError

SHOP, OTHER = os.environ["SHOP"], os.environ["OTHER"]
SPOIL = """() => {
    localStorage.clear();
    document.cookie = 'stale=1';
    database.transaction('users', 'readwrite').objectStore('users').put({ id: 1, name: 'Bob' });
}"""
READ = """() => new Promise((resolve) => {
    database.transaction('users').objectStore('users').get(1).onsuccess = ({ target: { result } }) =>
        resolve([document.cookie, localStorage.length, result.name, result.cart.get('tea')]);
})"""


@pytest.fixture
def context(tmp_path: Path) -> Iterator[BrowserContext]:
    """A browser's default context, which has a CDP address."""
    with sync_playwright() as playwright:
        options = ["--remote-debugging-port=0"]
        yield playwright.chromium.launch_persistent_context(
            tmp_path, executable_path=os.environ["CHROMIUM"], args=options
        )


def address_in(profile: Path) -> str:
    """The CDP address of the browser that runs on a profile."""
    return f"http://127.0.0.1:{(profile / 'DevToolsActivePort').read_text().split()[0]}"


def test_a_restore_replaces_an_open_database_and_keeps_other_sites(context: BrowserContext, tmp_path: Path) -> None:
    """With the context itself and over CDP, for a whole login and for cookies alone."""
    psp = PSP()
    page, second = context.new_page(), context.new_page()
    page.goto(f"{SHOP}/login")
    psp.save("python", page)
    psp.save("python-cookies", context.cookies())
    second.goto(f"{OTHER}/login")
    for browser in (context, address_in(tmp_path)):
        page.evaluate(SPOIL)
        psp.restore("python", browser)
        psp.restore("python-cookies", context)
        page.goto(SHOP)
        second.goto(OTHER)
        assert page.evaluate(READ) == second.evaluate(READ) == ["theme=dark", 1, "Ada", 2]


def test_a_save_over_cdp_finds_a_history_and_leaves_the_pages(context: BrowserContext, tmp_path: Path) -> None:
    """It refuses a browser in which it could mix the logins of two contexts."""
    psp = PSP()
    page = context.pages[0]
    page.goto(f"{OTHER}/login")
    page.goto(f"{SHOP}/login")
    page.evaluate("window.typed = 'unsent'")
    psp.save("python", address_in(tmp_path))
    assert {it["origin"] for it in psp.load("python")["origins"]} == {SHOP, OTHER}
    assert page.evaluate("window.typed") == "unsent"

    assert context.browser
    context.browser.new_page().goto(SHOP)
    with pytest.raises(PSPError, match="outside its default context"):
        psp.save("python", address_in(tmp_path))


def test_a_save_reads_a_tab_that_was_open_before_playwright_connected(context: BrowserContext, tmp_path: Path) -> None:
    """That Playwright has not seen the origin loading."""
    context.pages[0].goto(f"{SHOP}/login")
    assert context.browser
    connected = context.browser.browser_type.connect_over_cdp(address_in(tmp_path))
    PSP().save("python-late", connected.contexts[0])
    assert [it["origin"] for it in PSP().load("python-late")["origins"]] == [SHOP]


def test_data_without_a_format_replaces_the_login(context: BrowserContext) -> None:
    """A login of storage alone is restored, and a Cookie header then takes its place."""
    psp = PSP()
    origins = [{"origin": SHOP, "localStorage": [{"name": "user", "value": "Bob"}]}]
    psp.save("python-data", {"origins": origins})
    psp.restore("python-data", context)
    assert context.storage_state()["origins"] == origins
    psp.save("python-data", "sid=1", url=SHOP)
    state = psp.load("python-data")
    assert ([it["name"] for it in state["cookies"]], state["origins"]) == (["sid"], [])


@pytest.mark.parametrize("is_attached", [False, True])
def test_a_restore_warns_of_storage_that_stays(context: BrowserContext, tmp_path: Path, is_attached: bool) -> None:
    """Only for the login's hosts, and also if no tab has shown the origin."""
    psp = PSP()

    def warnings_of(name: str) -> list[str]:
        loaded = psp.restore(name, address_in(tmp_path) if is_attached else context)
        return [it.split(", which")[0] for it in loaded.warnings]

    psp.save("python-bob", {"origins": [{"origin": SHOP, "localStorage": [{"name": "user", "value": "Bob"}]}]})
    psp.save("python-ada", "sid=ada", url=SHOP)
    page = context.pages[0]
    page.goto(f"{OTHER}/login")
    page.evaluate("sessionStorage.user = 'Eve'")
    assert warnings_of("python-ada") == ["The login is in a browser that has been used"]
    assert warnings_of("python-bob") == []
    assert warnings_of("python-ada") == [f"The browser keeps the localStorage or IndexedDB of {SHOP}"]
    page.goto(SHOP)
    page.evaluate("sessionStorage.user = 'Ada'")
    assert warnings_of("python-bob") == [f"An open tab keeps the sessionStorage of {SHOP}"]
