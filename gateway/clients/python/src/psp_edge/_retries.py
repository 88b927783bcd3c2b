"""Decides which node gets the next attempt of a request, when, and when to give up. It sends nothing itself."""

import hashlib
import os
import random
import re
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field

import httpx

from ._cache import LoginCache
from ._errors import Answer, PSPError
from ._leaders import Leaders

TIMEOUT = 70.0
"""In seconds. The server may take 65 s for a write."""
_FIRST_TIMEOUT = 15.0
"""A node gives up on a small request after 10 s. One that is silent for longer hangs, so another one is asked."""
_SMALL_BODY = 64 * 1024
_FIRST_BACKOFF = 0.25
_MAX_DOUBLINGS = 4
_MAX_RETRY_AFTER = 30
"""A longer `Retry-After` is left to the caller."""
_RETRIED = {408, 429, 500, 502, 503, 504, 507}
_MAYBE_APPLIED = {500, 502, 504}


@dataclass(frozen=True)
class Request:
    """A request for the session with a name."""

    method: str
    name: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    body: bytes | None = field(default=None, repr=False)
    id: str | None = None
    """Addresses the session in place of its name."""
    path: str = ""
    """A route of sharing below the session, such as `/lock`."""
    route: str = ""
    """Any other route below the session. A write to it is sent like a save."""
    idempotency_key: str | None = None
    """A key that stays the same over several calls of `send`, and is never left out."""
    api: str = ""
    """A route below `/api/v2` that is not of one session, such as `/sessions`. The name is then empty."""
    uses_cache: bool = False
    """Only for a load in Playwright's form, in which the cache can read when the cookies expire."""
    advice: dict[str, str] = field(default_factory=dict)
    """Replaces the usual advice for these error codes."""


def _parse_nodes(endpoint: str | Sequence[str]) -> list[httpx.URL]:
    joined = endpoint if isinstance(endpoint, str) else ",".join(endpoint)
    nodes = []
    for number, entry in enumerate(filter(None, map(str.strip, joined.split(","))), 1):
        try:
            url = httpx.URL(entry.removesuffix("/"))
        except httpx.InvalidURL:
            url = httpx.URL()
        has_more = url.userinfo or url.query or url.fragment or (url.port or 0) > 65535
        if url.scheme not in ("http", "https") or not url.host or has_more:
            # The entry is not shown, because it may hold a key.
            raise PSPError(
                f"Address {number} of PSP_ENDPOINT is invalid: write it as http://HOST:PORT or https://HOST."
            )
        nodes.append(url)
    if not nodes:
        raise PSPError("No endpoint: set PSP_ENDPOINT to the address of a node, such as http://127.0.0.1:7300.")
    return list(dict.fromkeys(nodes))


class Cluster:
    """The nodes of a cluster, and the key for them."""

    def __init__(
        self,
        *,
        endpoint: str | Sequence[str] | None,
        api_key: str | None,
        timeout: float,
        attempts: int | None,
        cache_bytes: int,
    ) -> None:
        self.nodes = _parse_nodes(os.environ.get("PSP_ENDPOINT", "") if endpoint is None else endpoint)
        self.key = (os.environ.get("PSP_API_KEY", "") if api_key is None else api_key).strip()
        if not re.fullmatch(r"[!-~]+", self.key):
            raise PSPError("The API key is missing, or has characters that no key has: set PSP_API_KEY.")
        self.identity = hashlib.sha256(" ".join([self.key, *sorted(map(str, self.nodes))]).encode()).hexdigest()
        """The same for all clients with these nodes and this key."""
        self.timeout = timeout
        if not 0 < timeout <= 86_400:
            raise PSPError(f"timeout is {timeout}: use more than 0 and at most 86400 seconds.")
        self.attempts = len(self.nodes) + 4 if attempts is None else attempts
        if self.attempts < 1:
            raise PSPError(f"attempts is {attempts}: use 1 or more.")
        self.preferred = 0
        """The node that answered last: the next request begins there."""
        self.leaders = Leaders(self.nodes)
        self.cache = LoginCache(cache_bytes)


def is_retried(error: PSPError) -> bool:
    """Whether another attempt can help. A wrong password is not repeated: a proxy may lock the account."""
    if error.code == "daily_limit" or error.status == 407 or (error.retry_after or 0) > _MAX_RETRY_AFTER:
        return False
    return error.code in ("unreachable", "body_incomplete") or error.status in _RETRIED


class Attempts:
    """The attempts of one request. Send to `url`, pass the result to `judge`, and repeat while it returns a wait."""

    def __init__(self, cluster: Cluster, request: Request) -> None:
        self._cluster = cluster
        self._request = request
        count, preferred = len(cluster.nodes), cluster.preferred
        self._order = [(preferred + place) % count for place in range(count)]
        # A known leader comes first, if another attempt can follow. It does not change the preferred node.
        leader = cluster.leaders.get(request.name) if cluster.attempts > 1 else None
        self._is_following = leader not in (None, preferred)
        self._order.sort(key=lambda index: index != leader)
        self._index = self._order[0]
        self._number = 1
        self._is_write = request.method != "GET"
        self._key = (request.idempotency_key or str(uuid.uuid4())) if self._is_write else None
        self._maybe_applied = False
        self._was_sent = False
        self._last_answered: PSPError | None = None
        self._load = cluster.cache.begin(request.name, request.id, request.query) if request.uses_cache else None

    @property
    def node(self) -> str:
        """The node of this attempt, for messages: without a path, which may hold a key."""
        url = self._cluster.nodes[self._index]
        return f"{url.scheme}://{url.netloc.decode()}"

    @property
    def url(self) -> str:
        """Where this attempt goes."""
        session = self._request.id or f"@{self._request.name}"
        below = self._request.path or self._request.route
        return f"{self._cluster.nodes[self._index]}/api/v2" + (self._request.api or f"/sessions/{session}{below}")

    @property
    def headers(self) -> dict[str, str]:
        """The headers of this attempt. An idempotency key makes a write safe to repeat."""
        headers = dict(self._request.headers)
        if self._load and self._load.entry:
            headers["If-None-Match"] = self._load.entry.answer.headers["etag"]
        if self._key:
            headers["Idempotency-Key"] = self._key
            if self._maybe_applied:
                headers["Prefer"] = ", ".join(filter(None, [headers.get("Prefer"), "handling=strict"]))
        return headers

    @property
    def timeout(self) -> float:
        """The seconds that this attempt may take."""
        cluster = self._cluster
        can_hurry = len(cluster.nodes) > 1 and cluster.attempts > 1 and len(self._request.body or b"") <= _SMALL_BODY
        return min(_FIRST_TIMEOUT, cluster.timeout) if can_hurry and self._number == 1 else cluster.timeout

    def judge(self, result: Answer | PSPError) -> Answer | float:
        """Returns a success, or the seconds until the next attempt. Raises an error that is final."""
        cache, load = self._cluster.cache, self._load
        if self._request.method == "DELETE" and not self._request.path:
            cache.forget(self._request.name)
        if isinstance(result, Answer) and (
            200 <= result.status < 300 or (result.status == 304 and load and load.entry)
        ):
            if not self._is_following:
                self._cluster.preferred = self._index
            if self._request.method == "PUT":
                self._cluster.leaders.learn(self._request.name, self._index, result.headers.get("psp-leader"))
            return (cache.finish(load, result) or 0.0) if load else result
        error = self._refusal(result) if isinstance(result, Answer) else result
        cache.note_refusal(self._request.name, error.status)
        if self._key and not self._request.idempotency_key and error.code == "too_many_requests":
            # The tenant may be at its limit of keys. A write can then go without one, unless it is a repetition.
            if not self._is_following:
                self._cluster.preferred = self._index
            if not self._maybe_applied:
                self._key = None
                return 0.0
        self._maybe_applied |= error.outcome_unknown or error.status in _MAYBE_APPLIED
        if error.status is not None:
            self._last_answered = error
        is_stranger = error.code == "unexpected_answer"
        # Unlike a node, a proxy also answers 503 after it has passed the request on.
        self._maybe_applied |= is_stranger and (error.status or 0) >= 500
        self._was_sent |= error.outcome_unknown or error.code != "unreachable"
        is_final = not is_retried(error) and not (self._is_following and is_stranger)
        if is_retried(error) or is_stranger:
            self._cluster.leaders.avoid(self._index)
        elif not self._is_following:
            self._cluster.preferred = self._index
        could_apply_twice = self._is_write and self._maybe_applied and not self._key
        if is_final or could_apply_twice or self._number >= self._cluster.attempts:
            # What a node said tells more than the silence of another one.
            raise self._summed_up(self._last_answered or error)
        count = len(self._cluster.nodes)
        repeats = self._number - count
        self._index = self._order[self._number % count]
        self._number += 1
        self._is_following = False
        if error.retry_after is not None:
            return float(error.retry_after)
        # A node that has not been asked yet is asked at once.
        return 0.0 if repeats < 0 else _FIRST_BACKOFF * 2.0 ** min(repeats, _MAX_DOUBLINGS) * random.uniform(0.5, 1)

    def _refusal(self, answer: Answer) -> PSPError:
        request = self._request
        is_save_by_name = request.method == "PUT" and not request.id and not request.path
        return answer.refusal(
            request.name,
            is_save_by_name=is_save_by_name,
            is_sharing=bool(request.path),
            is_undeletion=request.route == "/undelete",
            advice_by_code=request.advice,
        )

    def _summed_up(self, error: PSPError) -> PSPError:
        message, count = str(error), len(self._cluster.nodes)
        error.outcome_unknown = self._maybe_applied and self._is_write
        if self._number > 1:
            message += f" Tried {self._number} times on {min(self._number, count)} of {count} nodes."
        if error.outcome_unknown:
            message += " The write may have been applied: read the session to find out."
        elif not self._was_sent:
            message += " Nothing was sent."
        elif self._is_write and error.code == "unexpected_answer":
            message += " This request changed nothing."
        error.args = (message,)
        return error
