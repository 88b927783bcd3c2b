"""The options of `connect`, and the proxy of a login, against scripted servers."""

import json

import pytest
from conftest import KEY, MakeClient, MakeNode, Reply

from psp_edge import PSP, PSPError, PSPWarning

PROXY = "http://ada:secret@proxy.example:8080"


def test_all_options_reach_the_cluster_and_its_warnings_the_user(node: MakeNode) -> None:
    missing = Reply(404, {"code": "session_not_found", "error": "No"})
    group = {"browserId": "b1", "browserWSEndpoint": "", "liveViewUrl": "", "warnings": ["`locale` is invalid"]}
    only = node(missing, Reply(200, group), Reply(200, {"status": "closed"}))
    connection = PSP(only.url, api_key=KEY, discovery=False).connect(
        "shop",
        create=True,
        proxy=PROXY,
        viewport={"width": 900, "height": 500},
        locale="x",
        timezone_id="Asia/Tokyo",
        idle_seconds=0,
        all_sites=True,
    )
    with pytest.warns(PSPWarning, match="`locale` is invalid"), connection:
        pass
    assert json.loads(only.requests[1].body) == {
        "create": True,
        "proxy": {"server": PROXY},
        "viewport": {"width": 900, "height": 500},
        "locale": "x",
        "timezoneId": "Asia/Tokyo",
        "idleSeconds": 0,
        "allSites": True,
    }


def test_a_cluster_that_would_ignore_the_proxy_starts_no_browser(node: MakeNode) -> None:
    only = node(Reply(404, {"code": "not_found", "error": "No such route"}))
    psp = PSP(only.url, api_key=KEY, discovery=False)
    with pytest.raises(PSPError, match="too old"), psp.connect("shop", proxy=PROXY):
        pass
    assert [it.target for it in only.requests] == ["GET /api/v2/sessions/@shop/proxy"]


def test_a_proxy_is_set_read_and_removed(node: MakeNode, client: MakeClient) -> None:
    stored = Reply(200, {"server": "http://proxy.example:8080"})
    only = node(stored, stored, Reply(200, {"server": None}))
    psp = client(only)
    assert psp.set_proxy("shop", PROXY) == psp.get_proxy("shop") == "http://proxy.example:8080"
    assert psp.set_proxy("shop", None) is None
    assert [it.target.split()[0] for it in only.requests] == ["PUT", "GET", "DELETE"]
