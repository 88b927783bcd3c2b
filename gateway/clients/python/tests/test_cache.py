"""The cache of loaded logins: both clients with a real node, and scripted answers for races and for the clock."""

import json
import math
import os
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from email.utils import formatdate
from typing import Any

import httpx
import pytest
from conftest import MakeClient
from support import started

from psp_edge import PSP, PSPError, SessionNotFoundError
from psp_edge._cache import CACHE_BYTES, LoginCache
from psp_edge._errors import Answer

pytestmark = [
    pytest.mark.skipif(not os.getenv("PSPD"), reason="PSPD must name the program of the nodes"),
    pytest.mark.filterwarnings("ignore::psp_edge.PSPWarning"),
]


class Relay:
    """A node behind a relay. `other` and `call` reach the node directly."""

    def __init__(self, url: str, node: str, key: str) -> None:
        self.options: dict[str, Any] = {"endpoint": url, "api_key": key}
        self.other = PSP(node, key, cache_bytes=0)
        self.http = httpx.Client(
            base_url=f"{node}/api/v2", headers={"Authorization": f"Bearer {key}"}, trust_env=False, timeout=70
        )

    def loads(self) -> str:
        return self.http.get(f"{self.options['endpoint']}/loads").text

    def call(self, method: str, path: str, **options: Any) -> httpx.Response:
        return self.http.request(method, path, **options).raise_for_status()


@pytest.fixture(scope="module")
def relay() -> Iterator[Relay]:
    for running in started("relay", "startRelay()"):
        made = Relay(**running)
        with made.http:
            yield made


@pytest.fixture
def psp(client: MakeClient, relay: Relay) -> PSP:
    return client(**relay.options)


@pytest.fixture
def name(relay: Relay) -> str:
    """The name of a saved login."""
    made = f"shop-{uuid.uuid4()}"
    relay.other.save(made, login("a"))
    relay.loads()
    return made


def login(value: str, *, expires: float = -1, size: int = 20_000) -> dict[str, Any]:
    cookie = {"name": "sid", "value": value, "domain": "shop.test", "path": "/", "expires": expires, "httpOnly": True}
    origin = {"origin": "https://shop.test", "localStorage": [{"name": "cart", "value": "x" * size}]}
    return {"cookies": [cookie], "origins": [origin]}


def load(psp: PSP, name: str) -> Any:
    return psp.load(name)


def value_of(psp: PSP, name: str) -> Any:
    return load(psp, name)["cookies"][0]["value"]


def test_an_unchanged_login_is_sent_once_and_callers_share_no_objects(psp: PSP, relay: Relay, name: str) -> None:
    for _ in range(2):
        load(psp, name)["cookies"].clear()
    with ThreadPoolExecutor() as threads:
        assert list(threads.map(load, [psp] * 2, [name] * 2)) == [relay.other.load(name)] * 2
    assert relay.loads() == "200 ?304 ?304 ?304"


def test_a_load_sees_a_save_and_a_rollback_by_another_client(psp: PSP, relay: Relay, name: str) -> None:
    load(psp, name)
    relay.other.save(name, login("b"))
    assert value_of(psp, name) == "b"
    relay.other.rollback(name, "1.1")
    assert (value_of(psp, name), relay.loads()) == ("a", "200 ?200 ?200")


def test_a_new_session_with_the_same_name_and_version_is_loaded(psp: PSP, relay: Relay, name: str) -> None:
    load(psp, name)
    for value, method, route in [("b", "DELETE", ""), ("c", "POST", "/erase")]:
        relay.call(method, f"/sessions/@{name}{route}")
        relay.other.save(name, login(value))
        assert value_of(psp, name) == value


def test_sharing_uses_the_cache_and_sees_a_new_session_of_the_name(psp: PSP, relay: Relay, name: str) -> None:
    for value in "bc":
        relay.other.delete(name)
        relay.other.save(name, login(value))
        values = [psp.refresh(name, lambda state: state)["cookies"][0]["value"] for _ in range(2)]
        assert (values, relay.loads()) == ([value, value], "200 ?304")


def test_a_deletion_and_a_404_drop_the_login(psp: PSP, relay: Relay, name: str) -> None:
    load(psp, name)
    psp.delete(name)
    relay.other.undelete(name)
    load(psp, name)
    relay.other.delete(name)
    with pytest.raises(SessionNotFoundError):
        psp.history(name)
    relay.other.undelete(name)
    assert (value_of(psp, name), relay.loads()) == ("a", "200 200 200")


def test_a_watch_that_sees_a_deletion_drops_the_login(relay: Relay, name: str) -> None:
    psp = PSP(**relay.options)
    load(psp, name)
    for event in psp.watch(name, since="0.0"):
        if event.type == "updated":
            relay.other.delete(name)
    relay.other.undelete(name)
    assert (value_of(psp, name), relay.loads()) == ("a", "200 200")


def test_a_login_whose_cookies_end_is_sent_again_even_with_one_attempt(
    client: MakeClient, relay: Relay, name: str
) -> None:
    psp = client(**relay.options, attempts=1)
    relay.other.save(name, login("b", expires=time.time() + 55))
    assert (value_of(psp, name), value_of(psp, name), relay.loads()) == ("b", "b", "200 ?304 200")


def test_get_warns_of_a_spent_refresh_token_although_the_version_is_the_same(psp: PSP, relay: Relay, name: str) -> None:
    etag = psp.get(name).etag
    steps: dict[str, Any] = {
        "POST": {"generation": 1},
        "PUT": {"answer": {"url": "https://shop.test/", "status": 200, "headers": [], "body": ""}},
    }
    with relay.other.lock(name) as lock:
        for method, body in steps.items():
            relay.call(
                method,
                f"/sessions/@{name}/refresh",
                json={"site": "shop.test", **body},
                headers={"PSP-Lock": lock.token},
            )
    loaded = psp.get(name)
    assert loaded.etag == etag
    assert "token is spent" in "".join(loaded.warnings)


def test_the_cache_is_bounded_and_can_be_turned_off(client: MakeClient, relay: Relay, name: str) -> None:
    for value in "abcd":
        relay.other.save(name + value, login(value, size=60_000 if value == "d" else 20_000))
    for size, values, loads in [(50_000, "abacddab", "200 200 ?304 200 200 200 ?304 200"), (0, "aa", "200 200")]:
        psp = client(**relay.options, cache_bytes=size)
        assert ("".join(value_of(psp, name + value) for value in values), relay.loads()) == (values, loads)
    for wrong in (-1, 0.5, True, None):
        with pytest.raises(PSPError, match="cache_bytes"):
            client(**relay.options, cache_bytes=wrong)


def answer(status: int, headers: dict[str, str]) -> Answer:
    all_headers = httpx.Headers({"etag": "a", "date": formatdate(0, usegmt=True), **headers})
    return Answer("node", status, all_headers, json.dumps(login("a", expires=1000)).encode())


def test_a_304_hides_no_warning_and_no_other_conversion(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_kept(first: dict[str, str], second: dict[str, str]) -> bool:
        kept = cache.finish(cache.begin("shop", None, {}), answer(200, first))
        return cache.finish(cache.begin("shop", None, {}), answer(304, second)) is kept

    cache = LoginCache(CACHE_BYTES)
    assert not is_kept({"psp-warning": "spent"}, {})
    for headers in ({"psp-warning": "spent"}, {"date": formatdate(999, usegmt=True)}, {"date": ""}):
        assert not is_kept({}, headers)
    assert is_kept({}, {})
    monkeypatch.setattr("psp_edge._cache.monotonic", lambda: math.inf)
    assert not cache.begin("shop", None, {}).entry


def test_a_late_304_gives_the_login_that_it_confirms_and_a_refused_key_keeps_none() -> None:
    cache = LoginCache(CACHE_BYTES)
    first = cache.finish(cache.begin("shop", None, {}), answer(200, {}))
    early, late, last = (cache.begin("shop", None, {}) for _ in range(3))
    cache.finish(early, answer(200, {"etag": "b"}))
    assert cache.finish(late, answer(304, {})) is first
    cache.note_refusal("another", 401)
    cache.finish(last, answer(200, {}))
    assert not cache.begin("shop", None, {}).entry
