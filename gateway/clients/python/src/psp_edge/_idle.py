"""Keeps connections between requests, for all clients and threads of a process.

An attempt takes a connection out, so no two share one, and aborting an attempt harms no other.
"""

import atexit
import os
import socket
import threading
import time
from collections.abc import Hashable
from dataclasses import dataclass, field

import httpx

KEEP_SECONDS = 50
"""Less than the time after which nodes, proxies and NAT gateways usually drop a connection."""
_MAX_IDLE = 32


@dataclass(eq=False)
class Idle:
    """A client of httpx with one connection."""

    way: Hashable
    """The node, the proxy and the trusted certificates."""
    http: httpx.Client
    open_socket: socket.socket | None
    since: float = field(default_factory=time.monotonic)


class _Pool:
    def __init__(self) -> None:
        # A signal's handler may send a request.
        self._lock = threading.RLock()
        self._idle: list[Idle] = []

    def take(self, way: Hashable) -> Idle | None:
        with self._lock:
            if found := next((it for it in reversed(self._idle) if it.way == way), None):
                self._idle.remove(found)
            return found

    def keep(self, idle: Idle) -> None:
        # The next request may have another tenant's key.
        idle.http.cookies.clear()
        with self._lock:
            self._idle.append(idle)
            while len(self._idle) > _MAX_IDLE or idle.since - self._idle[0].since > KEEP_SECONDS:
                self._idle.pop(0).http.close()

    def close(self) -> None:
        """Closes only this process's descriptors, so a forked child leaves its parent's connections intact."""
        idle, self._idle, self._lock = self._idle, [], threading.RLock()
        for it in idle:
            if it.open_socket:
                it.open_socket.close()


pool = _Pool()
atexit.register(pool.close)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=pool.close)
