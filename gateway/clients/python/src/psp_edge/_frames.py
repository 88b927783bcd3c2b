"""Names the frames of other sites whose storage a save leaves out, by the rules of `js/src/frames.ts`."""

from typing import Any

from ._page_scripts import LIST_STORAGE, call_of
from ._session_storage import frames_of
from ._tabs import ask, origins_of
from ._types import State

_FRAME_MS = 1_000


def _is_saved(listing: dict[str, Any], state: State) -> bool:
    saved: dict[str, Any] = next((it for it in state["origins"] if it["origin"] == listing["origin"]), {})
    kinds = ("localStorage", "sessionStorage", "indexedDB")
    return all(set(listing[kind]) <= {it["name"] for it in saved.get(kind) or []} for kind in kinds)


async def lost_in_frames(context: Any, state: State) -> list[str]:
    """The warnings about the frames of a context that have storage which a state lacks."""
    own = frames_of(context)
    foreign = [it for page in context.pages for it in page.frames if it not in own and origins_of([it.url])]
    listings = [await ask(frame, call_of(LIST_STORAGE), _FRAME_MS) for frame in foreign]
    origins = dict.fromkeys(it["origin"] for it in listings if it and not _is_saved(it, state))
    return [
        f"The storage of a frame of {origin} was not saved. If the login is there, log in with a browser that "
        "Playwright has launched."
        for origin in origins
    ]
