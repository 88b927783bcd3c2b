"""Follows the refresh requests that an exclusive agent's browser sends by itself, as after a redirect.

Until the context has the answer, it has a spent token, which the user's `refresh` must not get.
"""

import time

from .._errors import PSPError
from .driver import UnsharedRequest
from .logins import Parts
from .reasons import redacted
from .states import host_of
from .tokens import Step, has_values, sent_tokens, spends_nothing

_TIMEOUT = 5.0
"""How long the browser may take to report a request, and a page to store its answer."""
_POLL = 0.1


class PassedRequests:
    def __init__(self, parts: Parts) -> None:
        self._api, self._copy, self._driver = parts.api, parts.copy, parts.driver
        self._last: dict[str, UnsharedRequest] = {}
        """The last request to each host."""
        self._expected_until = 0.0

    def expect(self) -> None:
        """Notes that a request passes. `add` follows, unless its document is gone."""
        self._expected_until = time.monotonic() + _TIMEOUT

    def add(self, request: UnsharedRequest) -> None:
        self._expected_until = 0.0
        if not spends_nothing(request.content):
            self._last[host_of(request.content.url)] = request

    async def settle(self, site: str | None) -> None:
        """Waits until the context has the answers for a site's group, or for all sites. Raises if one is missing."""
        while time.monotonic() < self._expected_until:
            await self._api.runtime.sleep(_POLL)
        for host, request in list(self._last.items()):
            if site and not any(map(self._copy.within(self._copy.group_of(site)), [host, request.page_host])):
                continue
            if not await self._await_answer(request):
                message = (
                    f'Session "{self._api.name}" was not refreshed: a page\'s request to '
                    f"{redacted(request.content.url)} has no stored answer, so the token may be spent. Log in again."
                )
                raise PSPError(message, code="refresh_interrupted")
            if self._last[host] is request:
                del self._last[host]

    async def _await_answer(self, request: UnsharedRequest) -> bool:
        """Returns False if the context may still have the token that the request has spent."""
        sent = await request.outcome()
        if sent == "not_sent" or (not isinstance(sent, str) and sent.status >= 400):
            return True
        tokens, end = sent_tokens(request.content), time.monotonic() + _TIMEOUT
        while True:
            state = await self._driver.read()
            step = None if isinstance(sent, str) else Step(request.content, sent, state)
            is_spent = step.replaces_stored if step else has_values(state, tokens)
            # A page that encrypts its token gets the whole time.
            if time.monotonic() > end or not (is_spent or (step and step.is_hidden_in(state))):
                return not is_spent
            await self._api.runtime.sleep(_POLL)
