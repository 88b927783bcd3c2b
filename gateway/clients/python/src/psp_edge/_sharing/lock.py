"""A session's lock: waited for in order, renewed while it is held, and re-entrant.

The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.
"""

import os
import socket
import threading
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from .._errors import ADVICE, PSPError, SessionNotFoundError
from .._types import HeldLock, LockOptions, State
from .api import SessionApi
from .driver import Capture
from .options import check_seconds
from .queue import Queue

TTL = 30
WAIT = 600
_CALL_WAIT = 10
"""The wait of one call. It is below the time after which the transport takes a node for hanging."""
_RENEWALS_PER_TTL = 3
_RENEWAL_RETRY = 1
"""The pause after a failed renewal. After an outage, little of the lock's time may be left."""
_TRUSTED_SHARE = 0.8
"""The part of a lock's time that its holder can count on: the server's time began before the answer came."""
HandOver = Callable[[str | None, Callable[[], Awaitable[State]]], Awaitable[State]]
"""Runs the user's `refresh` of a site inside exclusive work."""


class Lock:
    """One agent's lock. Inside the block of an `outer` lock, it borrows that one: the borrowers take turns."""

    def __init__(self, api: SessionApi, options: LockOptions, outer: "Lock | None") -> None:
        if not isinstance(options, dict) or options.keys() - LockOptions.__optional_keys__:
            raise PSPError(f"`lock` is {options!r}: pass a dict with ttl_seconds, wait_seconds or holder.")
        self._ttl = options.get("ttl_seconds", TTL)
        self._wait = options.get("wait_seconds", WAIT)
        self._holder = options.get("holder") or f"{socket.gethostname()[:100]}:{os.getpid()}"
        check_seconds("ttl_seconds", self._ttl, 1, 600)
        check_seconds("wait_seconds", self._wait)
        self._has_deleted = False
        """Whether the holder has deleted the session, and has so ended the lock itself."""
        self._api = api
        self._outer = outer
        self._lenders = [outer] if outer else []
        """The locks that it may borrow while they are held, the innermost first."""
        self._confirmed_at = 0.0
        """When the server last granted or renewed the lock."""
        self._takers = Queue(api.runtime)
        self._borrowers = Queue(api.runtime)
        self._notes: dict[str, Lock | None] = {}
        """The lock that has last noted each site, or None for a page. A lender and its borrowers have one dict."""
        self.on_save: Callable[[Capture | None], Awaitable[None]] | None = None
        """Called after the user's own save or rollback under this lock."""
        self.on_refresh: HandOver | None = None
        api.on_note = lambda site: self._notes.update({site: self})
        self._users = 0
        self._grant = AsyncExitStack()
        self._held: HeldLock | None = None

    @property
    def token(self) -> str | None:
        """The token, while the lock is held."""
        return self._held.token if self._held else None

    @property
    def noted_by_others(self) -> list[str]:
        """The sites whose last refresh a page, or a borrower of the same token, has begun."""
        return [site for site, lock in self._notes.items() if not lock or not self._is_within(lock)]

    @property
    def hand_over(self) -> HandOver | None:
        """The `on_refresh` of the exclusive work that this lock is in."""
        return self.on_refresh or (self._outer.hand_over if self._outer else None)

    def note_request(self, site: str) -> None:
        """From now on, the site's note stands for a page's request."""
        self._notes[site] = None

    async def note_save(self, captured: Capture | None) -> None:
        if self.on_save:
            await self.on_save(captured)
        if self._outer:
            await self._outer.note_save(captured)

    def _is_within(self, lock: "Lock") -> bool:
        return lock is self or (self._outer is not None and self._outer._is_within(lock))

    @property
    def _lender(self) -> "Lock | None":
        return next((it for it in self._lenders if it._held), None)

    def borrow_from(self, lender: "Lock") -> None:
        """Borrows another lock for as long as that one is held."""
        self._lenders = [lender, *(it for it in self._lenders if it._held)]

    def note_deletion(self) -> None:
        self._has_deleted = True
        if self._outer:
            self._outer.note_deletion()

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[HeldLock]:
        """Runs a block under the lock. The last block that ends releases it."""
        self._users += 1
        with self._api.runtime.locking():
            try:
                async with self._takers.turn():
                    held = self._held = self._held or await self._grant.enter_async_context(self._take())
                yield held
            finally:
                self._users -= 1
                if self._users == 0:
                    self._held = None
                    # The release waits for a borrower, which may be in the middle of a refresh.
                    async with self._grant.pop_all(), self._borrowers.turn():
                        pass
        # A synchronous route handler may have waited for this lock. This lets it finish.
        await self._api.runtime.sleep(0)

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
        token = None
        while token is None:
            if lender := self._lender:
                async with lender._borrowers.turn():
                    if lender._held:
                        self._notes = lender._notes
                        yield lender._held
                        return
            else:
                token = await self._acquire()
        self._confirmed_at = time.monotonic()
        self._notes = {}
        held, released = HeldLock(token, threading.Event()), threading.Event()
        try:
            # A thread, because the holder may block its own thread or event loop for longer than the lock lasts.
            threading.Thread(target=self._renew, args=(held, released), name="psp-lock", daemon=True).start()
            yield held
        finally:
            released.set()
            await self._release(held)

    async def _acquire(self) -> str | None:
        """Returns the token, or None once there is a lock to borrow."""
        end = time.monotonic() + self._wait
        ticket = str(uuid.uuid4())
        while True:
            start = time.monotonic()
            wait = min(_CALL_WAIT, self._api.cluster.timeout / 2, max(0, round(end - start, 3)))
            try:
                return await self._api.acquire(ticket, ttl=self._ttl, wait=wait, holder=self._holder)
            except PSPError as error:
                if error.code == "locked" and self._lender:
                    return None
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
