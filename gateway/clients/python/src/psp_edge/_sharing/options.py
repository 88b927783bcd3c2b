"""Checks arguments before anything is sent. A wrong one could otherwise turn a protection off in silence."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from .._errors import PSPError
from .._tabs import origins_of
from .patterns import compile_glob
from .sidecar import present
from .states import host_of


def check_seconds(name: str, value: object, least: int = 0, most: int = 86_400) -> None:
    if not (isinstance(value, int | float) and least <= value <= most):
        raise PSPError(f"{name} is {value!r}: use {least} to {most} seconds.")


def check_callbacks(**callbacks: object) -> None:
    for name, value in callbacks.items():
        if value is not None and not callable(value):
            raise PSPError(f"`{name}` is of type {type(value).__name__}: pass a function.")


def hosts_in(name: str, sites: object) -> list[str]:
    """The hosts of a list of sites. An empty list is refused: it could mean all sites or none."""
    if isinstance(sites, str) or not isinstance(sites, Sequence):
        raise PSPError(f'`{name}` is of type {type(sites).__name__}: pass a list, such as ["shop.example"].')
    hosts = [host_of(site) if isinstance(site, str) else "" for site in sites]
    if not hosts or any(re.search(r"^$|[,*%]", host) for host in hosts):
        raise PSPError(f"`{name}` is invalid: name each site by a host or URL, such as shop.example, and at least one.")
    return hosts


@dataclass(frozen=True, repr=False)
class OwnSettings:
    """Keeps the settings of a test from reaching other tests through the login."""

    for_login: Mapping[str, Any]
    """The options of the context in which `login` runs."""
    unstored: Sequence[str]
    """The parts of the identity that a new login leaves as they are stored."""


@dataclass(frozen=True, repr=False, kw_only=True)
class UseOptions:
    """The options of `use`, as the user has given them."""

    sites: Sequence[str] | None = None
    group: Sequence[str] | None = None
    refresh: str | None = None
    check: Callable[[Any], object] | None = None
    login: Callable[..., object] | None = None
    url: str | None = None
    create: bool = False
    exclusive: bool = False
    wait_for_login: float = 0
    save: str = "all"
    rotating: Sequence[str] = ()
    separate: Sequence[str] = ()
    context: Mapping[str, Any] = field(default_factory=dict)
    own: OwnSettings | None = None
    """Set by the plugin of pytest."""

    def __post_init__(self) -> None:
        check_callbacks(check=self.check, login=self.login)
        check_seconds("wait_for_login", self.wait_for_login)
        if self.create and (self.check or self.login or self.wait_for_login):
            raise PSPError(
                "`create` is for work that logs in itself: omit it, or `check`, `login` and `wait_for_login`."
            )
        glob, url = self.refresh, self.url
        if glob is not None and not (isinstance(glob, str) and glob.startswith(("**", "http")) and compile_glob(glob)):
            raise PSPError(f"`refresh` is {glob!r}: use a glob for the whole URL, such as **/api/refresh.")
        if url is not None and not (isinstance(url, str) and origins_of([url]) and host_of(url)):
            raise PSPError("`url` must begin with http:// or https://.")
        if self.save not in ("all", "rotations"):
            raise PSPError(f'`save` is {self.save!r}: use "all" or "rotations".')
        for option, names in {"rotating": self.rotating, "separate": self.separate}.items():
            if not isinstance(names, list | tuple) or not all(isinstance(name, str) for name in names):
                raise PSPError(f"`{option}` is invalid: pass a list with the names of cookies.")
        if both := [name for name in self.separate if name in self.rotating]:
            raise PSPError(f'`rotating` and `separate` both name "{both[0]}": remove it from one.')
        if not isinstance(self.context, Mapping) or "storage_state" in self.context:
            raise PSPError(
                "`context` must be a dict of options for new_context, without storage_state: the session is the state."
            )

    def for_engine(self) -> dict[str, object]:
        """The engine's `UseOptions`. The callbacks stay with the adapter."""
        lists = {name: it for name, it in {"sites": self.sites, "group": self.group}.items() if it is not None}
        return present(
            **{name: hosts_in(name, it) and list(it) for name, it in lists.items()},
            refresh=self.refresh,
            url=self.url,
            create=bool(self.create),
            exclusive=bool(self.exclusive),
            waitForLogin=self.wait_for_login,
            save=self.save,
            rotating=list(self.rotating),
            separate=list(self.separate),
            context=present(baseURL=self.context.get("base_url"), userAgent=self.context.get("user_agent")),
        )
