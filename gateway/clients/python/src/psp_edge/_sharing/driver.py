"""What the protocol needs of a browser. The package `playwright` beside this file provides it."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Literal, Protocol

from .._types import State
from .answers import SiteAnswer
from .states import HostFilter
from .tokens import SiteRequest

Generations = dict[str, int]
"""The generation of each site. A site that is missing has 0."""
Sent = SiteAnswer | Literal["not_sent", "unknown"]


class HeldRequest(Protocol):
    """A request that matches a pattern. It waits in the browser until one of the methods ends it."""

    content: SiteRequest
    page_host: str
    """The host of the document that has made the request."""
    generations: Generations
    """The document's generations when it made the request."""
    is_unguarded: bool
    """Whether the browser would send it if the agent died."""
    why_not_sent: str
    """After `not_sent`: the cause, such as ENOTFOUND."""
    redirect: "UnsharedRequest | None"
    """Set for a redirect's target, which the browser sends at `outcome`. Its answer may redirect, and is not stored."""

    def is_alive(self) -> bool:
        """Whether that document is still loaded."""

    def accepts(self, answer: SiteAnswer) -> bool:
        """Whether a stored answer can bring it up to date."""

    def advance(self, site: str, generation: int) -> None:
        """Notes that the document has reached a generation."""

    async def send(self) -> Sent:
        """Sends it once. The context may get the answer's cookies, and the page gets nothing."""

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        """Gives the page an answer. `is_own_site`: the page may read it, whatever its CORS headers say."""

    async def pass_on(self) -> None:
        """Lets the browser send it."""

    async def abort(self) -> None: ...

    async def reload(self) -> None:
        """Loads its tab again."""

    async def unload(self) -> Callable[[], None]:
        """Unloads its tab, and returns the function that loads it again."""


class UnsharedRequest(Protocol):
    """A request that matches a pattern, and that the browser sends by itself."""

    content: SiteRequest
    """It may lack its cookies before `outcome`: the browser tells them with the answer."""
    page_host: str
    redirected_from: str | None

    async def outcome(self) -> Sent: ...


class Interceptor(Protocol):
    """What the browser asks of the protocol."""

    is_exclusive: bool

    def patterns(self) -> list[str]: ...

    def expects_pattern(self) -> bool:
        """Whether requests should wait for `learn`, although there is no pattern yet."""

    async def learn(self, method: str, hosts: list[str]) -> None:
        """Updates the patterns for a request, by its host and its page's. It never raises."""

    def generations(self) -> Generations:
        """The generations of a document that is loaded now."""

    async def handle(self, request: HeldRequest) -> None:
        """It never raises."""

    async def contain(self, request: UnsharedRequest) -> None:
        """Keeps other agents from sending this request's token. It never raises."""

    async def drain(self) -> None:
        """Waits for the requests that are held now."""

    def warn(self, warning: str) -> None: ...


@dataclass(frozen=True, repr=False)
class Capture:
    """The state that the user's save has read from a context."""

    context: object
    state: State


@dataclass(frozen=True, repr=False)
class NewLogin:
    """The result of the user's `login`."""

    state: State
    visited: list[str]
    """The hosts that its tabs have shown, in order."""
    refreshed: list[str]
    """The hosts that got a refresh request."""


@dataclass(frozen=True, repr=False)
class Checked:
    """The result of the user's `check`."""

    is_logged_in: bool
    host: str | None
    """The first host that its tab was sent to."""
    url: str
    """Where its tab has ended."""


class Driver(Protocol):
    """One context, and the user's callbacks. `guess` is a page for them, if the user has named none."""

    context: Any

    @property
    def browser_type(self) -> str:
        """Playwright's name of the browser's engine, such as `chromium`."""

    async def open(self, state: State, interceptor: Interceptor) -> None:
        """Makes the context. Before the work, it may be called again for a state with another identity."""

    async def read(self) -> State: ...

    async def restore(self, state: State, has: HostFilter, restored: Callable[[], None]) -> None:
        """Unloads the tabs of some hosts, replaces their state, calls `restored`, and loads the tabs again."""

    def paused(self) -> AbstractAsyncContextManager[None]:
        """During its block, all requests of the context wait."""

    async def check(self, guess: str | None) -> Checked:
        """Runs `check` in a new tab."""

    async def log_in(self, guess: str | None, patterns: list[str], stored: State) -> NewLogin | str:
        """Runs `login` and `check` in a clean context. Returns the address of the page if `check` is false."""

    async def unload(self) -> None:
        """Lets running requests end, and unloads all tabs."""

    async def close(self) -> None:
        """Closes the context, so that the work fails at its next step."""
