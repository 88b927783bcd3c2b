"""Lets tasks, greenlets or threads take turns, in the order in which they come."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from .runtime import POLL, Runtime


class Queue:
    """A mutex. It is not re-entrant."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._tickets: list[object] = []

    @property
    def length(self) -> int:
        """The tasks that run or wait."""
        return len(self._tickets)

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        ticket = object()
        self._tickets.append(ticket)
        try:
            while self._tickets[0] is not ticket:
                await self._runtime.sleep(POLL)
            yield
        finally:
            self._tickets.remove(ticket)
