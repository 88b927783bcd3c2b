"""Follows the values of a refresh through request, answer and storage. It has no I/O.

The package does not know how a site's script keeps its tokens. So it looks for the values themselves. In doubt, a
state or request counts as behind: that costs a replay, while the opposite error would spend a token twice.
"""

import base64
import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from email.utils import mktime_tz, parsedate_tz
from functools import reduce
from typing import Literal, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from .._types import State
from .answers import SiteAnswer
from .states import empty_state, is_empty, new_values

_REFRESH_NAME = re.compile(r"refresh[_.-]?(token)?$|^rt$", re.IGNORECASE)
_SECRET_NAME = re.compile(r"(token|refresh|access|session|auth|authorization|sid|jwt)$|^[ar]t$", re.IGNORECASE)
_SECRET_LENGTH = 16
_MAX_DEPTH = 24
_ASSUMED_LIFE = 30.0
"""How long an answer that names no end counts as good."""
_MAX_VALUES = 1_024
"""How many spent and new values of a site are remembered."""
SHORT_GRACE = 0.3
"""The time that a live page gets to store an answer that cannot be found in its storage."""
_LONG_GRACE = 3.0

NO_GENERATION = -1
"""The generation of a request that only a restore can help."""


@dataclass(repr=False)
class SiteRequest:
    """A request of a page. The names of its headers are in lower case, and `cookie` is among them."""

    url: str
    method: str
    headers: dict[str, str]
    body: str


class _Field(NamedTuple):
    name: str
    value: str

    @property
    def is_distinct(self) -> bool:
        """A small number or a time is no token, whatever its name."""
        return not re.fullmatch(r"\d{1,7}|[12]\d{9}(\d{3})?|\d{4}-\d\d-\d\dT.*", self.value)

    @property
    def is_refresh_token(self) -> bool:
        return bool(_REFRESH_NAME.search(self.name)) and self.is_distinct

    @property
    def is_plain_token(self) -> bool:
        return self.name.lower() == "token" and self.is_distinct

    @property
    def is_secret(self) -> bool:
        return len(self.value) >= _SECRET_LENGTH or (bool(_SECRET_NAME.search(self.name)) and self.is_distinct)


def bare(text: str) -> str:
    """A value without the encoding and the prefix that a page may add."""
    with suppress(ValueError):
        text = unquote(text, errors="strict")
    return re.sub(r"(?i)^Bearer ", "", text.strip())


def _leaves(name: str, value: object, depth: int = 0) -> list[_Field]:
    """The strings and numbers in a value, also in JSON that a string holds."""
    if depth > _MAX_DEPTH or value is None or isinstance(value, bool):
        return []
    if isinstance(value, dict | list):
        members = value.items() if isinstance(value, dict) else enumerate(value)
        return [leaf for key, member in members for leaf in _leaves(str(key), member, depth + 1)]
    text = bare(str(value))
    if text.startswith(('"', "[", "{")):
        with suppress(ValueError, RecursionError):
            return _leaves(name, json.loads(text), depth + 1)
    return [] if text in ("", "true", "false", "null", "undefined") else [_Field(name, text)]


def _pair_fields(pairs: Iterable[tuple[str, object]]) -> list[_Field]:
    return [leaf for name, value in pairs for leaf in _leaves(name, value)]


def _body_fields(text: str) -> list[_Field]:
    if re.match(r"[\w.%-]+=[^=]", text):
        return _pair_fields(parse_qsl(text))
    return _pair_fields(re.findall(r'form-data; name="([^"]*)"\r\n\r\n(.*)', text) or [("", text)])


def _cookie_pair(text: str) -> tuple[str, str]:
    name, _, value = text.partition(";")[0].partition("=")
    return name.strip(), value


def _sent_cookies(request: SiteRequest) -> list[_Field]:
    return _pair_fields(map(_cookie_pair, request.headers.get("cookie", "").split(";")))


def _script_headers(headers: Iterable[tuple[str, str]]) -> list[_Field]:
    return _pair_fields((name, value) for name, value in headers if _SECRET_NAME.search(name))


def _sent_fields(request: SiteRequest) -> list[_Field]:
    """What the page's script has put into a request."""
    query = _pair_fields(parse_qsl(urlsplit(request.url).query))
    return _body_fields(request.body) + query + _script_headers(request.headers.items())


def _answered_fields(answer: SiteAnswer) -> list[_Field]:
    return _body_fields(answer.body.decode(errors="replace")) + _script_headers(answer.headers)


def _state_fields(state: State) -> list[_Field]:
    stores = [it.get(kind) or [] for it in state["origins"] for kind in ("localStorage", "sessionStorage")]
    entries = state["cookies"] + [entry for store in stores for entry in store]
    databases = [("", it.get("indexedDB")) for it in state["origins"]]
    return _pair_fields([(it["name"], it["value"]) for it in entries] + databases)


def _values(fields: Iterable[_Field]) -> set[str]:
    return {field.value for field in fields}


def _names(fields: Iterable[_Field]) -> set[str]:
    return {field.name for field in fields}


def _stored_values(state: State) -> set[str]:
    return _values(_state_fields(state))


def spends_nothing(request: SiteRequest) -> bool:
    """Whether a request to a refresh endpoint spends no refresh token: a preflight, or another grant of OAuth."""
    grants = [it.value for it in _sent_fields(request) if re.fullmatch(r"(?i)grant_?type", it.name)]
    return request.method == "OPTIONS" or (bool(grants) and "refresh" not in grants[0].lower())


class Evidence(NamedTuple):
    """What a context knows of its login's tokens."""

    state: State
    histories: list["TokenHistory"]


def _known_fields(evidence: Evidence) -> list[_Field]:
    fields = _state_fields(evidence.state) + [it for history in evidence.histories for it in history.fields()]
    return [it for it in fields if len(it.value) >= _SECRET_LENGTH]


def fields_without_tokens(request: SiteRequest, evidence: Evidence) -> list[tuple[str, str]]:
    """The fields of the body and the query, with `*` in the place of each token."""
    tokens = [it.value for it in _known_fields(evidence) if _SECRET_NAME.search(it.name)]
    return [
        (name, "*" if _SECRET_NAME.search(name) else reduce(lambda text, it: text.replace(it, "*"), tokens, value))
        for name, value in _sent_fields(replace(request, headers={}))
    ]


def carried_token(request: SiteRequest, evidence: Evidence) -> Literal["refresh", "other"] | None:
    """The kind of stored, spent or issued token in the body or the query: `refresh` if either side names it so."""
    sent = _sent_fields(replace(request, headers={}))
    known = _known_fields(evidence)
    text, named = "\n".join(_values(sent)), _values(it for it in sent if it.is_refresh_token)
    if any(it.value in named or (it.is_refresh_token and it.value in text) for it in known):
        return "refresh"
    return "other" if any(_SECRET_NAME.search(it.name) and it.value in text for it in known) else None


def sent_tokens(request: SiteRequest) -> set[str]:
    """The refresh tokens that the page's script has put into a request. If none is named like one, `token` may be."""
    sent = _sent_fields(request)
    is_named = any(it.is_refresh_token for it in sent + _sent_cookies(request))
    return _values(it for it in sent if (it.is_refresh_token if is_named else it.is_plain_token))


def replaced_tokens(request: SiteRequest, answer: SiteAnswer, before: State) -> set[str]:
    """The sent tokens, if the answer has replaced them.

    A plain `token` needs a successor of its own length, which may also be an access token. So it counts only if the
    state `before` did not show it: otherwise the storage tells.
    """
    sent, got, issued = sent_tokens(request), _answered_fields(answer), issued_tokens(answer)
    if any(it.is_refresh_token for it in _sent_fields(request)):
        has_successor = bool(issued)
    else:
        candidates = issued or _values(it for it in got if it.is_plain_token)
        has_successor = not has_values(before, sent) and any(len(it) in map(len, sent) for it in candidates)
    return sent if has_successor and sent.isdisjoint(issued or _values(got)) else set()


def issued_tokens(answer: SiteAnswer) -> set[str]:
    """The refresh tokens that an answer has for the page's script."""
    return _values(it for it in _answered_fields(answer) if it.is_refresh_token)


def new_secrets(request: SiteRequest, answer: SiteAnswer, before: State) -> list[_Field]:
    """The secrets of an answer that neither its request nor the state `before` had."""
    old = _values(_sent_fields(request) + _sent_cookies(request) + _state_fields(before))
    cookies = _pair_fields(_cookie_pair(line) for name, line in answer.headers if name == "set-cookie")
    return [it for it in _answered_fields(answer) + cookies if it.is_secret and it.value not in old]


def tokens_of(state: State) -> set[str]:
    """The values of a state that are named like tokens."""
    fields = _state_fields(state)
    return _values(it for it in fields if it.is_refresh_token or (it.is_secret and _SECRET_NAME.search(it.name)))


def has_refresh_token(state: State) -> bool:
    return any(it.is_refresh_token for it in _state_fields(state))


def date_of(answer: SiteAnswer) -> float | None:
    """When the site has sent an answer, if it says so."""
    with suppress(ValueError, OverflowError):
        if date := parsedate_tz(dict(answer.headers).get("date", "")):
            return mktime_tz(date)
    return None


def has_expired(answer: SiteAnswer, now: float) -> bool:
    """Whether a token of an answer has expired: by a JWT's `exp`, `expires_in`, `Max-Age`, or else its age."""
    lines = [line for name, line in answer.headers if name == "set-cookie"]
    lines = [line for line in lines if any(it.is_secret for it in _leaves(*_cookie_pair(line)))]
    fields = _body_fields(answer.body.decode(errors="replace")) + _pair_fields(map(_cookie_pair, lines))
    lifetimes = [it.value for it in fields if re.fullmatch(r"(?i)expires_?in", it.name)]
    lifetimes += [age for line in lines for age in re.findall(r"(?i);\s*max-age=(\d+)", line)]
    issued = date_of(answer)
    ends = []
    for lifetime in lifetimes:
        with suppress(ValueError, OverflowError):
            if issued is not None and float(lifetime) > 0:
                ends.append(issued + float(lifetime))
    for field in fields:
        with suppress(ValueError, TypeError, KeyError, OverflowError):
            if jwt := re.match(r"eyJ[\w-]*\.([\w-]+)\.", field.value):
                ends.append(float(json.loads(base64.urlsafe_b64decode(jwt[1] + "=="))["exp"]))
    if issued is not None and not ends:
        ends.append(issued + _ASSUMED_LIFE)
    return any(end <= now for end in ends)


def loses_secret(earlier: State, state: State) -> bool:
    """Whether any secret of `earlier` has gone without a successor."""
    return bool(_names(it for it in _state_fields(earlier) if it.is_secret) - _names(_state_fields(state)))


def _credential_names(state: State) -> set[str]:
    """Those of its refresh tokens, or if it has none, of the values that are named like credentials."""
    fields = _state_fields(state)
    named = [
        it for it in fields if it.is_secret and _SECRET_NAME.search(it.name) and not re.search("(?i)[cx]srf", it.name)
    ]
    return _names([it for it in fields if it.is_refresh_token] or named)


def seems_logged_out(state: State) -> bool:
    """Whether a state has only cookies, none of which looks like a credential."""
    return not (state["origins"] or any(it.get("httpOnly") for it in state["cookies"]) or _credential_names(state))


def loses_login(earlier: State, state: State) -> bool:
    """Whether all credentials of `earlier` have gone."""
    credentials = _credential_names(earlier)
    return bool(credentials) and not credentials & _names(_state_fields(state))


def may_lose_login(earlier: State, state: State) -> bool:
    """Like `loses_login`, but if no value is named like a credential, any secret may be one."""
    return loses_login(earlier, state) if _credential_names(earlier) else loses_secret(earlier, state)


def keeps_login(earlier: State, state: State) -> bool:
    """Whether a state still has all credentials of `earlier`, or all secrets if none is named like one."""
    names = _credential_names(earlier)
    return has_values(
        state, _values(it for it in _state_fields(earlier) if (it.name in names if names else it.is_secret))
    )


def has_values(state: State, values: set[str]) -> bool:
    return values <= _stored_values(state)


def rotates(earlier: State, state: State) -> bool:
    """Whether a refresh token of `earlier` has got another value."""
    names, stored = _names(_state_fields(state)), _stored_values(state)
    return any(it.is_refresh_token and it.name in names and it.value not in stored for it in _state_fields(earlier))


class Step:
    """What one answer changes in a browser."""

    def __init__(self, request: SiteRequest, answer: SiteAnswer, before: State) -> None:
        """`before` is the state of the site's group before the browser got anything of the answer."""
        sent, cookies, stored = _sent_fields(request), _sent_cookies(request), _stored_values(before)
        jar = dict(_cookie_pair(line) for name, line in answer.headers if name == "set-cookie")
        new_cookies = _pair_fields(jar.items())
        got = _answered_fields(answer)
        asked = _values(sent + cookies)

        issued = [it for it in got if it.value not in asked]
        old_tokens = [it for it in sent if it.is_refresh_token]
        new_tokens = [it for it in issued if it.is_refresh_token]
        secrets = old_tokens or [it for it in sent if it.is_secret]
        successors = new_tokens or [it for it in issued if it.is_secret and it.name in _names(secrets)]
        unseen = [it for it in issued if it.value not in stored]
        rotated = [it for it in new_cookies if it.is_secret and it.name in _names(cookies) and it.value not in asked]
        old_cookies = [it for it in cookies if it.name in _names(rotated)]

        self.answered = _values(got + new_cookies)
        """All values of the answer."""
        self.refresh_tokens = _values(it for it in sent + got + new_cookies if it.is_refresh_token)
        """The values of request and answer that are named like refresh tokens."""
        self._before = before
        self._carried = (_values(secrets) & stored) - self.answered
        """The request's secrets that came from the storage."""
        self._rotated_cookies = _names(rotated)
        self._has_successor = bool(successors)
        self.is_in_cookies = bool(rotated) and not secrets and not successors
        """Whether it replaces a secret cookie, and the page's script has no part in the refresh."""
        self._expected = _values(
            successors or [it for it in unseen if it.is_secret] or ([] if self.is_in_cookies else unseen)
        )
        """The new values that the page should store."""
        self.replaced = _values((old_tokens if new_tokens else []) + old_cookies) - self.answered
        """The values of the request that the answer has replaced for certain."""
        self.replaces_stored = bool(self.replaced) and self.replaced <= stored
        """Whether it has replaced values, and the earlier state has all of them."""
        self.proofs = _values(rotated if self.is_in_cookies else successors)
        """The values by which a later request shows that its page has the answer."""

    def is_shown_by(self, state: State, elapsed: float, *, is_page_alive: bool) -> bool:
        """Whether a state has the answer, which the page got `elapsed` ago."""
        fields = _state_fields(state)
        stored = _values(fields)
        if is_empty(state) or self.replaced & stored or self._rotated_cookies - _names(fields):
            return False
        if self._expected & stored:
            return True
        # The page has dropped its token and has stored no other one: it has logged out.
        if self._carried - stored - self.replaced:
            return False
        if not self._expected:
            return True
        # From here on, the page keeps the new values in its memory, or in a form that cannot be read.
        if self.is_in_cookies:
            return elapsed >= SHORT_GRACE or not is_page_alive
        if self._has_successor and (self._carried or not self._may_hide(state)):
            return False
        return is_page_alive and elapsed >= _LONG_GRACE

    def is_hidden_in(self, state: State) -> bool:
        """Whether the answer has a new token that cannot be read in a state."""
        return self._has_successor and self._expected.isdisjoint(_stored_values(state))

    def values_in(self, state: State) -> set[str]:
        """The values that the answer has put into a state. If its token is hidden, any new secret may be that one."""
        secrets = _values(it for it in _state_fields(state) if it.is_secret) if self.is_hidden_in(state) else set()
        return self.answered | (secrets - _stored_values(self._before))

    def _may_hide(self, state: State) -> bool:
        """Whether a state has a new entry that is long enough to be the new token, encrypted."""
        shortest = min(map(len, self._expected))
        return any(len(it) >= shortest for it in new_values(state, self._before) - self.answered)

    def dropped_by(self, state: State) -> set[str]:
        """The request's secrets that the page has removed from its storage."""
        return self._carried - _stored_values(state)


def _remember(known: dict[str, int], values: set[str], generation: int) -> None:
    known.update(dict.fromkeys(values, generation))
    for value in list(known)[:-_MAX_VALUES]:
        del known[value]


class TokenHistory:
    """The generations of the values that one browser has seen of one site."""

    def __init__(self) -> None:
        self._spent: dict[str, int] = {}
        self._issued: dict[str, int] = {}
        self._refresh_tokens: dict[str, int] = {}
        """Spent and issued values include CSRF and access tokens, which any operation may carry. These do not."""
        self._latest = empty_state()
        """The state after the last answer or restore. It may not be saved."""

    def record(self, step: Step, *, after: int, to: int) -> None:
        """Notes an answer that leads from one generation to another. A cookie can return to an earlier value."""
        self.spend(step.replaced, after)
        for value in step.answered:
            self._spent.pop(value, None)
        _remember(self._issued, step.proofs, to)
        _remember(self._refresh_tokens, step.refresh_tokens, to)

    def fields(self) -> list[_Field]:
        """The remembered values, named by their kind."""
        values = self._refresh_tokens | self._spent | self._issued
        return [_Field("refresh" if it in self._refresh_tokens else "token", it) for it in values]

    def spend(self, values: set[str], generation: int) -> None:
        _remember(self._spent, values, generation)

    def spend_dropped(self, earlier: State, state: State, generation: int) -> None:
        """Notes the tokens that have left the storage. Another tab may still have one in its memory."""
        tokens = _values(it for it in _state_fields(earlier) if it.is_refresh_token or it.value in self._issued)
        self.spend(tokens - _stored_values(state), generation)
        fields = _state_fields(earlier) + _state_fields(state)
        _remember(self._refresh_tokens, _values(it for it in fields if it.is_refresh_token), generation)
        self._latest = state

    def restore(self, earlier: State, state: State) -> None:
        """A tab can keep a token over a restore, as in `window.name`."""
        for dropped in (self._latest, earlier):
            self.spend_dropped(dropped, state, NO_GENERATION)
        self._issued.clear()
        for value in _stored_values(state):
            self._spent.pop(value, None)

    def has_spent(self, state: State) -> bool:
        return not _stored_values(state).isdisjoint(self._spent)

    def generation_of(self, request: SiteRequest, of_page: int) -> int:
        """The page's generation, unless the request's values show another one: tabs share storage, but not memory."""
        values = _values(_sent_fields(request) + _sent_cookies(request))
        proven = max([of_page, *(self._issued[it] for it in values if it in self._issued)])
        return min([proven, *(self._spent[it] for it in values if it in self._spent)])
