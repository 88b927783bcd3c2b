"""Gives a browser's rules for cookies to a client of requests or httpx. The cookies stay in `client.cookies`.

A jar with a policy would not do: for each request, both libraries copy the cookies into a jar with the default one.
"""

import inspect
import re
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http import cookiejar
from typing import Any

from .._errors import PSPError
from .._sharing.states import host_of
from .cookies import MAX_COOKIES, Cookie, Key, cookies_for, is_live, is_secure, is_within, key_of, parse


class _Entry(cookiejar.Cookie):
    """A cookie of the standard library that remembers the fields which that one lacks."""

    def __init__(self, cookie: Cookie) -> None:
        is_shared, expires = cookie["domain"].startswith("."), cookie["expires"] if cookie["expires"] > 0 else None
        super().__init__(
            # httpx fails on a cookie beyond ASCII, but passes over one of version 1.
            version=0 if (cookie["name"] + cookie["value"]).isascii() else 1,
            port=None,
            port_specified=False,
            domain_specified=is_shared,
            domain_initial_dot=is_shared,
            path_specified=True,
            expires=expires,
            discard=expires is None,
            comment=None,
            comment_url=None,
            rest={},
            **{field: cookie[field] for field in ("name", "value", "domain", "path", "secure")},
        )
        self.fields = cookie


class _TakeNothing(cookiejar.DefaultCookiePolicy):
    def set_ok(self, cookie: object, request: object) -> bool:
        return False


def _fields_of(entry: cookiejar.Cookie) -> Cookie:
    rest = entry.fields if isinstance(entry, _Entry) else {"expires": entry.expires or -1}
    own = {field: getattr(entry, field) for field in ("name", "domain", "path", "secure")}
    return {**rest, **own, "value": entry.value or ""}


class ClientCookies:
    """The cookies of one client. Those that the user has set without a domain are not of the login."""

    def __init__(self, client: Any) -> None:
        cookies = getattr(client, "cookies", None)
        self._client = client
        self._store: Any = getattr(cookies, "jar", cookies)
        if not isinstance(self._store, cookiejar.CookieJar) or not hasattr(client, "send"):
            raise PSPError("`cookie_jar` needs a requests.Session, an httpx.Client or an httpx.AsyncClient.")
        self._cookies = cookies
        self.lock = threading.RLock()
        if self.read() or "extract_cookies" in vars(self._store):
            raise PSPError("This client has cookies or a jar already, and two logins would mix: pass a new client.")

    def read(self) -> dict[Key, Cookie]:
        if self._client.cookies is not self._cookies:
            raise PSPError("The client's `cookies` were replaced after `cookie_jar`: change them in place.")
        with self.lock:
            return {(it.domain, it.path, it.name): _fields_of(it) for it in self._store if it.domain}

    def put(self, key: Key, cookie: Cookie | None) -> None:
        if cookie:
            # The subclass of requests would change quoted values.
            cookiejar.CookieJar.set_cookie(self._store, _Entry(cookie))
        else:
            with suppress(KeyError):
                self._store.clear(*key)

    def attach(self, before: Callable[[str], object]) -> None:
        """Each request and redirect now passes through this object. `before` refuses its URL, or gives a user agent."""
        client, self._before = self._client, before
        self._store.extract_cookies = lambda _response, _request: None
        # A cookie that has only expired is no change to save.
        self._store.clear_expired_cookies = lambda: None
        if hasattr(client, "event_hooks"):
            for kind, hook in {"request": self._before_httpx, "response": self._after_httpx}.items():
                client.event_hooks[kind].insert(
                    0, _awaitable(hook) if inspect.iscoroutinefunction(client.send) else hook
                )
            return
        send = client.send

        def send_with_cookies(request: Any, **options: Any) -> Any:
            self._prepare(request)
            if header := self._header(request.url, request.headers.pop("Cookie", "")):
                request.headers["Cookie"] = header.encode().decode("latin-1")
            # requests makes a redirect's header from this copy, which must keep only the caller's own cookies.
            if (copy := request._cookies) is not None and copy is not self._store:
                copy.set_policy(_TakeNothing())
                for entry in [it for it in copy if isinstance(it, _Entry)]:
                    copy.clear(entry.domain, entry.path, entry.name)
            if self._after_requests not in request.hooks["response"]:
                request.hooks["response"].insert(0, self._after_requests)
            return send(request, **options)

        client.send = send_with_cookies

    def _prepare(self, request: Any) -> None:
        user_agent = self._before(str(request.url))
        is_default = re.fullmatch(r"(python-(requests|httpx)/\S+)?", str(request.headers.get("User-Agent", "")))
        if is_default and isinstance(user_agent, str) and re.fullmatch(r"[ -~]+", user_agent):
            request.headers["User-Agent"] = user_agent.strip()

    def _before_httpx(self, request: Any) -> None:
        self._prepare(request)
        if header := self._header(str(request.url), request.headers.pop("Cookie", "")):
            request.headers.encoding = "utf-8"
            request.headers.update({b"Cookie": header.encode()})

    def _after_httpx(self, response: Any) -> None:
        self._receive(str(response.url), [text for name, text in response.headers.raw if name.lower() == b"set-cookie"])

    def _after_requests(self, response: Any, **_options: Any) -> None:
        self._receive(response.url, [text.encode("latin-1") for text in response.raw.headers.getlist("Set-Cookie")])

    def _header(self, url: str, proposed: str) -> str:
        """The caller's own cookies go along, unless the jar has one of the name for this host."""
        cookies, host = self.read().values(), host_of(url)
        names = {it["name"] for it in cookies if is_within(host, it["domain"])}
        own = [pair for pair in map(str.strip, proposed.split(";")) if pair and pair.partition("=")[0] not in names]
        return "; ".join([*(f"{it['name']}={it['value']}" for it in cookies_for(cookies, url)), *own])

    def _receive(self, url: str, headers: list[bytes]) -> None:
        for cookie in filter(None, (parse(header.decode(errors="replace"), url) for header in headers)):
            with self.lock:
                cookies, key = self.read(), key_of(cookie)
                earlier = cookies.get(key, {})
                if (is_secure(url) or not earlier.get("secure")) and (earlier or len(cookies) < MAX_COOKIES):
                    self.put(key, {**earlier, **cookie} if is_live(cookie) else None)


def _awaitable(hook: Callable[[Any], None]) -> Callable[[Any], Awaitable[None]]:
    async def call(message: Any) -> None:
        hook(message)

    return call
