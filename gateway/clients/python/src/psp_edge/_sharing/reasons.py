"""Says why a login cannot be refreshed, and what the user can do."""

import errno
import socket

from .._errors import NotLoggedInError

MISSING = "no login is stored"
INTERRUPTED = "a refresh ended without a stored answer, so its token may be spent"
UNSAVED = "the stored login lacks the newest answer to a refresh, so its token is spent"
FAILED_TWICE = "the refresh callback has failed again, so its token may be spent. The next call tries once more"
LOGIN_SPENT = "the new state has credentials that an earlier refresh has spent, so it was not saved"
_MAX_CAUSES = 8
_LOG_IN = "Pass `login` for this site, or log in and save the session again."
_ADVICE = {
    MISSING: f"{_LOG_IN} If it was deleted, `undelete` it before a new login takes its name. "
    "After a logged-out save, `rollback` to `last-good`.",
    UNSAVED: f"Open the site with `use`. Or: {_LOG_IN}",
}


def is_unsent(error: BaseException | None) -> bool:
    """Whether a callback has failed before it had a connection, so that the site has seen no token."""
    for _ in range(_MAX_CAUSES):
        if isinstance(error, socket.gaierror) or type(error).__name__ in ("ConnectError", "ConnectTimeout"):
            return True
        if isinstance(error, OSError) and error.errno in (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH):
            return True
        error = error.__cause__ or error.__context__ if error else None
    return False


def not_logged_in(name: str, site: str | None, reason: str) -> NotLoggedInError:
    advice = _ADVICE.get(reason, _LOG_IN)
    where = f" to {site}" if site else ""
    return NotLoggedInError(f'Session "{name}" is not logged in{where}: {reason}. {advice}', code="needs_login")
