"""Keeps a jar from spending a token that other agents have too: the site would end the login for all of them."""

from .._errors import PSPError
from .._sharing.api import Sites
from .._sharing.patterns import matches
from .._sharing.states import host_of, site_of


def is_behind(sites: Sites, site: str) -> bool:
    """Whether a refresh has begun whose result the stored login lacks."""
    return any(it.refresh_state != "idle" or it.saved_generation < it.generation for it in sites.members(site))


def rotation_warning(sites: Sites, url: str) -> str | None:
    """The warning for a request whose cookie is known to rotate, so that the jar would spend it for all agents."""
    site = site_of(host_of(url), sites.names)
    # An entry with "=" is a note of the engine: see js/src/sharing/treatments.ts.
    entries = sites.status(site).rotating
    if all("=" in entry or f"{entry}=separate" in entries for entry in entries):
        return None
    return f"{site} rotates its cookies, so a jar can log other agents out. Open, use and save the jar inside `lock`."


def check_refresh(name: str, sites: Sites, url: str, *, is_alone: bool) -> None:
    """Refuses a request that matches a stored pattern, unless the jar has had the lock since its load."""
    for site in sites.names:
        if not any(matches(pattern, url) for pattern in sites.status(site).refresh):
            continue
        refusal = f'Session "{name}": the refresh request of {site} was not sent'
        if not is_alone:
            raise PSPError(f"{refusal}, because agents share its token. Open, use and save the jar inside `lock`.")
        if sites.status(site).stored and is_behind(sites, site):
            raise PSPError(
                f"{refusal}: another refresh is not saved, so the token may be spent. Run `use`, or log in again."
            )
