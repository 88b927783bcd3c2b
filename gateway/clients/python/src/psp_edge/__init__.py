"""Saves a browser's login in PSP Edge under a name, and restores it. `PSP` is synchronous, `AsyncPSP` is not."""

from ._async_client import AsyncPSP
from ._client import PSP
from ._errors import NotLoggedInError, PSPError, PSPWarning, SessionNotFoundError, VersionMismatchError
from ._history_types import Activity, By, ChangedEntry, Changes, RolledBack, SiteChanges, StoredVersion
from ._types import Format, Health, HeldLock, Loaded, LockOptions, Reported, Saved, SaveFormat

__all__ = [
    "PSP",
    "Activity",
    "AsyncPSP",
    "By",
    "ChangedEntry",
    "Changes",
    "Format",
    "Health",
    "HeldLock",
    "Loaded",
    "LockOptions",
    "NotLoggedInError",
    "PSPError",
    "PSPWarning",
    "Reported",
    "RolledBack",
    "SaveFormat",
    "Saved",
    "SessionNotFoundError",
    "SiteChanges",
    "StoredVersion",
    "VersionMismatchError",
]
