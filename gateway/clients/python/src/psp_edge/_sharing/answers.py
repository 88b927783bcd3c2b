"""A site's answers to refresh requests: what is stored of one, and how several become one. It has no I/O."""

import base64
import functools
import json
import re
from dataclasses import dataclass, replace
from typing import Any

from .._tabs import origins_of
from .patterns import endpoint_of

_TRANSFER = re.compile(r"content-(encoding|length|md5|digest)|transfer-encoding|connection|keep-alive|etag|:.*")
"""Headers that describe one transfer, and would be false in a replay."""
SPENT_HEADER = "psp-spent"
"""A header of a stored answer, with the hash of the token that the answer has replaced. No page gets it."""


@dataclass(frozen=True, repr=False)
class SiteAnswer:
    """An answer as it is stored and replayed. Its body is decompressed."""

    url: str
    status: int
    headers: list[tuple[str, str]]
    body: bytes

    def to_json(self) -> dict[str, Any]:
        headers = [{"name": name, "value": value} for name, value in self.headers]
        return {
            "url": self.url,
            "status": self.status,
            "headers": headers,
            "body": base64.b64encode(self.body).decode(),
        }


def portable(url: str, status: int, headers: list[dict[str, str]], body: bytes) -> SiteAnswer:
    """An answer without what belongs to its transfer."""
    kept = [(it["name"].lower(), it["value"]) for it in headers if not _TRANSFER.fullmatch(it["name"].lower())]
    return SiteAnswer(endpoint_of(url), status, [it for it in kept if it[0] != SPENT_HEADER], body)


def from_json(stored: dict[str, Any]) -> SiteAnswer:
    return portable(
        stored["url"], stored["status"], stored.get("headers", []), base64.b64decode(stored.get("body", ""))
    )


def _overlay(earlier: Any, later: Any) -> Any:
    if not isinstance(earlier, dict) or not isinstance(later, dict):
        return later
    return earlier | {name: _overlay(earlier.get(name), value) for name, value in later.items()}


def _join_bodies(answers: list[SiteAnswer]) -> bytes:
    """A site may send a new refresh token only now and then, so the newest body alone can lack it."""
    try:
        bodies = [json.loads(answer.body) for answer in answers]
        joined = functools.reduce(_overlay, bodies)
    except (ValueError, RecursionError):
        return answers[-1].body
    return answers[-1].body if joined == bodies[-1] else json.dumps(joined).encode()


def bridge(stored: list[dict[str, Any]], url: str, *, after: int, to: int) -> SiteAnswer | None:
    """One answer that takes a page over a gap of generations; None if the answers of this endpoint do not cover it."""
    answers = [
        from_json(it) for it in stored if after < it["generation"] <= to and endpoint_of(it["url"]) == endpoint_of(url)
    ]
    if not answers or len(answers) != to - after:
        return None
    cookies = [(name, value) for answer in answers[:-1] for name, value in answer.headers if name == "set-cookie"]
    return replace(answers[-1], headers=cookies + answers[-1].headers, body=_join_bodies(answers))


def headers_for(answer: SiteAnswer, origin: str | None) -> dict[str, str]:
    """The headers for a page of an origin. A stored answer may name the origin of another page of the site."""
    headers: dict[str, str] = {}
    for name, value in answer.headers:
        separator = "\n" if name == "set-cookie" else ", "
        headers[name] = headers[name] + separator + value if name in headers else value
    # Playwright lets every origin read an answer that lacks this header, so an answer always has it.
    headers.setdefault("access-control-allow-origin", origins_of([answer.url])[0])
    if origin is not None:
        headers |= {"access-control-allow-origin": origin, "access-control-allow-credentials": "true"}
    return headers
