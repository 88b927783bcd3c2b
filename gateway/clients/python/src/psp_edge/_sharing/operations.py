"""Tells the refresh from other operations at the same URL, as with GraphQL and JSON-RPC. It has no I/O.

Cookies and headers go with every operation, so only the body and the query count. In doubt, an operation is no
refresh: a missed refresh ends in a visible logout, while a replayed mutation is lost silently.
"""

import json
import re
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from .._types import State
from .patterns import endpoint_of, matches
from .tokens import SiteRequest, carries_refresh_token

_NAME_FIELDS = ("operationName", "method", "action", "operation", "op")
_GRAPHQL_PATH = re.compile(r"(?i)\b(graphql|gql)\b")
_REFRESH_PATH = re.compile(r"(?i)(refresh|renew|token)[^/]*/?$")
_STRING_OR_COMMENT = re.compile(r'"""[\s\S]*?"""|"(?:[^"\\]|\\.)*"|#.*')
_DEFINITION = re.compile(r"(?:^|\b(?:query|mutation)\b ?(\w*)[^{]*)\{ ?(?:auth ?\{ ?)?(?:\w+ ?: ?)?(\w+)")
"""The name of a GraphQL operation, and its first field: without an alias, and below a namespace `auth`."""
_VERB = re.compile(r"refresh|renew|rotate|reissue|extend|reauth|reauthenticate")
_CREDENTIAL = re.compile(r"(token|jwt|session|auth|authentication|login|credential|access|cookie)s?")
_FILLER = re.compile(r"get|new|my|current|user|customer|account|admin|web|silent|id|with|from|by|mutation|query|v")
_NO_RENEWAL = re.compile(r"(?i)(log|sign).?(out|off)|revoke|validate|verify|delete|blacklist")
"""These operations take a refresh token and return no new one."""


def _calls_of(request: SiteRequest) -> list[dict[str, Any]]:
    """The fields of each call in a request. A batch has several."""
    query = dict(parse_qsl(urlsplit(request.url).query))
    try:
        body = json.loads(request.body)
    except (ValueError, RecursionError):
        return [{"query": request.body, **query, **dict(parse_qsl(request.body))}]
    return [query | it if isinstance(it, dict) else query for it in (body if isinstance(body, list) else [body])]


def _names_of(call: dict[str, Any]) -> list[str]:
    document = _STRING_OR_COMMENT.sub("", call["query"]) if isinstance(call.get("query"), str) else ""
    if definitions := _DEFINITION.findall(" ".join(re.sub(r"\([^()]*\)", "", document).split())):
        name, field = next((it for it in definitions if it[0] == call.get("operationName")), definitions[0])
        # The field says what `mutation Refresh` refreshes.
        return [field] if _VERB.fullmatch(name.lower()) else [name, field]
    return [call[it] for it in _NAME_FIELDS if isinstance(call.get(it), str)]


def _is_named_like_refresh(name: str) -> bool:
    """True for `refresh`, `tokenRefresh` and `getAccessToken`; false for `refreshFeed` and `rotateApiToken`."""
    words = re.findall(r"[a-z]+", re.sub(r"(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z])", " ", name).lower())
    if not all(any(kind.fullmatch(word) for kind in (_VERB, _CREDENTIAL, _FILLER)) for word in words):
        return False
    if any(map(_VERB.fullmatch, words)):
        return len(words) == 1 or any(map(_CREDENTIAL.fullmatch, words))
    return bool({"get", "new"} & set(words) and {"token", "tokens", "jwt"} & set(words))


class Operations:
    """The operations of one context."""

    def __init__(self) -> None:
        self._refreshes: set[tuple[str, ...]] = set()
        """Those that have carried the refresh token. Later they may carry one that the stored state lacks."""

    def is_other(self, request: SiteRequest, patterns: list[str], state: State) -> bool:
        """Whether a request that matches one of `patterns` is another operation than the refresh of a login."""
        url, path = request.url, urlsplit(request.url).path
        is_chosen_by_query = any(matches(it, url) and not matches(it, endpoint_of(url)) for it in patterns)
        if is_chosen_by_query or _REFRESH_PATH.search(path):
            return False
        names = tuple(name for call in _calls_of(request) for name in _names_of(call) if name)
        if not (names or _GRAPHQL_PATH.search(path)) or any(map(_is_named_like_refresh, names)):
            return False
        if any(map(_NO_RENEWAL.search, names)):
            return True
        if not carries_refresh_token(request, state):
            return names not in self._refreshes
        if names:
            self._refreshes.add(names)
        return False
