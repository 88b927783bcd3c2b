"""Warnings for values in IndexedDB that Playwright loses without a word. Both search a state as compact JSON."""

import re

from ._attach import is_older

_MAPS_SINCE = "1.64"
"""The first Playwright that captures and restores a Map or a Set."""


def lost_on_capture(json: bytes, version: str | None) -> list[str]:
    """Playwright encodes a value of a class that it does not know as an empty object."""
    if b'{"o":[],' not in json and b'["o"]' not in json:
        return []
    is_old = version and is_older(version, _MAPS_SINCE)
    maps = f" Before {_MAPS_SINCE}, the same holds for a Map and a Set." if is_old else ""
    return [f"IndexedDB has an empty object. If it was a Blob, File or CryptoKey, Playwright could not read it.{maps}"]


def lost_on_restore(json: bytes, version: str | None) -> list[str]:
    """An older Playwright restores the encoding of a Map or a Set as if it were the value."""
    if not version or not is_older(version, _MAPS_SINCE) or not re.search(rb'\{"[ms]":\[', json):
        return []
    return [f"IndexedDB seems to have a Map or a Set, which Playwright {version} cannot restore: use 1.64 or later."]
