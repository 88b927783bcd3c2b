"""Learns the pattern that another agent stores for a site during this one's work. An idle agent asks nothing."""

import math
import time

from .._errors import PSPError
from .api import Sites
from .logins import Parts
from .queue import Queue
from .tokens import has_refresh_token

_MAX_AGE = 1.0
"""How old the server's answer may be for a GET, which is seldom a refresh. Other methods get a new one."""
_ASK_TIMEOUT = 5.0
"""Pages go on without the server: after this time, and then for `_RETRY`."""
_RETRY = 30.0


class LatePatterns:
    def __init__(self, parts: Parts) -> None:
        self._api, self._copy, self._settings = parts.api, parts.copy, parts.settings
        self._queue = Queue(parts.api.runtime)
        self._sites = Sites({})
        """Apart from the working copy, which only the agent's queue may change."""
        self._known_until = -math.inf
        """Requests from before this time need no new answer."""

    @property
    def patterns(self) -> list[str]:
        return [pattern for site in self._sites.names for pattern in self._sites.status(site).refresh]

    @property
    def is_expected(self) -> bool:
        """Whether a site has a refresh token, but no pattern yet."""
        lacking = filter(self._lacks_pattern, self._copy.sites.names)
        return any(has_refresh_token(self._copy.part(self._copy.baseline, site)) for site in lacking)

    async def learn(self, method: str, hosts: list[str]) -> None:
        """Requests that wait together share one call."""
        if not any(self._lacks_pattern(self._copy.site_of(host)) for host in hosts):
            return
        needed = time.monotonic() - (_MAX_AGE if method == "GET" else 0)
        async with self._queue.turn():
            await self._ask(needed)
            # A synchronous handler stands still while the user does other things.
            await self._ask(time.monotonic() - _MAX_AGE)

    async def close(self) -> None:
        """Waits for the calls that have begun. No other one begins."""
        async with self._queue.turn():
            self._known_until = math.inf

    async def _ask(self, needed: float) -> None:
        if self._known_until > needed:
            return
        self._known_until = time.monotonic()
        try:
            self._sites = await self._api.runtime.bounded(self._api.inspect, _ASK_TIMEOUT)
        except PSPError:
            self._known_until = time.monotonic() + _RETRY

    def _lacks_pattern(self, site: str) -> bool:
        has_pattern = any(it.refresh for sites in (self._copy.sites, self._sites) for it in sites.members(site))
        return not self._settings.is_exclusive and not has_pattern and self._copy.has(site)
