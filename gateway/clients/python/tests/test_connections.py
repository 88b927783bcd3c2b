"""Connections are kept between requests, and never shared by two threads or processes."""

import asyncio
import json
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from psp_edge import PSP, AsyncPSP


class Echo(BaseHTTPRequestHandler):
    """Responds to `status` with the client's port as the id, and the name as the version."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        name = self.path.split("@")[1].split("/")[0]
        body = json.dumps({"id": str(self.client_address[1]), "version": name + self.headers.get("Cookie", "")})
        self.send_response_only(200)
        self.send_header("Set-Cookie", "balancer=1; Path=/")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
        self.close_connection = name == "last"


@pytest.fixture
def settings() -> Iterator[Any]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield {"endpoint": f"http://127.0.0.1:{server.server_port}", "api_key": "key"}
        server.shutdown()


def test_clients_and_event_loops_use_one_connection_until_the_node_closes_it(settings: Any) -> None:
    port = PSP(**settings).status("a").id
    with ThreadPoolExecutor(1) as thread:
        for _ in range(2):
            assert thread.submit(asyncio.run, AsyncPSP(**settings).status("a")).result().id == port
    assert PSP(**settings).status("last").id == port
    assert PSP(**settings).status("a").id != port


def test_each_thread_gets_its_own_response_and_no_cookie(settings: Any) -> None:
    names = [f"n{number}" for number in range(100)]
    with ThreadPoolExecutor(4) as threads:
        found = list(threads.map(PSP(**settings).status, names))
    assert [it.version for it in found] == names
    assert len({it.id for it in found}) <= 4


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_leaves_the_connection_to_its_parent(settings: Any) -> None:
    psp = PSP(**settings)
    port = psp.status("a").id
    if (child := os.fork()) == 0:
        code = 1
        try:
            code = int(psp.status("a").id == port)
        finally:
            os._exit(code)
    assert os.waitpid(child, 0)[1] == 0
    assert psp.status("a").id == port
