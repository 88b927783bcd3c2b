"""The stored answers of a site as a chain of tokens: which one each has spent, and which is the newest. No I/O."""

import hashlib
from dataclasses import replace
from email.utils import formatdate
from typing import Any

from .answers import SPENT_HEADER, SiteAnswer
from .tokens import SiteRequest, issued_tokens, sent_tokens


def _hash_of(tokens: set[str]) -> str:
    """The JavaScript package computes the same hash."""
    return hashlib.sha256("\n".join(sorted(tokens)).encode(errors="replace")).hexdigest()


def stamped(answer: SiteAnswer, request: SiteRequest, now: float) -> SiteAnswer:
    """An answer as it is stored: with its time, and with the hash of the token that it has replaced."""
    sent, issued, headers = sent_tokens(request), issued_tokens(answer), list(answer.headers)
    if "date" not in dict(headers):
        headers.append(("date", formatdate(now, usegmt=True)))
    if sent and issued and sent.isdisjoint(issued):
        headers.append((SPENT_HEADER, _hash_of(sent)))
    return replace(answer, headers=headers)


def spent_at(stored: list[dict[str, Any]], request: SiteRequest) -> int | None:
    """The generation of a request whose token a stored answer has replaced."""
    header = {"name": SPENT_HEADER, "value": _hash_of(sent_tokens(request))}
    return next((it["generation"] - 1 for it in stored if header in it.get("headers", [])), None)


def has_newest_token(joined: SiteAnswer, parts: list[SiteAnswer]) -> bool:
    """Whether a joined answer has the last token that its parts have issued. A later `null` can hide that one."""
    issued = [tokens for tokens in map(issued_tokens, parts) if tokens]
    return not issued or issued[-1] <= issued_tokens(joined)
