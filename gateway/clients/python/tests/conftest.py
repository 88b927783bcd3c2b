"""Scripted servers, and both clients behind one face so that each test runs with both."""

import asyncio
import json
import os
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, cast

import pytest

from psp_edge import PSP, AsyncPSP

KEY = "psp_secret"

# No test reads the developer's profiles.
os.environ.update(PSP_CLIENT_CONFIG=os.path.join(os.path.dirname(__file__), "no-profiles.toml"), PSP_PROFILE="")


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("rare") and not os.getenv("RARE"):
        pytest.skip("needs RARE=1")


@dataclass(frozen=True)
class Reply:
    status: int
    body: Any
    headers: dict[str, str] = field(default_factory=dict)
    delay: float = 0
    """The seconds before its head."""
    body_delay: float = 0


@dataclass(frozen=True)
class Seen:
    target: str
    headers: Message
    body: bytes
    at: float


class Node(ThreadingHTTPServer):
    """Gives its replies in turn, and then repeats the last. It can also "reset", "hang" or be "cut"."""

    def __init__(self, *replies: Reply | str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.replies = replies
        self.requests: list[Seen] = []
        self.stopped = threading.Event()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self) -> "Node":
        self.stopped.set()
        self.shutdown()
        self.server_close()
        return self


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        node = cast(Node, self.server)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        node.requests.append(Seen(f"{self.command} {self.path}", self.headers, body, time.monotonic()))
        reply = node.replies[min(len(node.requests), len(node.replies)) - 1]
        if reply == "hang":
            node.stopped.wait(60)
        elif reply == "cut":
            self.wfile.write(b'HTTP/1.1 200 OK\r\nETag: "1.1"\r\nContent-Length: 99\r\n\r\n{"cook')
        elif isinstance(reply, Reply):
            node.stopped.wait(reply.delay)
            self.send_response(reply.status)
            for name, value in reply.headers.items():
                self.send_header(name, value)
            self.end_headers()
            node.stopped.wait(reply.body_delay)
            self.wfile.write((reply.body if isinstance(reply.body, str) else json.dumps(reply.body)).encode())

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Awaited:
    """Runs each method of an `AsyncPSP` to its end, each in an event loop of its own."""

    def __init__(self, **options: Any) -> None:
        self._client = AsyncPSP(**options)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return lambda *args, **options: asyncio.run(getattr(self._client, name)(*args, **options))


MakeNode = Callable[..., Node]
MakeClient = Callable[..., PSP]


@pytest.fixture
def node() -> Iterator[MakeNode]:
    nodes: list[Node] = []

    def make(*replies: Reply | str) -> Node:
        nodes.append(Node(*replies))
        return nodes[-1]

    yield make
    for each in nodes:
        each.stop()


@pytest.fixture(params=[PSP, Awaited])
def client(request: pytest.FixtureRequest) -> MakeClient:
    def make(*nodes: Node, **options: Any) -> PSP:
        return cast(PSP, request.param(**{"endpoint": " , ".join(it.url for it in nodes), "api_key": KEY, **options}))

    return make
