"""Follows the server-sent events of a login, and resumes them on another node."""

import asyncio
import math
import random
import time
from collections.abc import AsyncGenerator, Generator, Iterator
from typing import Any

import httpx

from ._base import check_name
from ._catalog_types import WatchEvent
from ._debug import USER_AGENT
from ._endpoints import origin_of
from ._errors import Answer, PSPError
from ._history import VERSION
from ._network import Connection
from ._retries import Cluster, is_retried
from ._sharing.options import check_seconds
from ._transport import FAILURES, MAX_ANSWER_BYTES

_SILENCE = 45.0
"""A node sends a comment after 15 s of silence."""
_OPEN = 2.0
"""How long each of several nodes has to accept a watch, in the first round."""
_PATIENCE = 60.0
"""How long a watch that has begun tries the nodes after it has lost one."""
_PAUSE = 0.5
_EXPIRED_PAUSE = 2.0
"""A node refuses to watch an expired login. It is asked again until that is renewed, or removed after a day."""


class Watch:
    """The position of a watch, over all its connections."""

    def __init__(self, cluster: Cluster, name: str, *, since: str | None, health: bool, timeout: float | None) -> None:
        check_name(name)
        self._cluster = cluster
        self._name = name
        self._query = {"health": "true"} if health else {}
        if since is not None:
            if not (found := VERSION.fullmatch(since) if isinstance(since, str) else None):
                raise PSPError('`since` must be an etag, or a version, as "1.7".')
            self._query["from"] = "@".join(filter(None, found.groups()))
        if timeout is not None:
            check_seconds("timeout", timeout, least=1)
        self._end = math.inf if timeout is None else time.monotonic() + timeout
        self._last: dict[str, WatchEvent] = {}
        """Each new connection repeats the health and an expiry."""
        self._turn = 0
        self._failures = 0
        """The connections that have failed since the last event."""
        self._has_begun = False
        self._lost_at: float | None = None
        self._pause = 0.0

    def events(self) -> Generator[WatchEvent, None, None]:
        while self._left > 0:
            connection, request = self._begin()
            try:
                with httpx.Client(**connection.settings) as http, http.stream(**request) as response:
                    self._open(response)
                    for chunk in response.iter_bytes():
                        yield from self._receive(response, chunk)
                        if self._must_leave(response):
                            break
                    else:
                        yield from self._lose(self._ended(response))
            except FAILURES as failure:
                yield from self._lose(connection.unreachable(failure))
            time.sleep(min(self._pause, self._left))

    async def events_async(self) -> AsyncGenerator[WatchEvent, None]:
        while self._left > 0:
            connection, request = self._begin()
            last: list[WatchEvent] = []
            try:
                async with httpx.AsyncClient(**connection.settings) as http, http.stream(**request) as response:
                    self._open(response)
                    async for chunk in response.aiter_bytes():
                        for event in self._receive(response, chunk):
                            yield event
                        if self._must_leave(response):
                            break
                    else:
                        last = self._lose(self._ended(response))
            except FAILURES as failure:
                last = self._lose(connection.unreachable(failure))
            for event in last:
                yield event
            await asyncio.sleep(min(self._pause, self._left))

    @property
    def _left(self) -> float:
        return max(0, self._end - time.monotonic())

    def _begin(self) -> tuple[Connection, dict[str, Any]]:
        cluster = self._cluster
        order = cluster.endpoints.order
        node = order[self._turn % len(order)]
        hurries = max(1, self._failures) < len(order) < cluster.attempts
        self._node = origin_of(node)
        self._is_discovered = node not in cluster.endpoints.given
        self._silence = min(_SILENCE, cluster.timeout, self._left + 0.01)
        self._unread = bytearray()
        self._fields: dict[bytes, bytes] = {}
        self._pause = 0.0
        return Connection(self._node, min(_OPEN, self._silence) if hurries else self._silence), {
            "method": "GET",
            "url": f"{node}/api/v2/sessions/@{self._name}/events",
            "params": self._query,
            "headers": {"Authorization": f"Bearer {cluster.key}", "User-Agent": USER_AGENT} | cluster.endpoints.headers,
        }

    def _open(self, response: httpx.Response) -> None:
        self._cluster.endpoints.learn(response.headers.get("psp-endpoints"))
        # httpx reads this value again when the body begins.
        response.request.extensions["timeout"]["read"] = self._silence

    def _must_leave(self, response: httpx.Response) -> bool:
        """A connection's timeout is fixed, so one that could outlast the watch by a second gives way to a new one."""
        return _is_stream(response) and (not self._left or (self._silence > self._left + 1 and not self._unread))

    def _receive(self, response: httpx.Response, chunk: bytes) -> Iterator[WatchEvent]:
        self._unread += chunk
        if len(self._unread) > MAX_ANSWER_BYTES:
            raise self._answer(response, b"").unexpected()
        if not _is_stream(response) or b"\n" not in chunk:
            return
        *lines, self._unread = self._unread.split(b"\n")
        for line in lines:
            field, _, value = bytes(line).partition(b":")
            if field in (b"id", b"event", b"data"):
                self._fields[field] = value.strip()
            elif not line.strip() and (event := self._event(response)):
                yield from self._if_new(event)

    def _if_new(self, event: WatchEvent) -> list[WatchEvent]:
        topic = "health" if event.type == "health" else "login"
        earlier, self._last[topic] = self._last.get(topic), event
        return [] if event == earlier else [event]

    def _event(self, response: httpx.Response) -> WatchEvent | None:
        fields, self._fields = self._fields, {}
        self._has_begun, self._lost_at, self._failures = True, None, 0
        if position := fields.get(b"id", b"").decode(errors="replace"):
            self._query["from"] = position
        data = self._answer(response, fields.get(b"data", b"")).members()
        match fields.get(b"event"):
            case b"ended" if (code := str(data.get("code"))) != "auth_stale":
                raise PSPError(f'Session "{self._name}": the watch has ended ({code}): {data.get("error")}', code=code)
            case b"health":
                return WatchEvent("health", health=data.get("health", {}))
            case b"session.updated":
                return WatchEvent("updated", data.get("version"), f'"{position}"', data.get("resync", False))
            case b"session.expired":
                return WatchEvent("expired")
            case b"session.deleted":
                self._cluster.cache.forget(self._name)
                self._end = -math.inf
                return WatchEvent("deleted")
        return None

    def _answer(self, response: httpx.Response, body: bytes) -> Answer:
        return Answer(self._node, response.status_code, response.headers, body)

    def _ended(self, response: httpx.Response) -> PSPError:
        if _is_stream(response):
            return PSPError(f"{self._node} has ended the watch. Check that the cluster runs.", code="unreachable")
        answer = self._answer(response, bytes(self._unread))
        return answer.refusal(
            self._name, is_save_by_name=False, is_sharing=False, is_undeletion=False, advice_by_code={}
        )

    def _lose(self, error: PSPError) -> list[WatchEvent]:
        """Turns to the next node, returns the event that the error stands for, or raises the error."""
        self._cluster.cache.note_refusal(self._name, error.status)
        if self._has_begun and error.code == "session_not_found":
            self._end = -math.inf
            return [WatchEvent("deleted")]
        if error.code == "session_expired":
            self._has_begun, self._lost_at, self._pause = True, None, _EXPIRED_PAUSE
            self._query.setdefault("from", "0.0")
            return self._if_new(WatchEvent("expired"))
        was_connected = self._has_begun and self._lost_at is None
        self._turn += 1
        self._failures += 1
        self._lost_at = self._lost_at or time.monotonic()
        self._pause = max(_PAUSE * random.uniform(0.5, 1.5), error.retry_after or 0)
        waited = time.monotonic() - self._lost_at
        is_over = waited > _PATIENCE if self._has_begun else self._turn >= self._cluster.attempts
        is_excused = self._is_discovered and error.code == "unexpected_answer" and error.status != 407
        # A quiet end without a node would say that nothing has changed.
        if is_over or not (is_retried(error) or is_excused) or (not was_connected and self._left <= self._pause):
            raise error from None
        return []


def _is_stream(response: httpx.Response) -> bool:
    return response.is_success and "text/event-stream" in response.headers.get("content-type", "")
