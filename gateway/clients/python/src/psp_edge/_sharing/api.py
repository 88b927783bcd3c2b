"""The routes of docs/reference/sharing-api.md for a session. Each write has an idempotency key, so retries are safe."""

import json
import re
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any

from .._base import encode, load_request, whole_state
from .._errors import Answer, PSPError, SessionNotFoundError
from .._retries import Cluster, Request
from .._transport import send
from .._types import Health, State
from .._whole import WHOLE
from .runtime import Runtime
from .states import empty_state, unique

_PATIENCE = 60.0
"""How long a call is repeated once the cluster has answered. To give up in the middle of a refresh costs a login."""
_PAUSE = 0.5
_MAX_LOADS = 3
_MAX_URL_CHARACTERS = 512
_PASSING = (429, 500, 502, 503, 504)
_AFTER_ALL_GENERATIONS = 2**53 - 1

NO_VERSION = "0.0"
"""The version of a free name."""


class SiteStatus:
    """What the server knows of a site."""

    def __init__(self, site: str, members: dict[str, Any]) -> None:
        self.site = site
        self.stored: bool = members.get("stored", False)
        self.generation: int = members.get("generation", 0)
        self.saved_generation: int = members.get("savedGeneration", 0)
        self.refresh_state: str = members.get("refreshState", "idle")
        self.health: Health = members.get("health", "unknown")
        self.reason: str = members.get("reason", "none")
        self.is_visited = bool(members.get("hosts"))
        self.refresh: list[str] = members.get("refresh", [])
        self.rotating: list[str] = members.get("rotating", [])
        self.group: list[str] = members.get("group", [])


class Sites:
    """The sites of a session at one time. A free name has none."""

    def __init__(self, body: dict[str, Any]) -> None:
        self.body = body
        self.id: str | None = body.get("id")
        self.version: str = body.get("version", NO_VERSION)
        self.names: list[str] = list(body.get("sites", {}))

    def status(self, site: str) -> SiteStatus:
        return SiteStatus(site, self.body.get("sites", {}).get(site, {}))

    def with_groups(self, sites: Iterable[str]) -> list[str]:
        """These sites and all others of their groups."""
        return unique(member for site in sites for member in [site, *self.status(site).group])

    def members(self, site: str) -> list[SiteStatus]:
        """This site and the others of its group."""
        return [self.status(member) for member in self.with_groups([site])]


@dataclass(frozen=True, repr=False)
class Snapshot:
    """A stored login, and its sites with `saved_generation` as of its version."""

    state: State
    version: str
    sites: Sites


@dataclass(frozen=True)
class SiteSaved:
    version: str
    kept: list[str]


def _version_in(answer: Answer) -> str:
    found = re.search(r"\d+\.\d+", answer.headers.get("etag", ""))
    if not found:
        raise answer.unexpected()
    return found[0]


class SessionApi:
    """One session: by its name, or by `id` once that is set."""

    def __init__(self, cluster: Cluster, runtime: Runtime, name: str, warn: Callable[[str, list[str]], object]) -> None:
        self.cluster = cluster
        self.runtime = runtime
        self.name = name
        self.id: str | None = None
        self._warn = warn
        self._warned: set[str] = set()
        self._has_answered = False

    def warn(self, warning: str) -> None:
        """Passes a warning on, once."""
        if warning not in self._warned:
            self._warned.add(warning)
            self._warn(self.name, [warning])

    async def inspect(self, as_of: str | None = None) -> Sites:
        """Also shows that the server can save by site: it raises `sharing_unsupported` otherwise."""
        try:
            return await self._sites(self._request("GET", "/sites", query={"version": as_of}))
        except SessionNotFoundError:
            if self.id:
                raise
            return Sites({})

    async def load(self) -> Snapshot:
        """Loads the login. A free name has an empty one."""
        request = load_request(self.name, format="playwright", url=None, version=None)
        request = replace(request, query={**request.query, **WHOLE})
        for _ in range(_MAX_LOADS):
            sites = await self.inspect()
            if not sites.id:
                return Snapshot(empty_state(), NO_VERSION, sites)
            if sites.body.get("encrypted"):
                raise PSPError(f'Session "{self.name}" is encrypted by its client, which hides its sites: use `lock`.')
            answer = await self._send(replace(request, id=sites.id))
            version = _version_in(answer)
            if version == sites.version:
                break
        else:
            sites = await self.inspect(version)
        try:
            return Snapshot(whole_state(json.loads(answer.body), answer), version, sites)
        except ValueError:
            raise answer.unexpected() from None

    async def save(
        self,
        token: str,
        state: State,
        sites: list[str],
        *,
        base: str | None = None,
        keeps_on_conflict: bool = False,
        is_new_login: bool = False,
    ) -> SiteSaved:
        """Saves some sites of a state."""
        if not sites:
            raise PSPError("This state has no site to save: give each cookie a domain, and each origin a host.")
        query = {
            "format": "playwright",
            "sites": ",".join(sites),
            "base": base,
            "conflict": "keep" if keeps_on_conflict else None,
        }
        request = self._request("PUT", "", state, token=token, query=query)
        prefer = "return=minimal, new-login" if is_new_login else "return=minimal"
        answer = await self._send(replace(request, headers={**request.headers, "Prefer": prefer}))
        members = answer.members()
        for warning in members.get("warnings", []):
            self.warn(warning)
        return SiteSaved(_version_in(answer), members.get("kept", []))

    async def acquire(self, ticket: str, settings: dict[str, Any]) -> str:
        """Returns the token. Calls with one `ticket` keep their place in the queue."""
        request = self._request("POST", "/lock", settings)
        answer = await self._send(replace(request, idempotency_key=ticket))
        token = answer.members().get("token")
        if not isinstance(token, str):
            raise answer.unexpected()
        return token

    def renew(self, token: str, ttl: float) -> None:
        """It blocks, for the lock's own thread."""
        send(self.cluster, self._request("PUT", "/lock", {"ttlSeconds": ttl}, token=token))

    async def release(self, token: str) -> None:
        await self.runtime.send(self.cluster, self._request("DELETE", "/lock", token=token))

    async def report(self, site: str, status: str, version: str | None, url: str | None = None) -> Sites:
        """An older server gets no `url`. The user, parameters and fragment of that may be secret."""
        body = {"site": site, "status": status} | ({} if version is None else {"version": version})
        page = {"url": re.sub(r"(?s)(?<=//)[^/?#]*@|[;?#].*", "", url)[:_MAX_URL_CHARACTERS]} if url else {}
        try:
            return await self._sites(self._request("POST", "/health", body | page))
        except PSPError as error:
            if not (page and error.code == "invalid_request" and re.search("unknown field|storage format", str(error))):
                raise
        return await self.report(site, status, version)

    async def doubt(self, origin: str, cause: str, version: str | None) -> None:
        """Reports that the login at an origin may not work. An older server refuses that."""
        body = {"site": origin, "url": origin, "status": "unknown", "cause": cause, "inferred": True}
        await self._sites(self._request("POST", "/health", body | {"version": version}))

    async def site_of(self, host: str) -> str:
        """The site of a host. Only the server has the Public Suffix List."""
        request = self._request("GET", "/refresh", query={"site": host, "after": str(_AFTER_ALL_GENERATIONS)})
        return str((await self._sites(request)).body.get("site", host))

    async def begin_refresh(self, token: str, site: str, generation: int) -> Sites:
        body = {"site": site, "generation": generation}
        return await self._sites(self._request("POST", "/refresh", body, token=token))

    async def cancel_refresh(self, token: str, site: str) -> Sites:
        return await self._sites(self._request("DELETE", "/refresh", token=token, query={"site": site}))

    async def resume(self, token: str, site: str) -> None:
        """Ends the interruption of a refresh, so that its token gets one more try. An older server leaves it."""
        try:
            await self._sites(
                self._request("DELETE", "/refresh", token=token, query={"site": site, "interrupted": "true"})
            )
        except PSPError as error:
            if error.code != "refresh_interrupted":
                raise

    def _request(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        token: str = "",
        query: dict[str, str | None] | None = None,
    ) -> Request:
        return Request(
            method,
            self.name,
            {name: value for name, value in (query or {}).items() if value},
            ({"PSP-Lock": token} if token else {}) | ({"Content-Type": "application/json"} if body else {}),
            encode(body) if body else None,
            id=self.id,
            path=path,
            idempotency_key=None if method == "GET" else str(uuid.uuid4()),
        )

    async def _sites(self, request: Request) -> Sites:
        answer = await self._send(request)
        body = answer.members()
        if "psp-sharing" not in answer.headers or not isinstance(body.get("version"), str):
            raise answer.unexpected()
        return Sites(body)

    async def _send(self, request: Request) -> Answer:
        end = time.monotonic() + _PATIENCE
        outcome_unknown = False
        while True:
            try:
                answer = await self.runtime.send(self.cluster, request)
            except PSPError as error:
                outcome_unknown = error.outcome_unknown = error.outcome_unknown or outcome_unknown
                self._has_answered |= error.status is not None and error.code not in ("unexpected_answer", "upgrading")
                is_save = request.method == "PUT" and not request.path
                if error.status == 429 and is_save and request.idempotency_key and not outcome_unknown:
                    # The slot may have no room for another key. The lock fences a save without one.
                    request = replace(request, idempotency_key=None)
                    continue
                may_pass = error.code == "unreachable" or error.status in _PASSING
                pause = max(_PAUSE, error.retry_after or 0)
                if not may_pass or not self._has_answered or time.monotonic() + pause >= end:
                    raise
                await self.runtime.sleep(pause)
            else:
                self._has_answered = True
                return answer
