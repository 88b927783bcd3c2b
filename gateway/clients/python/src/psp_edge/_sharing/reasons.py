"""Says why an agent is not logged in, and what the user can do."""

import re

from .._errors import NotLoggedInError


class Reason:
    MISSING = "no login is stored"
    CHECK = "`check` returned false"
    TURNED_AWAY = "the site was out of reach for a refresh, or answered it with status 429"
    REPORTED = "an agent has reported that the login no longer works, or a logout was saved"
    END = "its cookies and tokens have expired"
    INTERRUPTED = "a refresh ended without a stored answer, so its token may be spent"
    UNSAVED = "the stored login lacks the newest answer to a refresh, so its token is spent"
    REPEATED = (
        "a page repeats a hidden `token` that a refresh may have spent, so it cannot be sent. "
        "If that token never changes, omit `refresh`, and clear the stored pattern "
        'by PATCH /api/v2/sessions/{id}/sites with `"refresh": []`'
    )
    UNANSWERED = "the site did not answer the refresh request, so its token may be spent"
    REFUSED = "the site answered the refresh request with status {status}"
    LOGIN_FAILED = "`check` returned false after `login`, so nothing was saved"
    LOGIN_EMPTY = "`login` left no cookies or storage for these sites, so nothing was saved"
    LOGIN_SPENT = "the new state has credentials that an earlier refresh has spent, so it was not saved"
    NOT_RESTORED = "the login does not work after a restore"


class Advice:
    LOG_IN = "Pass `login` for this site, or log in and save the session again."
    WAIT = f"{LOG_IN} `wait_for_login` waits for that."
    CREATE = "If the work logs in itself, pass `create`."
    VERIFY = "Pass `login` or `check` to prevent that."
    TAKE_TURNS = "To be safe, use `exclusive` in every agent."
    KEEP_ALL = "To keep the changes of all agents, use `exclusive` in each."
    GO_BACK = (
        "If it was deleted, `undelete` it before a new login takes its name. "
        "After a logged-out save, `rollback` to `last-good`."
    )
    MEND_LOGIN = "Make `login` wait until the site has logged in, and check the credentials, `url` and `sites`."
    MEND_SITES = "Add all sites of the sign-on to `sites`. A login that a page keeps in memory cannot be shared."


def redacted(url: str) -> str:
    """A URL for a message. Its user, parameters and fragment may be secret."""
    return re.sub(r"(?s)(?<=//)[^/?#]*@|[;?#].*", "", url)


def not_sent(url: str, cause: str) -> str:
    """The warning for a refresh that found no connection. The page sees only that its request has failed."""
    return (
        f"A refresh was not sent: Playwright cannot reach {redacted(url)} ({cause}). If the browser can, give "
        "Playwright the same `proxy`, hosts or NODE_EXTRA_CA_CERTS, or use `exclusive` without `refresh`."
    )


def checked_at(url: str) -> str:
    """Where `check` was false, and what to try."""
    return f"(at {redacted(url)}; if that is the wrong page, set `url`; if it renders late, make `check` wait)"


def not_logged_in(name: str, site: str | None, reason: str, advice: str) -> NotLoggedInError:
    if reason == Reason.MISSING:
        advice = f"{Advice.GO_BACK} Otherwise: {advice}"
    where = f" to {site}" if site else ""
    return NotLoggedInError(f'Session "{name}" is not logged in{where}: {reason}. {advice}', code="needs_login")
