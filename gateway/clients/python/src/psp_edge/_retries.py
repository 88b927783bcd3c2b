"""Decides which node gets the next attempt of a request, when, and when to give up. It sends nothing itself.

If an attempt is silent, the next one begins beside it. An idempotency key makes that safe for a write.
"""

import hashlib
import math
import os
import random
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ._access import read_access
from ._cache import LoginCache
from ._endpoints import Endpoints, base_of
from ._errors import Answer, PSPError
from ._key_expiry import KeyExpiry
from ._leaders import Leaders

TIMEOUT = 70.0
"""In seconds. The server may take 65 s for a write."""
_FIRST_TIMEOUT = 15.0
"""A node gives up on a small request after 10 s. One that is silent for longer hangs."""
_SMALL_BODY = 64 * 1024
_RACE_DELAY = 1.0
"""The silence after which another node is tried."""
_UPLOAD_RATE = 125_000
"""A body gets the time that it takes at 1 Mbit/s on top, so that two uploads do not compete."""
_OUTAGE_PATIENCE = 30.0
"""How long a request is retried once a node has reported an outage: twice the time of a region's failover."""
_FIRST_BACKOFF = 0.25
_MAX_DOUBLINGS = 4
_MAX_RETRY_AFTER = 30
"""A longer `Retry-After` is left to the caller."""
_RETRIED = {408, 429, 500, 502, 503, 504, 507}
_MAYBE_APPLIED = {500, 502, 504}
_BROWSER_WAIT = 120.0
"""How long a gateway waits for a hosted browser."""
_SITE_WAIT = 150.0
"""A request to a site takes up to two minutes, after up to 30 s for a browser."""
_BROWSER_REFUSALS = {"no_worker", "browser_failed", "browser_limit", "site_failed"}
"""The cluster has already waited or tried, and each further start would be billed."""
_NO_OUTAGE = {"unexpected_answer", "upgrading", "overloaded"}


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
    fails_fast: bool = False
    """Does not wait for the end of an outage."""
    waits_for_browser: bool = False
    """The node is silent while a hosted browser starts or works."""
    reaches_site: bool = False
    """A hosted browser sends it on to a site. It is retried only if it cannot have got that far."""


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
        discovery: bool | None,
        on_warning: Callable[[str], object],
    ) -> None:
        if discovery is None:
            discovery = os.environ.get("PSP_NO_DISCOVERY", "").lower() in ("", "0", "n", "no", "f", "false", "off")
        if not isinstance(discovery, bool):
            raise PSPError(f"discovery is {discovery!r}: use True or False.")
        nodes, self.key = read_access(endpoint, api_key)
        self.endpoints = Endpoints(nodes, discovers=discovery)
        self.discovers, self.cache_bytes = discovery, cache_bytes
        self.identity = hashlib.sha256(" ".join([self.key, *sorted(self.endpoints.given)]).encode()).hexdigest()
        """The same for all clients with these nodes and this key."""
        self.timeout = timeout
        if not 0 < timeout <= 86_400:
            raise PSPError(f"timeout is {timeout}: use more than 0 and at most 86400 seconds.")
        self._attempts = attempts
        self.is_patient = attempts is None
        """Whether an outage allows more than `attempts`."""
        if self.attempts < 1:
            raise PSPError(f"attempts is {attempts}: use 1 or more.")
        self.leaders = Leaders()
        self.key_expiry = KeyExpiry(self.identity, on_warning)
        self.cache = LoginCache(cache_bytes)

    @property
    def attempts(self) -> int:
        """How often a request is sent at most."""
        return len(self.endpoints.order) + 4 if self._attempts is None else self._attempts


def is_retried(error: PSPError) -> bool:
    """Whether another attempt can help. A wrong password is not repeated: a proxy may lock the account."""
    if error.code == "daily_limit" or error.status == 407 or (error.retry_after or 0) > _MAX_RETRY_AFTER:
        return False
    if error.code in _BROWSER_REFUSALS:
        return False
    return error.code in ("unreachable", "body_incomplete") or error.status in _RETRIED


def _is_before_site(error: PSPError) -> bool:
    """Whether an error shows that no site has received the request. A proxy's 503 does not."""
    if error.code == "unreachable":
        return not error.outcome_unknown
    return error.status == 429 or (error.status == 503 and error.code != "unexpected_answer")


@dataclass(eq=False, repr=False)
class Attempt:
    """One try at one node."""

    node: str
    url: str
    headers: dict[str, str]
    timeout: float
    is_repeat: bool
    """Another attempt may have been applied, or may still arrive."""
    is_following: bool
    """It goes to the session's leader, which does not become the preferred node."""
    is_responding: bool = False
    """The sender sets it when the response has begun."""


class Attempts:
    """The attempts of one request. Send what `next` returns, `wait` for a result, and pass that to `judge`."""

    def __init__(self, cluster: Cluster, request: Request) -> None:
        self._cluster = cluster
        self._request = request
        # A known leader comes first, if another attempt can follow.
        self._leader = cluster.leaders.get(request.name) if cluster.attempts > 1 else None
        self._is_write = request.method != "GET"
        self._is_lock_wait = (request.method, request.path) == ("POST", "/lock")
        takes_key = self._is_write and not request.reaches_site
        self._key = (request.idempotency_key or str(uuid.uuid4())) if takes_key else None
        self._start = self._due_at = time.monotonic()
        self._running: list[Attempt] = []
        self._tried: dict[str, int] = {}
        """The number of each node's last attempt."""
        self._count = 0
        self._again: Attempt | None = None
        """An attempt that is sent again with other headers, without being counted."""
        self._maybe_applied = self._was_sent = self._saw_outage = self._is_final = False
        self._error: PSPError | None = None
        self._excused: PSPError | None = None
        """It is reported only if no attempt has another error."""
        self._load = cluster.cache.begin(request.name, request.id, request.query) if request.uses_cache else None

    @property
    def wait(self) -> float | None:
        """The seconds until `next` has something to do. None: not before a result."""
        return None if self._due_at == math.inf else max(0, self._due_at - time.monotonic())

    def next(self) -> Attempt | None:
        """The attempt that begins now, if any. It raises when the request has failed."""
        if self._again:
            return self._begin(self._again.node, self._again.is_following)
        is_due, may_go_on = self.wait == 0, self._may_go_on()
        error = self._error or self._excused
        if error and ((self._is_final and is_due) if self._running else not may_go_on):
            raise self._summed_up(error)
        if not is_due:
            return None
        self._due_at = math.inf
        order = self._cluster.endpoints.order
        idle = [node for node in order if all(attempt.node != node for attempt in self._running)]
        if not idle or not may_go_on or any(attempt.is_responding for attempt in self._running):
            return None
        node = min(idle, key=lambda node: self._tried.get(node, -1 if node == self._leader else 0))
        self._tried[node] = self._count = self._count + 1
        return self._begin(node, self._count == 1 and node != order[0])

    def judge(self, attempt: Attempt, result: Answer | PSPError) -> Answer | None:
        """Returns the answer if the request has succeeded with this result."""
        cluster, request = self._cluster, self._request
        if attempt not in self._running:
            return None
        earlier = self._running[: self._running.index(attempt)]
        self._running.remove(attempt)
        if request.method == "DELETE" and not request.path:
            cluster.cache.forget(request.name)
        if isinstance(result, Answer):
            cluster.endpoints.learn(result.headers.get("psp-endpoints"))
            cluster.key_expiry.note(result)
            if 200 <= result.status < 300 or (result.status == 304 and self._load and self._load.entry):
                self._note_served(attempt, earlier)
                return self._succeed(attempt, result)
            result = self._refusal(result)
        cluster.cache.note_refusal(request.name, result.status)
        self._fail(attempt, result, earlier)
        return None

    @property
    def _is_uncertain(self) -> bool:
        return self._maybe_applied or bool(self._running)

    def _may_go_on(self) -> bool:
        waits = self._cluster.is_patient and self._saw_outage and not self._request.fails_fast
        waits = waits and time.monotonic() - self._start < _OUTAGE_PATIENCE
        return not self._is_final and (self._count < self._cluster.attempts or waits)

    def _begin(self, node: str, is_following: bool) -> Attempt:
        cluster, request = self._cluster, self._request
        headers = request.headers | cluster.endpoints.headers
        if self._load and self._load.entry:
            headers["If-None-Match"] = self._load.entry.answer.headers["etag"]
        if self._key:
            headers["Idempotency-Key"] = self._key
            if self._is_uncertain:
                headers["Prefer"] = ", ".join(filter(None, [headers.get("Prefer"), "handling=strict"]))
        size = len(request.body or b"")
        has_others = len(cluster.endpoints.order) > 1 and cluster.attempts > 1
        hurries = has_others and size <= _SMALL_BODY and (self._count == 1 or self._is_lock_wait)
        timeout = min(_FIRST_TIMEOUT, cluster.timeout) if hurries else cluster.timeout
        if request.waits_for_browser:
            timeout = cluster.timeout + _BROWSER_WAIT
        if request.reaches_site:
            timeout = cluster.timeout + _SITE_WAIT
        route = request.api or f"/sessions/{request.id or '@' + request.name}{request.path or request.route}"
        attempt = Attempt(node, f"{node}/api/v2{route}", headers, timeout, self._is_uncertain, is_following)
        self._running.append(attempt)
        self._again = None
        # A wait for a lock is silent by design, and these two routes ignore an idempotency key.
        is_safe = self._key and not self._is_lock_wait and request.route not in ("/keys", "/undelete")
        # If many nodes are silent, the cluster is probably slow, and more attempts would add to its load.
        delay = (_RACE_DELAY + size / _UPLOAD_RATE) * max(1, len(self._running) - 2)
        if request.waits_for_browser:
            # Only the attempts of `connect` share their result.
            is_safe, delay = request.route == "/connect", _FIRST_TIMEOUT
        self._due_at = time.monotonic() + delay if has_others and (is_safe or not self._is_write) else math.inf
        return attempt

    def _note_served(self, attempt: Attempt, overtaken: list[Attempt]) -> None:
        for silent in overtaken:
            self._avoid(silent.node)
        # The first attempt went to the preferred node. A probe may have found a better one since.
        if self._tried[attempt.node] != 1:
            self._cluster.endpoints.prefer(attempt.node)

    def _avoid(self, node: str) -> None:
        self._cluster.leaders.avoid(node)
        self._cluster.endpoints.demote(node)

    def _succeed(self, attempt: Attempt, answer: Answer) -> Answer | None:
        cluster = self._cluster
        is_skipped = "skip-unchanged" in answer.headers.get("preference-applied", "")
        if is_skipped and not attempt.is_repeat and self._is_uncertain:
            # A skipped write leaves its key unused, so another attempt could still undo a later write.
            self._again, self._is_final = attempt, False
            return None
        if self._request.method == "PUT":
            # Only a known address counts: the key goes nowhere else.
            named = base_of(answer.headers.get("psp-leader", ""))
            cluster.leaders.learn(self._request.name, attempt.node, named if named in cluster.endpoints.order else None)
        whole = cluster.cache.finish(self._load, answer) if self._load else answer
        if whole is None:
            # The other attempts ask about the same outdated entry.
            self._again, self._running = attempt, []
        return whole

    def _fail(self, attempt: Attempt, error: PSPError, earlier: list[Attempt]) -> None:
        is_stranger = error.code == "unexpected_answer"
        # The tenant may be at its limit of keys. A write can then go without one, unless it is a repetition.
        may_lack_keys = self._key and not self._request.idempotency_key and error.code == "too_many_requests"
        if (is_retried(error) or is_stranger) and not may_lack_keys:
            self._avoid(attempt.node)
        else:
            self._note_served(attempt, earlier)
        if may_lack_keys and not self._is_uncertain and not self._is_final:
            self._key, self._again = None, attempt
            return
        self._maybe_applied |= error.outcome_unknown or (
            error.status in _MAYBE_APPLIED and error.code not in _BROWSER_REFUSALS
        )
        # Unlike a node, a proxy also answers 503 after it has passed the request on.
        self._maybe_applied |= is_stranger and (error.status or 0) >= 500
        ends_here = self._request.reaches_site and not _is_before_site(error)
        self._maybe_applied |= ends_here and ((error.status or 0) >= 500 or error.code == "credential_shown")
        self._was_sent |= error.outcome_unknown or error.code != "unreachable"
        self._saw_outage |= error.status in (503, 504) and error.code not in _NO_OUTAGE
        if self._is_final:
            return
        # An attempt that the client has added by itself must not fail the request for reasons of its own.
        is_extra = earlier or attempt.is_following or attempt.node not in self._cluster.endpoints.given
        is_excused = (is_extra and error.status != 407) if is_stranger else (earlier and error.status == 429)
        if is_excused and not ends_here:
            self._excused = error
        # What a node said tells more than the silence of another one.
        elif error.status is not None or self._error is None or self._error.status is None:
            self._error = error
        could_apply_twice = self._is_write and self._maybe_applied and not self._key
        self._is_final = ends_here or not (is_retried(error) or is_excused) or could_apply_twice
        self._due_at = time.monotonic() + self._pause_after(error)

    def _pause_after(self, error: PSPError) -> float:
        if self._is_final:
            # Another attempt of a write may be about to report that it was applied.
            return _RACE_DELAY if self._is_write else 0.0
        if error.retry_after is not None:
            least = 0.0 if self._count < self._cluster.attempts else _FIRST_BACKOFF
            return max(least, min(error.retry_after, _MAX_RETRY_AFTER))
        # A node that has not been asked yet is asked at once.
        repeats = self._count - len(self._cluster.endpoints.order)
        return 0.0 if repeats < 0 else _FIRST_BACKOFF * 2.0 ** min(repeats, _MAX_DOUBLINGS) * random.uniform(0.5, 1)

    def _refusal(self, answer: Answer) -> PSPError:
        request = self._request
        is_save_by_name = request.method == "PUT" and not (request.id or request.path or request.route)
        return answer.refusal(
            request.name,
            is_save_by_name=is_save_by_name,
            is_sharing=bool(request.path),
            is_undeletion=request.route == "/undelete",
            advice_by_code=request.advice,
        )

    def _summed_up(self, error: PSPError) -> PSPError:
        message, count = str(error), len(self._cluster.endpoints.order)
        error.outcome_unknown = self._is_uncertain and self._is_write
        if self._count > 1:
            message += f" Tried {self._count} times on {len(self._tried)} of {count} nodes."
        reaches_site = self._request.reaches_site
        if error.outcome_unknown and reaches_site:
            message += " The site may have acted on the request, so it was not retried."
        elif error.outcome_unknown:
            message += " The write may have been applied: read the session to find out."
        elif not self._was_sent:
            message += " Nothing was sent."
        elif self._is_write and not reaches_site and error.code == "unexpected_answer":
            message += " This request changed nothing."
        error.args = (message,)
        return error
