"""Tells the refresh from other operations at the same URL, as with GraphQL and JSON-RPC. It has no I/O.

Cookies and headers go with every operation, so only the body and the query count. In doubt, an operation is no
refresh: a missed refresh ends in a visible logout, while a replayed mutation is lost silently.
"""

import json
import re
from dataclasses import replace
from typing import Any, Literal
from urllib.parse import parse_qsl, urlsplit

from .patterns import endpoint_of, matches
from .tokens import Evidence, SiteRequest, carried_token, fields_without_tokens

Kind = Literal["dedicated", "named", "possible", "batched", "other"]
"""A request to a `dedicated` URL is the refresh. One that is `named` like it, or is a `possible` one, has to prove that
by its response. A `batched` refresh and `other` operations are never shared."""

_NAME_FIELDS = ("operationName", "method", "action", "operation", "op")
_ID_FIELDS = ("doc_id", "documentId", "queryId", "query_hash")
_ENVELOPE = {*_ID_FIELDS, "variables", "extensions", "operations", "jsonrpc"}
"""These fields show that a URL has many operations, even if the call names none."""
_STRING_OR_COMMENT = re.compile(r'"""[\s\S]*?"""|"(?:[^"\\]|\\.)*"|#.*')
_DEFINITION = re.compile(r"(?:^\s*|\b(?:query|mutation)\b\s*(\w*)[^{}]*)\{(?=\s*[\w.])")
_GRAPHQL_PATH = re.compile(r"(?i)\b(graphql|gql)\b")
_REFRESH_PATH = re.compile(r"(?i)(refresh|renew|token)[^/]*/?$")
_NAMESPACE = re.compile(r"(?i)^(auth|user|viewer|me|account|customer|session)$")
_MANNER = re.compile(r"(?i)^(cookies?|silent|token|jwt|bearer)$")
"""Outside JSON-RPC, such a `method` says how to refresh, and names no operation."""
_VERB = re.compile(r"\b(refresh|renew|rotate|reissue|extend|reauth|reauthenticate)\b")
_CREDENTIAL = re.compile(r"\b(token|jwt|session|o?auth|authentication|login|credential|access|cookie)s?\b")
_OWNER = re.compile(r"\b(user|customer|account|admin|client|device|tenant|app)\b")
_FILLER = re.compile(r"\b(get|new|exchange|my|current|web|silent|id|with|from|by|mutation|query|input|v|o)\b")
_EXTRA_CHECK = re.compile(r"\b(validate|verify) (and|or)\b|\b(and|or) (validate|verify)\b")
_NO_RENEWAL = re.compile(r"(log|sign) ?(out|off)|revoke|validate|verify|delete|blacklist")
"""These operations take a refresh token and return no new one."""
_NONCE_NAME = re.compile(r"(?i)nonce|^_$|(request|mutation)_?id$")
_RANDOM = re.compile(r"(?a)(?<![\w.+/=:-])(?=[\w.+/=:-]*\d\w)[\w.+/=:-]{16,}|[\d.]{10,}")
"""A time, or a long word with an inner digit."""


def _calls_of(request: SiteRequest) -> list[tuple[dict[str, Any], str]]:
    """The fields and the text of each call in a request. A batch has several."""
    query, body = dict(parse_qsl(urlsplit(request.url).query)), request.body
    try:
        parsed = json.loads(body)
        calls = parsed if isinstance(parsed, list) else [parsed]
        return [(query | it if isinstance(it, dict) else query, json.dumps(it)) for it in calls]
    except (ValueError, RecursionError):
        parts = re.findall(r'form-data; name="([^"]*)"\r\n\r\n([^\r\n]*)', body)
        return [({"query": "" if parts else body, **query, **dict(parts or parse_qsl(body))}, body)]


def _fields_of(text: str) -> list[str]:
    """The fields that a GraphQL selection runs, also below namespaces. `text` follows its opening brace."""
    fields: list[str] = []
    are_namespaces = [True]
    for part in re.findall(r"\w+|[{}]", re.sub(r"\b\w+\s*:|@\w+|__typename", "", text)):
        if part == "{":
            are_namespaces.append(bool(are_namespaces[-1] and fields and _NAMESPACE.search(fields[-1])))
            if are_namespaces[-1]:
                fields.pop()
        elif part == "}":
            are_namespaces.pop()
        elif are_namespaces[-1]:
            fields.append(part)
        if not are_namespaces:
            break
    return fields


def _keys_of(value: object) -> list[str]:
    """The names in a call's arguments, at any depth. Positional arguments have an empty name."""
    text = value if isinstance(value, str) else json.dumps(value)
    return [""] if re.match(r"\[[^\]{]", text) else re.findall(r'"([\w-]+)":', text)


def _signature_of(call: dict[str, Any]) -> tuple[list[str], list[str], bool]:
    """The names of a call and of its arguments, and whether it runs several GraphQL fields."""
    document = _STRING_OR_COMMENT.sub("", call["query"]) if isinstance(call.get("query"), str) else ""
    outline = re.sub(r"\([^()]*\)", " ", document)
    if definitions := list(_DEFINITION.finditer(outline)):
        chosen = next((it for it in definitions if it[1] == call.get("operationName")), definitions[0])
        name, fields = chosen[1] or "", _fields_of(outline[chosen.end() :])
        inline = re.findall(r"(?<![$\w])\w+(?=\s*:)", "".join(re.findall(r"\([^()]*\)", document)))
        keys = inline + _keys_of(call.get("variables"))
        # The field says what `mutation Refresh` refreshes.
        return ["" if _VERB.fullmatch(name.lower()) else name, *fields], keys, len(fields) > 1
    is_wrapped = "params" in call or not _ENVELOPE.isdisjoint(call)
    named = [it for it in _NAME_FIELDS if isinstance(call.get(it), str) and call[it]]
    names = [call[it] for it in named if is_wrapped or it != "method" or not _MANNER.search(call[it])]
    rest = [it for it in call if it not in ("query", *_NAME_FIELDS)]
    return names, _keys_of(call.get("variables", call.get("params"))) if is_wrapped else rest, False


def _words_of(name: str) -> str:
    words = re.findall(r"[a-z]+", re.sub(r"(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z])", " ", name).lower())
    return _EXTRA_CHECK.sub("", " ".join(words)).strip()


def _is_about_login(words: str) -> bool:
    """True for `refresh token` and `client id`; false for `refresh feed`, `loan id` and `id`."""
    kinds = (_VERB, _CREDENTIAL, _OWNER, _FILLER)
    return words not in ("", "id") and all(any(kind.search(it) for kind in kinds) for it in words.split())


def _is_named_like_refresh(name: str, keys: list[str], *, has_credential: bool) -> bool:
    """The less a name says, the more its arguments must show."""
    foreign = [it for it in map(_words_of, keys) if not _is_about_login(it)]
    if not _is_about_login(name) or any(re.search(r"\bids?$", it) for it in foreign):
        return False
    if _VERB.search(name) and _CREDENTIAL.search(name):
        return True
    if "exchange" in name:
        return has_credential and bool(_CREDENTIAL.search(name))
    is_vague = " " not in name if _VERB.search(name) else re.search(r"get|new", name) and re.search(r"token|jwt", name)
    return bool(is_vague) and not foreign


def _fixes_operation(pattern: str, url: str) -> bool:
    """Whether a pattern spells out the operation that the query of a URL names."""
    query = urlsplit(url).query
    names = [value for key, value in parse_qsl(query) if key in _NAME_FIELDS + _ID_FIELDS]
    return matches(pattern, url) and any(
        name in pattern and not matches(pattern, f"{endpoint_of(url)}?{query.replace(name, '')}")
        for name in names + re.findall(r"[\da-f]{64}(?![\da-f])", query)
    )


def kind_of(request: SiteRequest, patterns: list[str], evidence: Evidence) -> Kind:
    """What a request that matches one of `patterns` seems to be, before it is sent."""
    path = urlsplit(request.url).path
    if _REFRESH_PATH.search(path):
        return "dedicated"
    # A browser may withhold the body of an upload.
    if not request.body and request.headers.get("content-type", "").startswith("multipart/"):
        return "other"
    calls = _calls_of(request)
    if len(calls) == 1 and any(_fixes_operation(it, request.url) for it in patterns):
        return "dedicated"

    def kind(call: dict[str, Any], body: str) -> Kind:
        names, keys, is_batch = _signature_of(call)
        if not names and not _GRAPHQL_PATH.search(path) and _ENVELOPE.isdisjoint(call):
            return "dedicated" if any(it.search(_words_of(path)) for it in (_VERB, _CREDENTIAL)) else "possible"
        renewing = [it for it in map(_words_of, names) if not _NO_RENEWAL.search(it)]
        carried = carried_token(replace(request, body=body), evidence)
        is_named = any(
            _is_named_like_refresh(it, [] if is_batch else keys, has_credential=carried == "other") for it in renewing
        )
        if not is_named and carried != "refresh":
            return "other"
        if is_batch:
            return "batched"
        if len(renewing) < len(names):
            return "other"
        return "named" if is_named else "possible"

    kinds = {kind(*it) for it in calls or [({}, "")]}
    return kinds.pop() if len(kinds) == 1 else "batched"


def call_of(request: SiteRequest, evidence: Evidence) -> set[str]:
    """What makes two requests the same call: method, query and body, without tokens and nonces. As in JavaScript."""
    keys, selectors = _keys_of(request.body), ("id", "sha256Hash", *_ID_FIELDS, *_NAME_FIELDS)
    fields = [
        f"{name}={value if name in selectors else _RANDOM.sub('*', value)}"
        for name, value in fields_without_tokens(request, evidence)
        if not _NONCE_NAME.search(name) and not (name == "id" and "jsonrpc" in keys)
    ]
    return {request.method, *keys, *fields}
