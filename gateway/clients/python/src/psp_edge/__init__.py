"""Saves a browser's login in PSP Edge under a name, and restores it. `PSP` is synchronous, `AsyncPSP` is not."""

from ._async_client import AsyncPSP
from ._client import PSP
from ._errors import PSPError, PSPWarning, SessionNotFoundError, VersionMismatchError
from ._types import Format, Loaded, Saved, SaveFormat

__all__ = [
    "PSP",
    "AsyncPSP",
    "Format",
    "Loaded",
    "PSPError",
    "PSPWarning",
    "SaveFormat",
    "Saved",
    "SessionNotFoundError",
    "VersionMismatchError",
]
