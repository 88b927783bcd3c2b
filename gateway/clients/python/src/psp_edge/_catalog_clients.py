"""The methods of both clients without a local browser. In `PSP` itself, `list` would hide the type of that name."""

from collections.abc import AsyncGenerator, Generator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import cached_property
from typing import Any, Literal

from . import _catalog, _checks, _hosted_fetch, _login_proxy
from ._attach import drive
from ._base import Base
from ._catalog_types import Expiry, SessionKey, Status, Summary, Updated, WatchEvent
from ._checks import Checked, CheckSchedule
from ._hosted import AsyncHostedBrowser, ConnectOptions, HostedBrowser, TabGroup
from ._hosted_fetch import FetchResponse, SiteRequest
from ._jar import AsyncCookieJar, CookieJar, open_jar
from ._login_proxy import Proxy
from ._sharing.client import Sharing
from ._sharing.runtime import AsyncRuntime, Blocking, SyncRuntime
from ._types import Health
from ._watch import Watch


class CatalogClient(Base):
    """A part of `PSP`."""

    def list(self, *, tag: str | None = None, site: str | None = None, health: Health | None = None) -> list[Summary]:
        """All logins that the key may see, without their values. With `site` and `health`, that site has that one."""
        return drive(_catalog.summaries(self._sharing, tag=tag, site=site, health=health))

    def status(self, name: str) -> Status:
        """The health of each site of a login, and its lock. Raises `SessionNotFoundError` if there is none."""
        return drive(_catalog.status(self._sharing, name))

    def update(
        self,
        name: str,
        *,
        tags: Sequence[str] | None = None,
        expires: Expiry | None = None,
        if_match: str | None = None,
    ) -> Updated:
        """Changes the tags or the expiry of a login. What is left out stays.

        Args:
            name: The name of the login.
            tags: Replaces all tags: at most 64, of 1 to 256 bytes.
            expires: A future time, or "never". It also renews a login that expired in the last 24 hours.
            if_match: Writes only if the session still has this `etag`.
        """
        return drive(_catalog.update(self._sharing, name, _catalog.patch_of(tags, expires), if_match))

    def watch(
        self, name: str, *, since: str | None = None, health: bool = False, timeout: float | None = None
    ) -> Generator[WatchEvent, None, None]:
        """The changes of a login, for `for`. If its node fails, it goes on at another one.

        Args:
            name: The name of the login.
            since: Begins after this `etag` or version. Default: with the first change after the loop has connected.
            health: Also gives the health of the sites, at the start and after each change.
            timeout: The seconds after which the loop ends, without an error.
        """
        return Watch(self._cluster, name, since=since, health=health, timeout=timeout).events()

    def create_key(
        self, name: str, *, role: Literal["reader", "member", "agent"] = "reader", expires_in_seconds: int = 900
    ) -> SessionKey:
        """Makes an API key that opens only this login, for at most a day.

        A "reader" loads. A "member" also saves, locks and deletes. An "agent" cannot read the login, and uses it only
        through `fetch` and the page tools.
        """
        return drive(_catalog.create_key(self._sharing, name, role, expires_in_seconds))

    def connect(
        self,
        name: str,
        *,
        url: str | None = None,
        create: bool = False,
        proxy: Proxy | None = None,
        viewport: Mapping[str, object] | None = None,
        locale: str | None = None,
        timezone_id: str | None = None,
        idle_seconds: int | None = None,
        all_sites: bool = False,
    ) -> AbstractContextManager[HostedBrowser, None]:
        """Gives a block tabs of its own in a logged-in browser that the cluster hosts. Its minutes are billed.

        After the block, it saves the login and closes the tabs, also if the block raises.

        Args:
            name: The name of the login.
            url: The page that the first tab opens. Default: an empty tab.
            create: Whether a name that does not exist gets an empty login, for the block to log in.
            proxy: Becomes the login's proxy, as with `set_proxy`. Default: the stored one, if any.
            viewport: `{"width": ..., "height": ...}`, if this call starts the browser. Default: the login's.
            locale: Such as `de-CH`, if this call starts the browser. Default: the login's.
            timezone_id: Such as `Europe/Zurich`, if this call starts the browser. Default: the login's.
            idle_seconds: After this time without activity, the cluster saves and closes your tabs. 0 is no limit.
                Default: the tenant's.
            all_sites: Whether every site that changes becomes part of the login. Default: only its own sites.
        """
        options = ConnectOptions(url, create, proxy, viewport, locale, timezone_id, idle_seconds, all_sites)
        return Blocking(TabGroup(self._sharing, name, options).open(HostedBrowser))

    def fetch(
        self,
        name: str,
        url: str,
        *,
        method: str = "GET",
        params: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
        content: str | bytes | None = None,
        data: Mapping[str, Any] | None = None,
        json: object = None,
        follow_redirects: bool = True,
    ) -> FetchResponse:
        """Sends one HTTP request with a login's cookies, from a browser that the cluster hosts.

        Agents share what the site rotates. A site's error status is a response, and raises nothing. A request that may
        have reached the site is never retried. It works with an "agent" key, and the browser's minutes are billed.

        Args:
            name: The name of the login.
            url: An http or https address.
            method: GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS.
            params: Fields that are added to the URL's query.
            headers: The browser sets `Cookie`, `Host`, `User-Agent` and `Accept-Encoding` itself, and drops `Range`.
            content: The body. The whole request has at most 1 MiB as JSON, in which a binary body is in Base64.
            data: The fields of a form, as the body.
            json: A value that is sent as JSON, as the body.
            follow_redirects: Whether it follows up to 10 redirects. Otherwise the result is the redirect itself.
        """
        request = SiteRequest(
            url=url,
            method=method,
            params=params,
            headers=headers,
            content=content,
            data=data,
            json=json,
            follow_redirects=follow_redirects,
        )
        return drive(_hosted_fetch.fetch(self._sharing, name, request))

    def set_proxy(self, name: str, proxy: Proxy | None) -> str | None:
        """Stores the proxy that all hosted browsers of a login use: for agents, checks and "Log in again".

        A change ends the login's running browsers, after their save. It returns the address without credentials.

        Args:
            name: The name of the login.
            proxy: `http://`, `https://` or `socks5://` with `USER:PASSWORD@HOST:PORT`, or Playwright's
                `{"server": ..., "username": ..., "password": ...}`. `None` removes the proxy.
        """
        return drive(_login_proxy.set_proxy(self._sharing, name, proxy))

    def get_proxy(self, name: str) -> str | None:
        """The address of a login's proxy, without its credentials. `None` if it has none."""
        return drive(_login_proxy.get_proxy(self._sharing, name))

    def schedule_check(self, name: str, every_seconds: int | None) -> CheckSchedule:
        """Has the cluster check a login now, and then every 300 to 2,592,000 seconds. `None` ends the schedule."""
        return drive(_checks.set_schedule(self._sharing, name, every_seconds))

    def get_schedule(self, name: str) -> CheckSchedule:
        """The schedule of a login's checks, with the last result."""
        return drive(_checks.get_schedule(self._sharing, name))

    def run_check(self, name: str) -> Checked:
        """Has the cluster visit a login's stored page in a hosted browser, save the login, and report its health."""
        return drive(_checks.run(self._sharing, name))

    def cookie_jar(self, name: str, client: object, *, create: bool = False) -> CookieJar:
        """Gives a login's cookies to a new client of requests or httpx. With `create`, the name may be free."""
        return CookieJar(drive(open_jar(self._sharing, name, client, create=create)))

    @cached_property
    def _sharing(self) -> Sharing:
        return Sharing(self._cluster, SyncRuntime(), self._warn)


class AsyncCatalogClient(Base):
    """A part of `AsyncPSP`."""

    async def list(
        self, *, tag: str | None = None, site: str | None = None, health: Health | None = None
    ) -> list[Summary]:
        """All logins that the key may see, without their values. With `site` and `health`, that site has that one."""
        return await _catalog.summaries(self._sharing, tag=tag, site=site, health=health)

    async def status(self, name: str) -> Status:
        """The health of each site of a login, and its lock. Raises `SessionNotFoundError` if there is none."""
        return await _catalog.status(self._sharing, name)

    async def update(
        self,
        name: str,
        *,
        tags: Sequence[str] | None = None,
        expires: Expiry | None = None,
        if_match: str | None = None,
    ) -> Updated:
        """Changes the tags or the expiry of a login. What is left out stays.

        Args:
            name: The name of the login.
            tags: Replaces all tags: at most 64, of 1 to 256 bytes.
            expires: A future time, or "never". It also renews a login that expired in the last 24 hours.
            if_match: Writes only if the session still has this `etag`.
        """
        return await _catalog.update(self._sharing, name, _catalog.patch_of(tags, expires), if_match)

    def watch(
        self, name: str, *, since: str | None = None, health: bool = False, timeout: float | None = None
    ) -> AsyncGenerator[WatchEvent, None]:
        """The changes of a login, for `async for`. If its node fails, it goes on at another one.

        Args:
            name: The name of the login.
            since: Begins after this `etag` or version. Default: with the first change after the loop has connected.
            health: Also gives the health of the sites, at the start and after each change.
            timeout: The seconds after which the loop ends, without an error.
        """
        return Watch(self._cluster, name, since=since, health=health, timeout=timeout).events_async()

    async def create_key(
        self, name: str, *, role: Literal["reader", "member", "agent"] = "reader", expires_in_seconds: int = 900
    ) -> SessionKey:
        """Makes an API key that opens only this login, for at most a day.

        A "reader" loads. A "member" also saves, locks and deletes. An "agent" cannot read the login, and uses it only
        through `fetch` and the page tools.
        """
        return await _catalog.create_key(self._sharing, name, role, expires_in_seconds)

    def connect(
        self,
        name: str,
        *,
        url: str | None = None,
        create: bool = False,
        proxy: Proxy | None = None,
        viewport: Mapping[str, object] | None = None,
        locale: str | None = None,
        timezone_id: str | None = None,
        idle_seconds: int | None = None,
        all_sites: bool = False,
    ) -> AbstractAsyncContextManager[AsyncHostedBrowser]:
        """Gives a block tabs of its own in a logged-in browser that the cluster hosts. Its minutes are billed.

        After the block, it saves the login and closes the tabs, also if the block raises.

        Args:
            name: The name of the login.
            url: The page that the first tab opens. Default: an empty tab.
            create: Whether a name that does not exist gets an empty login, for the block to log in.
            proxy: Becomes the login's proxy, as with `set_proxy`. Default: the stored one, if any.
            viewport: `{"width": ..., "height": ...}`, if this call starts the browser. Default: the login's.
            locale: Such as `de-CH`, if this call starts the browser. Default: the login's.
            timezone_id: Such as `Europe/Zurich`, if this call starts the browser. Default: the login's.
            idle_seconds: After this time without activity, the cluster saves and closes your tabs. 0 is no limit.
                Default: the tenant's.
            all_sites: Whether every site that changes becomes part of the login. Default: only its own sites.
        """
        options = ConnectOptions(url, create, proxy, viewport, locale, timezone_id, idle_seconds, all_sites)
        return TabGroup(self._sharing, name, options).open(AsyncHostedBrowser)

    async def fetch(
        self,
        name: str,
        url: str,
        *,
        method: str = "GET",
        params: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
        content: str | bytes | None = None,
        data: Mapping[str, Any] | None = None,
        json: object = None,
        follow_redirects: bool = True,
    ) -> FetchResponse:
        """Sends one HTTP request with a login's cookies, from a browser that the cluster hosts.

        Agents share what the site rotates. A site's error status is a response, and raises nothing. A request that may
        have reached the site is never retried. It works with an "agent" key, and the browser's minutes are billed.

        Args:
            name: The name of the login.
            url: An http or https address.
            method: GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS.
            params: Fields that are added to the URL's query.
            headers: The browser sets `Cookie`, `Host`, `User-Agent` and `Accept-Encoding` itself, and drops `Range`.
            content: The body. The whole request has at most 1 MiB as JSON, in which a binary body is in Base64.
            data: The fields of a form, as the body.
            json: A value that is sent as JSON, as the body.
            follow_redirects: Whether it follows up to 10 redirects. Otherwise the result is the redirect itself.
        """
        request = SiteRequest(
            url=url,
            method=method,
            params=params,
            headers=headers,
            content=content,
            data=data,
            json=json,
            follow_redirects=follow_redirects,
        )
        return await _hosted_fetch.fetch(self._sharing, name, request)

    async def set_proxy(self, name: str, proxy: Proxy | None) -> str | None:
        """Stores the proxy that all hosted browsers of a login use: for agents, checks and "Log in again".

        A change ends the login's running browsers, after their save. It returns the address without credentials.

        Args:
            name: The name of the login.
            proxy: `http://`, `https://` or `socks5://` with `USER:PASSWORD@HOST:PORT`, or Playwright's
                `{"server": ..., "username": ..., "password": ...}`. `None` removes the proxy.
        """
        return await _login_proxy.set_proxy(self._sharing, name, proxy)

    async def get_proxy(self, name: str) -> str | None:
        """The address of a login's proxy, without its credentials. `None` if it has none."""
        return await _login_proxy.get_proxy(self._sharing, name)

    async def schedule_check(self, name: str, every_seconds: int | None) -> CheckSchedule:
        """Has the cluster check a login now, and then every 300 to 2,592,000 seconds. `None` ends the schedule."""
        return await _checks.set_schedule(self._sharing, name, every_seconds)

    async def get_schedule(self, name: str) -> CheckSchedule:
        """The schedule of a login's checks, with the last result."""
        return await _checks.get_schedule(self._sharing, name)

    async def run_check(self, name: str) -> Checked:
        """Has the cluster visit a login's stored page in a hosted browser, save the login, and report its health."""
        return await _checks.run(self._sharing, name)

    async def cookie_jar(self, name: str, client: object, *, create: bool = False) -> AsyncCookieJar:
        """Gives a login's cookies to a new client of requests or httpx. With `create`, the name may be free."""
        return await open_jar(self._sharing, name, client, create=create)

    @cached_property
    def _sharing(self) -> Sharing:
        return Sharing(self._cluster, AsyncRuntime(), self._warn)
