"""Tells what a replayed answer has changed in a state from what the work has changed meanwhile. It has no I/O."""

import re
from typing import Any

from .._types import State

_MIN_VALUE_LENGTH = 8
"""Shorter values of an answer, such as `true`, occur by chance."""
_TIME = re.compile(r"\d{10}|\d{4}-\d\d-\d\dT")
"""A Unix time or a date. Pages note the end of a token beside it."""

_Entry = dict[str, Any]


def _key_of(entry: _Entry) -> tuple[Any, ...]:
    return entry["name"], entry.get("domain"), entry.get("path")


def result_of_answer(before: State, state: State, answered: set[str]) -> State:
    """`state` without the entries that were set since `before` and do not come from the answer.

    Another agent saves the answer's entries, but not those. If the answer cannot be read in the state, all changes
    count as its own.
    """
    values = [it for it in answered if len(it) >= _MIN_VALUE_LENGTH]

    def has_answer(entry: _Entry) -> bool:
        return any(it in entry["value"] for it in values)

    def undo(entries: list[_Entry], earlier: list[_Entry]) -> list[_Entry]:
        by_key = {_key_of(it): it for it in earlier}
        result: list[_Entry] = []
        for entry in entries:
            old = by_key.get(_key_of(entry))
            if has_answer(entry) or (old and (old["value"] == entry["value"] or _TIME.search(old["value"]))):
                result.append(entry)
            elif old:
                result.append(old)
        return result

    stored = [entry for it in state["origins"] for entry in it["localStorage"]]
    if not any(map(has_answer, state["cookies"] + stored)):
        return state
    earlier = {it["origin"]: it["localStorage"] for it in before["origins"]}
    origins = [
        it | {"localStorage": undo(it["localStorage"], earlier.get(it["origin"], []))} for it in state["origins"]
    ]
    return state | {"cookies": undo(state["cookies"], before["cookies"]), "origins": origins}
