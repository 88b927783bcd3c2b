"""Bounds calls of synchronous Playwright, of which many have no timeout. It makes a task for each, which is cancelled.

Only the time in which its event loop runs counts: a route handler stands still while the user does other things.
"""

import asyncio
import sys
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

T = TypeVar("T")
_TICK = 0.25
"""Also the time that a call gets to clean up after the limit."""


class _Budget:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    async def spend(self, call: Coroutine[Any, Any, T]) -> T:
        loop, task, last = asyncio.get_running_loop(), asyncio.current_task(), time.monotonic()
        timer: asyncio.TimerHandle

        def tick() -> None:
            nonlocal timer, last
            self.seconds -= _TICK
            timer, last = loop.call_later(_TICK, tick), time.monotonic()
            if task and self.seconds <= 0:
                task.cancel()

        timer = loop.call_later(_TICK, tick)
        try:
            return await call
        finally:
            timer.cancel()
            self.seconds -= min(_TICK, time.monotonic() - last)


_budgets: dict[object, _Budget] = {}
"""By greenlet."""


class _TaskFactory:
    """Gives each task the limit of the greenlet that makes it."""

    def __init__(self, loop: Any) -> None:
        self.earlier = loop.get_task_factory()

    def __call__(self, loop: Any, call: Any, **options: Any) -> Any:
        if budget := _budgets.get(sys.modules["greenlet"].getcurrent()):
            call = budget.spend(call)
        return self.earlier(loop, call, **options) if self.earlier else asyncio.Task(call, loop=loop, **options)


@contextmanager
def limit(owner: object, seconds: float) -> Iterator[None]:
    """Raises TimeoutError if the calls of its block take longer. `owner` is any object of that Playwright."""
    loop = getattr(owner, "_loop", None)
    if loop is None or (caller := sys.modules["greenlet"].getcurrent()) in _budgets:
        yield
        return
    if not isinstance(loop.get_task_factory(), _TaskFactory):
        loop.set_task_factory(_TaskFactory(loop))
    budget = _budgets[caller] = _Budget(seconds)
    try:
        yield
    except asyncio.CancelledError:
        if budget.seconds > 0:
            raise
        raise TimeoutError from None
    finally:
        del _budgets[caller]
        if not _budgets and isinstance(factory := loop.get_task_factory(), _TaskFactory):
            loop.set_task_factory(factory.earlier)


async def within(work: Coroutine[Any, Any, T], seconds: float) -> T:
    """The same for the asynchronous API. `asyncio.wait_for` would wait without end for a cleanup that hangs, too."""
    budget = _Budget(seconds)
    try:
        return await asyncio.create_task(budget.spend(work))
    except asyncio.CancelledError:
        if budget.seconds > 0:
            raise
        raise TimeoutError from None
