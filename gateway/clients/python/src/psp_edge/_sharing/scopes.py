"""Knows in which locks and in which work of the sidecar the present code runs."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from .._retries import Cluster
from .lock import Lock
from .sidecar import Sidecar


@dataclass(eq=False)
class Scope:
    """A lock of this process, or a callback of the sidecar."""

    owner: Cluster | str
    """For a lock, its client. Otherwise the identity of all clients with the same nodes and key."""
    name: str
    lock: Lock | None = None
    sidecar: Sidecar | None = None
    number: int | None = None
    is_open: bool = True
    """A task that was begun in a scope can outlive it."""


_scopes: ContextVar[tuple[Scope, ...]] = ContextVar("psp_edge_scopes", default=())


def enclosing(cluster: Cluster, name: str) -> Scope | None:
    """The innermost scope of a name."""
    own = (it for it in _scopes.get() if it.name == name and it.owner in (cluster, cluster.identity))
    return next((it for it in own if it.is_open), None)


@contextmanager
def inside(scope: Scope) -> Iterator[None]:
    _scopes.set((scope, *_scopes.get()))
    try:
        yield
    finally:
        scope.is_open = False
        # `reset` would fail in a fixture that ends in another task than it began in.
        _scopes.set(tuple(it for it in _scopes.get() if it.is_open))
