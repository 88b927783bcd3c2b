"""Tells the work's changes from those of a refresh, after a replay and before a restore. It has no I/O."""

import json
import math
import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, NamedTuple

from .._types import State
from .states import content_of
from .tokens import bare, loses_login, tokens_of

_MIN_VALUE_LENGTH = 8
"""Shorter values of an answer, such as `true`, occur by chance."""
_MAX_DEPTH = 24
_TIME = re.compile(r"((?<!\d)[12]\d{9}(?:\d{3})?(?:\.\d+)?(?!\d)|\d{4}-\d\d-\d\dT[\d:.]+)Z?")
"""A Unix time in seconds or milliseconds, or a date. Pages note the end of a token beside it."""
_CLOCK_SKEW = 60.0
_TOKEN_TIME = re.compile(
    r"(?i)expir|issued|refresh|token|valid.?(until|to)|(?<![a-z])(o?auth|jwt|exp|iat|nbf|ttl|ends)(?![a-z])"
)
"""Words in the names under which pages note when a token was issued or ends."""

_Place = tuple[object, ...]


@dataclass(frozen=True, repr=False)
class Replayed:
    """The states of a site's group around a replay."""

    baseline: State
    """What the context has last loaded or saved."""
    prior: State
    """The baseline before any page of the context got the answer."""
    before: State
    """The context just before the replay."""
    ours: State
    """The context just after the replay."""
    theirs: State
    """What is stored."""
    age: float
    """The age of the answer."""
    outdated: set[str]
    """The values of the answer, if `theirs` has those of a later one."""


class Divergence(NamedTuple):
    is_ours_ahead: bool
    is_theirs_ahead: bool


def _parsed(value: object) -> object:
    if not isinstance(value, str):
        return value
    text = bare(value)
    if text.startswith(('"', "[", "{")):
        with suppress(ValueError, RecursionError):
            return _parsed(json.loads(text))
    return text


def _leaves_of(state: State) -> dict[_Place, str]:
    """The values of a state by their places, down to the members of JSON and of records."""
    leaves: dict[_Place, str] = {}

    def add(path: _Place, value: Any) -> None:
        value = _parsed(value)
        if value and isinstance(value, dict | list) and len(path) < _MAX_DEPTH:
            for name, member in value.items() if isinstance(value, dict) else enumerate(value):
                add((*path, name), member)
        else:
            leaves[path] = value if isinstance(value, str) else json.dumps(value)

    for place, value in content_of(state | {"origins": [it | {"indexedDB": []} for it in state["origins"]]}).items():
        add((place,), value)
    for origin in state["origins"]:
        for database in origin.get("indexedDB") or []:
            add((origin["origin"], database.get("name")), database | {"stores": []})
            for store in database.get("stores", []):
                path = (origin["origin"], (database.get("name"), store.get("name")))
                add(path, store | {"records": []})
                for index, record in enumerate(store.get("records", [])):
                    members = record["value"] if isinstance(record.get("value"), dict) else {}
                    key = record.get("key", members.get(store.get("keyPath"), {"index": index}))
                    add((*path, (json.dumps(key),)), record)
    return leaves


def _seconds_of(time: str) -> float:
    if "T" not in time:
        return float(time) / (1000 if re.match(r"\d{13}", time) else 1)
    try:
        return datetime.fromisoformat(time.partition(".")[0]).replace(tzinfo=timezone.utc).timestamp()
    except ValueError:
        return math.nan


def _is_shifted(one: str, other: str, span: float) -> bool:
    """Whether two texts differ only in times, and these by at most `span`."""
    ones, others = _TIME.split(one), _TIME.split(other)
    return ones[::2] == others[::2] and all(
        time == match or abs(_seconds_of(time) - _seconds_of(match)) <= span
        for time, match in zip(ones[1::2], others[1::2], strict=True)
    )


def _is_token_time(place: _Place, state: State) -> bool:
    """Whether a name on the way to a place of `state` is like that of a token's time. Its host does not count."""
    hosts = [it["origin"] for it in state["origins"]] + [it["domain"] for it in state["cookies"]]
    names = str(place)
    for host in sorted(hosts, key=len, reverse=True):
        names = names.replace(host, "", 1)
    return bool(_TOKEN_TIME.search(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", names)))


def divergence(replayed: Replayed) -> Divergence:
    """Whether the context and the stored state each have a change that the other lacks, apart from the answer's."""
    baseline, prior, before = map(_leaves_of, [replayed.baseline, replayed.prior, replayed.before])
    ours, theirs = _leaves_of(replayed.ours), _leaves_of(replayed.theirs)

    def is_from_answer(place: _Place) -> bool:
        our, their = ours.get(place), theirs.get(place)
        if our is None or their is None or our == before.get(place) or their == prior.get(place):
            return False
        is_outdated = len(our) >= _MIN_VALUE_LENGTH and our in replayed.outdated
        span = max(replayed.age, 0) + _CLOCK_SKEW
        return is_outdated or (_is_shifted(our, their, span) and _is_token_time(place, replayed.ours))

    places = [it for it in ours | theirs if ours.get(it) != theirs.get(it) and not is_from_answer(it)]
    return Divergence(*(any(side.get(it) != baseline.get(it) for it in places) for side in (ours, theirs)))


def drops_changes(
    *, baseline: State, ours: State, theirs: State, answered: set[str], before: State | None = None
) -> bool:
    """Whether `theirs` in the place of `ours` drops a change.

    Tokens, times, a logout and the `answered` values do not count. If a refresh has led from `before` to `theirs`, the
    places that it has written do not count either.
    """
    earlier, present, stored = map(_leaves_of, [baseline, ours, theirs])
    unrefreshed = _leaves_of(before) if before else stored
    ignored = {it for it in answered if len(it) >= _MIN_VALUE_LENGTH} | tokens_of(baseline) | tokens_of(ours)

    def is_dropped(place: _Place) -> bool:
        if unrefreshed.get(place) != stored.get(place):
            return False
        our, old = present.get(place, ""), earlier.get(place, "")
        is_changed = _TIME.sub("", our) != _TIME.sub("", old)
        return is_changed and present.get(place) != stored.get(place) and (our or old) not in ignored

    return any(map(is_dropped, present if loses_login(baseline, ours) else present | earlier))
