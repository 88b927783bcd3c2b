"""`fetch`: one HTTP request that a login's hosted browser sends."""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import httpx

from ._base import check_name
from ._errors import PSPError
from ._hosted_requests import ask, with_json
from ._retries import Request
from ._sharing.client import Sharing

_ADVICE = {
    "body_too_large": "Send a smaller body, or upload the file in a page with `connect`.",
    "credential_shown": "Ask the site for a response without it.",
    "host_not_allowed": "If a redirect has led there, the site has received the request.",
    "hosts_required": "Then send the request again.",
    "site_failed": "Check the URL, and that the site works.",
}


@dataclass(frozen=True)
class FetchResponse:
    """A site's response to `fetch`, with the login's credentials redacted."""

    url: str
    """The address after the last redirect."""
    status: int
    headers: Mapping[str, str] = field(repr=False)
    """Names are case-insensitive. `Set-Cookie` is left out."""
    content: bytes = field(repr=False)
    """The decompressed body, of at most 4 MiB. Text is in UTF-8, whatever `Content-Type` says."""
    needs_login: str | None = None
    """Set while the login needs a person: says so, with the link to the console. It is also a warning."""

    @property
    def ok(self) -> bool:
        """Whether the status is from 200 to 299."""
        return 200 <= self.status < 300

    @property
    def text(self) -> str:
        """The body as text."""
        return self.content.decode(errors="replace")

    def json(self) -> Any:
        """Parses the body as JSON. Raises `ValueError` if it is something else."""
        return json.loads(self.content)


@dataclass(frozen=True, kw_only=True)
class SiteRequest:
    """The arguments of `fetch`."""

    url: str
    method: str
    params: Mapping[str, Any] | None
    headers: Mapping[str, str] | None
    content: str | bytes | None
    data: Mapping[str, Any] | None
    json: object
    follow_redirects: bool

    def body(self) -> dict[str, object]:
        """The JSON for the route."""
        encoded = self._encoded()
        if encoded.content and encoded.method in ("GET", "HEAD"):
            raise PSPError(f'A {encoded.method} request cannot have a body: pass a `method` such as "POST".')
        return {
            "url": str(encoded.url),
            "method": encoded.method,
            "headers": dict(encoded.headers),
            "redirect": "follow" if self.follow_redirects else "manual",
            **_body_fields(encoded.content),
        }

    def _encoded(self) -> httpx.Request:
        if sum(body is not None for body in (self.content, self.data, self.json)) > 1:
            raise PSPError("content, data and json exclude each other: pass one of them.")
        if not isinstance(self.content, str | bytes | None):
            raise PSPError("content must be text or bytes. Pass a form as `data`, or an object as `json`.")
        if not isinstance(self.data, Mapping | None):
            raise PSPError("data must be a mapping with a form's fields. Pass text or bytes as `content`.")
        try:
            url = httpx.URL(self.url).copy_merge_params(self.params) if self.params else self.url
            return httpx.Request(
                self.method, url, headers=self.headers, content=self.content, data=self.data, json=self.json
            )
        except (httpx.InvalidURL, AttributeError, TypeError, ValueError):
            # The cause would quote a value, which may be a secret.
            raise PSPError(
                "The request cannot be encoded: pass a valid URL, headers of ASCII text, and for `json` only what "
                "`json.dumps` takes."
            ) from None


def _body_fields(content: bytes) -> dict[str, str]:
    try:
        return {"body": content.decode(), "encoding": "utf8"}
    except UnicodeDecodeError:
        return {"body": base64.b64encode(content).decode(), "encoding": "base64"}


async def fetch(sharing: Sharing, name: str, site_request: SiteRequest) -> FetchResponse:
    check_name(name)
    request = Request("POST", name, route="/fetch", advice=_ADVICE, reaches_site=True)
    body = await ask(sharing, with_json(request, site_request.body()), "url", "status", "headers", "body", "encoding")
    content = base64.b64decode(body["body"]) if body["encoding"] == "base64" else body["body"].encode(errors="replace")
    notice = body.get("needsLogin")
    if notice:
        sharing.warn(name, [notice])
    return FetchResponse(body["url"], body["status"], httpx.Headers(body["headers"], "utf-8"), content, notice)
