"""Divides storage states by site, and compares the parts. It has no I/O."""

import json
import time
from collections.abc import Callable, Iterable
from typing import Any

import httpx

from .._types import State

HostFilter = Callable[[str], bool]
"""Chooses hosts."""


def empty_state() -> State:
    return {"cookies": [], "origins": []}


def unique(names: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(names))


def host_of(address: str) -> str:
    """The host of a URL, a cookie's domain or a host with a port, as browsers write it. Empty for anything else."""
    try:
        host = httpx.URL(address if "://" in address else f"http://{address.removeprefix('.')}").raw_host.decode()
    except (httpx.InvalidURL, ValueError):
        return ""
    return f"[{host}]" if ":" in host else host


def _owner_of(cookie: dict[str, Any]) -> str:
    """A partitioned cookie belongs to the site of its partition."""
    return host_of(cookie.get("partitionKey") or cookie.get("domain", ""))


def site_of(host: str, known: list[str]) -> str:
    """The longest of the known sites that has a host. An unknown host stands for its site: the server takes either."""
    return max((site for site in known if f".{host}".endswith(f".{site}")), key=len, default=host)


def within(sites: list[str], known: list[str]) -> HostFilter:
    """Chooses the hosts of some of the known sites."""
    return lambda host: site_of(host, known + sites) in sites


def related_to(hosts: list[str]) -> HostFilter:
    """Chooses some hosts, their parent domains and their subdomains. A name such as `localhost` is no parent."""

    def is_below(host: str, parent: str) -> bool:
        return "." in parent and host.endswith(f".{parent}")

    return lambda host: any(it == host or is_below(host, it) or is_below(it, host) for it in hosts)


def sites_in(state: State, known: list[str]) -> list[str]:
    """The sites that have anything in a state."""
    hosts = [*map(_owner_of, state["cookies"]), *(host_of(it["origin"]) for it in state["origins"])]
    return unique(site_of(host, known) for host in hosts if host)


def part_of(state: State, has: HostFilter) -> State:
    return {
        "cookies": [it for it in state["cookies"] if has(_owner_of(it))],
        "origins": [it for it in state["origins"] if has(host_of(it["origin"]))],
    }


def _cookie_key(cookie: dict[str, Any]) -> tuple[str, ...]:
    return (_owner_of(cookie), cookie.get("domain", ""), cookie.get("path", "/"), cookie["name"])


def content_of(state: State) -> dict[tuple[str, ...], str]:
    """The values of a state by their places. A browser drops expired cookies, so they do not count."""
    now = time.time()
    content = {_cookie_key(it): it["value"] for it in state["cookies"] if not 0 <= (it.get("expires") or -1) < now}
    for origin in state["origins"]:
        for entry in origin.get("localStorage") or []:
            content[origin["origin"], entry["name"]] = entry["value"]
        for entry in origin.get("sessionStorage") or []:
            content[f"{origin['origin']}/tab", entry["name"]] = entry["value"]
        if origin.get("indexedDB"):
            content[(origin["origin"],)] = json.dumps(origin["indexedDB"], sort_keys=True)
    return content


def is_empty(state: State) -> bool:
    return not content_of(state)


def is_same(one: State, other: State) -> bool:
    """Whether two states have the same names and values."""
    return content_of(one) == content_of(other)


def is_prolonged(state: State, earlier: State) -> bool:
    """Whether a cookie now lasts a tenth longer. A sliding expiry must reach the store, but not after each visit."""
    now = time.time()
    ends = {_cookie_key(it): it["expires"] for it in earlier["cookies"]}
    return any(
        (end := ends.get(_cookie_key(it), -1)) > 0 and (it.get("expires") or -1) - now > 1.1 * (end - now)
        for it in state["cookies"]
    )
