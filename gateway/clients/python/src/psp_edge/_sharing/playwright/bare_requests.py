"""Sends a call of a context without the credentials that it adds to each one. Playwright has no option for that."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from ..._tabs import done
from ..runtime import Runtime

Opener = Callable[..., Awaitable[Any]]
"""Opens a context with the user's options, such as a proxy, and with some of them changed."""
_Cookie = dict[str, Any]


def _key_of(cookie: _Cookie) -> tuple[str, str, str]:
    return cookie["name"], cookie["domain"], cookie["path"]


class BareRequests:
    """Each running call has a bare context. That lasts as long as the shared one, because it keeps the bodies."""

    def __init__(self, runtime: Runtime, context: Any, opener: Opener) -> None:
        self._runtime, self._context, self._opener = runtime, context, opener
        self._passwords: object = None
        self._idle: list[Any] = []
        self._opened: list[Any] = []
        self._is_closed = False

    def set_passwords(self, passwords: list[dict[str, str]]) -> None:
        """Only a server that asks for a password gets it."""
        asked = [{**it, "send": "unauthorized"} for it in passwords]
        self._passwords = asked if len(asked) > 1 else next(iter(asked), None)
        self._idle = []

    async def fetch(self, url: str, **options: Any) -> Any:
        """It sends and changes the cookies of the shared context."""
        idle, bounded = self._idle, self._runtime.bounded
        bare = idle.pop() if idle else await self._open()
        await bounded(bare.clear_cookies)
        await bounded(partial(bare.add_cookies, await bounded(self._context.cookies)))
        before = await bounded(bare.cookies)
        try:
            return await done(bare.request.fetch(url, **options))
        finally:
            await self._copy_changes(before, await bounded(bare.cookies))
            idle.append(bare)

    async def close(self) -> None:
        self._is_closed = True
        for bare in self._opened:
            with suppress(Exception):
                await self._runtime.bounded(bare.close)

    async def _open(self) -> Any:
        bare = await self._opener(extra_http_headers={}, http_credentials=self._passwords, record_har_path=None)
        self._opened.append(bare)
        if self._is_closed:
            await self.close()
        return bare

    async def _copy_changes(self, before: list[_Cookie], after: list[_Cookie]) -> None:
        kept = set(map(_key_of, after))
        removed = [{**it, "expires": 1} for it in before if _key_of(it) not in kept]
        changed = [it for it in after if it not in before]
        await self._runtime.bounded(partial(self._context.add_cookies, removed + changed))
