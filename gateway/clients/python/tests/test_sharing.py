"""Agents share a login whose refresh token works once, with a real node (PSPD names it) and a real browser."""

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import httpx
import pytest
from conftest import MakeClient
from playwright.async_api import Browser as AsyncBrowser
from playwright.async_api import async_playwright
from playwright.sync_api import Browser, Error, Page, Route, sync_playwright
from shop import HTTP, Shop, until
from support import started

from psp_edge import PSP, AsyncPSP, NotLoggedInError, PSPError, PSPWarning, Reported

pytestmark = [
    pytest.mark.skipif(not os.getenv("PSPD"), reason="PSPD must name the program of the nodes"),
    pytest.mark.filterwarnings("error::psp_edge.PSPWarning", "ignore:.*saved unverified"),
]
TESTS = Path(__file__).resolve().parent
SUPPORT = TESTS.parents[1] / "tests/support"
CHROMIUM = SUPPORT / "chromium"
MakeShop = Callable[[str], Shop]


@pytest.fixture(scope="module", autouse=True)
def cluster() -> Iterator[None]:
    for running in started("cluster", "startCluster(1)"):
        with pytest.MonkeyPatch.context() as patch:
            for name, value in running["env"].items():
                patch.setenv(name, value)
            patch.setenv("REAL_CHROMIUM", os.getenv("CHROMIUM") or shutil.which("chromium") or "chromium")
            yield


@pytest.fixture
def make_shop() -> Iterator[MakeShop]:
    def make(mode: str) -> Shop:
        command = ["node", "rotating-site.mjs", mode]
        site = stack.enter_context(subprocess.Popen(command, cwd=SUPPORT, stdout=subprocess.PIPE, text=True))
        stack.callback(site.terminate)
        assert site.stdout
        return Shop(site.stdout.readline().strip(), f"shop-{uuid.uuid4()}")

    with ExitStack() as stack:
        yield make


@pytest.fixture
def shop(make_shop: MakeShop) -> Shop:
    """A site with a stored login."""
    shop = make_shop("localStorage")
    PSP().save(shop.name, shop.login())
    return shop


@pytest.fixture(scope="class")
def browser() -> Iterator[Browser]:
    """It ends with its class, because `asyncio.run` fails while synchronous Playwright runs."""
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=CHROMIUM)


def ask(method: str, path: str) -> httpx.Response:
    headers = {"Authorization": f"Bearer {os.environ['PSP_API_KEY']}"}
    url = f"{os.environ['PSP_ENDPOINT']}/api/v2/sessions/@{path}"
    return HTTP.request(method, url, headers=headers).raise_for_status()


def sites(shop: Shop) -> Any:
    return ask("GET", f"{shop.name}/sites").json()


def stored(shop: Shop) -> str:
    return json.dumps(PSP().load(shop.name))


def fail_and_recover(psp: PSP, shop: Shop) -> None:
    with socket.socket() as closed, pytest.raises(httpx.ConnectError):
        closed.bind(("127.0.0.1", 0))
        psp.refresh(shop.name, lambda _state: HTTP.get(f"http://127.0.0.1:{closed.getsockname()[1]}").json())
    assert sites(shop)["sites"]["127.0.0.1"]["refreshState"] == "idle"
    failure = TimeoutError()
    with pytest.raises(TimeoutError):
        psp.refresh(shop.name, Mock(side_effect=failure))
    with pytest.raises(NotLoggedInError, match="failed again") as raised:
        psp.refresh(shop.name, Mock(side_effect=failure))
    assert failure in (raised.value.__cause__, raised.value.__context__)
    assert psp.refresh(shop.name, shop.renew)["origins"] == psp.load(shop.name)["origins"]


class TestSynchronousUse:
    @pytest.mark.parametrize("mode", ["localStorage", "session", "cookies", "memory", "page"])
    def test_agents_share_rotations_without_options(self, browser: Browser, make_shop: MakeShop, mode: str) -> None:
        psp, shop = PSP(), make_shop(mode)
        with browser.new_context() as context:
            psp.save(shop.name, shop.log_in(context))
        with psp.use(shop.name, browser) as one, psp.use(shop.name, browser) as other:
            first, second = shop.open(one), shop.open(other)
            first.route("**/*", lambda route: route.continue_())
            for pages in ([first, second], [second]):
                shop.control("expire")
                for page in pages:
                    if mode == "page":
                        page.reload()
                    page.evaluate("void (called = api())")
                assert all(page.evaluate("called") for page in pages)
        with psp.use(shop.name, browser) as later:
            shop.open(later)
        shop.expect(logins=1)
        assert shop.control("counts")["rotations"] >= 2
        assert browser.contexts == []

    def test_a_refresh_goes_on_while_the_work_sleeps(self, browser: Browser, shop: Shop) -> None:
        def other_agent() -> None:
            with sync_playwright() as playwright:
                own = playwright.chromium.launch(executable_path=CHROMIUM)
                with PSP().use(shop.name, own, lock={"wait_seconds": 20}) as context:
                    shop.control("expire")
                    shop.open(context)

        with PSP().use(shop.name, browser) as context, ThreadPoolExecutor(1) as thread:
            page = shop.open(context)
            shop.control("expire")
            page.evaluate("void setTimeout(() => (called = api()), 200)")
            until(lambda: shop.control("counts")["rotations"] == 1)
            thread.submit(other_agent).result()
            assert page.evaluate("called") and page.evaluate("api()")
        shop.expect(logins=1)

    def test_a_turn_outlives_its_agent_for_ten_seconds(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser) as context:
            page = shop.open(context)
            shop.control("expire")
            shop.control("hold")
            page.evaluate("void api()")
            until(lambda: shop.control("counts")["held"])
            url = f"{os.environ['PSP_ENDPOINT']}/api/v2/sessions/@{shop.name}/lock"
            headers = {"Authorization": f"Bearer {os.environ['PSP_API_KEY']}", "Prefer": "turn"}
            refusal = HTTP.post(url, headers=headers, json={"waitSeconds": 0.1}).json()
            seconds = datetime.fromisoformat(refusal["expires"]).timestamp() - time.time()
            shop.control("release")
        assert 0 < seconds < 11

    def test_a_request_without_a_page_takes_its_turn(self, browser: Browser, make_shop: MakeShop) -> None:
        psp, shop = PSP(), make_shop("cookies")
        options = shop.options(context={"base_url": shop.url})
        with psp.use(shop.name, browser, **options) as one, psp.use(shop.name, browser) as other:
            page = shop.open(other)
            assert one.request.post("/api/refresh").ok
            assert one.request.put("/echo", params={"a": 1}, data={"b": "ü"}).json()[0] == "PUT"
            with pytest.raises(Error, match="401"):
                one.request.get("/redirect/401?/", fail_on_status_code=True)

            def overtaken(route: Route) -> None:
                one.request.post("/api/refresh")
                route.fulfill(response=route.fetch())

            page.route("**/api/refresh", overtaken)
            shop.control("expire")
            assert page.evaluate("api()")
            assert one.request.post("/api/refresh").ok
        shop.expect(logins=1, rotations=4)

    def test_cookies_that_the_work_sets_are_saved_only_at_its_end(self, browser: Browser, make_shop: MakeShop) -> None:
        psp, shop = PSP(), make_shop("cookies")
        with browser.new_context() as own:
            psp.save(shop.name, shop.log_in(own))
            own.clear_cookies()
            shop.log_in(own)
            others: Any = own.cookies()
        before = stored(shop)
        with pytest.raises(KeyError), psp.use(shop.name, browser) as context:
            context.clear_cookies()
            context.add_cookies(others)
            shop.open(context)
            raise KeyError
        assert stored(shop) == before

    def test_lock_refresh_and_save_work_inside_the_block(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        with psp.use(shop.name, browser) as context:
            page = shop.open(context)
            with psp.lock(shop.name, holder="ada"):
                shop.control("expire")
                assert page.evaluate("api()") and sites(shop)["lock"]["holder"] == "ada"
                psp.save(shop.name, context)
                with pytest.raises(PSPError, match="423 locked"):
                    PSP().update(shop.name, tags=["a"])
            fail_and_recover(psp, shop)
            shop.control("expire")
            # The page has a spent token, so it is loaded again.
            page.evaluate("document.body.innerHTML = ''; void api()")
            page.get_by_text("Sign out").wait_for()
            with pytest.raises(PSPError, match="lock") as raised, psp.lock(shop.name, ttl_seconds=1) as held:
                ask("DELETE", f"{shop.name}/lock?force=true")
                assert held.lost.wait(60)
            assert raised.value.code == "lock_lost"
        shop.expect(logins=1)

    def test_agents_inside_a_lock_borrow_it(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        with psp.lock(shop.name, holder="ada"):
            shop.control("expire")
            with psp.use(shop.name, browser, lock={"wait_seconds": 5}) as context:
                shop.open(context).evaluate("localStorage.cart = 'tea'")
                psp.update(shop.name, tags=["a"])
            assert sites(shop)["lock"]["holder"] == "ada" and "tea" in stored(shop)
        shop.expect(logins=1, rotations=1)

    def test_an_exclusive_agent_renews_its_lock_and_saves_after_an_error(
        self, browser: Browser, make_shop: MakeShop
    ) -> None:
        psp, shop, mine = PSP(), make_shop("page"), KeyError("mine")

        def login(page: Page) -> None:
            psp.save(shop.name, "visitor=1", url=shop.url)
            page.get_by_text("Sign in").click()

        options = shop.options(exclusive=True, check=None, login=login, lock={"ttl_seconds": 3})
        with pytest.raises(KeyError) as raised, psp.use(shop.name, browser, **options) as context:
            shop.open(context)
            psp.update(shop.name, tags=["a"])
            expires = sites(shop)["lock"]["expires"]
            until(lambda: sites(shop)["lock"]["expires"] > expires)
            context.close()
            raise mine
        with psp.use(shop.name, browser, **options) as context:
            shop.open(context)
        shop.expect(logins=1, rotations=2)
        assert raised.value is mine

    def test_a_context_that_the_block_closes_is_closed_and_saved(
        self, browser: Browser, shop: Shop, tmp_path: Path
    ) -> None:
        har = tmp_path / "requests.har"
        with PSP().use(shop.name, browser, **shop.options(context={"record_har_path": har})) as context:
            page = shop.open(context)
            page.evaluate("localStorage.cart = 'green-tea'")
            context.close()
            assert page.is_closed() and har.exists()
        assert "green-tea" in stored(shop)

    def test_a_save_reads_only_the_origins_that_the_tabs_show(self, browser: Browser, shop: Shop) -> None:
        state = shop.login()
        items = [{"name": "theme", "value": "dark"}]
        state["origins"] += [{"origin": f"http://old{index}.localhost", "localStorage": items} for index in range(5)]
        PSP().save(shop.name, state)
        loaded: list[str] = []
        session = browser.new_browser_cdp_session()
        session.on("Target.targetInfoChanged", lambda event: loaded.append(event["targetInfo"]["url"]))
        with PSP().use(shop.name, browser) as context:
            session.send("Target.setDiscoverTargets", {"discover": True})
            page = shop.open(context)
            page.evaluate("localStorage.cart = 'green-tea'")
        session.detach()
        assert any(url.startswith(shop.url) for url in loaded)
        assert [url for url in loaded if "//old" in url] == []
        assert "green-tea" in stored(shop)
        assert len(PSP().load(shop.name)["origins"]) == 6

    def test_a_save_shows_the_block_no_tab_and_runs_none_of_its_scripts(self, browser: Browser, shop: Shop) -> None:
        opened: list[object] = []
        with PSP().use(shop.name, browser) as context:
            context.add_init_script("localStorage.cart = 'seed'")
            page = shop.open(context)
            page.evaluate("localStorage.cart = 'green-tea'")
            page.close()
            context.on("page", lambda tab: opened.append(tab))
        assert "green-tea" in stored(shop)
        assert opened == []

    def test_the_blocks_own_storage_state_is_saved(self, browser: Browser, shop: Shop) -> None:
        with PSP().use(shop.name, browser) as context:
            state = context.storage_state()
            state["origins"].append({"origin": "http://new.localhost", "localStorage": [{"name": "a", "value": "tea"}]})
            context.set_storage_state(state)
        assert '"tea"' in stored(shop)

    def test_a_page_has_its_own_keys_and_each_tab_its_own_id(self, browser: Browser, shop: Shop) -> None:
        ids = set()
        for _ in range(2):
            with PSP().use(shop.name, browser) as context:
                for page in (shop.open(context), shop.open(context)):
                    ids.add(page.evaluate("sessionStorage.visit ??= Math.random()"))
                    assert page.evaluate("[localStorage, sessionStorage].map(Object.keys)") == [["tokens"], ["visit"]]
        assert len(ids) == 4

    def test_each_agent_keeps_a_cookie_that_is_named_in_separate(self, browser: Browser, make_shop: MakeShop) -> None:
        psp, shop = PSP(), make_shop("cookies")
        psp.save(shop.name, [{"name": "sid", "value": "first", "domain": "127.0.0.1", "path": "/", "httpOnly": True}])
        with psp.use(shop.name, browser, separate=["sid"]) as one, psp.use(shop.name, browser) as other:
            other.request.get(f"{shop.url}/cookie?sid=second;HttpOnly")
            assert one.request.get(f"{shop.url}/cookie").json()[0] == "sid=first"
            assert "first" in stored(shop)
        assert "second" in stored(shop)
        with pytest.raises(PSPError, match='both name "sid"'):
            psp.use(shop.name, browser, separate=["sid"], rotating=["sid"])

    def test_an_existing_context_shares_the_login_and_stays_open(
        self, browser: Browser, shop: Shop, tmp_path: Path
    ) -> None:
        psp, chromium = PSP(), browser.browser_type
        args = ["--remote-debugging-port=0"]
        with chromium.launch_persistent_context(tmp_path, executable_path=CHROMIUM, args=args):
            port = (tmp_path / "DevToolsActivePort").read_text().split()[0]
            [context] = chromium.connect_over_cdp(f"http://127.0.0.1:{port}").contexts
            close = context.close
            context.add_cookies([{"name": "token", "value": "of-the-mail", "url": "http://mail.localhost"}])
            for _ in range(2):
                with psp.use(shop.name, context) as given, psp.use(shop.name, browser) as other:
                    assert given is context
                    with pytest.raises(PSPError, match="in another `use`"), psp.use(shop.name, context):
                        pytest.fail("the work has begun")
                    page = shop.open(context)
                    for caller in (shop.open(other), page, page):
                        shop.control("expire")
                        assert caller.evaluate("api()")
                assert page.url == "about:blank"
            assert [it.get("value") for it in context.cookies()] == ["of-the-mail"]
            assert "of-the-mail" not in stored(shop) and context.close == close
        shop.expect(logins=1)

    def test_errors_keep_their_class_and_callbacks_their_own(self, browser: Browser, shop: Shop) -> None:
        with pytest.raises(NotLoggedInError, match="`wait_for_login`") as missing, PSP().use("free", browser):
            pytest.fail("the work has begun")
        with pytest.raises(PSPError, match="PSP_API_KEY") as refused, PSP(api_key="psp_no").use("free", browser):
            pytest.fail("the work has begun")
        assert (missing.value.code, refused.value.code, refused.value.status) == ("needs_login", "unauthorized", 401)
        for name, callback, error in [(shop.name, "check", KeyError()), ("free", "login", KeyboardInterrupt())]:
            options: dict[str, Any] = {callback: Mock(side_effect=error)}
            with pytest.raises(type(error)) as raised, PSP().use(name, browser, **options):
                pytest.fail("the work has begun")
            assert raised.value is error
        with PSP().lock("free", wait_seconds=0):
            assert browser.contexts == []

    def test_a_warning_names_the_callers_line_and_prevents_no_save(self, browser: Browser, shop: Shop) -> None:
        use = partial(PSP().use, shop.name, browser, sites=["127.0.0.1", "other.example"])
        with pytest.warns(PSPWarning, match=f'Session "{shop.name}": .*other.example') as warned, use():
            pass
        assert warned[0].filename == __file__
        with pytest.raises(PSPWarning), use() as context:
            shop.open(context).evaluate("localStorage.cart = 'tea'")
        assert "tea" in stored(shop)

    @pytest.mark.parametrize("options", [{}, {"service_workers": "allow"}])
    def test_service_workers_are_blocked_by_default(self, browser: Browser, shop: Shop, options: Any) -> None:
        with PSP().use(shop.name, browser, context=options) as context:
            source = shop.open(context).evaluate("String(navigator.serviceWorker.register)")
        assert ("native code" in source) == bool(options)

    @pytest.mark.rare
    def test_a_state_whose_check_is_false_is_not_saved(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        etag = psp.get(shop.name).etag
        warns = pytest.warns(PSPWarning, match="not saved.*`check` returned false")
        with warns, psp.use(shop.name, browser, **shop.options()) as context:
            shop.open(context).evaluate("localStorage.clear()")
        assert psp.get(shop.name).etag == etag


def test_async_agents_log_in_once_and_share_rotations_also_if_one_is_cancelled(make_shop: MakeShop) -> None:
    psp, shop = AsyncPSP(), make_shop("localStorage")

    async def main() -> None:
        opened: asyncio.Queue[Any] = asyncio.Queue()
        ended = asyncio.Event()

        async def agent(browser: AsyncBrowser) -> None:
            async with psp.use(shop.name, browser, **shop.options()) as context:
                page = await context.new_page()
                await page.route("**/*", lambda route: route.continue_())
                await page.goto(shop.url)
                await page.get_by_text("Sign out").wait_for()
                opened.put_nowait((asyncio.current_task(), page))
                await ended.wait()
                async with psp.lock(shop.name):
                    assert (await context.request.get(f"{shop.url}/echo")).ok
                    await context.clear_cookies(name="none")
                    await psp.update(shop.name, tags=["a"])

        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            agents = [asyncio.create_task(agent(browser)) for _ in range(2)]
            await asyncio.to_thread(
                until, lambda: opened.qsize() == 2 or any(it.result() for it in agents if it.done())
            )
            (cancelled, first), (survivor, second) = opened.get_nowait(), opened.get_nowait()
            for _ in range(2):
                shop.control("expire")
                assert all(await asyncio.gather(first.evaluate("api()"), second.evaluate("api()")))
            shop.control("expire")
            shop.control("hold")
            await first.evaluate("void api()")
            await asyncio.to_thread(until, lambda: shop.control("counts")["held"])
            cancelled.cancel()
            shop.control("release")
            assert await second.evaluate("api()")
            await second.evaluate("localStorage.cart = 'tea'")
            ended.set()
            await asyncio.wait(agents)
            assert (cancelled.cancelled(), survivor.result(), browser.contexts) == (True, None, [])
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(psp.use("free", browser, wait_for_login=600).__aenter__(), 0.5)
        async with psp.lock(shop.name):
            assert "tea" in json.dumps(await psp.load(shop.name))
            await psp.refresh(shop.name, lambda state: asyncio.to_thread(shop.renew, state))
            await psp.delete(shop.name)

    asyncio.run(asyncio.wait_for(main(), 180))
    shop.expect(logins=1, rotations=4)


@pytest.mark.rare
def test_an_agent_that_is_cancelled_while_the_page_of_its_check_refreshes_keeps_the_token(shop: Shop) -> None:
    async def main() -> None:
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=CHROMIUM)
            agent = asyncio.create_task(AsyncPSP().use(shop.name, browser, **shop.options()).__aenter__())
            await asyncio.to_thread(until, lambda: shop.control("counts")["held"])
            # By then, the first `check` has returned. Afterwards, a context would have had the time to close.
            await asyncio.wait([agent], timeout=2)
            agent.cancel()
            await asyncio.wait([agent], timeout=2)
            shop.control("release")
            await asyncio.wait([agent])
            assert (agent.cancelled(), browser.contexts) == (True, [])

    shop.control("expire")
    shop.control("hold")
    asyncio.run(asyncio.wait_for(main(), 120))
    PSP().refresh(shop.name, shop.renew)
    shop.expect(logins=1, rotations=2)


def test_concurrent_refreshes_spend_no_token_twice_and_a_failed_one_is_tried_again(shop: Shop) -> None:
    psp = PSP()
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: psp.refresh(shop.name, shop.renew), range(4)))
    psp.refresh(shop.name, lambda state: state)
    fail_and_recover(psp, shop)
    psp.refresh(shop.name, shop.renew)
    shop.control("revoke")
    with pytest.raises(httpx.HTTPStatusError):
        psp.refresh(shop.name, shop.renew, login=shop.login)
    psp.refresh(shop.name, shop.renew, login=shop.login)
    # The refused token has got its second try.
    shop.expect(logins=2, reuses=1)


def jar(a: str, b: str) -> list[dict[str, Any]]:
    values = {"a.example": a, "b.example": b}
    return [{"name": "id", "value": it, "domain": host, "path": "/", "httpOnly": True} for host, it in values.items()]


def test_a_lock_admits_only_the_writes_inside_it_and_tells_when_it_was_lost() -> None:
    psp = PSP()
    with psp.lock("locked", holder="ada") as held:
        assert held.token not in repr(held)
        with psp.lock("locked"):
            assert psp.save("locked", jar("1", "1")).created
        with pytest.raises(PSPError, match='held by "ada"'):
            PSP().save("locked", [])
        with pytest.raises(PSPError, match="423 locked"), PSP().lock("locked", wait_seconds=0):
            pytest.fail("two clients have the lock")
    with pytest.raises(PSPError, match="the lock ended"), psp.lock("locked", ttl_seconds=1) as held:
        ask("DELETE", "locked/lock?force=true")
        assert held.lost.wait(60)
        with pytest.raises(PSPError, match="409 lock_lost"):
            psp.delete("locked")


def test_saves_by_site_merge_and_a_report_of_a_replaced_login_is_ignored(client: MakeClient) -> None:
    psp, name = client(endpoint=None, api_key=None), f"merged-{uuid.uuid4()}"
    base = psp.save(name, jar("1", "1")).etag
    psp.save(name, jar("2", "2"), sites=["https://www.a.example"])
    assert psp.save(name, jar("3", "3"), base=base).kept == ["a.example"]
    assert sorted(it["value"] for it in psp.load(name)["cookies"]) == ["2", "3"]
    assert psp.report(name, site="a.example", status="needs_login", version=base).ignored
    assert psp.report(name, site="www.a.example", status="needs_login") == Reported("a.example", "needs_login", False)


@pytest.mark.rare
def test_workers_of_xdist_log_in_once_and_pass_across_a_rotation(make_shop: MakeShop, tmp_path: Path) -> None:
    shop = make_shop("localStorage")
    for name in ("workers.py", "shop.py"):
        shutil.copy(TESTS / name, tmp_path)
    plugins = ["-pxdist.plugin", "-ppytest_playwright.pytest_playwright", "-ppsp_edge.pytest_plugin"]
    options = ["-n2", "--dist=each", "--strict-markers", f"--base-url={shop.url}", "workers.py"]
    env = {**os.environ, "SITE": shop.url, "TEST_CHROMIUM": str(CHROMIUM), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", *plugins, *options]
    run = subprocess.run(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True, timeout=300)
    assert run.returncode == 0 and "3 passed, 1 xfailed" in run.stdout and "PSPWarning" not in run.stdout, run.stdout
    shop.expect(logins=1)
    assert {it["name"] for it in PSP().load("workers")["origins"][0]["localStorage"]} == {"tokens", "gw0"}
