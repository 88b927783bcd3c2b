"""A site whose refresh token works once, and a `Driver` with one page of it. They let a test choose each event."""

import json
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from psp_edge._sharing.answers import SiteAnswer
from psp_edge._sharing.driver import Checked, NewLogin
from psp_edge._sharing.tokens import SiteRequest

SITE = "shop.example"


def storage(*hosts: str, **entries: str) -> dict[str, Any]:
    items = [{"name": name, "value": value} for name, value in entries.items()]
    return {"cookies": [], "origins": [{"origin": f"https://{it}", "localStorage": items} for it in hosts or [SITE]]}


@dataclass
class Site:
    seen: list[str] = field(default_factory=list)
    """The tokens that it has got."""
    logins: int = 0
    status: int = 200
    members: dict[str, Any] = field(default_factory=dict)
    """Members that replace those of the next answers."""


class Request:
    is_unguarded, redirect = False, None

    def __init__(self, page: "Page", host: str) -> None:
        self.page, self.page_host, self.generations = page, host, page.agent.generations()
        self.token = page.token or page.entries["refresh"]
        self.content = SiteRequest(f"https://{host}/refresh", "POST", {}, f"{page.field}={self.token}")

    def is_alive(self) -> bool:
        return True

    def accepts(self, answer: SiteAnswer) -> bool:
        return True

    def advance(self, site: str, generation: int) -> None:
        pass

    async def send(self) -> SiteAnswer:
        site = self.page.site
        site.seen.append(self.token)
        body = json.dumps({"refresh": str(uuid.uuid4()), **site.members})
        return SiteAnswer(self.content.url, site.status, [], body.encode())

    async def answer(self, answer: SiteAnswer, is_own_site: bool) -> None:
        self.page.headers = answer.headers
        self.page.events.append("paused answer" if self.page.is_paused else "answer")
        self.page.on_answer()
        if answer.status == 200 and (token := json.loads(answer.body)["refresh"]):
            self.page.set(refresh=token)

    async def pass_on(self) -> None:
        await self.send()

    async def reload(self) -> None:
        self.page.events.append("reload")


class Page:
    """It stands for the browser, its driver and its context."""

    new_context: Any = None
    browser_type = "chromium"

    def __init__(self, site: Site) -> None:
        self.site, self.context, self.is_paused = site, self, False
        self.state = storage()
        self.agent: Any = None
        self.events: list[str] = []
        self.headers: list[tuple[str, str]] = []
        # The page's script, which a test may replace.
        self.field = "refresh"
        self.token: str | None = None
        self.on_answer: Callable[[], object] = lambda: None
        self.is_logged_in: Callable[[Page], Awaitable[bool]] | None = None

    @property
    def entries(self) -> dict[str, str]:
        [own] = [it for it in self.state["origins"] if it["origin"].endswith(SITE)]
        return {it["name"]: it["value"] for it in own["localStorage"]}

    def set(self, **entries: str) -> None:
        others = [it for it in self.state["origins"] if not it["origin"].endswith(SITE)]
        self.state = {"cookies": [], "origins": others + storage(**self.entries | entries)["origins"]}

    async def refresh(self, host: str = SITE) -> None:
        await self.agent.handle(Request(self, host))

    async def call(self, call: object, path: str = "/api", **members: object) -> None:
        """Posts a call of calls.json. The site responds with `members`, and with a token unless they remove it."""
        request, self.site.members = Request(self, SITE), members
        body = json.dumps(call).replace("$TOKEN", request.token).replace("$NONCE", str(uuid.uuid4()))
        request.content = SiteRequest(f"https://{SITE}{path}", "POST", {}, body)
        await self.agent.handle(request)

    async def open(self, state: dict[str, Any], agent: Any) -> None:
        self.state, self.agent = state, agent

    async def read(self) -> dict[str, Any]:
        return self.state

    async def restore(self, state: dict[str, Any], has: object, restored: Callable[[], None]) -> None:
        self.state = state
        self.events.append("restore")
        restored()

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        self.is_paused = True
        yield
        self.is_paused = False

    async def check(self, guess: object) -> Checked:
        url = f"https://ada:secret@{SITE}/signin;jsessionid=secret?code=secret#secret"
        return Checked(not self.is_logged_in or await self.is_logged_in(self), SITE, url)

    async def log_in(self, guess: object, patterns: object, stored: object) -> NewLogin:
        self.site.logins += 1
        return NewLogin(storage(refresh=str(uuid.uuid4())), [SITE], [])

    async def close(self) -> None:
        pass

    unload = dispose = close
