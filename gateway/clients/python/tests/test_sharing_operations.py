"""A refresh that shares its URL with other operations. JavaScript's tests use the same cases and the same site."""

import json

import pytest
import test_sharing
from playwright.sync_api import Browser
from test_sharing import SUPPORT, MakeShop

from psp_edge import PSP
from psp_edge._sharing.operations import call_of, kind_of
from psp_edge._sharing.tokens import Evidence, SiteRequest, TokenHistory
from psp_edge._types import State

pytestmark = test_sharing.pytestmark
browser, cluster, make_shop = test_sharing.browser, test_sharing.cluster, test_sharing.make_shop


def test_an_operation_is_a_refresh_by_its_name_or_its_token() -> None:
    cases, history = json.loads((SUPPORT.parent / "sharing/operations.json").read_text()), TokenHistory()
    headers = {"cookie": f"refresh={cases['token']}", "x-refresh-token": cases["token"]}

    def storage(**entries: str) -> State:
        items = [{"name": name, "value": value} for name, value in entries.items()]
        return {"cookies": [], "origins": [{"origin": "https://shop.example", "localStorage": items}]}

    history.spend_dropped(storage(refresh=cases["spent"]), storage(refresh=cases["issued"]), 0)
    evidence = Evidence(storage(refresh=cases["token"], token=cases["plain"]), [history])

    def is_other(path: str, body: object) -> bool:
        text = body if isinstance(body, str) else json.dumps(body)
        request = SiteRequest(f"https://shop.example{path}", "POST", headers, text)
        return kind_of(request, cases["patterns"], evidence) in ("other", "batched")

    assert [it for it in cases["refreshes"] if is_other(*it)] == []
    assert [it for it in cases["others"] if not is_other(*it)] == []


def test_both_packages_identify_a_call_alike() -> None:
    case = json.loads((SUPPORT.parent / "sharing/calls.json").read_text())["canonical"]
    request = SiteRequest(case["url"], "POST", {}, json.dumps(case["body"]))
    assert sorted(call_of(request, Evidence({"cookies": [], "origins": []}, []))) == case["call"]


class TestGraphql:
    @pytest.mark.parametrize("mode", ["localStorage", pytest.param("cookies", marks=pytest.mark.rare)])
    def test_only_the_refresh_is_shared(self, browser: Browser, make_shop: MakeShop, mode: str) -> None:
        shop = make_shop(mode)
        with (
            PSP().use(shop.name, browser, **shop.options(refresh="**/graphql")) as first,
            PSP().use(shop.name, browser, refresh="**/graphql") as second,
        ):
            for item, page in enumerate([shop.open(first), shop.open(second)] * 2):
                if item == 2:
                    shop.control("expire")
                assert page.evaluate(f"order({item})") == {"item": item}
        shop.expect(logins=1, rotations=1, orders=4)
