"""Which cookies a request gets, and which an answer may set (RFC 6265). Cookies have Playwright's fields.

`http.cookiejar` has older rules: it sends a host's cookie to its subdomains, and lets any site delete any cookie.
"""

import re
import time
from collections.abc import Iterable
from email.utils import mktime_tz, parsedate_tz
from typing import Any
from urllib.parse import urlsplit

from .._sharing.states import host_of

Cookie = dict[str, Any]
Key = tuple[str, str, str]
MAX_COOKIES = 3_300
"""This limit and the next two are Chromium's."""
_MAX_COOKIE_BYTES = 4_096
_MAX_AGE = 400 * 86_400
_NOT_SHARED = re.compile(r"[^.]*|[\d.]+|(ac|co|com|edu|go|gov|ne|net|or|org)\.[a-z]{2}")
"""Addresses and common public suffixes. The package has no Public Suffix List."""


def key_of(cookie: Cookie) -> Key:
    return cookie["domain"], cookie["path"], cookie["name"]


def is_live(cookie: Cookie) -> bool:
    return not 0 < cookie["expires"] <= time.time()


def is_within(host: str, domain: str) -> bool:
    return f".{host}".endswith("." + domain.lstrip("."))


def is_secure(url: str) -> bool:
    return url.startswith("https:") or bool(re.fullmatch(r"(.*\.)?localhost|127(\.\d+){3}|\[::1\]", host_of(url)))


def is_first_party(cookie: Cookie) -> bool:
    """A cookie that a frame has under another site is not for requests of its own."""
    return not cookie.get("partitionKey") or is_within(cookie["domain"], host_of(cookie["partitionKey"]))


def cookies_for(cookies: Iterable[Cookie], url: str) -> list[Cookie]:
    """The cookies for an address, those with the longest path first."""
    host, path, secure = host_of(url), urlsplit(url).path or "/", is_secure(url)

    def matches(cookie: Cookie) -> bool:
        has_host = is_within(host, cookie["domain"]) if cookie["domain"].startswith(".") else host == cookie["domain"]
        has_path = path == cookie["path"] or path.startswith(cookie["path"].removesuffix("/") + "/")
        return has_host and has_path and is_live(cookie) and (secure or not cookie["secure"])

    return sorted(filter(matches, cookies), key=lambda cookie: -len(cookie["path"]))


def _expiry(attributes: dict[str, str]) -> int:
    now = time.time()
    if re.fullmatch(r"-?[0-9]+", attributes.get("max-age", "")):
        end = now + float(attributes["max-age"])
    elif (date := parsedate_tz(attributes.get("expires", ""))) and 0 < date[0] <= 9999:
        end = mktime_tz(date)
    else:
        return -1
    return int(max(1, min(end, now + _MAX_AGE)))


def parse(header: str, url: str) -> Cookie | None:
    """The cookie of a `Set-Cookie` header, unless a browser would refuse it."""
    (name, sign, value), *rest = ([it.strip() for it in part.partition("=")] for part in header.split(";"))
    attributes = {attribute.lower(): text for attribute, _, text in rest}
    host, secure = host_of(url), "secure" in attributes
    domain = attributes.get("domain", "").lower().removeprefix(".")
    if domain and not _NOT_SHARED.fullmatch(domain) and is_within(host, domain):
        domain = f".{domain}"
    elif domain in ("", host):
        domain = host
    else:
        return None
    path = attributes.get("path", "")
    if not path.startswith("/"):
        path = urlsplit(url).path.rpartition("/")[0] or "/"
    if not (name and sign) or len((name + value).encode()) > _MAX_COOKIE_BYTES or re.search(r"[\0-\x1f]", name + value):
        return None
    if (secure and not is_secure(url)) or (name.lower().startswith(("__secure-", "__host-")) and not secure):
        return None
    if name.lower().startswith("__host-") and (domain, path) != (host, "/"):
        return None
    return {
        "name": name,
        "value": value,
        "domain": domain,
        "path": path,
        "expires": _expiry(attributes),
        "httpOnly": "httponly" in attributes,
        "secure": secure,
        "sameSite": {"strict": "Strict", "none": "None"}.get(attributes.get("samesite", "").lower(), "Lax"),
    }
