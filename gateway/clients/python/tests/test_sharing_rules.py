"""The rules of sharing that need neither a node nor a browser."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from conftest import KEY, MakeClient, MakeNode, Reply

from psp_edge import PSP, AsyncPSP, PSPError
from psp_edge._sharing.answers import SiteAnswer, bridge, headers_for
from psp_edge._sharing.patterns import matches
from psp_edge._sharing.replayed import Replayed, divergence
from psp_edge._sharing.states import host_of
from psp_edge._sharing.tokens import (
    SiteRequest,
    Step,
    TokenHistory,
    has_expired,
    loses_login,
    loses_secret,
    rotates,
    spends_nothing,
)

URL = "https://shop.example/api/refresh"
NO_ROUTE = Reply(404, {"code": "route_not_found", "error": "No such route"})


def request(body: str, cookie: str = "") -> SiteRequest:
    return SiteRequest(URL, "POST", {"cookie": cookie}, body)


def answer(body: object, *headers: tuple[str, str]) -> SiteAnswer:
    return SiteAnswer(URL, 200, list(headers), json.dumps(body).encode())


def storage(**entries: str) -> dict[str, Any]:
    pairs = [{"name": name, "value": value} for name, value in entries.items()]
    return {"cookies": [], "origins": [{"origin": URL, "localStorage": pairs}]}


class UnusedBrowser:
    async def new_context(self) -> None:
        pytest.fail("a context was made")


def use(endpoint: str, **options: Any) -> None:
    asyncio.run(AsyncPSP(endpoint, KEY).use("shop", UnusedBrowser(), **options).__aenter__())


def code_of(call: Callable[..., object], *arguments: object, **options: object) -> str:
    with pytest.raises(PSPError) as raised:
        call(*arguments, **options)
    return raised.value.code


def test_a_server_without_sharing_gets_no_save(node: MakeNode, client: MakeClient) -> None:
    old = node(NO_ROUTE)
    codes = {
        code_of(client(old).save, "shop", [], sites=["shop.example"]),
        code_of(client(old).save, "shop", [], base='"1.1"'),
        code_of(client(old).refresh, "shop", pytest.fail),
        code_of(use, old.url),
        code_of(PSP(old.url, KEY).lock("shop").__enter__),
    }
    assert codes == {"sharing_unsupported"}
    assert [it.target.split()[0] for it in old.requests] == ["GET"] * 4 + ["POST"]


def test_wrong_options_reach_no_server(node: MakeNode, client: MakeClient) -> None:
    only = node(NO_ROUTE)
    wrong = {"refresh": "/api", "sites": [], "group": "a", "url": "a", "check": True, "lock": {"ttl": 1}}
    codes = {code_of(use, only.url, **{name: value}) for name, value in wrong.items()}
    codes |= {code_of(client(only).save, "shop", [], sites=sites) for sites in (["a,b"], [""], [], "shop.example")}
    codes.add(code_of(PSP(only.url, KEY).use("shop", UnusedBrowser()).__enter__))
    assert (codes, only.requests) == ({"invalid_argument"}, [])


def test_the_plugin_needs_neither_playwright_nor_a_cluster_for_other_tests(tmp_path: Path) -> None:
    test = "import pytest, sys\n@pytest.mark.login\ndef test_other(): assert 'playwright' not in sys.modules"
    (tmp_path / "test_other.py").write_text(test)
    env = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PSP_ENDPOINT": ""}
    command = [sys.executable, "-m", "pytest", "-ppsp_edge.pytest_plugin", "--strict-markers"]
    subprocess.run(command, cwd=tmp_path, env=env, check=True, timeout=120)


def test_hosts_are_written_as_browsers_write_them() -> None:
    addresses = [".Shop.example", "https://bücher.example:8/a", "http://[::1]:80", "about:blank"]
    assert list(map(host_of, addresses)) == ["shop.example", "xn--bcher-kva.example", "[::1]", ""]


def test_a_pattern_matches_with_or_without_the_query_and_other_grants_pass() -> None:
    for pattern in ("**/api/refresh", "https://*.example/**/api/{token,refresh}", "**/refresh?t=*"):
        assert matches(pattern, f"{URL}?t=1")
    for pattern in ("*/refresh", "**/api", "**/api.refresh", "**/{"):
        assert not matches(pattern, URL)
    assert spends_nothing(request("grant_type=authorization_code&code=1"))
    assert not spends_nothing(request("grant_type=refresh_token"))


def test_several_answers_become_one_if_they_cover_the_gap() -> None:
    stored = [
        {"generation": 2, **answer({"access": "a2", "refresh": "r2"}, ("Set-Cookie", "a=2")).to_json()},
        {"generation": 3, **answer({"access": "a3"}, ("Set-Cookie", "b=3"), ("Content-Encoding", "gzip")).to_json()},
    ]
    joined = bridge(stored, f"{URL}?t=1", after=1, to=3)
    assert joined and json.loads(joined.body) == {"access": "a3", "refresh": "r2"}
    assert headers_for(joined, None) == {
        "set-cookie": "a=2\nb=3",
        "access-control-allow-origin": "https://shop.example",
    }
    assert bridge(stored, URL, after=0, to=3) is None
    assert bridge(stored, f"{URL}/other", after=1, to=3) is None


def test_a_state_shows_an_answer_only_with_the_new_token() -> None:
    states = [storage(r="r1"), storage(r="r1", a="a2"), storage(theme="dark"), storage(), storage(r='{"t": "r2"}')]
    for sent, got in (("refresh_token", "refreshToken"), ("token", "token"), ("token", "refresh")):
        step = Step(request(f"{sent}=r1"), answer({got: "r2", "access": "a2"}), storage(r="r1"))
        assert [step.is_shown_by(state, 60, is_page_alive=True) for state in states] == [False] * 4 + [True]


def test_storage_that_cannot_be_read_shows_an_answer_if_it_has_changed_and_its_page_has_had_time() -> None:
    step = Step(request("refresh_token=r1"), answer({"refresh_token": "r2"}), storage(sealed="x"))
    cases = [("x", 4, True), ("yz", 0, True), ("yz", 4, False), ("yz", 4, True)]
    shown = [step.is_shown_by(storage(sealed=it), elapsed, is_page_alive=alive) for it, elapsed, alive in cases]
    assert shown == [False, False, False, True]


def test_the_token_in_a_request_counts_more_than_the_generation_of_its_page() -> None:
    history, rotated = TokenHistory(), answer({"refresh": "r2"}, ("set-cookie", "sid=s2"))
    history.record(Step(request("refresh=r1", "sid=s1"), rotated, storage()), after=1, to=2)
    assert history.generation_of(request("refresh=r1", "sid=s2"), 2) == 1
    assert history.generation_of(request("refresh=r2", "sid=s2"), 1) == 2


def test_an_answer_expires_with_its_first_token() -> None:
    date = ("date", "Thu, 01 Jan 1970 00:00:40 GMT")
    until_100 = [
        answer({"expires_in": 60}, date),
        answer({}, date, ("set-cookie", "access=a1; Max-Age=60")),
        answer({"access": "eyJ9.eyJleHAiOjEwMH0.x"}),
    ]
    assert all(has_expired(it, 100) and not has_expired(it, 99) for it in until_100)
    unknown = [answer({"expires_in": 60}), answer({"expires_in": "soon", "access": "eyJ9.x.x"}, date)]
    assert [has_expired(it, now) for it in unknown for now in (69, 70)] == [False, False, False, True]


def test_a_logout_is_told_from_a_rotation() -> None:
    pairs = [("refresh", "r1"), ("visitor", "v1"), ("refresh", "r2")]
    first, *later = [{"cookies": [{"name": name, "value": value}], "origins": []} for name, value in pairs]
    found = [[rule(first, it) for rule in (loses_login, loses_secret, rotates)] for it in later]
    assert found == [[True, True, False], [False, False, True]]


def test_close_times_are_equal_only_in_a_place_that_is_named_like_that_of_a_token() -> None:
    def differs(name: str) -> bool:
        entries = [{"name": name, "value": it} for it in ("1790000000", "1790000901", "1790000902")]
        before, ours, theirs = (
            {"cookies": [], "origins": [{"origin": "https://auth.example", "localStorage": [it]}]} for it in entries
        )
        return divergence(Replayed(before, before, before, ours, theirs, 0, set())).is_ours_ahead

    own = ["due", "exportedAt", "authoredAt", "friends"]
    assert list(filter(differs, [*own, "expires_at", "accessExp", "iat", "lastRefresh", "validUntil"])) == own
