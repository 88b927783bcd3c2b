"""Finds refresh tokens in a state, by the rules of `js/src/sharing/credentials.ts`. It has no I/O."""

import base64
import json
import re
from contextlib import suppress
from urllib.parse import unquote

from .._types import State

_MAX_DEPTH = 24
_NO_TOKEN = re.compile(r"(?i)[cx]srf|expir|last_?refresh|(type|time|timestamp|_at|url|uri|endpoint|keys)$")
_TRIVIAL = re.compile(r"|true|false|null|undefined|-?\d{1,7}|[12]\d{9}(\d{3})?(\.\d+)?|\d{4}-\d\d-\d\dT.*")


def _is_refresh_name(name: str) -> bool:
    return "refresh" in name.lower() and bool(re.search(r"(?i)token|refresh$", name)) and not _NO_TOKEN.search(name)


def _has_token(name: str, value: object, depth: int = 0) -> bool:
    if depth > _MAX_DEPTH or value is None or isinstance(value, bool):
        return False
    if isinstance(value, list):
        # One of Playwright's encodings lists names and values in turn.
        names = ["", *map(str, value)] if value[:1] == ["o"] else [name] * len(value)
        return any(_has_token(key, it, depth + 1) for key, it in zip(names, value, strict=False))
    if isinstance(value, dict):
        # A record of a database spells its name as a value.
        spelled = value.get("key", value.get("k"))
        renamed = dict.fromkeys(("value", "valueEncoded", "secret", "data"), name) if _is_refresh_name(name) else {}
        renamed |= dict.fromkeys(("v", "value", "valueEncoded"), spelled) if isinstance(spelled, str) else {}
        return any(_has_token(renamed.get(key) or key, it, depth + 1) for key, it in value.items())
    text = unquote(str(value)).strip()
    with suppress(ValueError, RecursionError):
        if encoded := re.fullmatch(r"(?:base64-)?(eyJ[\w+/=-]+)", text):
            return _has_token(name, json.loads(base64.urlsafe_b64decode(encoded[1] + "==")), depth + 1)
        if text.startswith(('"', "[", "{")):
            return _has_token(name, json.loads(str(value) if str(value)[0] == text[0] else text), depth + 1)
    return _is_refresh_name(name) and not _TRIVIAL.fullmatch(text)


def has_refresh_token(state: State) -> bool:
    stores = [it.get(kind) or [] for it in state["origins"] for kind in ("localStorage", "sessionStorage")]
    entries = [(it["name"], it["value"]) for store in [state["cookies"], *stores] for it in store]
    return any(_has_token(*it) for it in [*entries, *(("", it.get("indexedDB")) for it in state["origins"])])
