"""The browser's identity: user agent, locale, time zone and viewport. A name has one for all of its sites."""

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from ._page_scripts import READ_IDENTITY, call_of
from ._sharing.states import host_of, is_same, part_of, related_to, sites_in
from ._tabs import ask, new_page, origins_of
from ._types import State

Identity = dict[str, Any]
_LABELS = {"userAgent": "user agent", "locale": "locale", "timezoneId": "time zone", "viewport": "viewport"}
_OPTIONS = {"userAgent": "user_agent", "timezoneId": "timezone_id"}
_PATTERNS = {
    "userAgent": r"[ -~]{1,1024}",
    "locale": r"(?i)[a-z]{2,3}(-[a-z\d]{1,8}){0,8}",
    "timezoneId": r"(?!Etc/Unknown)(UTC|GMT|[A-Z]\w+/[\w/+-]{1,64})",
}
_MAX_PIXELS = 16_384


def identity_of(state: State) -> Identity:
    """The well-formed parts of a login's identity. No other stored member becomes an option of a context."""
    stored = state.get("browserContext")
    if not isinstance(stored, dict):
        return {}
    identity = {
        part: stored[part]
        for part, pattern in _PATTERNS.items()
        if isinstance(stored.get(part), str) and re.fullmatch(pattern, stored[part], re.ASCII)
    }
    if isinstance(stored.get("viewport"), dict):
        viewport = {side: stored["viewport"].get(side) for side in ("width", "height")}
        if all(type(pixels) is int and 0 < pixels <= _MAX_PIXELS for pixels in viewport.values()):
            identity["viewport"] = viewport
    return identity


def context_options(identity: Identity, own: Mapping[str, Any]) -> dict[str, Any]:
    """The options of `new_context` for an identity. The user's own ones win."""
    options = {_OPTIONS.get(part, part): value for part, value in identity.items()}
    if own.get("no_viewport"):
        options.pop("viewport", None)
    return options | {name: value for name, value in own.items() if value is not None}


async def _read_in(page: Any) -> Identity:
    found = await ask(page, call_of(READ_IDENTITY))
    return identity_of({"browserContext": found and {**found, "viewport": page.viewport_size or found["viewport"]}})


async def read_identity(context: Any) -> Identity:
    """Reads it in a tab of the user if there is one: Selenium sets it for each tab."""
    pages = [it for it in context.pages if origins_of([it.url])] or context.pages[-1:]
    if pages and (identity := await _read_in(pages[0])):
        return identity
    async with new_page(context) as page:
        return await _read_in(page)


def differences(wanted: Identity, actual: Identity) -> str:
    """Names what `wanted` has and `actual` has otherwise. A viewport alone does not count: people resize windows."""
    parts = [part for part in wanted if actual.get(part) and actual[part] != wanted[part]]
    if parts == ["viewport"]:
        return ""
    return " and ".join(f"the {_LABELS[part]} {json.dumps(wanted[part])}" for part in parts)


def leaves_others(state: State, stored: State, sites: Sequence[str] | None) -> bool:
    """Whether a save leaves a stored login as it is: one outside `sites`, or one that the state has unchanged."""
    hosts = sites_in(stored, [])
    if sites:
        # A cookie of the parent domain joins the hosts of one site.
        named = filter(related_to([host_of(site) for site in sites]), hosts)
        return not all(map(related_to(list(named)), hosts))
    logins = sites_in({**stored, "cookies": [it for it in stored["cookies"] if it.get("httpOnly")]}, [])
    return any(is_same(part_of(state, has), part_of(stored, has)) for has in (related_to([it]) for it in logins))


def beside_others(state: State, stored: State) -> tuple[State, list[str]]:
    """A state and warnings for a save beside other sites of `stored`, whose logins may depend on its identity."""
    if not (identity := identity_of(stored)):
        return state, []
    other = differences(identity, identity_of(state))
    warning = (
        f"The name keeps {other} for its earlier logins, unlike this browser. "
        "If a new login needs its own, save it under a name of its own."
    )
    return {**state, "browserContext": stored["browserContext"]}, [warning] if other else []
