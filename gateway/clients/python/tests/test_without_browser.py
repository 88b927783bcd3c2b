"""Lists, tags, expiry, keys, files, watches and cookie jars, with a real node (PSPD names it)."""

import asyncio
import importlib
import json
import os
import uuid
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import httpx
import pytest
from conftest import MakeClient, MakeNode, Reply
from support import started

from psp_edge import PSP, AsyncPSP, JarSaved, PSPError, PSPWarning, SessionNotFoundError, WatchEvent

pytestmark = [
    pytest.mark.skipif(not os.getenv("PSPD"), reason="PSPD must name the program of the nodes"),
    pytest.mark.filterwarnings("ignore::psp_edge.PSPWarning"),
]


@pytest.fixture(scope="module", autouse=True)
def cluster() -> Iterator[None]:
    for running in started("cluster", "startCluster(1)"):
        with pytest.MonkeyPatch.context() as patch:
            for variable, value in running["env"].items():
                patch.setenv(variable, value)
            yield


@pytest.fixture(scope="module")
def site() -> Iterator[Any]:
    yield from started("cookie-site", "startCookieSite()")


@pytest.fixture
def psp(client: MakeClient) -> PSP:
    return client(endpoint=None, api_key=None)


@pytest.fixture
def name() -> str:
    return f"shop-{uuid.uuid4()}"


@pytest.fixture(params=["requests", "httpx"])
def http(request: pytest.FixtureRequest, site: Any) -> Iterator[Any]:
    """A client with the site as its proxy, so that every host leads there."""
    proxy = f"http://127.0.0.1:{site['port']}"
    if request.param == "httpx":
        made: Any = httpx.Client(proxy=proxy, trust_env=False, follow_redirects=True)
    else:
        made = importlib.import_module("requests").Session()
        made.trust_env, made.proxies = False, {"http": proxy}
    with made:
        yield made


def login(value: str) -> list[dict[str, str]]:
    return [{"name": "sid", "value": value, "domain": "shop.test"}]


def values_of(name: str) -> dict[str, str]:
    return {it["name"]: it["value"] for it in PSP().load(name)["cookies"]}


def test_tags_and_expiry_outlast_a_save_and_can_be_changed(psp: PSP, name: str) -> None:
    end = datetime.now(timezone(timedelta(hours=2))).replace(microsecond=0) + timedelta(days=1)
    psp.save(name, login("2"), if_match=psp.save(name, login("1"), tags=[name], expires=end).etag)
    assert [(it.name, it.expires) for it in psp.list(tag=name)] == [(name, end)]
    psp.update(name, expires="never")
    assert [it.expires for it in psp.list(tag=name)] == [None]
    psp.save(name, {"cookies": login("2"), "timestamps": {"expires": "2100-01-01T00:00:00Z"}})
    assert psp.list(tag=name)[0].expires == datetime(2100, 1, 1, tzinfo=timezone.utc)
    wrong: list[Any] = [{"tags": "a"}, {"expires": 60}, {"expires": datetime.max}, {"expires": timedelta(-1)}]
    for options in wrong:
        with pytest.raises(PSPError, match=r"^`(tags|expires)`"):
            psp.save(name, [], **options)
    with (holder := PSP()).lock(name, holder="me"):
        holder.update(name, tags=[])
        assert (lock := psp.status(name).lock) and lock.holder == "me"
    assert (psp.list(tag=name), values_of(name)) == ([], {"sid": "2"})


def test_status_and_list_show_the_health_of_an_e_mail_address(psp: PSP, name: str) -> None:
    name += "+ci@shop.test"
    psp.save(name, login("1"))
    assert name not in [it.name for it in psp.list(health="needs_login")]
    psp.report(name, site="shop.test", status="needs_login")
    assert psp.status(name).sites["shop.test"].reason == "reported"
    assert name in [it.name for it in psp.list(site="www.shop.test", health="needs_login")]


def test_a_list_goes_on_after_an_empty_page(client: MakeClient, node: MakeNode) -> None:
    only = node(*(Reply(200, {"sessions": [], "nextCursor": cursor}) for cursor in ("x", None)))
    assert (client(only).list(), only.requests[1].target) == ([], "GET /api/v2/sessions?cursor=x")


def test_a_key_opens_one_login(psp: PSP, name: str) -> None:
    psp.save(name, login("1"))
    psp.save("private", login("1"))
    made = psp.create_key(name, role="member")
    PSP(api_key=made.key).save(name, login("2"))
    assert made.key not in repr(made)
    with pytest.raises(SessionNotFoundError, match='"private"'):
        PSP(api_key=made.key).load("private")


def test_a_file_is_saved_by_its_path(psp: PSP, name: str, site: Any, tmp_path: Path) -> None:
    path = tmp_path / "My Shop=9.json"
    path.write_text(json.dumps(site["state"]))
    psp.save(name, str(path))
    path.write_text("[]\n")
    with pytest.raises(PSPError, match="it is empty"):
        psp.save(name, path)
    assert psp.load(name)["origins"] == site["state"]["origins"]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_watch_resumes_at_another_node(name: str, node: MakeNode, is_async: bool) -> None:
    def watch(*nodes: str) -> list[WatchEvent]:
        async def collect() -> list[WatchEvent]:
            return [event async for event in AsyncPSP(nodes).watch(name, timeout=60)]

        return asyncio.run(collect()) if is_async else list(PSP(nodes).watch(name, timeout=60))

    def stream(text: str) -> Reply:
        return Reply(200, text, {"Content-Type": "text/event-stream"})

    with pytest.raises(SessionNotFoundError, match=name):
        watch(os.environ["PSP_ENDPOINT"])
    torn = node(stream('id: 1.1@a\n\nevent: session.updated\nid: 1.2@a\ndata: {"vers'))
    other = node(stream('event: session.updated\nid: 1.2@a\ndata: {"version": "1.2"}\n\n'))
    events = watch(torn.url, other.url, os.environ["PSP_ENDPOINT"])
    assert events == [WatchEvent("updated", "1.2", '"1.2@a"'), WatchEvent("deleted")]
    assert other.requests[0].target.endswith("?from=1.1%40a")


def test_a_watch_gives_changes_until_its_timeout_or_a_deletion(name: str) -> None:
    psp = PSP()
    first, second = (psp.save(name, login(value)).etag for value in "12")
    assert list(psp.watch(name, timeout=2)) == []
    events = psp.watch(name, since=first, timeout=120)
    assert next(events).etag == second
    psp.delete(name)
    assert list(events) == [WatchEvent("deleted")]


def test_a_watch_of_an_expired_login_waits_for_its_renewal(name: str) -> None:
    PSP().save(name, {"cookies": login("1"), "timestamps": {"expires": "2020-01-01T00:00:00Z"}})
    events = PSP().watch(name, timeout=120)
    assert next(events) == WatchEvent("expired")
    assert PSP().update(name, expires=timedelta(days=1)).etag == next(events).etag


def test_a_jar_acts_as_a_browser_and_keeps_the_rest_of_the_login(name: str, site: Any, http: Any) -> None:
    def rest() -> object:
        state = PSP().load(name)
        return state | {"cookies": {str(it) for it in state["cookies"] if it["name"] not in ("sid", "wide", "local")}}

    PSP().save(name, site["state"])
    before, jar = rest(), PSP().cookie_jar(name, http)
    assert jar.save() == JarSaved([], [])
    assert [[url, http.get(url).json()["cookie"]] for url, _ in site["visits"]] == site["visits"]
    assert http.get("http://mail.test/", headers={"Cookie": "own=1"}).json()["cookie"] == "mail=1; own=1"
    assert jar.save() == JarSaved(["shop.test", "localhost"], [])
    assert (rest(), values_of(name)["sid"], http.cookies["sid"], "wide" in values_of(name)) == (before, "2", "2", False)
    with pytest.raises(PSPError, match="new client"):
        PSP().cookie_jar(name, http)


def test_a_jar_replaces_no_newer_login_and_goes_on_with_it(name: str, site: Any, http: Any) -> None:
    PSP().save(name, site["state"])
    jar = PSP().cookie_jar(name, http)
    PSP().save(name, login("person"), sites=["shop.test"])
    http.get("http://shop.test/?set=sid=stale")
    http.get("http://mail.test/?set=mail=2")
    with pytest.warns(PSPWarning, match="were not saved"):
        assert jar.save() == JarSaved(["mail.test"], ["shop.test"])
    assert http.get("http://shop.test/?set=sid=next").json()["cookie"] == "sid=person"
    assert (jar.save().kept, values_of(name)["sid"]) == ([], "next")


def test_a_jar_sends_the_stored_user_agent_unless_one_is_set(name: str, site: Any, http: Any) -> None:
    PSP().save(name, site["state"] | {"browserContext": site["document"]["browserContext"]})
    PSP().cookie_jar(name, http)
    assert http.get("http://shop.test/?to=/").headers["Seen-Agent"] == "Stored/1"
    assert http.get("http://shop.test/", headers={"User-Agent": "Own/1"}).headers["Seen-Agent"] == "Own/1"


def test_a_jar_keeps_the_session_storage_of_a_psp_client(name: str, site: Any, http: Any) -> None:
    PSP().save(name, site["document"], format="psp")
    jar = PSP().cookie_jar(name, http)
    http.get("http://shop.test/?set=sid=2")
    assert jar.save().saved == ["shop.test"]
    assert "of-the-tab" in str(PSP().load(name, format="psp"))


def test_a_jar_spends_a_shared_token_only_under_its_lock(name: str, http: Any) -> None:
    (psp := PSP()).save(name, login("1"))
    sites = f"{os.environ['PSP_ENDPOINT']}/api/v2/sessions/@{name}/sites"
    key = {"Authorization": f"Bearer {os.environ['PSP_API_KEY']}"}
    before = httpx.patch(sites, headers=key, json={"site": "shop.test", "refresh": ["**/renew"]}, trust_env=False)
    with psp.lock(name):
        jar = psp.cookie_jar(name, http)
        http.get("http://shop.test/renew?set=sid=2")
        jar.save()
    with pytest.raises(PSPError, match="inside `lock`"):
        http.get("http://shop.test/?to=/renew")
    with psp.lock(name), pytest.raises(PSPError, match="inside `lock`"):
        http.get("http://shop.test/renew")
    after = httpx.get(sites, headers=key, trust_env=False)
    assert after.json()["sites"]["shop.test"]["generation"] > before.json()["sites"]["shop.test"]["generation"]


@pytest.mark.parametrize("text", ['{"name": "app", "scripts": {}}', "# Netscape HTTP Cookie File\n\n"])
def test_a_file_without_a_login_removes_none(name: str, tmp_path: Path, text: str) -> None:
    PSP().save(name, login("1"))
    (path := tmp_path / "wrong").write_text(text)
    with pytest.raises(PSPError):
        PSP().save(name, path)
    assert values_of(name) == {"sid": "1"}


def test_an_async_jar_makes_a_login_and_loses_no_cookie_during_a_save(name: str, site: Any) -> None:
    async def work() -> int:
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{site['port']}", trust_env=False) as http:
            with pytest.raises(SessionNotFoundError):
                await AsyncPSP().cookie_jar(name, http)
            jar = await AsyncPSP().cookie_jar(name, http, create=True)
            await http.get("/?set=sid=0")
            count, saving = 0, asyncio.create_task(jar.save())
            while not saving.done():
                assert (await http.get(f"/?set=sid={count + 1}")).json()["cookie"] == f"sid={count}"
                count += 1
            assert (await saving).kept == (await jar.save()).kept == []
            return count

    assert str(asyncio.run(work())) == values_of(name)["sid"]


def test_changes_explains_the_etag_of_an_earlier_session_of_the_name(psp: PSP, name: str) -> None:
    etag = psp.save(name, "sid=1", url="https://shop.test").etag
    psp.delete(name)
    psp.save(name, "sid=2", url="https://shop.test")
    with pytest.raises(SessionNotFoundError, match=r"etag.* another session"):
        psp.changes(name, etag)
    with pytest.raises(PSPError, match=r"etag.* another session"):
        psp.changes(name, "1.1", since=etag)
    with pytest.raises(SessionNotFoundError, match="save it first"):
        psp.changes("never-saved", "1.1")


def test_a_save_of_the_result_of_get_suggests_its_state(psp: PSP, name: str) -> None:
    psp.save(name, "sid=1", url="https://shop.test")
    with pytest.raises(PSPError, match=r"`\.state`"):
        psp.save(name, psp.get(name))
    psp.save(name, psp.get(name).state)
