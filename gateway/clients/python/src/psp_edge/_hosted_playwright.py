"""Makes Playwright's downloads work in a hosted browser."""

import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from ._attach import drive
from ._errors import PSPError
from ._hosted_files import FilePath
from ._tabs import done

Fetch = Callable[[str, Path], Awaitable[None]]


def _fetch_on_use(download: Any, fetch: Fetch) -> None:
    """Playwright expects a download in a local file that has the download's id as its name. A use fetches it."""
    expected_path = download.path
    copy_to = download.save_as

    async def fetched_path() -> Path:
        expected = Path(await done(expected_path()))
        # An older Playwright takes any path for an id, so another name could be a file of the user.
        if not re.fullmatch(r"[0-9a-f-]{36}", expected.name):
            raise PSPError("The browser has named a download that it cannot have.")
        if not expected.exists():  # noqa: ASYNC240 (one look at a local folder)
            await fetch(expected.name, expected)
        return expected

    async def save_as(path: FilePath) -> None:
        await fetched_path()
        await done(copy_to(path))

    if hasattr(download, "_sync"):
        download.path = lambda: drive(fetched_path())
        download.save_as = lambda path: drive(save_as(path))
    else:
        download.path = fetched_path
        download.save_as = save_as


def carry_downloads(context: Any, fetch: Fetch) -> None:
    """Call it before others listen to the context."""

    def watch(page: Any) -> None:
        page.on("download", lambda download: _fetch_on_use(download, fetch))

    context.on("page", watch)
    for page in context.pages:
        watch(page)
