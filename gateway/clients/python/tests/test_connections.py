"""Connections are kept between requests, and never shared by two threads or processes."""

import asyncio
import json
import os
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx
import pytest

from psp_edge import PSP, AsyncPSP


class Echo(BaseHTTPRequestHandler):
    """Responds to `status` with the client's port as the id, and the name as the version."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    released = threading.Event()

    def do_GET(self) -> None:
        name = self.path.split("@")[1].split("/")[0]
        body = json.dumps({"id": str(self.client_address[1]), "version": name + self.headers.get("Cookie", "")})
        self.send_response_only(200)
        self.send_header("Set-Cookie", "balancer=1; Path=/")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
        self.close_connection = name == "last"
        if name == "hangs":
            self.released.wait(30)

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        body = json.dumps({"id": str(self.client_address[1])})
        self.send_response_only(200)
        self.send_header("ETag", '"1.1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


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


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="only Linux has this timeout")
def test_a_kept_connection_that_takes_no_more_bytes_is_replaced(settings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psp_edge._network._CONNECT_TIMEOUT", 0.5)
    psp = PSP(**settings, timeout=20)
    port = psp.status("hangs").id
    began = time.monotonic()
    try:
        saved = psp.save("a", {"cookies": [], "origins": [], "padding": "x" * 20_000_000})
    finally:
        Echo.released.set()
    assert saved.id != port
    assert time.monotonic() - began < 10


def test_the_event_loop_waits_for_a_thread_instead_of_sending(settings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    start, send, senders = threading.Thread.start, httpx.Client.send, set()
    places: list[threading.Thread] = []

    def start_two_at_most(thread: threading.Thread) -> None:
        if threading.current_thread() is threading.main_thread():
            if sum(it.is_alive() for it in places) >= 2:
                raise RuntimeError("can't start new thread")
            places.append(thread)
        start(thread)

    def note_sender(*arguments: Any, **options: Any) -> httpx.Response:
        senders.add(threading.current_thread())
        return send(*arguments, **options)

    async def ask_all() -> list[Any]:
        return await asyncio.gather(*map(AsyncPSP(**settings).status, names))

    monkeypatch.setattr(threading.Thread, "start", start_two_at_most)
    monkeypatch.setattr(httpx.Client, "send", note_sender)
    names = [f"n{number}" for number in range(20)]
    assert [it.version for it in asyncio.run(ask_all())] == names
    assert threading.main_thread() not in senders
