"""A session's lock: waited for in order, renewed while it is held, and re-entrant.

The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.
"""

import os
import socket
import threading
import time
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from .._errors import ADVICE, PSPError, SessionNotFoundError
from .._types import HeldLock, LockOptions
from .api import SessionApi
from .options import check_seconds
from .runtime import Queue

TTL = 30
WAIT = 600
_CALL_WAIT = 10
"""The wait of one call. It is below the time after which the transport takes a node for hanging."""
_RENEWALS_PER_TTL = 3
_RENEWAL_RETRY = 1
"""The pause after a failed renewal. After an outage, little of the lock's time may be left."""
_TRUSTED_SHARE = 0.8
"""The part of a lock's time that its holder can count on: the server's time began before the answer came."""


def lock_settings(options: LockOptions) -> dict[str, Any]:
    """The checked options, as the server and the engine name them. The engine's turns have a lifetime of their own."""
    if not isinstance(options, dict) or options.keys() - LockOptions.__optional_keys__:
        raise PSPError(f"`lock` is {options!r}: pass a dict with ttl_seconds, wait_seconds or holder.")
    ttl, wait = options.get("ttl_seconds", TTL), options.get("wait_seconds", WAIT)
    check_seconds("ttl_seconds", ttl, 1, 600)
    check_seconds("wait_seconds", wait)
    holder = options.get("holder") or f"{socket.gethostname()[:100]}:{os.getpid()}"
    return {"waitSeconds": wait, "holder": holder} | ({"ttlSeconds": ttl} if "ttl_seconds" in options else {})


class Lock:
    """It is held once. Inside the block of an `outer` lock, it borrows that one: the borrowers take turns."""

    def __init__(self, api: SessionApi, options: LockOptions, outer: "Lock | None") -> None:
        self._api, self._outer, self._settings = api, outer, {"ttlSeconds": TTL, **lock_settings(options)}
        self._ttl: float = self._settings["ttlSeconds"]
        self._has_deleted = False
        """Whether the holder has deleted the session, and has so ended the lock itself."""
        self._confirmed_at = 0.0
        """When the server last granted or renewed the lock."""
        self._borrowers = Queue(api.runtime)
        self._held: HeldLock | None = None

    @property
    def token(self) -> str | None:
        """The token, while the lock is held."""
        return self._held.token if self._held else None

    def note_deletion(self) -> None:
        self._has_deleted = True
        if self._outer:
            self._outer.note_deletion()

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[HeldLock]:
        async with self._take() as held:
            self._held = held
            try:
                yield held
            finally:
                self._held = None
                # The release waits for a borrower, which may be in the middle of a refresh.
                async with self._borrowers.turn():
                    pass

    @asynccontextmanager
    async def hold_throughout(self) -> AsyncIterator[HeldLock]:
        """Like `hold`, but raises `lock_lost` if the block may not have been alone for all of its time."""
        async with self.hold() as held:
            yield held
        if held.lost.is_set() and not self._has_deleted:
            message = f'Session "{self._api.name}": the lock ended before the work did. {ADVICE["lock_lost"]}'
            raise PSPError(message, code="lock_lost", status=409)

    @asynccontextmanager
    async def _take(self) -> AsyncIterator[HeldLock]:
        if outer := self._outer:
            async with outer._borrowers.turn():
                if outer._held:
                    yield outer._held
                    return
        token = await self._acquire()
        self._confirmed_at = time.monotonic()
        held, released = HeldLock(token, threading.Event()), threading.Event()
        try:
            # A thread, because the holder may block its own thread or event loop for longer than the lock lasts.
            threading.Thread(target=self._renew, args=(held, released), name="psp-lock", daemon=True).start()
            yield held
        finally:
            released.set()
            await self._release(held)

    async def _acquire(self) -> str:
        end = time.monotonic() + self._settings["waitSeconds"]
        ticket = str(uuid.uuid4())
        while True:
            start = time.monotonic()
            wait = min(_CALL_WAIT, self._api.cluster.timeout / 2, max(0, round(end - start, 3)))
            try:
                return await self._api.acquire(ticket, self._settings | {"waitSeconds": wait})
            except PSPError as error:
                if error.code not in ("locked", "lock_lost", "too_many_requests") or time.monotonic() >= end:
                    raise
                # An attempt whose answer was lost got a lock, and that one has ended.
                if error.code == "lock_lost":
                    ticket = str(uuid.uuid4())
            # A node with too many waiters answers at once.
            await self._api.runtime.sleep(min(start + 1, end) - time.monotonic())

    def _renew(self, held: HeldLock, released: threading.Event) -> None:
        pause = interval = self._ttl / _RENEWALS_PER_TTL
        while not held.lost.is_set() and not released.wait(pause):
            try:
                self._api.renew(held.token, self._ttl)
                self._confirmed_at = time.monotonic()
                pause = interval
            except PSPError as error:
                is_outage = error.status is None or error.status >= 500
                pause = min(interval, _RENEWAL_RETRY) if is_outage else interval
                # After any other error, the next renewal may still be in time.
                if error.code == "lock_lost" and not released.is_set():
                    held.lost.set()

    async def _release(self, held: HeldLock) -> None:
        has_run_out = time.monotonic() - self._confirmed_at > _TRUSTED_SHARE * self._ttl
        try:
            await self._api.release(held.token)
        except PSPError as error:
            if error.code == "lock_lost" or has_run_out:
                held.lost.set()
            elif not isinstance(error, SessionNotFoundError):
                self._api.warn(f"The lock could not be released. It ends within {self._ttl} s.")
