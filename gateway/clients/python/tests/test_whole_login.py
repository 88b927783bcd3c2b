"""sessionStorage and the browser's identity travel with a login, and a restore or save harms no other site."""

import asyncio
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import test_sharing
from playwright.async_api import async_playwright
from playwright.sync_api import Browser
from shop import Shop
from test_sharing import CHROMIUM, MakeShop

from psp_edge import PSP, AsyncPSP, PSPWarning

pytestmark = test_sharing.pytestmark
browser, cluster, make_shop = test_sharing.browser, test_sharing.cluster, test_sharing.make_shop

ADA: dict[str, Any] = {
    "user_agent": "Ada/1",
    "locale": "de-CH",
    "timezone_id": "Asia/Tokyo",
    "viewport": {"width": 900, "height": 500},
}
IDENTITY = """({ user_agent: navigator.userAgent, locale: navigator.language,
  timezone_id: Intl.DateTimeFormat().resolvedOptions().timeZone,
  viewport: { width: innerWidth, height: innerHeight } })"""
KEY = """new Promise(async (resolve) => {
  const key = await crypto.subtle.generateKey({ name: 'HMAC', hash: 'SHA-256' }, false, ['sign']);
  Object.assign(indexedDB.open('app'), {
    onupgradeneeded: ({ target }) => target.result.createObjectStore('all').put(key, 1),
    onsuccess: ({ target }) => (target.result.transaction('all').objectStore('all').get(1).onsuccess = resolve),
  });
}).then(({ target }) => target.result instanceof CryptoKey)"""
"""Stores a key in a new database, and tells whether the database has one."""


@pytest.fixture
def shop(make_shop: MakeShop, browser: Browser) -> Shop:
    """It has its tokens in sessionStorage, and compares the user agent. The second save finds no tab."""
    shop = make_shop("session")
    shop.control("compareAgents")
    with browser.new_context(**ADA) as context:
        with shop.log_in(context):
            PSP().save(shop.name, context)
        PSP().save(shop.name, context)
    return shop


@pytest.fixture
def other(make_shop: MakeShop) -> Shop:
    shop = make_shop("localStorage")
    return replace(shop, url=shop.url.replace("127.0.0.1", "localhost"))


class TestSync:
    def test_use_has_the_whole_login_across_rotations(self, browser: Browser, shop: Shop) -> None:
        for own in ({}, {"locale": "fr"}):
            shop.control("expire")
            with PSP().use(shop.name, browser, **shop.options(login=None, context=own)) as context:
                assert shop.open(context).evaluate(IDENTITY) == ADA | own
        shop.expect(logins=1, rotations=2)

    @pytest.mark.rare
    def test_a_second_login_leaves_the_identity(self, browser: Browser, shop: Shop, other: Shop) -> None:
        options = other.options(sites=["localhost"], context={"user_agent": "Bob/2"})
        with pytest.warns(PSPWarning, match="keeps the user agent"), PSP().use(shop.name, browser, **options):
            pass
        with pytest.warns(PSPWarning, match="keeps the user agent"), browser.new_context() as context:
            PSP().save(shop.name, other.log_in(context), sites=["localhost"])
        with PSP().use(shop.name, browser) as context:
            shop.open(context)

    @pytest.mark.rare
    def test_a_restore_in_use_leaves_a_crypto_key(self, browser: Browser, shop: Shop, other: Shop) -> None:
        with pytest.warns(PSPWarning, match="CryptoKey"), PSP().use(shop.name, browser, **shop.options()) as context:
            second = other.log_in(context)
            second.evaluate(KEY)
            shop.control("revoke")
            # The page waits for a whole login.
            context.set_default_timeout(120_000)
            shop.open(context)
            assert second.evaluate(KEY)
        shop.expect(logins=2)

    def test_a_restore_leaves_a_crypto_key_and_warns(self, browser: Browser, shop: Shop, other: Shop) -> None:
        with browser.new_context(user_agent="Ada/1", locale="fr", timezone_id="Asia/Tokyo") as context:
            second = other.log_in(context)
            second.evaluate(KEY)
            with pytest.warns(PSPWarning, match='saved with the locale "de-CH" and the viewport'):
                PSP().restore(shop.name, context)
            assert second.evaluate(KEY)
            shop.open(context)

    @pytest.mark.rare
    def test_a_restore_works_with_the_page_of_a_browser(self, browser: Browser, shop: Shop) -> None:
        with browser.new_page(**ADA) as page:
            PSP().restore(shop.name, page)
            page.goto(shop.url)
            page.get_by_text("Sign out").wait_for()

    def test_a_restore_replaces_related_cookies_and_passkeys(self, browser: Browser) -> None:
        domains = ["www.shop.example", ".myshop.example", ".shop.example", "api.www.shop.example"]
        cookies: list[Any] = [{"name": "sid", "value": "1", "domain": it, "path": "/"} for it in domains]
        with browser.new_context() as context:
            passkey = context.credentials.create("shop.example")
            context.credentials.create("shop.example")
            PSP().save("cookies", {"cookies": cookies[:1], "origins": [], "credentials": [passkey]})
            context.add_cookies(cookies[1:])
            PSP().restore("cookies", context)
            assert {it["domain"] for it in context.cookies()} == set(domains[:2])
            assert context.credentials.get() == [passkey]

    @pytest.mark.rare
    def test_a_restarted_profile_keeps_its_origins(self, browser: Browser, other: Shop, tmp_path: Path) -> None:
        with browser.browser_type.launch_persistent_context(tmp_path, executable_path=CHROMIUM) as context:
            other.log_in(context)
        for origins in ([other.url], []):
            with browser.browser_type.launch_persistent_context(tmp_path, executable_path=CHROMIUM) as context:
                PSP().save(other.name, context, origins=origins)
            assert [it["origin"] for it in PSP().load(other.name)["origins"]] == [other.url]

    @pytest.mark.rare
    def test_a_blank_tab_of_another_tool_gets_it(self, browser: Browser, shop: Shop, tmp_path: Path) -> None:
        options: dict[str, Any] = ADA | {"executable_path": CHROMIUM, "args": ["--remote-debugging-port=0"]}
        with browser.browser_type.launch_persistent_context(tmp_path, **options) as context:
            port = (tmp_path / "DevToolsActivePort").read_text().split()[0]
            # A started browser of browser-use 1.0 has these members.
            tool = type("Browser", (), {"cdp_url": None, "_daemon_env": {"BU_CDP_WS": f"http://127.0.0.1:{port}"}})()
            with pytest.warns(PSPWarning, match="Only open tabs"):
                PSP().restore(shop.name, tool)
            context.pages[0].goto(shop.url)
            context.pages[0].get_by_text("Sign out").wait_for()

    @pytest.mark.rare
    def test_the_plugin_has_the_whole_login(self, shop: Shop, tmp_path: Path) -> None:
        (tmp_path / "test_it.py").write_text(f"""import pytest
@pytest.fixture(scope="session")
def browser_type_launch_args():
    return dict(executable_path="{CHROMIUM}")
@pytest.mark.login("{shop.name}")
@pytest.mark.browser_context_args(locale="fr")
def test_it(page):
    page.goto("{shop.url}")
    page.get_by_text("Sign out").wait_for()
    assert page.evaluate({IDENTITY!r}) == {ADA | {"locale": "fr", "viewport": {"width": 1280, "height": 720}}}
""")
        command = [sys.executable, "-mpytest", "-ppytest_playwright.pytest_playwright", "-ppsp_edge.pytest_plugin"]
        env = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        run = subprocess.run(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True, timeout=300)
        assert run.returncode == 0 and "PSPWarning" not in run.stdout, run.stdout


def test_the_async_client_shares_the_whole_login(make_shop: MakeShop) -> None:
    shop = make_shop("session")
    shop.control("compareAgents")

    async def main() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            for visits, own in enumerate([ADA, {}], 1):
                async with AsyncPSP().use(shop.name, browser, **shop.options(context=own)) as context:
                    page = await context.new_page()
                    await page.goto(shop.url)
                    await page.get_by_text("Sign out").wait_for()
                    assert await page.evaluate(IDENTITY) == ADA
                    assert await page.evaluate("storage.visits = +(storage.visits ?? 0) + 1") == visits
                    await page.close()

    asyncio.run(main())
    shop.expect(logins=1)
