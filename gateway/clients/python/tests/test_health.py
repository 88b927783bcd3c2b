"""What a save and an agent of this package say about a login's health, with a real node and a real browser."""

import json
import threading
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, cast

import pytest
import test_sharing
from playwright.sync_api import Browser
from shop import HTTP, until
from test_sharing import CHROMIUM, ask

from psp_edge import PSP, PSPWarning

pytestmark = test_sharing.pytestmark
browser, cluster = test_sharing.browser, test_sharing.cluster

SITE = "laden.localhost"
COOKIE = {"name": "sitzung", "value": str(uuid.uuid4()), "domain": SITE, "path": "/", "httpOnly": True, "expires": 4e9}


class Pages(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.pages: dict[str, str] = {}
        self.requests: list[str] = []

    def url(self, path: str = "", host: str = SITE) -> str:
        return f"http://{host}:{self.server_port}{path}"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        site = cast(Pages, self.server)
        site.requests.append(self.path)
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(site.pages.get(self.path, "Willkommen").encode())

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture
def site() -> Iterator[Pages]:
    with Pages() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def name() -> str:
    return f"n{uuid.uuid4()}"


def health(name: str) -> str:
    return str(ask("GET", f"{name}/sites").json()["sites"][SITE]["health"])


@pytest.mark.parametrize(
    ("entry", "is_portable"),
    [
        ({"token_type": "DPoP"}, False),
        ({"token_type": "Bearer"}, True),
        ({"token_type": "DPoP", "key": {"kty": "EC", "d": "secret"}}, True),
    ],
)
def test_a_save_names_a_dpop_login_and_leaves_it_in_doubt(name: str, entry: object, is_portable: bool) -> None:
    origin = {"origin": f"https://{SITE}", "localStorage": [{"name": "user", "value": json.dumps(entry)}]}
    saved = PSP(on_warning=lambda _: None).save(name, {"cookies": [COOKIE], "origins": [origin]})
    is_named = any("not portable" in warning for warning in saved.warnings)
    assert (is_named, health(name)) == ((False, "ok") if is_portable else (True, "unknown"))


class TestInABrowser:
    def test_a_stored_selector_is_tried_also_in_a_tab_that_closes(
        self, browser: Browser, site: Pages, name: str
    ) -> None:
        PSP().save(name, {"cookies": [COOKIE], "origins": []})
        request = ask("GET", f"{name}/sites").request
        check = {"site": SITE, "check": {"url": site.url("/konto"), "until": "#konto"}}
        HTTP.patch(request.url, headers=request.headers, json=check).raise_for_status()
        site.pages["/konto"] = '<h1 id="konto">Konto</h1>'
        with PSP().use(name, browser) as context, context.new_page() as page:
            page.goto(site.url("/konto"))
        assert (health(name), site.requests.count("/konto")) == ("ok", 1)

        site.pages.clear()
        with pytest.warns(PSPWarning, match="has ended"), PSP().use(name, browser) as context:
            context.new_page().goto(site.url("/konto"))
        assert health(name) == "needs_login"

    def test_a_save_names_a_frame_whose_storage_it_leaves_out(
        self, browser: Browser, site: Pages, name: str, tmp_path: Path
    ) -> None:
        site.pages["/"] = f'<iframe src="{site.url("/rahmen", "zugang.localhost")}"></iframe>'
        site.pages["/"] += '<script>document.cookie = "sprache=de"</script>'
        site.pages["/rahmen"] = '<script>localStorage.wer = "hush"; fetch("/fertig")</script>'
        # Playwright's own switches would turn off the partitions that other tools' browsers have.
        options = ["--headless", "--no-sandbox", "--remote-debugging-pipe", "--remote-debugging-port=0"]
        with browser.browser_type.launch_persistent_context(
            tmp_path,
            executable_path=CHROMIUM,
            ignore_default_args=True,
            args=[*options, f"--user-data-dir={tmp_path}", "about:blank"],
        ) as context:
            context.new_page().goto(site.url("/"))
            until(lambda: "/fertig" in site.requests)
            port = (tmp_path / "DevToolsActivePort").read_text().split()[0]
            with pytest.warns(PSPWarning, match=r"a frame of http://zugang\.localhost:\d+ was not saved"):
                PSP().save(name, f"http://127.0.0.1:{port}")
        assert "hush" not in json.dumps(PSP().load(name))
