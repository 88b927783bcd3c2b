"""Finds the names that a user may have meant."""

from contextlib import suppress
from difflib import get_close_matches

from .._errors import PSPError
from .._retries import Request
from .api import SessionApi

_MAX_PAGES = 10
"""A page has 1,000 sessions."""


async def similar_names(api: SessionApi) -> str:
    """A sentence to append to a message. It is empty if the key can list no similar name."""
    names: dict[str, str] = {}
    query: dict[str, str] = {}
    with suppress(PSPError):
        for _ in range(_MAX_PAGES):
            body = (await api.runtime.send(api.cluster, Request("GET", "", query, api="/sessions"))).members()
            listed = (it.get("pspName") for it in body.get("sessions", []))
            names |= {name.lower(): name for name in listed if name and name != api.name}
            if not body.get("nextCursor"):
                break
            query = {"cursor": body["nextCursor"]}
    similar = [names[it] for it in get_close_matches(api.name.lower(), names, cutoff=0.7)]
    return f" Similar names: {', '.join(similar)}." if similar else ""
