"""The site of tests/support/rotating-site.mjs, whose refresh token works once, and what agents do there."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import httpx
from playwright.sync_api import BrowserContext, Page

HTTP = httpx.Client(trust_env=False, timeout=60, headers={"Connection": "close"})


def until(condition: Callable[[], object]) -> None:
    """Waits without a call of Playwright, as an agent does that thinks."""
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end, "the condition did not come true"
        time.sleep(0.02)


@dataclass(frozen=True)
class Shop:
    url: str
    name: str
    """The name of its session."""

    def options(self, **changes: Any) -> dict[str, Any]:
        """For `use` of both clients."""
        return {
            "url": self.url,
            "check": lambda page: page.get_by_text("Sign out").is_visible(),
            "login": lambda page: page.get_by_text("Sign in").click(),
            **changes,
        }

    def control(self, name: str) -> Any:
        return HTTP.get(f"{self.url}/control/{name}").json()

    def expect(self, **wanted: int) -> None:
        """Compares the site's counts, and that it has seen no token twice."""
        counts = self.control("counts")
        assert counts == {**counts, "reuses": 0, **wanted}, counts

    def open(self, context: BrowserContext) -> Page:
        page = context.new_page()
        page.goto(self.url, wait_until="commit")
        page.get_by_text("Sign out").wait_for()
        return page

    def log_in(self, context: BrowserContext) -> Page:
        page = context.new_page()
        page.goto(self.url)
        page.get_by_text("Sign in").click()
        page.get_by_text("Sign out").wait_for()
        return page

    def login(self) -> dict[str, Any]:
        """Without a browser, for the modes that use localStorage."""
        return self._post("login", "{}")

    def renew(self, state: dict[str, Any]) -> dict[str, Any]:
        [tokens] = [it["value"] for it in state["origins"][0]["localStorage"] if it["name"] == "tokens"]
        return self._post("refresh", tokens.replace('"refresh"', '"token"'))

    def _post(self, route: str, body: str) -> dict[str, Any]:
        tokens = HTTP.post(f"{self.url}/api/{route}", content=body).raise_for_status().text
        return {"cookies": [], "origins": [{"origin": self.url, "localStorage": [{"name": "tokens", "value": tokens}]}]}
