"""The child process that runs the engine. `js/src/sidecar/pipe.ts` describes the messages.

Two threads serve its pipes, so it works whatever the user's thread or event loop does.
"""

import atexit
import io
import itertools
import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from queue import SimpleQueue
from typing import Any, cast

from .. import _node
from .._base import encode
from .._errors import NotLoggedInError, PSPError, SessionNotFoundError, VersionMismatchError

_EXIT_TIMEOUT = 3
_CLASSES = {kind.__name__: kind for kind in (NotLoggedInError, SessionNotFoundError, VersionMismatchError)}
_FIELDS = ("code", "status", "requestId", "retryAfter", "outcomeUnknown", "sites")
_OPTIONS = re.compile(r"(?<=`)(waitForLogin|waitSeconds|ttlSeconds|serviceWorkers|storageState|cookieJar|isVisible)\b")
numbers = itertools.count(1)
"""For calls, targets and clients."""


def snake_case(name: str) -> str:
    return re.sub("[A-Z]", lambda capital: f"_{capital[0].lower()}", name)


def reworded(message: str) -> str:
    """A message of the engine, with Python's names of the options."""
    return _OPTIONS.sub(lambda option: snake_case(option[0]), message)


def error_of(wire: dict[str, Any]) -> PSPError:
    fields = {snake_case(name): wire[name] for name in _FIELDS if name in wire}
    return _CLASSES.get(wire["name"], PSPError)(reworded(wire["message"]), **fields)


def present(**members: object) -> dict[str, Any]:
    """The members that are not None: the engine takes no `null` for a missing one."""
    return {name: value for name, value in members.items() if value is not None}


@dataclass(frozen=True, repr=False)
class Call:
    """A call from the sidecar. Without an id, it wants no reply."""

    sidecar: "Sidecar"
    id: int | None
    method: str
    args: dict[str, Any]

    def reply(self, result: object = None) -> None:
        if self.id is not None:
            self.sidecar.write(present(id=self.id, result=result))

    def fail(self, error: BaseException, **more: object) -> None:
        fields = {name: getattr(error, snake_case(name)) for name in _FIELDS} if isinstance(error, PSPError) else {}
        wire = present(name=type(error).__name__, message=str(error), **fields, **more)
        if self.id is not None:
            self.sidecar.write({"id": self.id, "error": wire})


class Sidecar:
    def __init__(self, node: str, https: Callable[[Call], None]) -> None:
        self.targets: dict[int, Callable[[Call], None]] = {0: https}
        """Each takes its calls on the reading thread, and must not block."""
        self.failure: dict[str, Any] | None = None
        """Set once the process has ended."""
        self._replies: dict[int, Future[dict[str, Any]]] = {}
        self._lines: SimpleQueue[bytes] = SimpleQueue()
        self._lock = threading.Lock()
        # The terminal's Ctrl-C must not reach it: it still has to save, and to release locks.
        apart: dict[str, Any] = {"start_new_session": True}
        if sys.platform == "win32":
            apart = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW}
        command, env = [node, _node.bundle("_engine.cjs")], _node.environment()
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0, env=env, **apart)
        self._stdin, self._stdout = cast(io.FileIO, self.process.stdin), cast(io.FileIO, self.process.stdout)
        for task in (self._read, self._write):
            threading.Thread(target=task, name="psp-edge engine", daemon=True).start()

    def call(self, method: str, **args: object) -> Future[dict[str, Any]]:
        """The future gets the reply, which has `result` or `error`."""
        id, reply = next(numbers), Future[dict[str, Any]]()
        with self._lock:
            if self.failure:
                reply.set_result({"error": self.failure})
            else:
                self.write({"id": id, "method": method, "args": present(**args)})
                self._replies[id] = reply
        return reply

    def notify(self, method: str, **args: object) -> None:
        """It takes no lock, so a finalizer may call it."""
        self.write({"method": method, "args": present(**args)})

    def write(self, message: dict[str, Any]) -> None:
        if not self.failure:
            self._lines.put(encode(message) + b"\n")

    def close_pipes(self) -> None:
        self._stdin.close()
        self._stdout.close()

    def _write(self) -> None:
        with suppress(OSError, ValueError):
            while line := memoryview(self._lines.get()):
                while line:
                    line = line[self._stdin.write(line) :]

    def _read(self) -> None:
        try:
            with suppress(OSError, ValueError):
                for line in io.BufferedReader(self._stdout):
                    self._dispatch(json.loads(line))
        finally:
            self._lines.put(b"")
            self.close_pipes()
            message = f"The sharing engine, a child process, has ended with status {self.process.wait()}."
            message += " Changes since its last save are not stored. The next `use` starts it again."
            with self._lock:
                self.failure = {"name": "PSPError", "message": message, "code": "engine_failed"}
            while self._replies:
                self._replies.popitem()[1].set_result({"error": self.failure})

    def _dispatch(self, message: dict[str, Any]) -> None:
        if "method" not in message:
            with self._lock:
                reply = self._replies.pop(message["id"])
            return reply.set_result(message)
        call = Call(self, message.get("id"), message["method"], message["args"])
        try:
            self.targets[message["target"]](call)
        except Exception:
            call.fail(PSPError("The work has ended, or its Playwright has stopped.", code="browser_failed"))


_running: Sidecar | None = None
_starting = threading.Lock()


def started(browser: Any, https: Callable[[Call], None]) -> Sidecar:
    """The sidecar of this process. It runs on the Node.js of the browser's Playwright, which may be a fork."""
    global _running
    with _starting:
        if not _running or _running.process.poll() is not None:
            try:
                package = type(browser._impl_obj).__module__.partition(".")[0]
                node, _playwright = _node.driver(package)
                _running = Sidecar(node, https)
            except (OSError, ImportError, AttributeError) as failure:
                advice = "Run `pip install -U playwright`, or set PLAYWRIGHT_NODEJS_PATH."
                message = f"`use` cannot start the Node.js of Playwright ({failure}). {advice}"
                raise PSPError(message, code="playwright_missing") from None
        return _running


@atexit.register
def _stop() -> None:
    if _running:
        _running.notify("end")
        with suppress(subprocess.TimeoutExpired):
            _running.process.wait(_EXIT_TIMEOUT)


def _leave_to_parent() -> None:
    """A forked child starts its own. Its copy of the pipe would keep the parent's alive."""
    global _running, _starting
    if _running:
        _running.close_pipes()
        _running.process.returncode = 0
        _running.failure = {"name": "PSPError", "message": "This `use` belongs to the parent process."}
    _running, _starting = None, threading.Lock()


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_leave_to_parent)
