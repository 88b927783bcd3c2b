"""Sends a held request from Playwright's own process, so that the answer can be stored before the page gets it."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import urljoin, urlsplit

from ..._tabs import done, origins_of
from ..answers import SiteAnswer, headers_for, portable
from ..driver import Sent
from ..runtime import Runtime
from .bare_requests import Opener
from .guard import PADDING_HEADER, unpadded
from .routes import attempt

_TIMEOUT = 30.0
_MAX_REDIRECTS = 3
_NOT_SENT = r"ECONNREFUSED|ENOTFOUND|EAI_AGAIN|(?<=connect )E[A-Z]+|certificate|before secure TLS connection"
"""Failures before a connection existed: the site has seen nothing of the request."""


class Sender:
    """The sender of one request."""

    def __init__(self, runtime: Runtime, context: Any, opener: Opener, route: Any) -> None:
        self.cause = ""
        """Why `send` has found no connection."""
        self._bounded, self._context, self._opener, self._route = runtime.bounded, context, opener, route

    async def send(self, given: dict[str, str]) -> Sent:
        """It follows only a redirect that passes the request on unprocessed, within its origin."""
        # A kept connection can break just as it is used again, and then the token's fate is unknown.
        headers = {**given, "connection": "close", "accept-encoding": "gzip, deflate, br"}
        first = url = self._route.request.url
        try:
            for _ in range(_MAX_REDIRECTS + 1):
                try:
                    answer = await self._once(partial(self._route.fetch, url=url, headers=headers))
                except Exception as failure:
                    answer = await self._send_to_loopback(url, headers, failure)
                got = dict(answer.headers)
                if answer.status not in (307, 308) or not got.get("location") or "set-cookie" in got:
                    break
                url = urljoin(url, got["location"])
                if origins_of([url]) != origins_of([first]) or "\\" in url:
                    break
                # Playwright adds the cookies of the new path.
                headers.pop("cookie", None)
        except Exception as failure:
            # The error goes no further: its call log has the request's cookies.
            cause = re.search(_NOT_SENT, str(failure).partition("\n")[0])
            self.cause = cause[0] if cause else ""
            return "not_sent" if cause else "unknown"
        return answer

    async def pass_on(self, headers: dict[str, str]) -> None:
        """Lets a request go on that spends no token. The browser cannot send one that the guard has kept offline."""
        route, request = self._route, self._route.request
        # Playwright repeats changed headers after each redirect in the browser, also to another origin.
        may_leak = "authorization" in request.headers and not request.is_navigation_request()
        if request.headers.get(PADDING_HEADER) != "offline" and not may_leak:
            await attempt(route.fallback, headers=unpadded(request.headers))
            return
        try:
            await done(route.fulfill(response=await done(route.fetch(headers=headers))))
        except Exception as failure:
            try:
                await self.answer(await self._send_to_loopback(request.url, headers, failure), None)
            except Exception:
                await attempt(self._bounded, route.abort)

    async def answer(self, answer: SiteAnswer, origin: str | None) -> None:
        """Gives the page an answer, and the context its cookies. A page of `origin` may read it."""
        headers = headers_for(answer, origin)
        fulfill = partial(self._route.fulfill, status=answer.status, headers=headers, body=answer.body)
        await attempt(self._bounded, fulfill)

    async def _once(self, fetch: Callable[..., Any]) -> SiteAnswer:
        once = partial(fetch, max_redirects=0, max_retries=0, timeout=_TIMEOUT * 1000)
        response = await self._bounded(once, 2 * _TIMEOUT)
        body = await self._bounded(response.body)
        await attempt(self._bounded, response.dispose)
        return portable(self._route.request.url, response.status, response.headers_array, body)

    async def _send_to_loopback(self, url: str, given: dict[str, str], failure: Exception) -> SiteAnswer:
        """Browsers resolve names below `localhost` themselves, and many systems do not. It raises other failures."""
        target, request = urlsplit(url), self._route.request
        unresolved = re.match(r".*(?:ENOTFOUND|EAI_AGAIN) (\S+\.localhost)", str(failure))
        if not unresolved or unresolved[1] != target.hostname:
            raise failure
        try:
            cookies = await self._bounded(partial(self._context.cookies, url))
            # In the shared context, the answer's cookies would become those of `localhost`.
            apart = await self._opener(record_har_path=None)
        except Exception:
            raise failure from None
        try:
            cookie = "; ".join(f"{it['name']}={it['value']}" for it in cookies)
            headers = {"cookie": cookie, **given, "host": target.netloc.rpartition("@")[2]}
            options = {"method": request.method, "headers": headers, "data": request.post_data_buffer}
            return await self._once(partial(apart.request.fetch, url.replace(unresolved[1], "localhost", 1), **options))
        finally:
            await attempt(self._bounded, apart.close)
