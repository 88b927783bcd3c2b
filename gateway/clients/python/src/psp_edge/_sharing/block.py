"""One call to the sidecar, and the calls that come back while it runs. `js/src/sidecar/blocks.ts` is the other half."""

import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from typing import Any

from .runtime import Runtime, Task
from .sidecar import Call, Sidecar, error_of, numbers, reworded

_USERS_CODE = ("run", "send", "body")
"""If the caller is waiting, it runs these itself: they get its context, its cancellation and its Ctrl-C."""


class Block:
    def __init__(
        self,
        sidecar: Sidecar,
        runtime: Runtime,
        handlers: Mapping[str, Task] = {},
        warn: Callable[[str], object] = lambda _warning: None,
    ) -> None:
        self.id = next(numbers)
        self.sidecar = sidecar
        self.lost = threading.Event()
        """Set when the block's lock has ended."""
        self._runtime, self._handlers, self._warn = runtime, handlers, warn
        self._spawn = runtime.spawner()
        self._handed: deque[Call] = deque()
        """The calls for the waiting caller."""
        self._warnings: deque[str] = deque()
        self._news = Future[None]()
        self._is_idle = self._is_working = self._has_steps = False
        self._originals: list[BaseException] = []
        self._interruption: BaseException | None = None
        self._warning_error: Exception | None = None

    async def run(self, method: str, **args: object) -> Any:
        """Returns the result of a method without work."""
        ended = self._begin(method, args)
        await self._wait(ended)
        return self._outcome(ended)

    @asynccontextmanager
    async def around(self, method: str, **args: object) -> AsyncIterator[dict[str, Any]]:
        """Its block is the method's work, and gets the arguments of that."""
        ended = self._begin(method, args)
        work = await self._wait(ended)
        if not work:
            self._outcome(ended)
            raise AssertionError("the engine ends only after the work, or with an error")
        self._is_working = True
        try:
            yield work.args
        except BaseException as error:
            self._fail(work, error)
        else:
            work.reply()
        self._is_working = False
        await self._wait(ended)
        self._outcome(ended)

    def _begin(self, method: str, args: dict[str, object]) -> Future[dict[str, Any]]:
        self._is_idle = True
        self.sidecar.targets[self.id] = self._receive
        ended = self.sidecar.call(method, block=self.id, **args)
        ended.add_done_callback(self._leave)
        return ended

    def _leave(self, _ended: object) -> None:
        del self.sidecar.targets[self.id]
        self._wake()

    def _outcome(self, ended: Future[dict[str, Any]]) -> Any:
        reply = ended.result()
        if self._interruption:
            raise self._interruption
        if error := reply.get("error"):
            raise self._originals[error["original"]] if "original" in error else error_of(error)
        if self._warning_error:
            raise self._warning_error
        return reply.get("result")

    async def _wait(self, ended: Future[dict[str, Any]]) -> Call | None:
        """Serves the sidecar until it ends, or returns its call of the work."""
        try:
            while True:
                news = self._news = Future()
                has_ended = ended.done()
                await self._pass_warnings()
                if has_ended:
                    return None
                if not self._handed:
                    self._is_idle = True
                    await self._runtime.wait(news)
                elif (call := self._handed.popleft()).method == "work":
                    return call
                else:
                    await self._serve(call, is_caller=True)
        except BaseException as error:
            # A page may be in the middle of a refresh. A second cancellation or Ctrl-C does not wait for that.
            if self._has_steps and not isinstance(error, GeneratorExit):
                with suppress(BaseException):
                    await self._runtime.wait(self.sidecar.call("interrupt", block=self.id))
            self.sidecar.notify("abandon", block=self.id)
            raise self._interruption or error from None
        finally:
            self._is_idle = False

    def _receive(self, call: Call) -> None:
        if call.method == "lost":
            self.lost.set()
        elif call.method == "warn":
            self._warnings.append(call.args["warning"])
            if self._is_working:
                self._spawn(self._pass_warnings)
        elif call.method == "work" or (call.method in _USERS_CODE and self._is_idle):
            self._is_idle = False
            self._handed.append(call)
        else:
            self._has_steps |= call.method == "step"
            self._spawn(lambda: self._serve(call))
            return
        self._wake()

    def _wake(self) -> None:
        with suppress(Exception):
            self._news.set_result(None)

    async def _serve(self, call: Call, *, is_caller: bool = False) -> None:
        try:
            if self._interruption and call.method in _USERS_CODE:
                raise self._interruption
            try:
                result = await self._handlers[call.method](**call.args)
            finally:
                # The next call may come at once.
                self._is_idle |= is_caller
            call.reply(result)
        except BaseException as error:
            self._fail(call, error)

    def _fail(self, call: Call, error: BaseException) -> None:
        # A cancellation or Ctrl-C goes on, whatever the engine makes of it.
        if not isinstance(error, Exception):
            self._interruption = error
        self._originals.append(error)
        call.fail(error, original=len(self._originals) - 1)

    async def _pass_warnings(self) -> None:
        while self._warnings:
            try:
                self._warn(reworded(self._warnings.popleft()))
            except Exception as error:
                # A warning that is turned into an error is raised after the save.
                self._warning_error = self._warning_error or error
