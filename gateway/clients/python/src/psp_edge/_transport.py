"""Sends the attempts of a request over HTTP, synchronously or not.

Each request has connections of its own, so a client needs no closing and is bound to no thread or event loop.
Redirects are not followed: the key goes to named nodes only.
"""

import asyncio
import functools
import ssl
import time
from typing import Any

import httpx

from ._errors import Answer, PSPError
from ._retries import Attempts, Cluster, Request

_CONNECT_TIMEOUT = 10.0
_MAX_ANSWER_BYTES = 256 * 1024 * 1024
"""A session has at most 50 MiB, and some forms are longer than the stored one."""
_FAILURES = (httpx.HTTPError, asyncio.TimeoutError)


@functools.cache
def _tls() -> ssl.SSLContext:
    # Reading the certificates takes longer than a request.
    return httpx.create_ssl_context()


class _Exchange:
    """One attempt: its arguments for httpx, and the answer as it arrives."""

    def __init__(self, cluster: Cluster, request: Request, attempts: Attempts) -> None:
        self._node = attempts.node
        self._body = bytearray()
        self._end = time.monotonic() + attempts.timeout
        self.timeout = attempts.timeout
        self.arguments: dict[str, Any] = {
            "method": request.method,
            "url": attempts.url,
            "params": request.query,
            "headers": {**attempts.headers, "Authorization": f"Bearer {cluster.key}"},
            "content": request.body,
            "timeout": httpx.Timeout(self.timeout, connect=min(_CONNECT_TIMEOUT, self.timeout)),
        }

    def receive(self, response: httpx.Response, chunk: bytes) -> None:
        self._body += chunk
        if len(self._body) > _MAX_ANSWER_BYTES:
            raise Answer(self._node, response.status_code, response.headers, b"").unexpected()
        # httpx bounds each pause, but not their sum.
        if time.monotonic() > self._end:
            raise httpx.ReadTimeout("")

    def answer(self, response: httpx.Response) -> Answer:
        return Answer(self._node, response.status_code, response.headers, bytes(self._body))

    def unreachable(self, failure: Exception) -> PSPError:
        is_unsent = isinstance(failure, httpx.ConnectError | httpx.ConnectTimeout)
        why = str(failure) if isinstance(failure, httpx.ConnectError) else type(failure).__name__
        message = f"No answer from {self._node} ({why}). Check PSP_ENDPOINT, and that the cluster runs."
        return PSPError(message, code="unreachable", outcome_unknown=not is_unsent)

    def run(self, http: httpx.Client) -> Answer | PSPError:
        try:
            with http.stream(**self.arguments) as response:
                for chunk in response.iter_bytes():
                    self.receive(response, chunk)
                return self.answer(response)
        except _FAILURES as failure:
            return self.unreachable(failure)

    async def run_async(self, http: httpx.AsyncClient) -> Answer | PSPError:
        async def exchange() -> Answer:
            async with http.stream(**self.arguments) as response:
                async for chunk in response.aiter_bytes():
                    self.receive(response, chunk)
                return self.answer(response)

        try:
            return await asyncio.wait_for(exchange(), self.timeout)
        except _FAILURES as failure:
            return self.unreachable(failure)


# A proxy that the environment names would see the key of a request without TLS.
_NO_PLAIN_PROXY = {"http://": None}


def send(cluster: Cluster, request: Request) -> Answer:
    """Returns the first success, or raises the first final error, or the last one when the attempts are used up."""
    attempts = Attempts(cluster, request)
    with httpx.Client(verify=_tls(), mounts=_NO_PLAIN_PROXY) as http:
        while True:
            verdict = attempts.judge(_Exchange(cluster, request, attempts).run(http))
            if isinstance(verdict, Answer):
                return verdict
            time.sleep(verdict)


async def send_async(cluster: Cluster, request: Request) -> Answer:
    """As `send`, without blocking the event loop."""
    attempts = Attempts(cluster, request)
    async with httpx.AsyncClient(verify=_tls(), mounts=_NO_PLAIN_PROXY) as http:
        while True:
            verdict = attempts.judge(await _Exchange(cluster, request, attempts).run_async(http))
            if isinstance(verdict, Answer):
                return verdict
            await asyncio.sleep(verdict)
