"""Tells whether a file can hold a login. The server takes any JSON object, and a `cookies.txt` without cookies."""

import json
import re
from typing import Any

_HOLDS_ENTRIES = re.compile(r"cookies|(local|session)_?storage|indexed_?db|opfs|encryptedfields")
_MAX_DEPTH = 8
"""The deepest cookies are those of a jar in a pool of Crawlee."""


def _children(value: Any) -> list[Any]:
    return list(value.values()) if isinstance(value, dict) else value if isinstance(value, list) else []


def _has_entries(value: Any, depth: int) -> bool:
    fields = {name.lower(): inner for name, inner in value.items()} if isinstance(value, dict) else {}
    is_header = str(fields.get("name")).lower() in ("cookie", "set-cookie")
    is_cookie = "value" in fields and (is_header or fields.keys() & {"domain", "host", "host_key", "url"})
    has_passkeys = "cookies" in fields and fields.get("credentials")
    entries = (it for name, inner in fields.items() if _HOLDS_ENTRIES.fullmatch(name) for it in _children(inner))
    if is_cookie or has_passkeys or any(it not in ({}, [], None) for it in entries):
        return True
    return depth < _MAX_DEPTH and any(_has_entries(it, depth + 1) for it in _children(value))


def lacks_login(body: bytes) -> bool:
    """Whether a file has no cookies and no storage, and is no exported document. In doubt, the server decides."""
    text = body.decode(json.detect_encoding(body), errors="replace")
    try:
        value = json.loads(text)
    except (RecursionError, ValueError):
        return all(re.match(r"(?i)#(?!HttpOnly_)|$", line.strip()) for line in text.splitlines())
    if not isinstance(value, dict):
        return not value
    return not {"id", "checksum"} <= value.keys() and not _has_entries(value, 0)
