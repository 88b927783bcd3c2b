"""The types of arguments and results. They name no type of a browser tool, so none has to be installed."""

import threading
from collections.abc import Awaitable
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol, TypedDict, TypeVar

SaveFormat = Literal["playwright", "puppeteer", "selenium", "cdp", "netscape", "cookie-header", "psp"]
"""The forms in which the server takes a login."""

Format = SaveFormat
"""The forms in which the server gives out a login."""

State = dict[str, Any]
"""Playwright's storage state."""


@dataclass(frozen=True)
class Saved:
    """The result of `save`."""

    id: str
    created: bool
    """Whether this save made the session."""
    etag: str
    """The new version, for `if_match`."""
    warnings: list[str]
    """What was removed, changed or could not be kept."""
    kept: list[str] = field(default_factory=list)
    """The sites whose change was not saved, because the stored ones are newer."""


@dataclass(frozen=True)
class Loaded:
    """The result of `get` and `restore`."""

    state: Any = field(repr=False)
    """The login in the format that was asked for: text, a list of cookies, or a dict."""
    etag: str
    """The version that was read, for `if_match`. Empty for `cookie-header`."""
    warnings: list[str]
    """What the format cannot hold, and what storage a restore has left on the login's hosts."""


Health = Literal["ok", "ends_soon", "needs_login", "unknown"]
"""The state of a site's login."""


@dataclass(frozen=True)
class Reported:
    """The result of `report`."""

    site: str
    health: Health
    ignored: bool
    """Whether the report was for a login that has been replaced."""


class LockOptions(TypedDict, total=False):
    """The options of `lock`, for the locks that `use` and `refresh` take."""

    ttl_seconds: float
    wait_seconds: float
    holder: str | None


@dataclass(frozen=True)
class HeldLock:
    """What the block of `lock` gets."""

    token: str = field(repr=False)
    """For the header `PSP-Lock` of your own requests."""
    lost: threading.Event
    """Set when the server says that the lock has ended."""


Context = TypeVar("Context")
_Context_co = TypeVar("_Context_co", covariant=True)


class Browser(Protocol[_Context_co]):
    """A browser of Playwright's sync API, as far as the types need it."""

    def new_context(self) -> _Context_co: ...


class AsyncBrowser(Protocol[_Context_co]):
    """The same for its async API."""

    def new_context(self) -> Awaitable[_Context_co]: ...


class OpenContext(Protocol[_Context_co]):
    """A context of Playwright's sync API, as far as the types need it."""

    def __enter__(self) -> _Context_co: ...

    def clear_cookies(self) -> None: ...


class AsyncOpenContext(Protocol[_Context_co]):
    """The same for its async API."""

    def __aenter__(self) -> Awaitable[_Context_co]: ...

    def clear_cookies(self) -> Awaitable[None]: ...
