"""Reads the source of a save if it is the path of a file."""

import json
import os
import re
from pathlib import Path

from ._base import format_of, is_detectable
from ._content import lacks_login
from ._errors import PSPError
from ._types import Loaded, SaveFormat

_MAX_FILE_BYTES = 50 * 1024 * 1024
"""The server's limit for a body."""
_MAX_PATH_LENGTH = 4_096


def _is_state(body: bytes) -> bool:
    """Whether a file is a storage state. The server would take one with sessionStorage for a PSP document."""
    try:
        state = json.loads(body)
        has_fields = {"cookies", "origins"} <= set(state) <= {"cookies", "origins", "browserContext", "credentials"}
        storages = [origin["localStorage"] for origin in state["origins"]]
        return has_fields and all(isinstance(it, list) and all("name" in entry for entry in it) for it in storages)
    except (KeyError, RecursionError, TypeError, ValueError):
        return False


def _read(path: Path, subject: str) -> bytes:
    try:
        if path.stat().st_size > _MAX_FILE_BYTES:
            why = "it has more than 50 MiB"
        elif not path.is_file():
            why = "it is no regular file"
        elif not (body := path.read_bytes()).strip(b"\xef\xbb\xbf \t\r\n[]{}"):
            why = "it is empty"
        elif lacks_login(body):
            why = "it has no cookies and no storage"
        else:
            return body
    except OSError as failure:
        why = failure.strerror or "failed"
    raise PSPError(
        f"{subject} cannot be saved ({why}): pass the path of a login's file, or its text or bytes. "
        "A CDP address begins with http:// or ws://."
    )


def resolve(source: object, format: SaveFormat | None, url: str | None) -> tuple[object, SaveFormat | None]:
    """The source, or the content of the file that it names, and its format. A `Cookie` header has a `url`."""
    if isinstance(source, Loaded):
        raise PSPError("This is the result of `get` or `restore`: pass its `.state` to `save`.")
    if isinstance(source, os.PathLike):
        body = _read(Path(source), f"The file {os.fspath(source)!r}")
    elif isinstance(source, str) and len(source) <= _MAX_PATH_LENGTH and not re.search(r"[\0\t\n]|://", source):
        is_sure = re.search(r"(?i)\.(json|txt|har|csv|tsv)$", source) and not (url and "=" in source)
        is_likely = not is_detectable(source) and re.search(r"(?i)\.[a-z]+$|[/\\]", source)
        if not (is_sure or is_likely or os.path.exists(source)):
            return source, format
        # A token can look like another file name.
        body = _read(Path(source), f"The file {source!r}" if is_sure and "=" not in source else "The file")
    else:
        return source, format or format_of(source)
    return body, format or ("playwright" if _is_state(body) else None)
