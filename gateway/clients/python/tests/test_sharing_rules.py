"""The rules of sharing that need neither a node nor a browser."""

import asyncio
import base64
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from conftest import KEY, MakeClient, MakeNode, Reply

from psp_edge import PSP, AsyncPSP, PSPError
from psp_edge._sharing.credentials import has_refresh_token
from psp_edge._sharing.patterns import matches
from psp_edge._sharing.states import host_of

URL = "https://shop.example/api/refresh"
NO_ROUTE = Reply(404, {"code": "route_not_found", "error": "No such route"})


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
        code_of(PSP(old.url, KEY).lock("shop").__enter__),
    }
    assert codes == {"sharing_unsupported"}
    assert [it.target.split()[0] for it in old.requests] == ["GET"] * 3 + ["POST"]


def test_wrong_options_reach_no_server(node: MakeNode, client: MakeClient) -> None:
    only = node(NO_ROUTE)
    wrong = {"refresh": "/api", "sites": [], "group": "a", "url": "a", "check": True, "lock": {"ttl": 1}}
    codes = {code_of(use, only.url, **{name: value}) for name, value in wrong.items()}
    codes |= {code_of(client(only).save, "shop", [], sites=sites) for sites in (["a,b"], [""], [], "shop.example")}
    codes.add(code_of(PSP(only.url, KEY).use("shop", UnusedBrowser()).__enter__))
    assert (codes, only.requests) == ({"invalid_argument"}, [])


def test_a_lock_needs_neither_playwright_nor_node(node: MakeNode) -> None:
    only = node(Reply(200, {"token": "t", "status": "deleted"}))
    script = """import sys
sys.modules["playwright"] = sys.modules["greenlet"] = None
from psp_edge import PSP
with (psp := PSP()).lock("shop"):
    psp.delete("shop")
"""
    env = {**os.environ, "PATH": "", "PSP_ENDPOINT": only.url, "PSP_API_KEY": KEY}
    subprocess.run([sys.executable, "-c", script], env=env, check=True, timeout=120)
    assert [it.headers["PSP-Lock"] for it in only.requests] == [None, "t", "t"]


def test_the_plugin_needs_neither_playwright_nor_a_cluster_for_other_tests(tmp_path: Path) -> None:
    test = "import pytest, sys\n@pytest.mark.login\ndef test_other(): assert 'playwright' not in sys.modules"
    (tmp_path / "test_other.py").write_text(test)
    env = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PSP_ENDPOINT": ""}
    command = [sys.executable, "-m", "pytest", "-ppsp_edge.pytest_plugin", "--strict-markers"]
    subprocess.run(command, cwd=tmp_path, env=env, check=True, timeout=120)


def test_hosts_are_written_as_browsers_write_them() -> None:
    addresses = [".Shop.example", "https://bücher.example:8/a", "http://[::1]:80", "about:blank"]
    assert list(map(host_of, addresses)) == ["shop.example", "xn--bcher-kva.example", "[::1]", ""]


def test_a_pattern_matches_with_or_without_the_query_but_not_in_it() -> None:
    for pattern in ("**/api/refresh", "https://*.example/**/api/{token,refresh}", "**/refresh?t=*"):
        assert matches(pattern, f"{URL}?t=1")
    assert not matches("**/api/refresh", "https://shop.example/log?failed=/api/refresh")


def test_a_refresh_token_is_found_in_what_a_value_encodes() -> None:
    encoded = json.dumps({"body": {"refresh_token": "abc"}})
    for value in (encoded, quote(encoded), "base64-" + base64.b64encode(encoded.encode()).decode()):
        assert has_refresh_token(storage(auth=value))
    assert not has_refresh_token(storage(token="abc", lastRefresh="abc", refresh="30", refreshToken="null"))
