"""Runs the protocol's coroutines for both clients. For the synchronous one they block, and never suspend.

Synchronous Playwright runs each route handler in a greenlet, and only while the thread is in one of its calls. So
inside `use`, each wait of the package is such a call, and the user's calls do not return while a handler has a lock.
"""

import asyncio
import inspect
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext
from typing import Any, Protocol, TypeVar

from .._attach import Step, browser_failed, drive, run, run_async
from .._errors import Answer, PSPError
from .._limits import TaskFactory, limit, within
from .._retries import Cluster, Request
from .._tabs import done
from .._transport import send, send_async

T = TypeVar("T")
Task = Callable[..., Coroutine[Any, Any, Any]]
POLL = 0.01
_CALL_TIMEOUT = 30.0


class Runtime(Protocol):
    """All that differs between the two clients."""

    async def send(self, cluster: Cluster, request: Request) -> Answer: ...

    async def sleep(self, seconds: float) -> None: ...

    async def step(self, context: object, step: Step[T], timeout: float) -> T:
        """Reads or writes a context."""

    async def bounded(self, call: Callable[[], Any], timeout: float = _CALL_TIMEOUT) -> Any:
        """Makes a call of either API that has no timeout of its own."""

    async def call(self, callback: Callable[..., Any], *arguments: object) -> Any:
        """Runs a callback of the user."""

    def expose(self, task: Task) -> Callable[..., Any]:
        """A function that Playwright or the user can call."""

    def spawn(self, task: Task) -> None:
        """Begins a task that raises nothing, and that ends with its page."""

    def using(self, browser: Any) -> AbstractContextManager[None]:
        """Surrounds a `use`."""

    def locking(self) -> AbstractContextManager[None]:
        """Surrounds the time in which the caller waits for a lock or has it."""


class AsyncRuntime:
    """For `AsyncPSP`."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    async def send(self, cluster: Cluster, request: Request) -> Answer:
        return await send_async(cluster, request)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def step(self, context: object, step: Step[T], timeout: float) -> T:
        return await run_async(context, step, timeout)

    async def bounded(self, call: Callable[[], Any], timeout: float = _CALL_TIMEOUT) -> Any:
        try:
            return await within(done(call()), timeout)
        except TimeoutError as failure:
            raise browser_failed(failure) from None

    async def call(self, callback: Callable[..., Any], *arguments: object) -> Any:
        result = callback(*arguments)
        # An `async def` that lacks its `await` returns a coroutine, which would count as true.
        while inspect.isawaitable(result):
            result = await result
        return result

    def expose(self, task: Task) -> Callable[..., Any]:
        return task

    def spawn(self, task: Task) -> None:
        running = asyncio.create_task(task())
        self._tasks.add(running)
        running.add_done_callback(self._tasks.discard)

    def using(self, browser: Any) -> AbstractContextManager[None]:
        if hasattr(browser, "_sync"):
            raise PSPError("This browser is of Playwright's sync API: use PSP.")
        return nullcontext()

    def locking(self) -> AbstractContextManager[None]:
        return nullcontext()


class _Thread(threading.local):
    def __init__(self) -> None:
        self.browsers: list[Any] = []
        """The browser of each open `use`. They have one event loop."""
        self.lockers: list[object] = []
        """The greenlets that wait for a lock or have it."""
        self.task_factory: Any = None
        """What the loop had before the first `use`."""


_thread = _Thread()


def _current_greenlet() -> object:
    """None for the thread's own greenlet, also before Playwright has imported the module."""
    current = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    return current if current is not None and current.parent is not None else None


async def _outlast_locks(call: Coroutine[Any, Any, T]) -> T:
    """Otherwise a refresh would stand still, and stop all other agents, for as long as the user does other things."""
    waits = True
    try:
        return await call
    except (asyncio.CancelledError, GeneratorExit, KeyboardInterrupt):
        waits = False
        raise
    finally:
        while waits and _thread.lockers:  # noqa: ASYNC110 (the list also serves threads without a loop)
            await asyncio.sleep(POLL)


class _DelayedCalls(TaskFactory):
    """Playwright makes a task for each call. If the user has a lock, a handler may be waiting for that one."""

    def __init__(self, loop: Any) -> None:
        super().__init__(loop)
        self._user = _current_greenlet()

    def wrap(self, call: Any) -> Any:
        # The wait for a handler's lock does not count towards the call's limit.
        call = super().wrap(call)
        return _outlast_locks(call) if _current_greenlet() is self._user and self._user not in _thread.lockers else call


class SyncRuntime:
    """For `PSP`. Playwright has no public way to wait without a page, so this uses its `_sync` and `_loop`."""

    async def send(self, cluster: Cluster, request: Request) -> Answer:
        if not _thread.browsers:
            return send(cluster, request)
        answer: Answer = _thread.browsers[-1]._sync(send_async(cluster, request))
        return answer

    async def sleep(self, seconds: float) -> None:
        if _thread.browsers:
            _thread.browsers[-1]._sync(asyncio.sleep(seconds))
        else:
            time.sleep(max(0, seconds))  # noqa: ASYNC251 (this runtime blocks)

    async def step(self, context: object, step: Step[T], timeout: float) -> T:
        return run(context, step, timeout)

    async def bounded(self, call: Callable[[], Any], timeout: float = _CALL_TIMEOUT) -> Any:
        try:
            with limit(next(iter(_thread.browsers), None), timeout):
                return await done(call())
        except TimeoutError as failure:
            raise browser_failed(failure) from None

    async def call(self, callback: Callable[..., Any], *arguments: object) -> Any:
        result = callback(*arguments)
        if inspect.iscoroutine(result):
            result.close()
            raise PSPError("A callback is asynchronous: pass a plain function, or use AsyncPSP.")
        return result

    def expose(self, task: Task) -> Callable[..., Any]:
        return lambda *arguments, **options: drive(task(*arguments, **options))

    def spawn(self, task: Task) -> None:
        # A greenlet returns to the one that has made it, which must be the loop's.
        if _thread.browsers:
            _thread.browsers[-1]._loop.call_soon(lambda: sys.modules["greenlet"].greenlet(self.expose(task)).switch())

    @contextmanager
    def using(self, browser: Any) -> Iterator[None]:
        if not hasattr(browser, "_sync"):
            raise PSPError("This browser is not of Playwright's sync API: use AsyncPSP.")
        if not _thread.browsers:
            _thread.task_factory = browser._loop.get_task_factory()
            browser._loop.set_task_factory(_DelayedCalls(browser._loop))
        _thread.browsers.append(browser)
        try:
            yield
        finally:
            _thread.browsers.remove(browser)
            if not _thread.browsers:
                browser._loop.set_task_factory(_thread.task_factory)

    @contextmanager
    def locking(self) -> Iterator[None]:
        lockers, locker = _thread.lockers, _current_greenlet()
        lockers.append(locker)
        try:
            yield
        finally:
            lockers.remove(locker)


class Blocking(AbstractContextManager[T, None]):
    """Makes a context manager of `SyncRuntime` fit for `with`."""

    def __init__(self, manager: AbstractAsyncContextManager[T]) -> None:
        self._manager = manager

    def __enter__(self) -> T:
        return drive(self._manager.__aenter__())

    def __exit__(self, *failure: Any) -> None:
        drive(self._manager.__aexit__(*failure))
