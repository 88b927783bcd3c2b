"""How both clients choose among addresses: silent ones, outages, and those that the cluster declares."""

import asyncio
import time
from dataclasses import replace

import pytest
from conftest import KEY, MakeClient, MakeNode, Node, Reply
from test_requests import CREATED, FOUND, STATE, failure, refused

from psp_edge import PSP, AsyncPSP
from psp_edge._retries import Request
from psp_edge._transport import send


@pytest.fixture
def short_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psp_edge._retries._RACE_DELAY", 0.05)


def declare(given: Node, *others: Node) -> None:
    listed = {"PSP-Endpoints": ", ".join(it.url for it in (given, *others))}
    given.replies = tuple(
        it if isinstance(it, str) else replace(it, headers=it.headers | listed) for it in given.replies
    )


@pytest.mark.rare
def test_a_load_passes_three_silent_addresses_within_seconds(client: MakeClient, node: MakeNode) -> None:
    nodes = [node("hang"), node("hang"), node("hang"), node(FOUND)]
    psp, start = client(*nodes, timeout=5), time.monotonic()
    assert [psp.load("shop"), psp.load("shop")] == [STATE, STATE]
    assert time.monotonic() - start < 10
    assert [len(it.requests) for it in nodes] == [1, 1, 1, 2]


@pytest.mark.usefixtures("short_delay")
def test_a_raced_save_has_one_key_and_uses_it_up(client: MakeClient, node: MakeNode) -> None:
    skipped = replace(CREATED, headers=CREATED.headers | {"Preference-Applied": "skip-unchanged"}, delay=0.5)
    nodes = [node(skipped, CREATED), node("hang")]
    client(*nodes).save("shop", STATE)
    sent = [seen.headers for it in nodes for seen in it.requests]
    assert ["handling=strict" in headers["prefer"] for headers in sent] == [False, True, True]
    assert len({None, *(headers["idempotency-key"] for headers in sent)}) == 2


@pytest.mark.usefixtures("short_delay")
def test_a_refusal_beside_a_silent_attempt_leaves_the_outcome_unknown(client: MakeClient, node: MakeNode) -> None:
    other = node(refused(429, "too_many_requests"), refused(412, "version_mismatch"))
    error = failure(client(node("hang"), other).save, "shop", STATE)
    assert (error.code, error.outcome_unknown) == ("version_mismatch", True)
    assert ["idempotency-key" in seen.headers for seen in other.requests] == [True, True]


@pytest.mark.usefixtures("short_delay")
def test_lock_waits_new_keys_and_large_uploads_are_not_raced(node: MakeNode) -> None:
    other = node(FOUND)
    cluster = PSP([node(replace(FOUND, delay=0.15)).url, other.url], KEY)._cluster
    send(cluster, Request("POST", "shop", path="/lock"))
    send(cluster, Request("POST", "shop", route="/keys"))
    send(cluster, Request("PUT", "shop", body=bytes(1 << 20)))
    assert other.requests == []


@pytest.mark.rare
def test_a_watch_passes_a_silent_address_and_stays_on_a_quiet_stream(node: MakeNode) -> None:
    quiet = node(Reply(200, "event: session.deleted\n\n", {"Content-Type": "text/event-stream"}, body_delay=2.5))
    urls, start = [node("hang").url, quiet.url], time.monotonic()

    async def watch() -> list[str]:
        return [event.type async for event in AsyncPSP(urls, KEY).watch("shop")]

    assert [event.type for event in PSP(urls, KEY).watch("shop")] == asyncio.run(watch()) == ["deleted"]
    assert (len(quiet.requests), time.monotonic() - start < 30) == (2, True)


def test_the_client_waits_as_long_as_retry_after_says(client: MakeClient, node: MakeNode) -> None:
    only = node(refused(503, "unavailable", "1"), FOUND)
    client(only).load("shop")
    assert only.requests[1].at - only.requests[0].at > 0.9


def test_a_call_outlasts_an_outage_but_not_forever(
    client: MakeClient, node: MakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    outage = refused(503, "unavailable")
    only = node(*[outage] * 10, FOUND, outage)
    assert failure(client(only, attempts=5).load, "shop").code == "unavailable"
    assert client(only).load("shop") == STATE
    monkeypatch.setattr("psp_edge._retries._OUTAGE_PATIENCE", 0.1)
    assert failure(client(only).load, "shop").code == "unavailable"


def test_one_request_teaches_the_other_addresses(client: MakeClient, node: MakeNode) -> None:
    nodes = [node(FOUND, "reset"), node(Reply(404, "Not Found")), node(FOUND)]
    declare(*nodes)
    psp = client(nodes[0])
    psp.load("shop")
    assert ([len(it.requests) for it in nodes], nodes[0].requests[0].headers["psp-discover"]) == ([1, 0, 0], "1")
    assert psp.load("shop") == STATE


def test_a_wrong_discovered_address_does_not_hide_the_real_error(client: MakeClient, node: MakeNode) -> None:
    given = node(refused(503, "unavailable"))
    declare(given, node(Reply(404, "Not Found")))
    assert failure(client(given, attempts=2).load, "shop").code == "unavailable"


def test_a_first_request_goes_on_elsewhere_unless_discovery_is_off(
    client: MakeClient, node: MakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = node(refused(503, "unavailable"))
    declare(given, node(FOUND))
    assert client(given, attempts=2).load("shop") == STATE
    failure(client(given, attempts=2, discovery=False).load, "shop")
    monkeypatch.setenv("PSP_NO_DISCOVERY", "1")
    failure(client(given, attempts=2).load, "shop")


def test_a_client_moves_to_the_fastest_ready_address(
    client: MakeClient, node: MakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("psp_edge._endpoints._FIRST_PROBE", 0)
    far, unready, near = node(FOUND, replace(FOUND, delay=0.25)), node(Reply(503, {})), node(replace(FOUND, delay=0.02))
    declare(far, unready, near)
    psp, end = client(far, attempts=1), time.monotonic() + 10
    while len(near.requests) < 3 and time.monotonic() < end:
        psp.load("shop")
    assert ["authorization" in seen.headers for seen in near.requests] == [False, False, True]


@pytest.mark.parametrize(
    ("given", "order"),
    [
        ("https://A:443/", "https://a,https://b"),
        ("https://b", "https://b"),
        ("http://c", "http://c,https://b"),
        ("http://b", "http://b"),
        ("https://a,https://private", "https://a,https://private"),
    ],
)
def test_only_a_listed_address_discovers_others_and_never_with_less_tls(given: str, order: str) -> None:
    endpoints = PSP(given, KEY)._cluster.endpoints
    endpoints.learn("https://a;excluded, https://b;later=1, http://c, ftp://d, https://u@e,")
    assert ",".join(endpoints.order) == order
