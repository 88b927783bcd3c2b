"""Agents share a login whose refresh token works once, with a real node (PSPD names it) and a real browser."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from conftest import MakeClient
from playwright.async_api import Browser as AsyncBrowser
from playwright.async_api import async_playwright
from playwright.sync_api import Browser, sync_playwright
from shop import HTTP, Shop, until

from psp_edge import PSP, AsyncPSP, NotLoggedInError, PSPError, PSPWarning, Reported

pytestmark = [
    pytest.mark.skipif(not os.getenv("PSPD"), reason="PSPD must name the program of the nodes"),
    pytest.mark.filterwarnings("error::psp_edge.PSPWarning", "ignore:.*saved unverified"),
]
TESTS = Path(__file__).resolve().parent
SUPPORT = TESTS.parents[1] / "tests/support"
CHROMIUM = SUPPORT / "chromium"
CLUSTER = """import('./cluster.mjs').then(async ({ startCluster }) => {
  const { env, stop } = await startCluster(1);
  console.log(JSON.stringify(env));
  process.stdin.on('end', stop).resume();
});"""
MakeShop = Callable[[str], Shop]


@pytest.fixture(scope="module", autouse=True)
def cluster() -> Iterator[None]:
    node = subprocess.Popen(["node", "-e", CLUSTER], cwd=SUPPORT, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with node, pytest.MonkeyPatch.context() as patch:
        assert node.stdout
        for name, value in json.loads(node.stdout.readline()).items():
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


class TestSynchronousUse:
    def test_a_logout_without_check_needs_a_login(self, browser: Browser, shop: Shop) -> None:
        options = shop.options(check=None)
        with pytest.warns(PSPWarning, match="A logout of"), PSP().use(shop.name, browser, **options) as context:
            shop.open(context).evaluate("localStorage.clear(); localStorage.visitor = 1")
        assert sites(shop)["sites"]["127.0.0.1"]["health"] == "needs_login"

    @pytest.mark.parametrize("mode", ["cookies", pytest.param("memory", marks=pytest.mark.rare)])
    def test_two_agents_of_a_thread_share_each_rotation(self, browser: Browser, make_shop: MakeShop, mode: str) -> None:
        psp, shop = PSP(), make_shop(mode)
        with psp.use(shop.name, browser, **shop.options(check=None)) as one, psp.use(shop.name, browser) as other:
            first, second = shop.open(one), shop.open(other)
            first.route("**/*", lambda route: route.continue_())
            other.route("**/*", lambda route, request: route.continue_(headers={**request.headers, "x-own": "1"}))
            first.route("**/*", block := lambda route: route.abort())
            first.unroute("**/*", block)
            for pages in ([first, second], [first], [first], [second, first]):
                shop.control("expire")
                for page in pages:
                    page.evaluate("void (calls = Promise.all([api(), api()]))")
                assert all(page.evaluate("calls") == [True, True] for page in pages)
            with pytest.raises(PSPError, match="would spend the refresh token"):
                first.request.post(f"{shop.url}/api/refresh")
        shop.expect(logins=1)
        assert shop.control("counts")["rotations"] >= 4
        assert browser.contexts == []

    def test_a_call_returns_after_its_refresh_is_saved_and_pages_follow_other_logins(
        self, browser: Browser, shop: Shop
    ) -> None:
        psp = PSP()
        with psp.use(shop.name, browser, **shop.options(check=None)) as context:
            page = shop.open(context)
            shop.control("expire")
            assert page.evaluate("api()")
            assert "lock" not in sites(shop)
            shop.control("expire")
            psp.refresh(shop.name, shop.renew)
            for control in ("counts", "revoke"):
                shop.control(control)
                page.evaluate("document.body.innerHTML = ''; void api()")
                page.get_by_text("Sign out").wait_for()
        shop.expect(logins=2, rotations=2)

    def test_a_state_whose_check_is_false_is_reported_and_not_saved(self, browser: Browser, shop: Shop) -> None:
        psp = PSP()
        etag = psp.get(shop.name).etag
        warns = pytest.warns(PSPWarning, match="not saved.*`check` returned false")
        with warns as warned, psp.use(shop.name, browser, **shop.options()) as context:
            shop.open(context).evaluate("localStorage.clear()")
        assert (psp.get(shop.name).etag, warned[0].filename) == (etag, __file__)
        with pytest.raises(NotLoggedInError, match=r"reported.*Pass `login`"), psp.use(shop.name, browser):
            pytest.fail("the work has begun")

    def test_a_revoked_login_fails_the_work_with_its_reason(self, browser: Browser, shop: Shop) -> None:
        shop.control("revoke")
        use = PSP().use(shop.name, browser, refresh="**/api/refresh")
        with pytest.raises(NotLoggedInError, match="status 401"), use as context:
            shop.open(context)

    def test_an_exclusive_agent_renews_its_lock_and_saves_after_an_error(
        self, browser: Browser, make_shop: MakeShop
    ) -> None:
        psp, shop = PSP(), make_shop("page")
        options = shop.options(exclusive=True, refresh=None, check=None, lock={"ttl_seconds": 3})
        with pytest.raises(KeyError, match="mine"), psp.use(shop.name, browser, **options) as context:
            shop.open(context)
            expires = sites(shop)["lock"]["expires"]
            until(lambda: sites(shop)["lock"]["expires"] > expires)
            context.close()
            raise KeyError("mine")
        with psp.use(shop.name, browser, **options) as context:
            shop.open(context)
        shop.expect(logins=1, rotations=2)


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
        async with psp.lock(shop.name):
            assert "tea" in json.dumps(await psp.load(shop.name))
            await psp.refresh(shop.name, lambda state: asyncio.to_thread(shop.renew, state))
            await psp.delete(shop.name)

    asyncio.run(asyncio.wait_for(main(), 180))
    shop.expect(logins=1, rotations=4)


def test_concurrent_refreshes_spend_no_token_twice_and_a_failed_one_costs_one_login(shop: Shop) -> None:
    psp = PSP()

    def refresh_in_threads() -> None:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda _: psp.refresh(shop.name, shop.renew, login=shop.login), range(4)))

    refresh_in_threads()
    psp.refresh(shop.name, lambda state: state)
    shop.control("failOnce?500")
    with pytest.raises(httpx.HTTPStatusError):
        psp.refresh(shop.name, shop.renew)
    with pytest.raises(NotLoggedInError, match="may be spent"):
        psp.refresh(shop.name, shop.renew)
    refresh_in_threads()
    shop.expect(logins=2)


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
    shop.expect(logins=1, rotations=1)
    assert {it["name"] for it in PSP().load("workers")["origins"][0]["localStorage"]} == {"tokens", "gw0"}
