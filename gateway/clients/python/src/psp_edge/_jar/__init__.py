"""A login's cookies for requests and httpx. A save is merged by site, like that of an agent in `use`."""

from dataclasses import dataclass

from .._attach import drive
from .._base import check_name
from .._catalog import status
from .._sharing.api import SessionApi, Snapshot
from .._sharing.client import Sharing
from .._sharing.scopes import enclosing
from .._sharing.states import host_of, site_of, unique
from .clients import ClientCookies
from .cookies import Cookie, Key, is_first_party, key_of
from .refreshes import check_refresh, is_behind, rotation_warning


@dataclass(frozen=True)
class JarSaved:
    """The result of a jar's `save`."""

    saved: list[str]
    """The sites whose cookies were saved."""
    kept: list[str]
    """The sites whose stored login is newer. The client has that one now."""


def _cookies_in(snapshot: Snapshot) -> dict[Key, Cookie]:
    return {key_of(cookie): cookie for cookie in snapshot.state["cookies"] if is_first_party(cookie)}


def _differences(before: dict[Key, Cookie], after: dict[Key, Cookie]) -> list[Key]:
    return [key for key in before | after if before.get(key) != after.get(key)]


class AsyncCookieJar:
    """Joins a client of requests or httpx to a stored login. `AsyncPSP.cookie_jar` makes it."""

    def __init__(
        self, sharing: Sharing, api: SessionApi, base: Snapshot, cookies: ClientCookies, token: str | None
    ) -> None:
        self._sharing = sharing
        self._api = api
        self._base = base
        self._cookies = cookies
        self._scope = enclosing(sharing.cluster, api.name)
        self._opened_under = token
        cookies.attach(self._before)

    def _is_alone(self) -> bool:
        return bool(self._opened_under and self._scope and self._scope.is_open)

    def _before(self, url: str) -> object:
        check_refresh(self._api.name, self._base.sites, url, is_alone=self._is_alone())
        if not self._is_alone() and (warning := rotation_warning(self._base.sites, url)):
            self._api.warn(warning)
        identity = self._base.state.get("browserContext")
        return identity.get("userAgent") if isinstance(identity, dict) else None

    async def save(self) -> JarSaved:
        """Saves what the sites have set, if anything. Storage stays, and so does a site that was saved since."""
        if _cookies_in(self._base) == self._cookies.read():
            return JarSaved([], [])
        async with self._sharing.lock(self._api.name, {}) as held:
            return await self._write(held.token)

    async def _write(self, token: str) -> JarSaved:
        api, base = self._api, self._base
        # The versions of a later session of the name begin anew, so the base must not meet them.
        api.id = base.sites.id
        known = await api.inspect()
        before, sent = _cookies_in(base), self._cookies.read()
        changed = _differences(before, sent)
        if not changed:
            return JarSaved([], [])
        sites = known.with_groups(site_of(host_of(domain), known.names) for domain, _, _ in changed)
        unused = [cookie for cookie in base.state["cookies"] if before.get(key_of(cookie)) is not cookie]
        state = {"cookies": [*unused, *sent.values()], "origins": base.state["origins"]}
        # Any change under the lock may be a rotation. Only a save without a base tells running browsers of that.
        may_replace = token == self._opened_under and not any(is_behind(known, site) for site in sites)
        if may_replace and (known.version == base.version or (await api.load()).state == base.state):
            kept = (await api.save(token, state, sites)).kept
        else:
            kept = (await api.save(token, state, sites, base=base.version, keeps_on_conflict=True)).kept
        self._base = await api.load()

        def site_for(key: Key) -> str:
            return site_of(host_of(key[0]), self._base.sites.names + kept)

        # The jar goes on with the stored login. Answers that came during the save count where that is the jar's own.
        stored = _cookies_in(self._base)
        replaced = [key for key in sent | stored if sent.get(key, {}).get("value") != stored.get(key, {}).get("value")]
        newer = {*kept, *map(site_for, replaced)}
        with self._cookies.lock:
            present = self._cookies.read()
            for key in _differences(present, stored):
                if present.get(key) == sent.get(key) or site_for(key) in newer:
                    self._cookies.put(key, stored.get(key))
        for site in kept:
            api.warn(f"the jar's cookies of {site} were not saved: it now has the newer stored ones")
        return JarSaved([site for site in unique(map(site_for, changed)) if site not in kept], kept)


class CookieJar:
    """Joins a client of requests or httpx to a stored login. `PSP.cookie_jar` makes it."""

    def __init__(self, jar: AsyncCookieJar) -> None:
        self._jar = jar

    def save(self) -> JarSaved:
        """Saves what the sites have set, if anything. Storage stays, and so does a site that was saved since."""
        return drive(self._jar.save())


async def open_jar(sharing: Sharing, name: str, client: object, *, create: bool) -> AsyncCookieJar:
    check_name(name)
    cookies = ClientCookies(client)
    if not create:
        await status(sharing, name)
    api = SessionApi(sharing.cluster, sharing.runtime, name, sharing.warn)
    base = await api.load()
    for key, cookie in _cookies_in(base).items():
        cookies.put(key, cookie)
    return AsyncCookieJar(sharing, api, base, cookies, await sharing.token_for(name))
