"""The arguments and results of `list`, `status`, `update`, `watch` and `create_key`."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Literal

from ._types import Health

Expiry = datetime | timedelta | Literal["never"]
"""When the store ends a login: a future time with a zone, a time from now, or never."""


@dataclass(frozen=True)
class Summary:
    """A login in a list. It has no values of cookies or storage."""

    name: str | None
    """A session that was made without a name has none."""
    id: str
    label: str
    """The document's text for display."""
    description: str | None
    tags: list[str]
    health: dict[str, Health]
    """By site, for at most 64."""
    version: str
    created: datetime
    updated: datetime
    last_used: datetime | None
    """A read shows after about a minute."""
    expires: datetime | None
    expired: bool
    size: int
    """In bytes."""
    cookie_count: int
    origin_count: int
    domains: list[str]
    """The first 64 domains of the cookies."""


@dataclass(frozen=True)
class SiteHealth:
    """Whether the login of a site works, and how the server knows."""

    health: Health
    reason: Literal["reported", "interrupted", "end", "none"]
    """An agent's report or logout, an interrupted refresh, the end of the credentials, or nothing."""
    ends: datetime | None
    """When the credentials end."""
    reported: datetime | None
    stored: bool
    """Whether the login has cookies or storage of this site."""
    worked: datetime | None = None
    """When an agent last saw the site logged in."""


@dataclass(frozen=True)
class LockStatus:
    """A live lock."""

    holder: str
    expires: datetime


@dataclass(frozen=True)
class Status:
    """The result of `status`."""

    id: str
    version: str
    sites: dict[str, SiteHealth]
    lock: LockStatus | None


@dataclass(frozen=True)
class Updated:
    """The result of `update`."""

    etag: str
    warnings: list[str]


@dataclass(frozen=True)
class WatchEvent:
    """A change, without values. "deleted" is the last event."""

    type: Literal["updated", "expired", "deleted", "health"]
    version: str | None = None
    etag: str | None = None
    resync: bool = False
    """Whether versions before this one may be missing."""
    health: dict[str, Health] | None = None


@dataclass(frozen=True)
class SessionKey:
    """An API key for one session."""

    key: str = field(repr=False)
    """The secret, for `api_key` or `PSP_API_KEY`. No later call shows it."""
    id: str
    role: str
    expires: datetime
