"""Keeps loaded logins in memory, so that a node need not send an unchanged one again. Each load still asks a node.

A 304 confirms the version, but lacks the warnings of a full answer. So the cache keeps no answer with a warning, and
gives out no login whose cookies may all have expired.
"""

import math
import threading
from collections import OrderedDict
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from functools import cached_property
from time import monotonic

from ._errors import Answer, PSPError

CACHE_BYTES = 32 * 1024 * 1024
_ENTRY_BYTES = 4096
"""Counted for the key and the headers of each entry."""
_MAX_AGE = 300.0
"""In seconds. An upgraded node may convert a version in another way, under the same entity tag."""
_CLOCK_MARGIN = 60.0
"""`Date` has whole seconds, and may be from the clock of a proxy."""


@dataclass(frozen=True)
class _Key:
    name: str
    query: frozenset[tuple[str, str]]


@dataclass
class _Entry:
    id: str | None
    answer: Answer
    """Each load parses its body again, so callers share no objects."""
    kept_at: float

    @property
    def size(self) -> int:
        return len(self.answer.body) + _ENTRY_BYTES

    @cached_property
    def _cookies_end_at(self) -> float:
        ends = (cookie.get("expires", -1) for cookie in self.answer.members().get("cookies") or [])
        return max((math.inf if end == -1 else end for end in ends), default=math.inf)

    def is_confirmed_by(self, answer: Answer) -> bool:
        """Whether a full answer in place of this 304 would be the kept one."""
        try:
            now = parsedate_to_datetime(answer.headers.get("date", "")).timestamp()
            return "psp-warning" not in answer.headers and bool(now + _CLOCK_MARGIN < self._cookies_end_at)
        except (TypeError, ValueError):
            return False


@dataclass
class Load:
    """One load. It holds its entry, which other loads may replace in the cache meanwhile."""

    key: _Key
    id: str | None
    generation: int
    entry: _Entry | None


class LoginCache:
    """Answers with a login in Playwright's form. The least recently used one makes room. Threads may share it."""

    def __init__(self, max_bytes: int) -> None:
        if type(max_bytes) is not int or max_bytes < 0:
            raise PSPError(f"cache_bytes is {max_bytes!r}: use a whole number of bytes, or 0 for no cache.")
        self._max_bytes = max_bytes
        self._entries: OrderedDict[_Key, _Entry] = OrderedDict()
        self._bytes = 0
        self._generation = 0
        """Counts the calls of `forget`. A load that overlaps one is not kept."""
        self._lock = threading.Lock()

    def begin(self, name: str, id: str | None, query: dict[str, str]) -> Load:
        """Looks for a kept answer. If the load has an entry, its request names that entity tag."""
        key = _Key(name, frozenset(query.items()))
        with self._lock:
            entry = self._entries.get(key)
            # The tag of an answer by id does not name its session, so it could match a later session of the name.
            is_usable = entry and entry.id == id and monotonic() - entry.kept_at < _MAX_AGE
            return Load(key, id, self._generation, entry if is_usable else None)

    def finish(self, load: Load, answer: Answer) -> Answer | None:
        """Returns the full answer. After None, the load has no entry, and its request must be sent again."""
        entry, load.entry = load.entry, None
        if entry and answer.status == 304:
            with self._lock:
                if load.key in self._entries:
                    self._entries.move_to_end(load.key)
            return entry.answer if entry.is_confirmed_by(answer) else None
        entry = _Entry(load.id, answer, monotonic())
        can_keep = "etag" in answer.headers and "psp-warning" not in answer.headers and entry.size <= self._max_bytes
        with self._lock:
            self._remove(load.key)
            if can_keep and load.generation == self._generation:
                self._entries[load.key] = entry
                self._bytes += entry.size
            while self._bytes > self._max_bytes:
                self._remove(next(iter(self._entries)))
        return answer

    def forget(self, name: str | None = None) -> None:
        """Drops the login with a name, or all logins."""
        with self._lock:
            self._generation += 1
            for key in [key for key in self._entries if name in (None, key.name)]:
                self._remove(key)

    def note_refusal(self, name: str, status: int | None) -> None:
        """Drops what is gone or closed to the API key, as the status of a refusal shows."""
        if status == 401:
            self.forget()
        elif status in (403, 404, 410):
            self.forget(name)

    def _remove(self, key: _Key) -> None:
        if entry := self._entries.pop(key, None):
            self._bytes -= entry.size
