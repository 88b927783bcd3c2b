"""Saves a browser's login in PSP Edge under a name, and restores it. `PSP` is synchronous, `AsyncPSP` is not."""

from ._analytics import ActivityDay, Analytics, AnalyticsTable, KeyUse, SiteStatistics
from ._async_client import AsyncPSP
from ._catalog_types import Expiry, LockStatus, SessionKey, SiteHealth, Status, Summary, Updated, WatchEvent
from ._checks import Checked, CheckSchedule
from ._client import PSP
from ._errors import NotLoggedInError, PSPError, PSPWarning, SessionNotFoundError, VersionMismatchError
from ._history_types import Activity, By, ChangedEntry, Changes, RolledBack, SiteChanges, StoredVersion
from ._hosted import AsyncHostedBrowser, Captured, HostedBrowser, HostedDownload
from ._hosted_fetch import FetchResponse
from ._jar import AsyncCookieJar, CookieJar, JarSaved
from ._types import Format, Health, HeldLock, Loaded, LockOptions, Reported, Saved, SaveFormat

__all__ = [
    "PSP",
    "Activity",
    "ActivityDay",
    "Analytics",
    "AnalyticsTable",
    "AsyncCookieJar",
    "AsyncHostedBrowser",
    "AsyncPSP",
    "By",
    "Captured",
    "ChangedEntry",
    "Changes",
    "CheckSchedule",
    "Checked",
    "CookieJar",
    "Expiry",
    "FetchResponse",
    "Format",
    "Health",
    "HeldLock",
    "HostedBrowser",
    "HostedDownload",
    "JarSaved",
    "KeyUse",
    "Loaded",
    "LockOptions",
    "LockStatus",
    "NotLoggedInError",
    "PSPError",
    "PSPWarning",
    "Reported",
    "RolledBack",
    "SaveFormat",
    "Saved",
    "SessionKey",
    "SessionNotFoundError",
    "SiteChanges",
    "SiteHealth",
    "SiteStatistics",
    "Status",
    "StoredVersion",
    "Summary",
    "Updated",
    "VersionMismatchError",
    "WatchEvent",
]
