"""`connect`, `fetch` and the cluster's checks against scripted servers.

tests/guides.test.mjs and tests/hosted/package-fetch.test.mjs run them with a real worker.
"""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from conftest import KEY, MakeClient, MakeNode, Reply
from playwright.async_api import async_playwright

from psp_edge import PSP, AsyncPSP, Captured, CheckSchedule, PSPError, PSPWarning


def connected(url: str = "", delay: float = 0) -> Reply:
    address = f"{url.replace('http', 'ws')}/k/ticket/cdp"
    return Reply(200, {"browserId": "b1", "browserWSEndpoint": address, "liveViewUrl": ""}, delay=delay)


def refused(status: int, code: str) -> Reply:
    return Reply(status, {"code": code, "error": "No"})


def test_each_node_is_asked_for_the_same_tabs_and_no_error_has_the_ticket(node: MakeNode) -> None:
    reply = connected(node(refused(400, "no_websockets")).url)
    nodes = [node(reply, "reset"), node(reply, refused(403, "forbidden"))]

    async def work() -> None:
        psp = AsyncPSP([it.url for it in nodes], api_key=KEY, discovery=False)
        async with async_playwright() as playwright, psp.connect("shop") as hosted:
            await (await hosted.attach(playwright.chromium)).new_page()

    with pytest.raises(PSPError, match=r"\(400\).*WebSockets") as raised:
        asyncio.run(work())
    error: BaseException | None = raised.value
    while error:
        assert "ticket" not in str(error)
        error = error.__context__
    *connects, close = (request for it in nodes for request in it.requests)
    assert (len(connects), len({it.headers["Idempotency-Key"] for it in connects})) == (3, 1)
    assert close.target == "DELETE /api/v2/browsers/b1"


def test_a_slow_start_is_neither_timed_out_nor_raced(node: MakeNode) -> None:
    saved = Reply(200, {"cookieCount": 2, "originCount": 1})
    slow, other = node(connected(delay=1.3), saved, refused(404, "browser_not_found")), node("reset")
    psp = PSP([slow.url, other.url], api_key=KEY, timeout=1, discovery=False)
    with pytest.warns(PSPWarning, match="already closed your tabs.*idle"), psp.connect("shop") as hosted:
        assert hosted.capture() == Captured(2, 1)
    assert not other.requests
    with pytest.raises(PSPError, match="is closed"):
        hosted.reconnect()


def test_closing_warns_of_unsaved_changes(node: MakeNode) -> None:
    only = node(connected(), Reply(200, {"status": "closed", "warnings": ["Run `psp-edge login NAME`."]}))
    psp = PSP(only.url, api_key=KEY, discovery=False)
    with pytest.warns(PSPWarning, match='Session "shop": Run `psp-edge login shop`'), psp.connect("shop"):
        pass


CLOSED = Reply(200, {"status": "closed"})


def test_an_upload_goes_whole_to_the_next_node(node: MakeNode, tmp_path: Path) -> None:
    (tmp_path / "a b.txt").write_text("figures")
    broken, other = node(connected(), "reset"), node(Reply(201, {"path": "/there"}), CLOSED)
    with PSP([broken.url, other.url], api_key=KEY, discovery=False).connect("shop") as hosted:
        assert hosted.upload(tmp_path / "a b.txt") == "/there"
        with pytest.raises(PSPError, match=r"Cannot upload .*missing.*No such file"):
            hosted.upload(tmp_path / "missing")
    sent = other.requests[0]
    assert (sent.target, sent.body) == ("POST /api/v2/browsers/b1/uploads?name=a+b.txt", b"figures")


@pytest.mark.parametrize(
    "reply",
    [refused(404, "route_not_found"), Reply(400, {"code": "invalid_request", "error": "It has no such route."})],
)
def test_an_older_cluster_or_worker_is_named_as_the_cause(node: MakeNode, reply: Reply) -> None:
    psp = PSP(node(connected(), reply, CLOSED).url, api_key=KEY, discovery=False)
    with psp.connect("shop") as hosted, pytest.raises(PSPError, match="too old for uploads"):
        hosted.upload(__file__)


def test_a_cut_download_changes_no_file(node: MakeNode, tmp_path: Path) -> None:
    (tmp_path / "report").write_text("earlier")
    psp = PSP(node(connected(), "cut", CLOSED).url, api_key=KEY, discovery=False)
    with psp.connect("shop") as hosted, pytest.raises(PSPError, match="No answer from"):
        hosted.download("d1", tmp_path / "report")
    assert [it.read_text() for it in tmp_path.iterdir()] == ["earlier"]


@pytest.mark.parametrize(("status", "code"), [(503, "no_worker"), (502, "browser_failed"), (429, "browser_limit")])
def test_a_browser_that_cannot_start_is_not_requested_again(
    node: MakeNode, client: MakeClient, status: int, code: str
) -> None:
    only = node(refused(status, code))
    with pytest.raises(PSPError) as raised:
        client(only).run_check("shop")
    assert (raised.value.code, raised.value.outcome_unknown, len(only.requests)) == (code, False, 1)


def test_a_schedule_is_set_read_and_ended(node: MakeNode, client: MakeClient) -> None:
    only = node(Reply(200, {"everySeconds": 300, "next": "b", "last": {"at": "a", "result": "ok"}, "inconclusive": 0}))
    psp = client(only)
    assert psp.schedule_check("shop", 300) == psp.get_schedule("shop") == CheckSchedule(300, "b", "a", "ok", 0)
    psp.schedule_check("shop", None)
    assert [it.target.split()[0] for it in only.requests] == ["PUT", "GET", "DELETE"]


def test_a_schedule_says_that_it_is_paused(node: MakeNode, client: MakeClient) -> None:
    only = node(Reply(200, {"everySeconds": 300, "next": "b", "last": None, "inconclusive": 0, "paused": True}))
    assert client(only).get_schedule("shop").paused


SITE = "https://shop.example/"
FETCHED = {"url": SITE, "status": 201, "headers": {"x-city": "Zürich"}, "body": "done", "encoding": "utf8"}


@pytest.mark.parametrize("reply", [refused(503, "unavailable"), refused(429, "too_many_requests")])
def test_fetch_tries_another_node_if_nothing_was_sent(node: MakeNode, client: MakeClient, reply: Reply) -> None:
    response = client(node(reply), node(Reply(200, FETCHED))).fetch("shop", SITE, method="POST")
    assert (response.status, response.text, response.headers["X-City"]) == (201, "done", "Zürich")


@pytest.mark.parametrize(
    "reply",
    [
        refused(500, "internal"),
        refused(502, "browser_failed"),
        refused(504, "timeout"),
        refused(403, "credential_shown"),
        Reply(503, "A proxy's page"),
        "reset",
        "cut",
    ],
)
def test_fetch_repeats_nothing_that_the_site_may_have(node: MakeNode, client: MakeClient, reply: Reply | str) -> None:
    first, other = node(reply), node(Reply(200, FETCHED))
    with pytest.raises(PSPError, match="may have acted on the request") as raised:
        client(first, other).fetch("shop", SITE)
    assert (raised.value.outcome_unknown, len(first.requests), other.requests) == (True, 1, [])


def test_a_slow_fetch_is_neither_timed_out_nor_raced(node: MakeNode, client: MakeClient) -> None:
    slow, other = node(Reply(200, FETCHED, delay=1.3)), node("reset")
    assert client(slow, other, timeout=1).fetch("shop", SITE).ok
    assert not other.requests


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"json": {}}, "GET request cannot have a body"),
        ({"content": "a", "json": {}}, "exclude each other"),
        ({"content": {"item": "tea"}}, "text or bytes"),
        ({"data": "item=tea"}, "a mapping"),
        ({"json": {"secret": object()}}, "cannot be encoded"),
        ({"headers": {"Authorization": ["secret"]}}, "cannot be encoded"),
    ],
)
def test_fetch_refuses_wrong_arguments(node: MakeNode, options: dict[str, Any], message: str) -> None:
    only = node(Reply(200, FETCHED))
    with pytest.raises(PSPError, match=message) as raised:
        PSP(only.url, api_key=KEY).fetch("shop", SITE, **options)
    assert "secret" not in str(raised.value)
    assert not only.requests
