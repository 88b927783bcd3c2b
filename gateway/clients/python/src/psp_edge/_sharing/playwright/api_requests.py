"""Keeps `context.request` and `route.fetch()` from the refresh URL.

No route sees them, and Playwright cannot give them a stored answer. So this file follows their redirects, by
Playwright's rules, and checks each URL.
"""

import re
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import urlencode, urljoin

from ..._errors import PSPError
from ..._tabs import done, origins_of
from ..driver import Interceptor
from ..patterns import matches
from ..reasons import redacted
from ..runtime import Runtime
from ..states import host_of
from .bare_requests import BareRequests, Opener

_MAX_REDIRECTS = 20
_REDIRECTS = (301, 302, 303, 307, 308)
_BODY_HEADER = "(?i)content-(encoding|language|length|location|type)"
_CREDENTIAL_HEADER = "(?i)authorization|cookie"
_Options = dict[str, Any]


def _without(headers: dict[str, str] | None, names: str) -> dict[str, str]:
    return {name: value for name, value in (headers or {}).items() if not re.fullmatch(names, name)}


def _with_defaults(request: Any, options: _Options) -> _Options:
    body = None if options.get("form") or options.get("multipart") else request.post_data_buffer
    given = {name: value for name, value in options.items() if value is not None}
    return {"method": request.method, "headers": request.headers, "data": body, **given}


def _redirected(options: _Options, status: int) -> _Options:
    options = options | {"params": None, "headers": _without(options.get("headers"), "(?i)cookie|host")}
    method = (options.get("method") or "GET").upper()
    if (status == 303 and method not in ("GET", "HEAD")) or (status < 303 and method == "POST"):
        headers = _without(options["headers"], _BODY_HEADER)
        options.update(method="GET", headers=headers, data=None, form=None, multipart=None)
    return options


class ApiRequests:
    def __init__(self, runtime: Runtime, context: Any, interceptor: Interceptor, opener: Opener) -> None:
        self.bare, self._context = BareRequests(runtime, context, opener), context
        self._runtime, self._interceptor, self._fetch = runtime, interceptor, context.request.fetch
        settings = context._impl_obj._options
        self._base_url = settings.get("baseURL") or "http://base.invalid"
        self._extra_headers = {it["name"]: it["value"] for it in settings.get("extraHTTPHeaders") or []}
        """The headers that the context adds to each call."""
        self._note_passwords(settings.get("httpCredentials"))
        set_headers = context.set_extra_http_headers
        # Older versions of Playwright lack this method.
        if set_credentials := getattr(context, "set_http_credentials", None):

            def set_http_credentials(http_credentials: object) -> Any:
                self._note_passwords(http_credentials)
                return set_credentials(http_credentials)

            context.set_http_credentials = set_http_credentials

        def set_extra_http_headers(headers: dict[str, str]) -> Any:
            self._extra_headers = dict(headers)
            return set_headers(headers)

        async def fetch(url_or_request: Any, **options: Any) -> Any:
            if isinstance(url_or_request, str):
                return await self._follow(url_or_request, **options)
            return await self._follow(url_or_request.url, **_with_defaults(url_or_request, options))

        context.set_extra_http_headers, context.request.fetch = set_extra_http_headers, runtime.expose(fetch)
        for method in ("get", "head", "post", "put", "patch", "delete"):
            setattr(context.request, method, runtime.expose(partial(self._follow, method=method.upper())))

    def fetch_for(self, request: Any) -> Callable[..., Any]:
        """What a user's handler gets as `route.fetch`."""

        async def fetch(*, url: str | None = None, post_data: object = None, **options: Any) -> Any:
            return await self._follow(url or request.url, **_with_defaults(request, options | {"data": post_data}))

        return self._runtime.expose(fetch)

    def _note_passwords(self, credentials: Any) -> None:
        """Newer versions of Playwright take a list."""
        passwords = [credentials] if isinstance(credentials, dict) else credentials or []
        self._sends_password = any(it.get("send") == "always" and not it.get("origin") for it in passwords)
        """Whether each call gets a password, whatever its origin."""
        self.bare.set_passwords(passwords)

    async def _fetch_target(self, url: str, options: _Options, has_left_origin: bool) -> Any:
        """Playwright drops a context's Cookie at any redirect, and its Authorization at one to another origin."""
        added, headers = {name.lower() for name in self._extra_headers}, options["headers"]
        if has_left_origin and (self._sends_password or "authorization" in added):
            headers = _without(self._extra_headers, _CREDENTIAL_HEADER) | headers
            return await self.bare.fetch(url, **options | {"headers": headers})
        if "cookie" in added:
            cookies = await self._runtime.bounded(partial(self._context.cookies, url))
            headers = headers | {"cookie": "; ".join(f"{it['name']}={it['value']}" for it in cookies)}
        return await done(self._fetch(url, **options | {"headers": headers}))

    async def _follow(self, url: str, **options: Any) -> Any:
        first = urljoin(self._base_url, url)
        if params := options.get("params"):
            first += ("&" if "?" in first else "?") + (params if isinstance(params, str) else urlencode(params))
        await self._check(first, options, "psp.refresh")
        limit = _MAX_REDIRECTS if options.get("max_redirects") is None else options["max_redirects"]
        if limit <= 0 or self._interceptor.is_exclusive:
            return await done(self._fetch(url, **options))
        start, timeout, has_left_origin = time.monotonic(), options.get("timeout"), False
        options["max_redirects"] = 0
        response = await done(self._fetch(url, **options))
        while True:
            location = response.headers.get("location")
            if response.status not in _REDIRECTS or not location:
                return response
            await done(response.dispose())
            if (limit := limit - 1) < 0:
                raise PSPError(f"Max redirect count exceeded at {redacted(response.url)}.")
            location = location.encode("latin1", "replace").decode(errors="replace")
            # A browser reads a backslash before the query as a slash.
            url = urljoin(response.url, re.sub(r"^[^?#]*", lambda path: path[0].replace("\\", "/"), location))
            options = _redirected(options, response.status)
            if timeout and isinstance(timeout, int | float):
                options["timeout"] = max(1, timeout - (time.monotonic() - start) * 1000)
            has_left_origin |= origins_of([url]) != origins_of([response.url])
            if has_left_origin:
                options["headers"] = _without(options["headers"], _CREDENTIAL_HEADER)
            await self._check(url, options, f"`exclusive` in every agent: {redacted(response.url)} redirects there")
            response = await self._fetch_target(url, options, has_left_origin)

    async def _check(self, url: str, options: _Options, advice: str) -> None:
        await self._interceptor.learn((options.get("method") or "GET").upper(), [host_of(url)])
        if any(matches(pattern, url) for pattern in self._interceptor.patterns()):
            raise PSPError(
                f"context.request or route.fetch() would spend the refresh token of all agents at {redacted(url)}. "
                f'Let a page send it, as with page.evaluate("fetch(...)") or route.continue_(), or use {advice}.'
            )
