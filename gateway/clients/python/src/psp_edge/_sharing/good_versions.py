"""Reports each version on which `check` has passed. The server keeps the last one for a rollback to `last-good`."""

from .._errors import PSPError
from .._types import State
from .logins import Logins, Parts


class GoodVersions:
    def __init__(self, parts: Parts, logins: Logins) -> None:
        self._parts, self._logins = parts, logins
        self._checked_logins = 0

    @property
    def is_unchecked(self) -> bool:
        """Whether the agent has logged in since its last report. After a refresh, the server moves the mark itself."""
        return self._parts.settings.has_check and self._logins.count > self._checked_logins

    async def report(self) -> None:
        """Reports the version that the context has. A failure of the report does not fail the work."""
        home = self._logins.home
        if not self._parts.settings.has_check or not home:
            return
        self._checked_logins = self._logins.count
        version = self._parts.copy.base(home)
        try:
            await self._logins.report("ok", version)
        except PSPError as error:
            # A key that may only read cannot report.
            if error.code != "forbidden":
                self._parts.api.warn(f"Version {version} was not marked as good. {error}")

    async def report_if_saved(self, state: State) -> None:
        """Reports after the last save, unless that has left out the login of this checked state."""
        home = self._logins.home
        if home and self._parts.copy.is_unchanged(state, home):
            await self.report()
