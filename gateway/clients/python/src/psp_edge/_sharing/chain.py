"""The stored answers of a site as a chain of tokens: which one each has spent, and which is the newest. No I/O."""

import hashlib
from dataclasses import replace
from email.utils import formatdate
from typing import Any

from .._types import State
from .answers import SPENT_HEADER, SiteAnswer, from_json
from .tokens import SiteRequest, has_values, issued_tokens, replaced_tokens, sent_tokens

_HIDDEN = "hidden "
"""It begins the list of spent tokens that the storage did not show. Each answer passes the list on to the next."""
_HIDDEN_KEPT = 32
"""The list keeps so many of its oldest and of its newest hashes."""
_HIDDEN_DIGITS = 12
_CALL = "call "
"""It begins the hash of the call that an answer belongs to. Release 0.10.0 neither writes nor reads it."""


def _hash_of(tokens: set[str]) -> str:
    """The JavaScript package computes the same hash."""
    return hashlib.sha256("\n".join(sorted(tokens)).encode(errors="replace")).hexdigest()


def _hidden_in(stored: list[dict[str, Any]]) -> list[str]:
    values = [it["value"] for last in stored[-1:] for it in last.get("headers", []) if it["name"] == SPENT_HEADER]
    return next((it.split()[1:] for it in values if it.startswith(_HIDDEN)), [])


def stamped(
    answer: SiteAnswer,
    request: SiteRequest,
    *,
    stored: list[dict[str, Any]],
    before: State,
    now: float,
    call: set[str] | None = None,
) -> SiteAnswer:
    """An answer as it is stored: with its time, and with the hashes of its call and of spent tokens."""
    spent, hidden, headers = replaced_tokens(request, answer, before), _hidden_in(stored), list(answer.headers)
    if "date" not in dict(headers):
        headers.append(("date", formatdate(now, usegmt=True)))
    if call:
        headers.append((SPENT_HEADER, _CALL + _hash_of(call)))
    if spent:
        headers.append((SPENT_HEADER, _hash_of(spent)))
    if not has_values(before, spent):
        hidden.append(_hash_of(spent)[:_HIDDEN_DIGITS])
    if len(hidden) > 2 * _HIDDEN_KEPT:
        del hidden[_HIDDEN_KEPT]
    if hidden:
        headers.append((SPENT_HEADER, _HIDDEN + " ".join(hidden)))
    return replace(answer, headers=headers)


def is_other_call(stored: list[dict[str, Any]], call: set[str] | None) -> bool:
    """Whether there are stored answers, and all are known to belong to other calls."""
    if not call or not stored:
        return False
    own = _CALL + _hash_of(call)
    stamps = [[it["value"] for it in answer.get("headers", []) if it["name"] == SPENT_HEADER] for answer in stored]
    return all(any(it.startswith(_CALL) and it != own for it in values) for values in stamps)


def has_hidden_spent(stored: list[dict[str, Any]], request: SiteRequest) -> bool:
    """Whether a request has a spent token that a saved state may hide, also if its answer is no longer stored."""
    return _hash_of(sent_tokens(request))[:_HIDDEN_DIGITS] in _hidden_in(stored)


def spent_at(stored: list[dict[str, Any]], request: SiteRequest) -> int | None:
    """The generation of a request whose token a stored answer has replaced."""
    header = {"name": SPENT_HEADER, "value": _hash_of(sent_tokens(request))}
    return next((it["generation"] - 1 for it in stored if header in it.get("headers", [])), None)


def is_spent_by_guess(missed: list[dict[str, Any]], request: SiteRequest) -> bool:
    """Whether only the length of a plain `token` in these answers says that they have replaced a request's token."""
    return spent_at(missed, request) is not None and not any(issued_tokens(from_json(it)) for it in missed)


def has_newest_token(joined: SiteAnswer, parts: list[SiteAnswer]) -> bool:
    """Whether a joined answer has the last token that its parts have issued. A later `null` can hide that one."""
    issued = [tokens for tokens in map(issued_tokens, parts) if tokens]
    return not issued or issued[-1] <= issued_tokens(joined)
