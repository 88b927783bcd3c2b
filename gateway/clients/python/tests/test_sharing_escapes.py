"""Refresh requests that a route alone would not hold, and browsers that do not answer."""

import asyncio
import os
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Timer
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
import test_sharing
from playwright.async_api import BrowserContext as AsyncContext
from playwright.async_api import async_playwright
from playwright.sync_api import Browser, Error
from shop import Shop, until
from test_sharing import CHROMIUM, MakeShop, sites

from psp_edge import PSP, AsyncPSP, NotLoggedInError, PSPError, PSPWarning
from psp_edge._sharing.lock import Lock
from psp_edge._sharing.patterns import matches
from psp_edge._sharing.playwright.bare_requests import BareRequests
from psp_edge._sharing.playwright.driver import PlaywrightDriver
from psp_edge._sharing.runtime import AsyncRuntime

pytestmark = [pytest.mark.rare, *test_sharing.pytestmark]
browser, cluster = test_sharing.browser, test_sharing.cluster
make_shop, shop = test_sharing.make_shop, test_sharing.shop
REFRESH = "**/api/refresh"
REDIRECTED = 'getTokens("/api/moved")'
REFRESH_OR_GIVE_UP = "Promise.race([getTokens('/api/refresh'), new Promise((end) => setTimeout(end, 10_000))])"
BEACONS = """navigator.sendBeacon('/api/later'); void fetch('/api/later?1', { keepalive: true });
document.body.appendChild(document.createElement('iframe')).contentWindow.navigator.sendBeacon('/api/later')"""
CREDENTIALS = [
    {"http_credentials": {"username": "ada", "password": "secret", "send": "always"}},
    {"extra_http_headers": {"Authorization": "extra"}},
    {"extra_http_headers": {"Cookie": "extra=1"}},
]


@contextmanager
def frozen(processes: Any) -> Iterator[None]:
    [pid] = [it["id"] for it in processes["processInfo"] if it["type"] == "browser"]
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_a_path_is_not_found_in_a_query_and_an_origin_is_read_as_a_browser_does() -> None:
    assert not matches(REFRESH, "https://shop.example/log?failed=/api/refresh")
    assert matches("**/rpc?to=*/refresh", "https://shop.example/rpc?to=api/refresh")
    assert matches("**/graphql*Refresh", "https://shop.example/graphql?op=Refresh")
    assert matches("https://Shop.example:443/Refresh", "https://shop.example/Refresh")


def test_a_second_context_that_opens_while_the_shared_one_closes_is_closed() -> None:
    shared, bare = AsyncMock(**{"cookies.side_effect": Error("closed")}), AsyncMock()

    async def open_late(**_changes: object) -> object:
        await requests.close()
        return bare

    requests = BareRequests(AsyncRuntime(), shared, open_late)
    with pytest.raises(Error):
        asyncio.run(requests.fetch("/"))
    bare.close.assert_awaited()


class TestSynchronous:
    def test_an_agent_that_began_before_the_pattern_shares(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser) as early:
            page = shop.open(early)
            shop.control("expire")
            with PSP().use(shop.name, browser, refresh=REFRESH) as late:
                shop.open(late)
            assert page.evaluate("api()")
        shop.expect(rotations=1)

    def test_a_refresh_behind_a_redirect_is_saved_at_once(self, browser: Browser, shop: Shop) -> None:
        with pytest.warns(PSPWarning, match="not shared"), PSP().use(shop.name, browser, refresh=REFRESH) as context:
            shop.open(context).evaluate(REDIRECTED)
            PSP().refresh(shop.name, shop.renew)
        shop.expect(logins=1, rotations=2)

    def test_api_requests_refuse_a_redirect_and_a_late_pattern(self, browser: Browser, shop: Shop) -> None:
        def handle(route: Any) -> None:
            try:
                route.fulfill(response=route.fetch())
            except PSPError as error:
                route.fulfill(body=str(error))

        with PSP().use(shop.name, browser) as early:
            page = shop.open(early)
            page.route("**/redirect/**", handle)
            with PSP().use(shop.name, browser, refresh=REFRESH):
                pass
            for path in ("refresh", "moved"):
                with pytest.raises(PSPError, match="would spend"):
                    page.request.post(f"{shop.url}/api/{path}")
            send = "(to) => fetch('/redirect/307?' + to, { method: 'PUT', body: 'a' }).then((it) => it.text())"
            assert "would spend" in page.evaluate(send, "/api/refresh")
            assert page.evaluate(send, "/echo") == '["PUT","a",null]'

    def test_api_requests_follow_redirects_like_playwright(self, browser: Browser, shop: Shop) -> None:
        def echoes(context: Any) -> Iterator[object]:
            for headers in ({"Authorization": "own"}, None):
                for path in ("302?/echo", "307?/echo", f"308?{shop.url.replace('127.0.0.1', 'localhost')}/echo"):
                    yield context.request.post(f"{shop.url}/redirect/{path}", data="a", headers=headers).json()
                context.set_extra_http_headers({"Authorization": "extra"})
            yield context.request.get(url=f"{shop.url}/api/moved", max_redirects=0).status

        password: Any = {"http_credentials": {"username": "ada", "password": "secret", "send": "always"}}
        for options in list[Any]([{}, {"extra_http_headers": {"Authorization": "first"}}, password]):
            with browser.new_context(**options) as plain, PSP().use(shop.name, browser, context=options) as context:
                assert list(echoes(context)) == list(echoes(plain))
        with PSP().use(shop.name, browser, refresh=REFRESH) as context:
            context.set_http_credentials(password["http_credentials"])
            other = shop.url.replace("127.0.0.1", "localhost")
            assert context.request.get(f"{shop.url}/redirect/302?{other}/echo").json() == ["GET", "", None]

    @pytest.mark.parametrize("options", CREDENTIALS)
    def test_a_context_that_adds_credentials_refuses_a_redirect(
        self, browser: Browser, shop: Shop, options: Any
    ) -> None:
        other = shop.url.replace("127.0.0.1", "localhost")
        with PSP(on_warning=print).use(shop.name, browser, refresh=REFRESH, context=options) as context:
            for detour in ("", f"{shop.url}/redirect/307?{other}/redirect/307?"):
                with pytest.raises(PSPError, match="would spend"):
                    context.request.post(f"{detour}{shop.url}/api/moved")

    @pytest.mark.parametrize("options", CREDENTIALS)
    def test_its_redirects_have_the_cookies_of_playwright(self, browser: Browser, shop: Shop, options: Any) -> None:
        def echoes(context: Any) -> Iterator[object]:
            for origin in (shop.url, shop.url.replace("127.0.0.1", "localhost")):
                for line in ("a=1", "b=2", "a=3", "b=;Max-Age=0", "a=;Max-Age=0"):
                    yield context.request.get(f"{shop.url}/redirect/302?{origin}/cookie?{line}").json()
                    yield context.cookies()

        contexts = len(browser.contexts)
        with browser.new_context(**options) as plain, PSP().use(shop.name, browser, context=options) as context:
            assert list(echoes(context)) == list(echoes(plain))
        assert len(browser.contexts) == contexts

    @pytest.mark.parametrize("exclusive", [False, True])
    @pytest.mark.parametrize("closer", ["work", "script"])
    def test_a_beacon_of_a_closed_tab_is_not_redirected_to_the_refresh_url(
        self, browser: Browser, make_shop: MakeShop, closer: str, exclusive: bool
    ) -> None:
        shop = make_shop("cookies")
        with PSP().use(shop.name, browser, **shop.options(check=None, exclusive=exclusive)) as context:
            page = shop.open(context)
            with page.expect_popup() as popup:
                page.evaluate('void (window.popup = open("/"))')
            popup.value.get_by_text("Sign out").wait_for()
            shop.control("hold")
            popup.value.evaluate(BEACONS)
            until(lambda: page.evaluate("true") and len(shop.control("counts")["held"]) == 3)
            with popup.value.expect_event("close"):
                popup.value.close() if closer == "work" else page.evaluate("popup.close()")
            shop.control("release")
            # Nothing shows that a request has not come.
            page.wait_for_timeout(1_000)
        shop.expect(logins=1, rotations=0)

    def test_a_request_that_passes_takes_no_authorization_to_another_origin(self, browser: Browser, shop: Shop) -> None:
        send = """([url, body]) => new Promise((resolve) => {
          const request = new XMLHttpRequest();
          request.onloadend = () => resolve(JSON.parse(request.response || 'null'));
          request.open('POST', url);
          request.setRequestHeader('Authorization', 'own');
          request.send(body);
        })"""
        url, body = f"/redirect/307?{shop.url.replace('127.0.0.1', 'localhost')}/echo", "grant_type=authorization_code"
        with PSP().use(shop.name, browser, refresh="**/redirect/307") as context:
            assert shop.open(context).evaluate(send, [url, body]) == ["POST", body, None]

    def test_a_redirect_that_needs_a_preflight_sends_no_spent_token(self, browser: Browser, shop: Shop) -> None:
        send = """(url) => fetch(url,
            { method: 'POST', headers: { 'X-App': '1' }, body: JSON.stringify({ token: tokens().refresh }) })
            .then(async (response) => (localStorage.tokens = await response.text()))"""
        with PSP().use(shop.name, browser, refresh=REFRESH) as behind:
            page = shop.open(behind)
            with PSP().use(shop.name, browser) as first:
                shop.open(first).evaluate('getTokens("/api/refresh")')
            page.evaluate(send, f"{shop.url.replace('127.0.0.1', 'localhost')}/redirect/307?{shop.url}/api/moved")
        shop.expect(rotations=1, refused=0)

    def test_a_redirect_that_needs_a_preflight_has_no_padding(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser, refresh=REFRESH, exclusive=True) as context:
            page = shop.open(context)
            body = page.evaluate("JSON.stringify({ token: tokens().refresh })")
            page.goto(f"{shop.url.replace('127.0.0.1', 'localhost')}/echo")
            send = "([url, body]) => fetch(url, { method: 'POST', headers: { 'X-App': '1' }, body }).then(() => 0)"
            page.evaluate(send, [f"/redirect/307?{shop.url}/api/refresh", body])
        shop.expect(rotations=1, refused=0)

    @pytest.mark.parametrize("options", [{"exclusive": True}, {"refresh": REFRESH}])
    def test_the_request_for_an_icon_spends_no_cookie(self, browser: Browser, shop: Shop, options: Any) -> None:
        with PSP().use(shop.name, browser, sites=["127.0.0.1"], **options) as context:
            # So it is when the tab in which Playwright reads storage closes.
            type(context).unroute_all(context)
            page = context.new_page()
            page.goto(f"{shop.url}/echo")
            # Nothing shows that a request has not come.
            page.wait_for_timeout(1_000)
            shop.expect(icons=0)
            with browser.new_page() as plain:
                plain.goto(f"{shop.url}/echo")
                assert plain.evaluate("fetch('/favicon.ico').then(({ ok }) => ok)")
        with browser.new_page() as plain:
            plain.goto(f"{shop.url}/echo")
            until(lambda: plain.evaluate("true") and shop.control("counts")["icons"] == 2)

    def test_refresh_in_exclusive_work_waits_for_a_passed_redirect(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        with psp.use(shop.name, browser, refresh=REFRESH, exclusive=True) as context:
            page = shop.open(context)
            shop.control("hold")
            page.evaluate(f"void {REDIRECTED}")
            until(lambda: page.evaluate("true") and shop.control("counts")["held"])
            Timer(2, shop.control, ["release"]).start()
            psp.refresh(shop.name, shop.renew)
        shop.expect(rotations=2)

    def test_a_redirect_between_refresh_and_its_restore_sends_no_token(self, browser: Browser, shop: Shop) -> None:
        psp, restore = PSP(), PlaywrightDriver.restore

        def redirect_first(*given: Any) -> Any:
            with suppress(Error):
                page.evaluate(REDIRECTED)
            return restore(*given)

        with psp.use(shop.name, browser, refresh=REFRESH, exclusive=True) as context:
            page = shop.open(context)
            with patch.object(PlaywrightDriver, "restore", redirect_first):
                psp.refresh(shop.name, shop.renew)
            shop.expect(rotations=1)
            page.get_by_text("Sign out").wait_for()
            shop.control("expire")
            assert page.evaluate("api()")
        shop.expect(rotations=2)

    @pytest.mark.parametrize("path", ["/api/refresh", "/api/moved"])
    def test_a_page_of_shared_work_goes_on_after_refresh(self, browser: Browser, shop: Shop, path: str) -> None:
        psp = PSP()

        def renew(state: Any) -> Any:
            page.evaluate(f"void setTimeout(getTokens, 100, '{path}')")
            idle.wait_for_timeout(1_000)
            shop.control("expire")
            return shop.renew(state)

        with psp.use(shop.name, browser, refresh=REFRESH) as context:
            page, idle = shop.open(context), context.new_page()
            psp.refresh(shop.name, renew)
            page.get_by_text("Sign out").wait_for()
            assert page.evaluate("api()")
        shop.expect(rotations=1)

    @pytest.mark.parametrize("exclusive", [False, True])
    def test_refresh_in_the_work_fails_at_once_if_it_waits_for_a_page(
        self, browser: Browser, shop: Shop, exclusive: bool
    ) -> None:
        psp = PSP()

        def renew(_state: object) -> Any:
            page.evaluate(REFRESH_OR_GIVE_UP)
            return context.storage_state()

        with psp.use(shop.name, browser, refresh=REFRESH, exclusive=exclusive) as context:
            page = shop.open(context)
            with pytest.raises(PSPError, match=r"callback of `refresh`.*page.*destroyed"):
                psp.refresh(shop.name, renew)
            page.get_by_text("Sign out").wait_for()
        shop.expect(rotations=0)

    @pytest.mark.parametrize("path", ["/api/refresh", "/api/moved"])
    def test_a_page_that_refreshes_during_that_callback_goes_on(self, browser: Browser, shop: Shop, path: str) -> None:
        psp = PSP()

        def renew(state: Any) -> Any:
            page.evaluate(f"void setTimeout(getTokens, 100, '{path}')")
            idle.wait_for_timeout(1_000)
            return shop.renew(state)

        with psp.use(shop.name, browser, refresh=REFRESH, exclusive=True) as context:
            page, idle = shop.open(context), context.new_page()
            psp.refresh(shop.name, renew)
            page.get_by_text("Sign out").wait_for()
            shop.control("expire")
            assert page.evaluate("api()")
        shop.expect(rotations=2)

    def test_an_agent_that_is_behind_sends_no_token_by_a_redirect(self, browser: Browser, make_shop: MakeShop) -> None:
        shop, psp = make_shop("cookies"), PSP(on_warning=print)
        with psp.use(shop.name, browser, **shop.options()) as one, psp.use(shop.name, browser) as other:
            first, second = shop.open(one), shop.open(other)
            first.evaluate('getTokens("/api/refresh")')
            assert second.evaluate(REDIRECTED)
            shop.control("expire")
            for page in (first, second):
                page.goto(f"{shop.url}/orders")
                page.get_by_text("Sign out").wait_for()
        shop.expect(logins=1, rotations=3)

    def test_a_request_that_is_behind_gets_its_own_answer(self, browser: Browser, make_shop: MakeShop) -> None:
        shop, psp = make_shop("cookies"), PSP(on_warning=print)
        with psp.use(shop.name, browser, **shop.options()) as one, psp.use(shop.name, browser) as other:
            first, second = shop.open(one), shop.open(other)
            shop.control("expire")
            assert first.evaluate("api()")
            for _ in range(2):
                assert second.evaluate("fetch('/orders').then(({ url }) => url)") == f"{shop.url}/orders"
                shop.control("expire")
        shop.expect(logins=1)

    def test_such_a_request_fails_if_cookies_cannot_help_its_page(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser, refresh=REFRESH) as one, PSP().use(shop.name, browser) as other:
            first, second = shop.open(one), shop.open(other)
            assert first.evaluate('getTokens("/api/refresh")')
            assert second.evaluate(REDIRECTED)
            assert first.evaluate('getTokens("/api/refresh")')
            with pytest.raises(Error, match=r"destroyed|Failed to fetch"):
                second.evaluate("fetch('/orders', { method: 'POST' }).then(({ ok }) => ok)")
        shop.expect(logins=1, rotations=2)

    def test_a_refresh_that_could_outlive_its_agent_warns(self, browser: Browser, make_shop: MakeShop) -> None:
        shop = make_shop("cookies")
        with pytest.warns(PSPWarning, match="process dies"), PSP().use(shop.name, browser, **shop.options()) as context:
            context.new_page().goto(f"{shop.url}/api/refresh")

    def test_a_pattern_can_name_the_request_that_redirects(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser, refresh="**/api/moved") as one, PSP().use(shop.name, browser) as other:
            assert all(shop.open(context).evaluate(REDIRECTED) for context in (one, other))
        shop.expect(rotations=1)

    def test_a_popup_that_closes_itself_sends_no_token(self, browser: Browser, make_shop: MakeShop) -> None:
        shop = make_shop("cookies")
        with PSP().use(shop.name, browser, **shop.options(check=None)) as context:
            page = shop.open(context)
            with page.expect_popup() as popup:
                page.evaluate('void (window.popup = open("/"))')
            popup.value.get_by_text("Sign out").wait_for()
            # As the lock of another agent, it keeps the package from sending the request.
            with patch.object(Lock, "borrow_from"), PSP().lock(shop.name), popup.value.expect_event("close"):
                with popup.value.expect_request(REFRESH):
                    popup.value.evaluate("void (onpagehide = () => fetch('/api/refresh', { keepalive: true }))()")
                page.evaluate("popup.close()")
            shop.control("expire")
            assert page.evaluate("api()")
        shop.expect(logins=1, rotations=1)

    def test_a_refresh_after_the_end_of_the_route_spends_no_token(self, browser: Browser, shop: Shop) -> None:
        with PSP(on_warning=print).use(shop.name, browser, refresh=REFRESH) as context:
            page = shop.open(context)
            # So it is when the agent's process dies.
            type(context).unroute_all(context, behavior="wait")
            page.evaluate(
                "fetch('/api/refresh', { method: 'POST', body: JSON.stringify({ token: tokens().refresh }) })"
                ".catch(() => {})"
            )
        shop.expect(rotations=0, refused=0)

    def test_an_exclusive_agent_goes_on_if_its_page_writes_in_a_save(
        self, browser: Browser, make_shop: MakeShop
    ) -> None:
        shop, psp, note_save = make_shop("page"), PSP(), Lock.note_save

        def write_first(*given: Any) -> Any:
            page.evaluate("localStorage.seen = 1")
            return note_save(*given)

        with psp.use(shop.name, browser, **shop.options(exclusive=True)) as context:
            page = shop.open(context)
            with patch.object(Lock, "note_save", write_first):
                psp.save(shop.name, page)
            shop.open(context)
        with psp.use(shop.name, browser, exclusive=True) as context:
            shop.open(context)
        shop.expect(logins=1)

    def test_a_har_replays_a_navigation_that_redirects(self, browser: Browser, shop: Shop, tmp_path: Path) -> None:
        path, url = tmp_path / "redirect.har", f"{shop.url}/redirect/302?/echo"
        with browser.new_context(record_har_path=path) as recorder:
            recorder.new_page().goto(url)
        with PSP().use(shop.name, browser, refresh=REFRESH) as context:
            context.route_from_har(path)
            page = context.new_page()
            page.goto(url)
            assert page.url == f"{shop.url}/echo"

    def test_exclusive_work_goes_on_after_refresh(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        with psp.use(shop.name, browser, exclusive=True) as context:
            shop.control("expire")
            shop.open(context).close()
            psp.refresh(shop.name, shop.renew)
            shop.control("expire")
            shop.open(context)
        psp.refresh(shop.name, shop.renew)
        shop.expect(logins=1, rotations=4)

    def test_a_check_that_returns_a_locator_is_refused(self, browser: Browser, shop: Shop) -> None:
        options = shop.options(check=lambda page: page.get_by_text("Absent"))
        with pytest.raises(PSPError, match="always true"), PSP().use(shop.name, browser, **options):
            pass

    def test_a_mock_raises_no_alarm_and_unroute_all_waits(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser, refresh=REFRESH) as context:
            page, steps = shop.open(context), []

            def mock(route: Any) -> None:
                route.fulfill(json={})
                page.wait_for_function("performance.now() > (self.end ??= performance.now() + 1000)")
                steps.append("ended")

            context.route(REFRESH, mock)
            page.evaluate("fetch('/api/refresh').then(() => 0)")
            context.unroute_all(behavior="wait")
            assert steps

    def test_a_frozen_browser_fails_in_time(self, browser: Browser, shop: Shop) -> None:
        psp, context = PSP(timeout=2), browser.new_context()
        with frozen(browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")):
            with pytest.raises(PSPError, match="not done in time"), psp.use(shop.name, browser):
                pass
            with pytest.raises(PSPError, match="not done in time"):
                psp.save(shop.name, context)


@pytest.mark.parametrize("send", ["fetch('/orders', { keepalive: true })", "navigator.sendBeacon('/orders')"])
def test_a_redirect_that_waits_for_the_lock_ends_with_its_tab(make_shop: MakeShop, send: str) -> None:
    shop = make_shop("cookies")

    async def run() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            async with AsyncPSP().use(shop.name, browser, **shop.options(check=None)) as context:
                page = await context.new_page()
                await page.goto(f"{shop.url}/echo")
                shop.control("expire")
                # As the lock of another agent, it keeps the package from sending the request.
                with patch.object(Lock, "borrow_from"):
                    async with AsyncPSP().lock(shop.name):
                        with patch.object(Lock, "hold", autospec=True, side_effect=Lock.hold) as hold:
                            await page.evaluate(f"void {send}")
                            await asyncio.to_thread(until, lambda: hold.called)
                        await page.close()
                        # A request that has escaped arrives before that of a new tab.
                        await (await context.new_page()).goto(f"{shop.url}/echo")

    asyncio.run(run())
    shop.expect(logins=1, rotations=0)


@pytest.mark.parametrize(
    "send",
    [
        "location.href = '/api/refresh'",
        "location.href = '/api/moved'",
        "fetch('/api/moved')",
        "self.worker = new Worker(URL.createObjectURL(new Blob([`fetch('${origin}/api/refresh')`])))",
    ],
)
def test_a_request_that_waits_when_its_agent_dies_spends_no_token(make_shop: MakeShop, send: str) -> None:
    shop, sessions = make_shop("cookies"), []

    def recording(owner: Any, name: str) -> Any:
        attach = getattr(owner, name)

        async def record(*given: Any) -> Any:
            sessions.append(session := await attach(*given))
            return session

        return patch.object(owner, name, record)

    async def die(context: Any) -> None:
        for session in sessions:
            with suppress(Error):
                await session.send("Fetch.disable")
        await type(context).unroute_all(context, behavior="ignoreErrors")
        # A guarded request ends in the browser.
        await asyncio.sleep(1)

    async def run() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            with recording(browser, "new_browser_cdp_session"), recording(AsyncContext, "new_cdp_session"):
                async with AsyncPSP(on_warning=print).use(shop.name, browser, **shop.options(check=None)) as context:
                    page = await context.new_page()
                    await page.goto(f"{shop.url}/echo")
                    # As the lock of another agent, it keeps the package from sending the request.
                    with patch.object(Lock, "borrow_from"):
                        async with AsyncPSP().lock(shop.name):
                            with patch.object(Lock, "hold", autospec=True, side_effect=Lock.hold) as hold:
                                await page.evaluate(f"void ({send})")
                                await asyncio.to_thread(until, lambda: hold.called)
                            await die(context)
                            await page.close()

    asyncio.run(run())
    shop.expect(logins=1, rotations=0)


def test_an_asynchronous_agent_notes_a_lost_answer_and_leaves_a_frozen_browser(shop: Shop) -> None:
    async def run() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            processes = await (await browser.new_browser_cdp_session()).send("SystemInfo.getProcessInfo")
            with frozen(processes), pytest.raises(PSPError, match="not done in time"):
                async with AsyncPSP(timeout=2).use(shop.name, browser):
                    pass
            async with AsyncPSP().use(shop.name, browser, refresh=REFRESH) as context:
                page = await context.new_page()
                await page.goto(shop.url)
                shop.control("hold")
                await page.evaluate(f"void {REDIRECTED}")
                await asyncio.to_thread(until, lambda: sites(shop)["sites"]["127.0.0.1"]["refreshState"] != "idle")
                await page.close()
                shop.control("release")

    with pytest.warns(PSPWarning, match="not shared"):
        asyncio.run(run())
    with pytest.raises(NotLoggedInError, match="may be spent"):
        PSP().refresh(shop.name, shop.renew)


@pytest.mark.parametrize("mode", ["cookies", "localStorage"])
def test_a_refresh_reaches_a_host_below_localhost(browser: Browser, make_shop: MakeShop, mode: str) -> None:
    shop = make_shop(mode)
    below = Shop(shop.url.replace("127.0.0.1", "shop.localhost"), shop.name)
    options = below.options(sites=["shop.localhost"], refresh="**/{api/refresh,api/moved,echo}")
    for _ in range(2):
        with PSP().use(shop.name, browser, **options) as context:
            page = below.open(context)
            assert page.evaluate("getTokens('/api/refresh')")
            assert page.evaluate(REDIRECTED)
            # This request spends no token.
            assert page.evaluate("fetch('/echo', { method: 'OPTIONS' }).then(({ ok }) => ok)")
            assert context.cookies("http://localhost") == []
    shop.expect(logins=1, rotations=4)


def test_a_refresh_that_cannot_be_sent_is_explained(browser: Browser, shop: Shop) -> None:
    warns = pytest.warns(PSPWarning, match=r"cannot reach http:\S+refresh \(ECONNREFUSED\)")
    with socket.socket() as closed, warns, PSP().use(shop.name, browser, refresh=REFRESH) as context:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/api/refresh?secret"
        assert not shop.open(context).evaluate(f"getTokens('{url}').catch(() => false)")
