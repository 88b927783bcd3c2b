"""Remembers which nodes lead the sessions that were written last. A request that begins there saves a hop."""

import threading
import time
from collections import OrderedDict

_MAX_SESSIONS = 4096
_AVOID_SECONDS = 600.0
"""A node may go on leading while it fails this client. Each new try would cost a timeout or a wait."""


class Leaders:
    """The leaders of sessions by name. Threads may share it."""

    def __init__(self) -> None:
        self._by_name: OrderedDict[str, str] = OrderedDict()
        self._avoided_until: dict[str, float] = {}
        self._lock = threading.Lock()

    def get(self, name: str) -> str | None:
        """The leader of a session, if it is known."""
        with self._lock:
            return self._by_name.get(name)

    def learn(self, name: str, answered: str, leader: str | None) -> None:
        """Takes the leader that a write's response has named. Without one, a known leader stays if it has answered."""
        with self._lock:
            if self._by_name.pop(name, None) == answered and leader is None:
                leader = answered
            if leader is not None and time.monotonic() >= self._avoided_until.get(leader, 0.0):
                self._by_name[name] = leader
            if len(self._by_name) > _MAX_SESSIONS:
                self._by_name.popitem(last=False)

    def avoid(self, node: str) -> None:
        """Forgets all sessions of a node that has failed, and does not learn it again for a while."""
        with self._lock:
            self._by_name = OrderedDict((name, leader) for name, leader in self._by_name.items() if leader != node)
            self._avoided_until[node] = time.monotonic() + _AVOID_SECONDS
