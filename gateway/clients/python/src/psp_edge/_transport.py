"""Sends the attempts of a request over HTTP, synchronously or not.

Each attempt has a connection of its own, so a client needs no closing and is bound to no thread or event loop.
Redirects are not followed: the key goes to named nodes only.
"""

import asyncio
import ssl
import time
from typing import Any

import httpx

from ._errors import Answer, PSPError
from ._network import Connection
from ._retries import Attempts, Cluster, Request

MAX_ANSWER_BYTES = 256 * 1024 * 1024
"""A session has at most 50 MiB, and some forms are longer than the stored one."""
FAILURES = (httpx.HTTPError, asyncio.TimeoutError, ssl.SSLError)


class _Exchange:
    """One attempt: its arguments for httpx, and the answer as it arrives."""

    def __init__(self, cluster: Cluster, request: Request, attempts: Attempts) -> None:
        self._node = attempts.node
        self._connection = Connection(attempts.node, attempts.timeout)
        self._body = bytearray()
        self._end = time.monotonic() + attempts.timeout
        self.timeout = attempts.timeout
        self.arguments: dict[str, Any] = {
            "method": request.method,
            "url": attempts.url,
            "params": request.query,
            "headers": {**attempts.headers, "Authorization": f"Bearer {cluster.key}"},
            "content": request.body,
        }

    def receive(self, response: httpx.Response, chunk: bytes) -> None:
        self._body += chunk
        if len(self._body) > MAX_ANSWER_BYTES:
            raise Answer(self._node, response.status_code, response.headers, b"").unexpected()
        # httpx bounds each pause, but not their sum.
        if time.monotonic() > self._end:
            raise httpx.ReadTimeout("")

    def answer(self, response: httpx.Response) -> Answer:
        return Answer(self._node, response.status_code, response.headers, bytes(self._body))

    def run(self) -> Answer | PSPError:
        try:
            with (
                httpx.Client(**self._connection.settings) as http,
                http.stream(**self.arguments, extensions={"trace": self._connection.trace}) as response,
            ):
                for chunk in response.iter_bytes():
                    self.receive(response, chunk)
                return self.answer(response)
        except FAILURES as failure:
            return self._connection.unreachable(failure, len(self.arguments["content"] or b""))

    async def run_async(self) -> Answer | PSPError:
        async def exchange() -> Answer:
            async with (
                httpx.AsyncClient(**self._connection.settings) as http,
                http.stream(**self.arguments, extensions={"trace": self._connection.trace_async}) as response,
            ):
                async for chunk in response.aiter_bytes():
                    self.receive(response, chunk)
                return self.answer(response)

        try:
            return await asyncio.wait_for(exchange(), self.timeout)
        except FAILURES as failure:
            return self._connection.unreachable(failure, len(self.arguments["content"] or b""))


def send(cluster: Cluster, request: Request) -> Answer:
    """Returns the first success, or raises the first final error, or the last one when the attempts are used up."""
    attempts = Attempts(cluster, request)
    while True:
        verdict = attempts.judge(_Exchange(cluster, request, attempts).run())
        if isinstance(verdict, Answer):
            return verdict
        time.sleep(verdict)


async def send_async(cluster: Cluster, request: Request) -> Answer:
    """As `send`, without blocking the event loop."""
    attempts = Attempts(cluster, request)
    while True:
        verdict = attempts.judge(await _Exchange(cluster, request, attempts).run_async())
        if isinstance(verdict, Answer):
            return verdict
        await asyncio.sleep(verdict)
