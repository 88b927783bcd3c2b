"""Streams files to and from a hosted browser. A transfer may take any time, but not be silent for long."""

import os
import re
import stat
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

import httpx

from ._debug import USER_AGENT, log_request
from ._endpoints import origin_of
from ._errors import Answer, PSPError
from ._network import Connection
from ._sharing.client import Sharing
from ._transport import FAILURES

T = TypeVar("T")
FilePath = str | os.PathLike[str]

_MAX_UPLOAD_BYTES = 256 * 2**20
_CHUNK_BYTES = 256 * 1024
_MAX_DOWNLOAD_BYTES = 256 * 2**20
_MAX_JSON_BYTES = 2**20
_TOO_OLD = (
    "This cluster or its worker is too old for uploads: ask its operator to upgrade it. "
    "Playwright's `set_input_files` works without them."
)
_ADVICE = {"browser_not_found": "Only an open browser has files: `downloads()` lists its downloads."}


def _answer_of(response: httpx.Response) -> Answer:
    body = next(response.iter_bytes(_MAX_JSON_BYTES), b"")
    return Answer(origin_of(str(response.url)), response.status_code, response.headers, body)


def _chunks(file: BinaryIO, size: int) -> Iterator[bytes]:
    file.seek(0)
    while size > 0:
        chunk = file.read(min(size, _CHUNK_BYTES))
        if not chunk:
            raise OSError("it became shorter while it was sent")
        size -= len(chunk)
        yield chunk


class Transfer:
    """One upload or download. It tries each node once, until one responds."""

    def __init__(self, sharing: Sharing, browser_id: str) -> None:
        self._runtime = sharing.runtime
        self._cluster = sharing.cluster
        self._browser_id = browser_id
        self._connection: Connection | None = None
        self._is_cancelled = False

    async def upload(self, path: FilePath) -> str:
        """Returns the file's path in the browser."""
        try:
            return await self._on_thread(lambda: self._upload(Path(path)))
        except OSError as failure:
            raise PSPError(f"Cannot upload {os.fspath(path)!r}: {failure.strerror or failure}.") from None
        except PSPError as error:
            if error.code == "route_not_found" or "no such route" in str(error):
                raise PSPError(_TOO_OLD, code="route_not_found", status=error.status) from None
            raise

    async def download(self, download_id: str, target: FilePath) -> None:
        """Writes a download to `target`, which changes only when the file is complete."""
        if not isinstance(download_id, str) or not re.fullmatch(r"[\w-]+", download_id):
            raise PSPError("`download` needs an `id` from `downloads()`, and the path of the file to write.")
        try:
            await self._on_thread(lambda: self._download(download_id, Path(target)))
        except OSError as failure:
            raise PSPError(f"Cannot write the download to {os.fspath(target)!r} ({failure.strerror}).") from None

    async def _on_thread(self, work: Callable[[], T]) -> T:
        """Playwright's event loop keeps running meanwhile."""
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(work())
            except Exception as failure:
                future.set_exception(failure)

        threading.Thread(target=run, daemon=True).start()
        try:
            await self._runtime.wait(future)
        finally:
            self._is_cancelled = True
            if self._connection and not future.done():
                self._connection.abort()
        return future.result()

    def _upload(self, path: Path) -> str:
        state = path.stat()
        if not stat.S_ISREG(state.st_mode):
            raise OSError("it is not a file")
        if state.st_size > _MAX_UPLOAD_BYTES:
            raise OSError(f"it has {state.st_size} bytes, and the limit is 256 MiB")
        headers = {"Content-Type": "application/octet-stream", "Content-Length": str(state.st_size)}

        def read_path(response: httpx.Response) -> str:
            answer = _answer_of(response)
            remote = answer.members().get("path")
            if not isinstance(remote, str):
                raise answer.unexpected()
            return remote

        with path.open("rb") as file:

            def arguments() -> dict[str, Any]:
                return {"params": {"name": path.name}, "headers": headers, "content": _chunks(file, state.st_size)}

            return self._send("POST", "/uploads", read_path, arguments)

    def _download(self, download_id: str, target: Path) -> None:
        partial = target.parent / f".{uuid.uuid4()}.crdownload"

        def write(response: httpx.Response) -> None:
            with partial.open("wb") as file:
                for chunk in response.iter_bytes():
                    file.write(chunk)
                    if file.tell() > _MAX_DOWNLOAD_BYTES:
                        raise PSPError("The download exceeds 256 MiB.", code="browser_failed")

        target.parent.mkdir(parents=True, exist_ok=True)
        try:
            self._send("GET", f"/downloads/{download_id}", write)
            partial.replace(target)
        finally:
            with suppress(OSError):
                partial.unlink()

    def _send(
        self, method: str, below: str, read: Callable[[httpx.Response], T], more: Callable[[], dict[str, Any]] = dict
    ) -> T:
        """`more` returns further arguments for httpx, anew for each attempt."""
        *others, last = self._cluster.endpoints.order[: self._cluster.attempts]
        route = f"/api/v2/browsers/{self._browser_id}{below}"
        for node in others:
            try:
                return self._attempt(method, node + route, read, more())
            except PSPError as error:
                if error.code != "unreachable" or self._is_cancelled:
                    raise
        return self._attempt(method, last + route, read, more())

    def _attempt(self, method: str, url: str, read: Callable[[httpx.Response], T], arguments: dict[str, Any]) -> T:
        start = time.monotonic()
        connection = self._connection = Connection(origin_of(url), self._cluster.timeout)
        own_headers = {"Authorization": f"Bearer {self._cluster.key}", "User-Agent": USER_AGENT}
        arguments["headers"] = arguments.get("headers", {}) | own_headers
        try:
            with (
                connection.client() as http,
                http.stream(method, url, **arguments, extensions={"trace": connection.trace}) as response,
            ):
                log_request(method, url, Answer(origin_of(url), response.status_code, response.headers, b""), start)
                if response.is_success:
                    return read(response)
                raise _answer_of(response).refusal(
                    "", is_save_by_name=False, is_sharing=False, is_undeletion=False, advice_by_code=_ADVICE
                )
        except FAILURES as failure:
            raise connection.unreachable(failure) from None
