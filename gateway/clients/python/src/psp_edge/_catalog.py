"""What is known about logins apart from their content: lists, health, tags, expiry, and keys for one of them."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import Any

from ._base import check_name, condition_of, encode
from ._catalog_types import Expiry, LockStatus, SessionKey, SiteHealth, Status, Summary, Updated
from ._errors import PSPError, VersionMismatchError
from ._history import body_of, read_request, time_of
from ._retries import Request
from ._sharing.client import Sharing
from ._sharing.options import hosts_in
from ._types import Saved

_MAX_PAGES = 100_000
"""A page has up to 1,000 sessions."""
_JSON_TYPE = {"Content-Type": "application/json"}


def _time_in(members: dict[str, Any], name: str) -> datetime | None:
    return time_of(members[name]) if members.get(name) else None


def _summary(listed: dict[str, Any]) -> Summary:
    return Summary(
        name=listed.get("pspName"),
        label=listed["name"],
        description=listed.get("description"),
        health=listed.get("health", {}),
        created=time_of(listed["created"]),
        updated=time_of(listed["updated"]),
        last_used=_time_in(listed, "lastUsed"),
        expires=_time_in(listed["timestamps"], "expires"),
        cookie_count=listed["cookieCount"],
        origin_count=listed["originCount"],
        **{name: listed[name] for name in ("id", "tags", "version", "expired", "size", "domains")},
    )


async def summaries(client: Sharing, *, tag: str | None, site: str | None, health: str | None) -> list[Summary]:
    query = {name: value for name, value in {"tag": tag, "health": health}.items() if value is not None}
    if not all(isinstance(value, str) and value for value in query.values()):
        raise PSPError("`tag` and `health` each take one string that is not empty.")
    if site is not None:
        [query["site"]] = hosts_in("site", [site])
    # By id, because a session that moves between regions can be in two pages.
    found: dict[str, Summary] = {}
    for _ in range(_MAX_PAGES):
        answer = await client.runtime.send(client.cluster, Request("GET", "", query, api="/sessions"))
        with body_of(answer) as body:
            found.update((listed["id"], _summary(listed)) for listed in body["sessions"])
        if not body.get("nextCursor"):
            return list(found.values())
        if body["nextCursor"] == query.get("cursor"):
            break
        query["cursor"] = body["nextCursor"]
    raise answer.unexpected()


async def status(client: Sharing, name: str) -> Status:
    with body_of(await client.runtime.send(client.cluster, read_request(name, "/sites"))) as body:
        sites = {
            site: SiteHealth(
                health=it["health"],
                reason=it["reason"],
                ends=_time_in(it, "ends"),
                reported=_time_in(it, "reported"),
                stored=it["stored"],
                worked=_time_in(it, "worked"),
            )
            for site, it in body.get("sites", {}).items()
        }
        lock = LockStatus(body["lock"]["holder"], time_of(body["lock"]["expires"])) if "lock" in body else None
        return Status(body["id"], body["version"], sites, lock)


def _end_of(expires: Expiry) -> str | None:
    if expires == "never":
        return None
    now = datetime.now(timezone.utc)
    end = now + expires if isinstance(expires, timedelta) else expires
    if not isinstance(end, datetime) or end.utcoffset() is None:
        raise PSPError('`expires` must be a datetime with a time zone, a timedelta, or "never".')
    if end <= now:
        raise PSPError(f"`expires` is {end.isoformat()}, which would end the login at once: pass a future time.")
    return end.isoformat(timespec="milliseconds")


def patch_of(tags: Sequence[str] | None, expires: Expiry | None) -> dict[str, object]:
    """The merge patch for tags and expiry."""
    patch: dict[str, object] = {} if expires is None else {"timestamps": {"expires": _end_of(expires)}}
    if tags is None:
        return patch
    is_list = isinstance(tags, Sequence) and not isinstance(tags, str) and len(tags) <= 64
    if not is_list or not all(isinstance(tag, str) and 0 < len(encode(tag)) <= 256 for tag in tags):
        raise PSPError("`tags` must be a list of at most 64 strings, of 1 to 256 bytes.")
    return {**patch, "tags": list(tags)}


async def update(client: Sharing, name: str, patch: dict[str, object], if_match: str | None) -> Updated:
    check_name(name)
    if not patch:
        raise PSPError('`update` has nothing to change: pass `tags` or `expires`. "never" removes an expiry.')
    headers = {**condition_of(if_match, create_only=False), **_JSON_TYPE, "Prefer": "return=minimal, skip-unchanged"}
    answer = await client.write(Request("PATCH", name, {}, headers, encode(patch)))
    with body_of(answer) as body:
        updated = Updated(answer.headers["etag"], body.get("warnings", []))
    client.warn(name, updated.warnings)
    return updated


async def update_saved(client: Sharing, name: str, patch: dict[str, object], saved: Saved) -> Saved:
    """Sets tags and expiry after a save: the forms of tools have no place for them."""
    if not patch:
        return saved
    try:
        try:
            updated = await update(client, name, patch, saved.etag)
        except VersionMismatchError:
            # The new tag would let the caller overwrite a save that it has not seen.
            updated = replace(await update(client, name, patch, None), etag=saved.etag)
    except PSPError as error:
        error.args = (f"{error} The login was saved; set its tags and expiry with `update`.",)
        raise
    return replace(saved, etag=updated.etag, warnings=saved.warnings + updated.warnings)


async def create_key(client: Sharing, name: str, role: str, seconds: int) -> SessionKey:
    check_name(name)
    request = Request("POST", name, {}, _JSON_TYPE, encode({"role": role, "expiresInSeconds": seconds}), route="/keys")
    with body_of(await client.runtime.send(client.cluster, request)) as body:
        return SessionKey(body["key"], body["id"], body["role"], time_of(body["expires"]))
