"""Reads and writes sessionStorage, which Playwright leaves out because each tab has its own."""

import json
import re
import secrets
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary

from ._page_scripts import MIRROR, READ_TAB, WRITE_TAB, call_of
from ._sharing.states import content_of, host_of, part_of, related_to
from ._tabs import TAB_TIMEOUT_MS, ask, done, origins_of, serve_empty, visit_empty
from ._types import State

Origin = dict[str, Any]
Entries = list[dict[str, str]]

_MARK, _PREFIX = "psp-edge:session", "psp-edge:session:"
"""The names that the script `MIRROR` uses in localStorage: for the last restore's number, and for the entries."""
_MIRRORED_TAB_MS = 250
"""A mirrored tab is asked only for its last moment's changes, and a refresh may be waiting."""
_BLANK = re.compile(r"about:blank|data:,|(chrome|edge)://new-?tab.*")
"""What the tools show in a tab that has loaded nothing."""

_mirrors: WeakKeyDictionary[Any, bool] = WeakKeyDictionary()
"""The contexts with a mirror, and whether all of their origins have one."""


@dataclass(frozen=True)
class Reading:
    """What was read of a context."""

    state: State
    seen: list[str]
    """The origins whose sessionStorage is known, also if it is empty."""
    warnings: list[str]


def _is_ours(entry: dict[str, str]) -> bool:
    return entry["name"].startswith(_MARK)


def frames_of(context: Any) -> list[Any]:
    """The web pages of the tabs, and their frames of the same domain. Advertisements would only cost time."""
    return [
        frame
        for page in context.pages
        for frame in page.frames
        if origins_of([frame.url]) and host_of(frame.url).split(".")[-2:] == host_of(page.url).split(".")[-2:]
    ]


async def mirror(context: Any, *, everywhere: bool, keeps_all: bool = True) -> None:
    """Starts the mirror in present and future tabs: for all origins, or for those that `folded` has prepared.

    Without `keeps_all`, it takes only stored entries, and those of a tab that has a token.
    """
    script = call_of(MIRROR, {"everywhere": everywhere, "keepsAll": keeps_all})
    if context not in _mirrors or (everywhere and not _mirrors[context]):
        await done(context.add_init_script(script))
        _mirrors[context] = everywhere
    for frame in frames_of(context):
        await ask(frame, script)


def folded(state: State, replaced: Sequence[Origin] = ()) -> State:
    """A state with its sessionStorage in the mirror. It also empties the other origins that it replaces."""
    origins = {it["origin"]: {"origin": it["origin"]} for it in replaced}
    origins |= {it["origin"]: dict(it) for it in state["origins"]}
    were_mirrored = {it["origin"] for it in replaced if any(map(_is_ours, it["localStorage"]))}
    for name, origin in origins.items():
        entries = origin.pop("sessionStorage", None) or []
        mirrored = [{"name": _PREFIX + it["name"], "value": json.dumps(it["value"])} for it in entries]
        if mirrored or name in were_mirrored:
            # It comes last, because open tabs take the entries when it changes.
            mirrored.append({"name": _MARK, "value": str(secrets.randbits(47))})
        origin["localStorage"] = (origin.get("localStorage") or []) + mirrored
    return {**state, "origins": list(origins.values())}


async def fill_tabs(context: Any, origins: list[Origin]) -> None:
    """Writes into the tabs that show an origin, and into blank ones. It is for a connection that ends afterwards."""
    scripts = {
        it["origin"]: call_of(WRITE_TAB, {key: it[key] for key in ("origin", "sessionStorage")}) for it in origins
    }
    for frame in frames_of(context):
        for origin in scripts.keys() & origins_of([frame.url]):
            await frame.evaluate(scripts[origin])
    for page in [it for it in context.pages if _BLANK.fullmatch(it.url)]:
        if page.url == "about:blank" and await ask(page, "document.body.hasChildNodes()"):
            continue
        await serve_empty(page)
        for origin, script in scripts.items():
            await visit_empty(page, origin)
            await page.evaluate(script)
        await page.goto("about:blank")


def _joined(state: State, found: dict[str, Entries]) -> State:
    """A state with this sessionStorage. The entries are sorted, so that an unchanged login makes no version."""
    origins = {it["origin"]: it for it in state["origins"]}
    for origin, entries in found.items():
        if unique := {it["name"]: it for it in entries if not _is_ours(it)}:
            rest = origins.get(origin, {"origin": origin, "localStorage": []})
            origins[origin] = {**rest, "sessionStorage": [unique[name] for name in sorted(unique)]}
    return {**state, "origins": list(origins.values())}


async def with_session_storage(context: Any, read: Callable[[], Awaitable[State]]) -> Reading:
    """Adds sessionStorage to Playwright's state: that of the mirror, or of the open tabs, where the newest wins."""
    frames, everywhere = frames_of(context), _mirrors.get(context)
    shown = [] if everywhere else origins_of(frame.url for frame in frames)
    found: dict[str, Entries] = {}
    for frame in frames:
        if tab := await ask(frame, call_of(READ_TAB), _MIRRORED_TAB_MS if everywhere else TAB_TIMEOUT_MS):
            found.setdefault(tab[0], []).extend(tab[1])
    state, origins, warnings = await read(), [], []
    for stored in state["origins"]:
        origin, local = stored["origin"], stored["localStorage"]
        if (own := [it for it in local if not _is_ours(it)]) or stored.get("indexedDB"):
            origins.append({**stored, "localStorage": own})
        if context not in _mirrors or own == local:
            continue
        entries = {it["name"].removeprefix(_PREFIX): it["value"] for it in local if it["name"].startswith(_PREFIX)}
        found[origin] = [{"name": name, "value": json.loads(it)} for name, it in entries.items() if it.startswith('"')]
        if "false" in entries.values():
            warnings.append(f"The sessionStorage of {origin} is too large, so its largest entries are not saved.")
    warnings += [
        f"A tab of {origin} did not answer, so its sessionStorage was not read. Save when it has loaded."
        for origin in shown
        if origin not in found
    ]
    return Reading(_joined({**state, "origins": origins}, found), list(found), warnings)


def _rest_of(state: State, origin: str) -> dict[tuple[str, ...], str]:
    origins = [{**it, "sessionStorage": []} for it in state["origins"]]
    return content_of(part_of({**state, "origins": origins}, related_to([host_of(origin)])))


def keeping_unseen(reading: Reading, stored: State) -> Reading:
    """Keeps the stored sessionStorage of origins without a tab, unless the rest of their login has left the browser."""
    kept, warnings = {}, list(reading.warnings)
    for origin, entries in ((it["origin"], it.get("sessionStorage")) for it in stored["origins"]):
        if not entries or origin in reading.seen:
            continue
        earlier, present = _rest_of(stored, origin), _rest_of(reading.state, origin)
        if earlier and not present:
            continue
        kept[origin] = entries
        if not earlier.items() <= present.items():
            warnings.append(
                f"No tab shows {origin}, so its stored sessionStorage stays beside a changed login. "
                "To replace it, save while the tab is open."
            )
    return Reading(_joined(reading.state, kept), reading.seen, warnings)
