"""Sends the attempts of a request over HTTP, synchronously or not.

The process keeps the connections, so a client needs no closing and is bound to no thread or event loop.
Redirects are not followed: the key goes to named nodes only.
"""

import asyncio
import contextvars
import ssl
import threading
import time
from concurrent import futures
from contextlib import suppress
from typing import Any

import httpx

from ._debug import USER_AGENT, log_request
from ._endpoints import origin_of
from ._errors import Answer, PSPError
from ._network import Connection
from ._retries import Attempt, Attempts, Cluster, Request

MAX_ANSWER_BYTES = 256 * 1024 * 1024
"""A session has at most 50 MiB, and some forms are longer than the stored one."""
FAILURES = (httpx.HTTPError, asyncio.TimeoutError, ssl.SSLError)
_THREAD_POLL = 0.02


class _Exchange:
    """One attempt: its arguments for httpx, and the answer as it arrives."""

    def __init__(self, cluster: Cluster, request: Request, attempt: Attempt) -> None:
        self.attempt = attempt
        self._node = origin_of(attempt.node)
        self.connection = Connection(self._node, attempt.timeout)
        self._body = bytearray()
        self._end = time.monotonic() + attempt.timeout
        self.timeout = attempt.timeout
        self.arguments: dict[str, Any] = {
            "method": request.method,
            "url": attempt.url,
            "params": request.query,
            "headers": {**attempt.headers, "Authorization": f"Bearer {cluster.key}", "User-Agent": USER_AGENT},
            "content": request.body,
        }

    def receive(self, response: httpx.Response, chunk: bytes) -> None:
        self.attempt.is_responding = True
        self._body += chunk
        if len(self._body) > MAX_ANSWER_BYTES:
            raise Answer(self._node, response.status_code, response.headers, b"").unexpected()
        # httpx bounds each pause, but not their sum.
        if time.monotonic() > self._end:
            raise httpx.ReadTimeout("")

    def answer(self, response: httpx.Response) -> Answer:
        answer = Answer(self._node, response.status_code, response.headers, bytes(self._body))
        log_request(self.arguments["method"], self.attempt.url, answer, self._end - self.timeout)
        return answer

    def fail(self, failure: Exception) -> PSPError:
        error = self.connection.unreachable(failure, len(self.arguments["content"] or b""))
        log_request(self.arguments["method"], self.attempt.url, error, self._end - self.timeout)
        return error

    def run(self) -> Answer | PSPError:
        try:
            with (
                self.connection.client() as http,
                http.stream(**self.arguments, extensions={"trace": self.connection.trace}) as response,
            ):
                for chunk in response.iter_bytes():
                    self.receive(response, chunk)
                return self.answer(response)
        except FAILURES as failure:
            return self.fail(failure)

    def _run_into(self, future: futures.Future[Answer | PSPError]) -> None:
        try:
            future.set_result(self.run())
        except Exception as failure:
            future.set_exception(failure)

    def _start_thread(self, future: futures.Future[Answer | PSPError]) -> bool:
        """Unlike that of an executor, the attempt's thread does not delay the end of the process."""
        with suppress(RuntimeError):
            threading.Thread(target=contextvars.copy_context().run, args=(self._run_into, future), daemon=True).start()
            return True
        return False

    def start(self, *, in_thread: bool) -> futures.Future[Answer | PSPError]:
        """Runs the attempt, on this thread if no other can start."""
        future = _running_future()
        if not (in_thread and self._start_thread(future)):
            self._run_into(future)
        return future

    async def start_async(self) -> asyncio.Future[Answer | PSPError]:
        """Runs the attempt on a thread. At the system's limit of threads, it waits for one."""
        future = _running_future()
        while not self._start_thread(future):
            # No thread can start while the interpreter shuts down.
            if not threading.main_thread().is_alive():
                self._run_into(future)
                break
            if time.monotonic() > self._end:
                text = "The system starts no more threads: send fewer requests at a time."
                future.set_result(PSPError(text, code="unreachable"))
                break
            await asyncio.sleep(_THREAD_POLL)
        return asyncio.wrap_future(future)


def _running_future() -> futures.Future[Answer | PSPError]:
    future: futures.Future[Answer | PSPError] = futures.Future()
    future.set_running_or_notify_cancel()
    return future


def send(cluster: Cluster, request: Request) -> Answer:
    """Returns the first success, or raises the first final error, or the last one when the attempts are used up."""
    attempts = Attempts(cluster, request)
    running: dict[futures.Future[Answer | PSPError], _Exchange] = {}
    try:
        while True:
            if attempt := attempts.next():
                exchange = _Exchange(cluster, request, attempt)
                running[exchange.start(in_thread=attempts.wait is not None)] = exchange
            if not running:
                time.sleep(attempts.wait or 0)
            elif done := futures.wait(running, attempts.wait, futures.FIRST_COMPLETED).done:
                ended = done.pop()
                if answer := attempts.judge(running.pop(ended).attempt, ended.result()):
                    return answer
    finally:
        for exchange in running.values():
            exchange.connection.abort()
        cluster.endpoints.probe()


async def send_async(cluster: Cluster, request: Request) -> Answer:
    """As `send`, without blocking the event loop. Attempts run on threads, whose connections outlive the loop."""
    attempts = Attempts(cluster, request)
    running: dict[asyncio.Future[Answer | PSPError], _Exchange] = {}
    try:
        while True:
            if attempt := attempts.next():
                exchange = _Exchange(cluster, request, attempt)
                running[await exchange.start_async()] = exchange
            if not running:
                await asyncio.sleep(attempts.wait or 0)
            elif done := (await asyncio.wait(running, timeout=attempts.wait, return_when=asyncio.FIRST_COMPLETED))[0]:
                ended = done.pop()
                if answer := attempts.judge(running.pop(ended).attempt, ended.result()):
                    return answer
    finally:
        for future, exchange in running.items():
            future.cancel()
            exchange.connection.abort()
        cluster.endpoints.probe()
