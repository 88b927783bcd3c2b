"""The results of `history`, `changes`, `activity` and `rollback`."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True)
class By:
    """An API key, as it was when it made a request."""

    key: str | None
    """Its id. None for a key of the configuration."""
    name: str
    member: str | None


@dataclass(frozen=True)
class StoredVersion:
    """A stored version of a login. What is not known is None."""

    version: str
    current: bool
    written: datetime
    changed: datetime | None
    """When `by` wrote its content. It is before `written` if later writes changed nothing."""
    by: By | None
    sites_changed: list[str] | None
    more_sites_changed: int
    """The number of changed sites that `sites_changed` leaves out."""
    rolled_back_to: str | None
    """If a rollback wrote it: the restored version, or "last-good"."""
    good_for: list[str]
    """The sites that a rollback to "last-good" takes from it."""
    daily: bool
    """Whether it is kept as the last version of a day."""
    bytes: int
    replaced: datetime | None
    kept_until: datetime | None


@dataclass(frozen=True)
class ChangedEntry:
    """An entry of a login, without its value."""

    kind: str
    """`cookie`, `localStorage`, `sessionStorage`, `indexedDB`, `file` or `passkey`."""
    location: str
    """Its origin, or a cookie's host and path."""
    name: str


@dataclass(frozen=True)
class SiteChanges:
    """The entries of one site that differ."""

    added: list[ChangedEntry]
    changed: list[ChangedEntry]
    removed: list[ChangedEntry]


@dataclass(frozen=True)
class Changes:
    """The result of `changes`."""

    version: str
    since: str | None
    """None if no older version is stored: then all entries count as added."""
    skips_versions: bool
    """Whether other writes may lie between the two versions."""
    truncated: bool
    """Whether more entries may differ."""
    sites: dict[str, SiteChanges]


@dataclass(frozen=True)
class Activity(By):
    """The use of a login by one key."""

    first_used: datetime
    last_used: datetime
    reads: int
    writes: int
    region: str


@dataclass(frozen=True)
class RolledBack:
    """The result of `rollback`."""

    id: str
    version: str
    """The new version."""
    etag: str
    restored: dict[str, str]
    """For each site that has changed, the version from which it comes."""
    without_good: list[str]
    """With "last-good": the sites that stay as they were, because they have no good version."""
    truncated: bool
    """Whether both may lack sites. This can happen after a retry."""
    warnings: list[str]
