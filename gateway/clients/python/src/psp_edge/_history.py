"""The requests for a login's versions, its activity, a rollback and an undeletion, and how their answers are read."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any

from ._base import check_name, condition_of, encode
from ._errors import Answer, PSPError
from ._history_types import Activity, By, ChangedEntry, Changes, RolledBack, SiteChanges, StoredVersion
from ._retries import Request
from ._sharing.options import hosts_in

VERSION = re.compile(r'(?:W/)?"?(\d+\.\d+)[-\w]*(?:@([-\da-f]+))?"?', re.ASCII)
"""A version, or an entity tag with the id of its session."""
_OTHER_SESSION = (
    "The etag may be of another session: a name that is deleted and saved again is a new session. "
    "Choose a version from `history`."
)


def read_request(name: str, route: str) -> Request:
    check_name(name)
    return Request("GET", name, route=route)


def changes_request(name: str, version: object, since: object) -> Request:
    check_name(name)
    found = VERSION.fullmatch(version) if isinstance(version, str) else None
    if not found or not isinstance(since, str | None):
        raise PSPError('`version` and `since` must be strings: a version, as "1.7", or an etag.')
    query = {} if since is None else {"since": since}
    advice = {"session_not_found": _OTHER_SESSION} if found[2] else {}
    if since and "@" in since:
        advice["revision_not_found"] = _OTHER_SESSION
    return Request("GET", name, query, id=found[2], route=f"/revisions/{found[1]}/changes", advice=advice)


def rollback_request(
    name: str, to: object, *, sites: Sequence[str] | None, force: bool, if_match: str | None
) -> Request:
    check_name(name)
    if isinstance(to, datetime):
        if to.utcoffset() is None:
            raise PSPError("`to` has no time zone: call its `astimezone()` if it is a local time.")
        to = to.isoformat()
    if not isinstance(to, str):
        raise PSPError('`to` must be a datetime, or a string: "last-good", "1.7" or "2h ago".')
    body = {"to": to, "force": force, "sites": None if sites is None else hosts_in("sites", sites)}
    headers = {**condition_of(if_match, create_only=False), "Content-Type": "application/json"}
    return Request("POST", name, {}, headers, encode(body), route="/rollback")


def undelete_request(name: str) -> Request:
    check_name(name)
    return Request("POST", name, route="/undelete")


def undelete_warnings_in(answer: Answer) -> list[str]:
    if answer.members().get("status") != "undeleted":
        raise answer.unexpected()
    return answer.headers.get_list("psp-warning")


def versions_in(answer: Answer) -> list[StoredVersion]:
    with body_of(answer) as body:
        current = [_version(body["current"], is_current=True)] if "current" in body else []
        return current + [_version(listed, is_current=False) for listed in body["revisions"]]


def changes_in(answer: Answer) -> Changes:
    with body_of(answer) as body:
        sites = {
            site: SiteChanges(_entries(lists["added"]), _entries(lists["changed"]), _entries(lists["removed"]))
            for site, lists in body["sites"].items()
        }
        return Changes(body["version"], body["since"], body["skipsVersions"], body["truncated"], sites)


def activity_in(answer: Answer) -> list[Activity]:
    with body_of(answer) as body:
        return [
            Activity(
                **vars(_by(use)),
                first_used=time_of(use["firstUsed"]),
                last_used=time_of(use["lastUsed"]),
                reads=use["reads"],
                writes=use["writes"],
                region=use["region"],
            )
            for use in body["keys"]
        ]


def rollback_in(answer: Answer) -> RolledBack:
    with body_of(answer) as body:
        return RolledBack(
            id=body["id"],
            version=body["version"],
            etag=answer.headers["etag"],
            restored=body["restored"],
            without_good=body["withoutGood"],
            truncated=body["truncated"],
            warnings=body["warnings"],
        )


@contextmanager
def body_of(answer: Answer) -> Iterator[dict[str, Any]]:
    """A body that the block cannot read is not from PSP Edge."""
    try:
        yield answer.members()
    except (AttributeError, KeyError, TypeError, ValueError):
        raise answer.unexpected() from None


def _version(listed: dict[str, Any], *, is_current: bool) -> StoredVersion:
    times = {name: time_of(listed[name]) for name in ("changed", "replaced", "keptUntil") if listed.get(name)}
    return StoredVersion(
        version=listed["version"],
        current=is_current,
        written=time_of(listed["written"]),
        changed=times.get("changed"),
        by=_by(listed["by"]) if "by" in listed else None,
        sites_changed=listed.get("sitesChanged"),
        more_sites_changed=listed.get("moreSitesChanged", 0),
        rolled_back_to=listed.get("rolledBackTo"),
        good_for=listed.get("goodFor", []),
        daily=listed.get("daily", False),
        bytes=listed["bytes"],
        replaced=times.get("replaced"),
        kept_until=times.get("keptUntil"),
    )


def _by(members: dict[str, Any]) -> By:
    return By(members["key"], members["name"], members["member"])


def _entries(entries: list[dict[str, str]]) -> list[ChangedEntry]:
    return [ChangedEntry(entry["kind"], entry["location"], entry["name"]) for entry in entries]


def time_of(text: str) -> datetime:
    return datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z")
