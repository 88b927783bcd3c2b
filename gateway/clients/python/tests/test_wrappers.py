"""`use` takes any object with `new_context`, as its type says."""

import asyncio
from itertools import cycle
from types import SimpleNamespace
from typing import Any

import pytest
import test_sharing
from playwright.async_api import async_playwright
from playwright.sync_api import Browser
from shop import Shop
from test_sharing import CHROMIUM

from psp_edge import PSP, AsyncPSP, PSPError

pytestmark = test_sharing.pytestmark
browser, cluster = test_sharing.browser, test_sharing.cluster
make_shop, shop = test_sharing.make_shop, test_sharing.shop


class TestSync:
    def test_a_wrapper_shares_rotations_with_its_browser(self, browser: Browser, shop: Shop) -> None:
        wrapper: Any = SimpleNamespace(new_context=lambda **options: browser.new_context(**options, locale="de"))
        with PSP().use(shop.name, wrapper) as one, PSP().use(shop.name, browser) as other:
            pages = [shop.open(one), shop.open(other)]
            assert pages[0].evaluate("navigator.language") == "de"
            for page in pages:
                shop.control("expire")
                assert page.evaluate("api()")
        shop.expect(logins=1)
        assert browser.contexts == []

    def test_a_wrapper_of_several_browsers_is_refused(self, browser: Browser, shop: Shop) -> None:
        browsers = cycle([browser, browser.browser_type.launch(executable_path=CHROMIUM)])
        wrapper: Any = SimpleNamespace(new_context=lambda **options: next(browsers).new_context(**options))
        with pytest.raises(PSPError, match="several browsers"), PSP().use(shop.name, wrapper):
            pass

    def test_a_wrapper_of_something_else_is_refused(self, shop: Shop) -> None:
        wrapper: Any = SimpleNamespace(new_context=object)
        with pytest.raises(PSPError, match="`new_context` must return"), PSP().use(shop.name, wrapper):
            pass


def test_an_asynchronous_wrapper_shares_rotations(shop: Shop) -> None:
    async def main() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            wrapper: Any = SimpleNamespace(new_context=browser.new_context)
            async with AsyncPSP().use(shop.name, wrapper) as one, AsyncPSP().use(shop.name, wrapper) as other:
                pages = [await one.new_page(), await other.new_page()]
                for page in pages:
                    await page.goto(shop.url)
                    await page.get_by_text("Sign out").wait_for()
                for page in pages:
                    shop.control("expire")
                    assert await page.evaluate("api()")

    asyncio.run(main())
    shop.expect(logins=1)
