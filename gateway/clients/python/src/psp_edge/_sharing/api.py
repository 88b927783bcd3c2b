"""The routes of docs/reference/sharing-api.md for a session. Each write has an idempotency key, so retries are safe."""

import json
import re
import time
import uuid
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from .._base import encode, load_request, whole_state
from .._errors import Answer, PSPError, SessionNotFoundError
from .._losses import lost_on_restore
from .._retries import Cluster, Request
from .._transport import send
from .._types import Health, State
from .._whole import WHOLE, without_ignored
from .answers import SiteAnswer
from .runtime import Runtime
from .states import empty_state, unique

_PATIENCE = 60.0
"""How long a call is repeated once the cluster has answered. To give up in the middle of a refresh costs a login."""
_PAUSE = 0.5
_MAX_LOADS = 3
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
        self.is_last_good: bool = members.get("isLastGood", False)
        self.refresh: list[str] = members.get("refresh", [])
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
    warnings: list[str]
    """What a browser will not get of it."""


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
        self.on_note: Callable[[str], None] = lambda _site: None
        """Called before a site is noted as refreshing."""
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
                return Snapshot(empty_state(), NO_VERSION, sites, [])
            if sites.body.get("encrypted"):
                raise PSPError(f'Session "{self.name}" is encrypted by its client, which hides its sites: use `lock`.')
            answer = await self._send(replace(request, id=sites.id))
            version = _version_in(answer)
            if version == sites.version:
                break
        else:
            sites = await self.inspect(version)
        # A missing answer is no loss here: the page gets it with its next refresh.
        warnings = [it for it in without_ignored(answer.headers.get_list("psp-warning")) if "newest answer" not in it]
        warnings += lost_on_restore(answer.body, request.query["version"])
        try:
            return Snapshot(whole_state(json.loads(answer.body), answer), version, sites, warnings)
        except ValueError:
            raise answer.unexpected() from None

    async def load_state(self) -> State:
        """Loads the state without its sites. It does not wait for a cluster that fails."""
        request = load_request(self.name, format="playwright", url=None, version=None)
        request = replace(request, query={**request.query, **WHOLE})
        answer = await self.runtime.send(self.cluster, replace(request, id=self.id, fails_fast=True))
        try:
            return whole_state(json.loads(answer.body), answer)
        except ValueError:
            raise answer.unexpected() from None

    async def save(
        self,
        token: str,
        state: State,
        sites: list[str],
        *,
        base: str | None = None,
        generations: dict[str, int] | None = None,
        keeps_on_conflict: bool = False,
        is_new_login: bool = False,
        refresh: str | None = None,
        group: Sequence[str] = (),
    ) -> SiteSaved:
        """Saves some sites of a state."""
        if not sites:
            raise PSPError("This state has no site to save: give each cookie a domain, and each origin a host.")
        query = {
            "format": "playwright",
            "sites": ",".join(sites),
            "base": base,
            "generations": ",".join(f"{site}:{number}" for site, number in (generations or {}).items()),
            "conflict": "keep" if keeps_on_conflict else None,
            "refresh": refresh,
            "group": ",".join(group),
        }
        request = self._request("PUT", "", state, token=token, query=query)
        prefer = "return=minimal, new-login" if is_new_login else "return=minimal"
        answer = await self._send(replace(request, headers={**request.headers, "Prefer": prefer}))
        members = answer.members()
        for warning in members.get("warnings", []):
            self.warn(warning)
        return SiteSaved(_version_in(answer), members.get("kept", []))

    async def acquire(self, ticket: str, *, ttl: float, wait: float, holder: str) -> str:
        """Returns the token. Calls with one `ticket` keep their place in the queue."""
        request = self._request("POST", "/lock", {"ttlSeconds": ttl, "waitSeconds": wait, "holder": holder})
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

    async def configure(self, site: str, **lists: list[str]) -> Sites:
        return await self._sites(self._request("PATCH", "/sites", {"site": site, **lists}))

    async def report(self, site: str, status: str, version: str | None) -> Sites:
        body = {"site": site, "status": status} | ({} if version is None else {"version": version})
        return await self._sites(self._request("POST", "/health", body))

    async def answers(self, site: str, after: int) -> Sites:
        """The sites, with the stored answers of one after a generation."""
        return await self._sites(self._request("GET", "/refresh", query={"site": site, "after": str(after)}))

    async def site_of(self, host: str) -> str:
        """The site of a host. Only the server has the Public Suffix List."""
        return str((await self.answers(host, _AFTER_ALL_GENERATIONS)).body.get("site", host))

    async def begin_refresh(self, token: str, site: str, generation: int) -> Sites:
        self.on_note(site)
        body = {"site": site, "generation": generation}
        return await self._sites(self._request("POST", "/refresh", body, token=token))

    async def store_answer(self, token: str, site: str, answer: SiteAnswer) -> Sites:
        body = {"site": site, "answer": answer.to_json()}
        return await self._sites(self._request("PUT", "/refresh", body, token=token))

    async def cancel_refresh(self, token: str, site: str) -> Sites:
        return await self._sites(self._request("DELETE", "/refresh", token=token, query={"site": site}))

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
