"""The types of arguments and results. They name no type of a browser tool, so none has to be installed."""

from dataclasses import dataclass, field
from typing import Any, Literal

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


@dataclass(frozen=True)
class Loaded:
    """The result of `get` and `restore`."""

    state: Any = field(repr=False)
    """The login in the format that was asked for: text, a list of cookies, or a dict."""
    etag: str
    """The version that was read, for `if_match`. Empty for `cookie-header`."""
    warnings: list[str]
    """What the format cannot hold, and what storage a restore has left on the login's hosts."""
