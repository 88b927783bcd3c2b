"""The synchronous client. `_async_client.py` has the same methods."""

from collections.abc import Sequence
from typing import Any

from ._attach import run
from ._base import (
    Base,
    check_deleted,
    check_name,
    condition_of,
    delete_request,
    format_of,
    is_detectable,
    load_request,
    refuse_file_name,
    save_request,
)
from ._browser import apply_and_check, capture
from ._transport import send
from ._types import Format, Loaded, Saved, SaveFormat


class PSP(Base):
    """Saves, loads, restores and deletes logins by name.

    A browser is a context or page of Playwright's sync API, a Playwright browser with one context, a Selenium driver,
    an object with `cdp_url` (browser-use), or a CDP address (`http://...` or `ws://...`).
    """

    def save(
        self,
        name: str,
        source: object,
        *,
        if_match: str | None = None,
        create_only: bool = False,
        format: SaveFormat | None = None,
        url: str | None = None,
        origins: Sequence[str] = (),
    ) -> Saved:
        """Saves a login under a name, and replaces the one that the name had.

        Args:
            name: 1 to 128 of A-Z, a-z, 0-9, ".", "_" and "-".
            source: A running browser, a storage state, a list of cookies, or other data: text, bytes or a dict.
            if_match: Saves only if the session still has this `etag`.
            create_only: Saves only if no session has the name.
            format: Says that the source is data in this form, and no browser. Default: the server detects the form.
            url: For a `Cookie` header, and for a list of cookies without domains: the address that they are for.
            origins: More origins whose storage is saved, if the browser is not Playwright's and no tab shows or has
                shown them.
        """
        check_name(name)
        condition = condition_of(if_match, create_only)
        format = format or format_of(source)
        is_captured = format is None and not is_detectable(source)
        if is_captured:
            refuse_file_name(source)
            more = self._origins_to_read(name, origins)
            source = run(source, lambda target: capture(target, more), self._cluster.timeout)
            self._remember(name, source)
            format = "playwright"
        request = save_request(name, source, format=format, url=url, condition=condition)
        return self._saved(request, send(self._cluster, request), is_captured=is_captured)

    def load(
        self, name: str, *, format: Format = "playwright", url: str | None = None, playwright_version: str | None = None
    ) -> Any:
        """Returns a login, by default as Playwright's `storage_state`. Raises `SessionNotFoundError` if there is none.

        Args:
            name: The name of the login.
            format: The form of the result.
            url: For `cookie-header`: the address of the request. For `selenium`: that of the open page.
            playwright_version: The version of the Playwright that will read the state. Default: the installed one.
        """
        loaded = self.get(name, format=format, url=url, playwright_version=playwright_version)
        return loaded.state

    def get(
        self, name: str, *, format: Format = "playwright", url: str | None = None, playwright_version: str | None = None
    ) -> Loaded:
        """As `load`, with the `etag` for a conditional save."""
        request = load_request(name, format=format, url=url, version=playwright_version)
        return self._loaded(request, send(self._cluster, request))

    def restore(self, name: str, browser: object) -> Loaded:
        """Puts a login into a running browser. Open pages see it after a reload. Other sites stay logged in."""
        loaded = self.get(name)
        known = self._known_origins()
        kept = run(browser, lambda target: apply_and_check(target, loaded.state, known), self._cluster.timeout)
        self._remember(name, loaded.state)
        return Loaded(loaded.state, loaded.etag, loaded.warnings + self._warn(name, kept))

    def delete(self, name: str) -> None:
        """Deletes a login. Raises `SessionNotFoundError` if there is none."""
        check_deleted(send(self._cluster, delete_request(name)))
