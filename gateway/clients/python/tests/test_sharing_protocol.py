"""Orders of events in `use`, `lock` and `refresh`, with a real node and a scripted page in the place of a browser."""

import asyncio
import base64
import functools
import json
import os
import re
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from types import SimpleNamespace
from typing import Any, NoReturn
from unittest.mock import patch
from urllib.parse import quote

import pytest
from scripted import SITE, Page, Request, Site, storage
from shop import until
from test_sharing import SUPPORT, ask, cluster  # noqa: F401 (a fixture)

from psp_edge import PSP, AsyncPSP, NotLoggedInError, PSPError, PSPWarning
from psp_edge._sharing.answers import SiteAnswer
from psp_edge._sharing.api import SessionApi
from psp_edge._sharing.playwright.exchanges import Unshared
from psp_edge._sharing.runtime import AsyncRuntime
from psp_edge._sharing.tokens import SiteRequest, Step

pytestmark = [
    pytest.mark.skipif(not os.getenv("PSPD"), reason="PSPD must name the program of the nodes"),
    pytest.mark.filterwarnings("error::psp_edge.PSPWarning", "ignore:.*saved unverified"),
]
FIRST = str(uuid.uuid4())
EXPIRED = "eyJhbGc.eyJleHAiOiA2MH0.signature"
MAIL = "mail.example"


def scripted(_page: object) -> None:
    """The scripted page does the work of `check` and `login`."""


def fail(*_arguments: object) -> NoReturn:
    raise KeyError("mine")


def awaited(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    return functools.wraps(test)(lambda **fixtures: asyncio.run(asyncio.wait_for(test(**fixtures), 20)))


class Login:
    def __init__(self) -> None:
        self.name, self.site, self.psp = str(uuid.uuid4()), Site(), AsyncPSP()
        origins = storage(refresh=FIRST)["origins"] + storage(MAIL, refresh="mail")["origins"]
        PSP().save(self.name, {"cookies": [], "origins": origins})

    def use(self, script: dict[str, Any] | None = None, **options: Any) -> AbstractAsyncContextManager[Any]:
        page = Page(self.site)
        vars(page).update(script or {})
        return self.psp.use(self.name, page, **{"sites": [SITE], "refresh": "**/refresh", **options})

    async def refresh(self, script: dict[str, Any] | None = None, **options: Any) -> Any:
        async with self.use(script, **options) as page:
            await page.refresh()
        return page

    def stored(self) -> str:
        return json.dumps(PSP().load(self.name))

    def status(self) -> Any:
        return ask("GET", f"{self.name}/sites").json()["sites"][SITE]

    async def reported(self) -> None:
        await asyncio.to_thread(until, lambda: self.status()["health"] == "needs_login")


@pytest.fixture
def login(monkeypatch: pytest.MonkeyPatch) -> Login:
    monkeypatch.setattr("psp_edge._sharing.client.PlaywrightDriver", lambda _runtime, page, *_rest: page)
    return Login()


async def is_renewed(page: Page) -> bool:
    return page.entries["refresh"] != FIRST


@awaited
async def test_check_marks_a_loaded_a_saved_and_a_refreshed_login_as_good(login: Login) -> None:
    async def good() -> list[str]:
        return [it.version for it in await login.psp.history(login.name) if SITE in it.good_for]

    async with login.use(check=scripted) as page:
        assert await good() == ["1.1"]
        page.set(cart="tea")
    assert await good() == ["1.2"]
    await login.refresh(check=scripted)
    assert await good() == ["1.3"]
    with pytest.warns(PSPWarning, match=MAIL):
        await login.psp.save(login.name, storage(guest="yes"))
    async with login.psp.lock(login.name):
        with pytest.warns(PSPWarning, match=f"{MAIL}`: not restored"):
            assert (await login.psp.rollback(login.name, "last-good")).restored == {SITE: "1.3"}
    with pytest.raises(PSPError, match="spent_token") as raised:
        await login.psp.rollback(login.name, "1.2")
    assert raised.value.sites == [SITE]
    [use] = await login.psp.activity(login.name)
    assert use.writes > 0


@awaited
async def test_a_deleted_login_is_undeleted_and_a_live_one_only_warns(login: Login) -> None:
    await login.psp.delete(login.name)
    with pytest.raises(PSPError, match="`undelete`"):
        await login.psp.history(login.name)
    assert await login.psp.undelete(login.name) == []
    with pytest.warns(PSPWarning, match="nothing was restored"):
        PSP().undelete(login.name)
    with pytest.raises(PSPError, match="7 days"):
        await login.psp.undelete("never-saved")


def test_a_rollback_restores_the_named_sites_and_the_history_shows_it(login: Login) -> None:
    psp, name = PSP(), login.name
    saved = psp.save(name, storage(SITE, MAIL, refresh=FIRST, cart="tea"))
    with pytest.raises(PSPError, match="version_mismatch"):
        psp.rollback(name, "1.1", if_match='"1.1"')
    with pytest.raises(PSPError, match="time zone"):
        psp.rollback(name, psp.history(name)[1].written.replace(tzinfo=None))
    done = psp.rollback(name, "1.1", sites=[SITE], if_match=saved.etag)
    assert [it.name for it in psp.changes(name, done.etag).sites[SITE].removed] == ["cart"]
    newest = psp.history(name)[0]
    assert (newest.current, newest.sites_changed, newest.rolled_back_to) == (True, [SITE], "1.1")


@awaited
async def test_an_answer_without_a_date_expires(login: Login) -> None:
    async with login.use() as idle:
        await login.refresh()
        with patch("time.time", return_value=time.time() + 31):
            await idle.refresh()
    assert idle.events == ["restore"]


@awaited
async def test_a_page_stores_an_expired_answer_that_no_agent_has_saved_and_cannot_use_it(login: Login) -> None:
    login.site.members = {"access": EXPIRED, "refresh": "second"}
    with pytest.raises(KeyError, match="mine"):
        await login.refresh({"on_answer": fail})
    assert (await login.refresh()).events == ["paused answer", "reload"]
    assert "second" in login.stored()


@awaited
async def test_a_token_that_a_saved_state_hides_is_not_sent_twice(login: Login) -> None:
    login.site.members = {"access": EXPIRED}
    # Each new page decrypts the first token, although the storage seems to show the answer.
    for _ in range(2):
        page = await login.refresh({"token": FIRST})
    assert login.site.seen == [FIRST]
    assert list(dict(page.headers)) == ["date"]


def test_neither_a_logout_nor_a_small_change_passes_for_an_encrypted_token() -> None:
    sealed, access = FIRST[::-1], str(uuid.uuid4())
    answer = SiteAnswer("", 200, [], json.dumps({"access": access, "refresh": str(uuid.uuid4())}).encode())
    step = Step(SiteRequest("", "POST", {}, f"refresh={FIRST}"), answer, storage(sealed=sealed, seen="1"))
    for state in (storage(seen="1"), storage(sealed=sealed, seen="2"), storage(sealed=sealed, access=access)):
        assert not step.is_shown_by(state, 4, is_page_alive=True)
    assert step.is_shown_by(storage(sealed=access[::-1]), 4, is_page_alive=True)


@pytest.mark.parametrize("due", [1_800_000_000, "2027-01-01T00:00:00Z"])
@awaited
async def test_a_time_in_an_answer_is_no_new_token(login: Login, due: object) -> None:
    login.site.members = {"refresh": None, "next_refresh": due, "access": "second"}
    async with login.use() as page:
        page.on_answer = lambda: page.set(access="second")
        await page.refresh()
    assert "second" in login.stored()


@awaited
async def test_a_page_is_restored_if_the_joined_answers_lack_the_newest_token(login: Login) -> None:
    async with login.use() as idle:
        await login.refresh()
        login.site.members = {"refresh": None}
        await login.refresh()
        await idle.refresh()
    assert idle.events == ["restore"]


@awaited
async def test_a_false_check_names_its_page_without_secrets_its_time_and_what_to_try(login: Login) -> None:
    message = r"returned false for \d+ s \(at https://shop.example/signin; if .*`url`.*make `check` wait"
    with pytest.raises(NotLoggedInError, match=message):
        await login.refresh({"is_logged_in": is_renewed}, check=scripted)


@awaited
async def test_a_page_that_logs_out_after_a_429_is_not_saved(login: Login) -> None:
    login.site.status = 429
    with pytest.warns(PSPWarning, match="not saved"):
        async with login.use() as page:
            await page.refresh()
            page.set(refresh="")
    login.site.status = 200
    await login.refresh()
    assert login.site.seen == [FIRST, FIRST]


@awaited
async def test_a_false_check_after_a_429_of_the_site_reports_nothing(login: Login) -> None:
    async def is_logged_in(page: Page) -> bool:
        await page.refresh()
        return False

    login.site.status = 429
    with pytest.raises(PSPError, match="Try again later"):
        await login.refresh({"is_logged_in": is_logged_in}, check=scripted)
    with pytest.warns(PSPWarning, match="not saved"):
        async with login.use(check=scripted) as page:
            page.is_logged_in = is_logged_in
            page.set(refresh="")
    assert login.status()["health"] == "ok"


@awaited
async def test_a_group_is_stored_and_saved_as_a_whole(login: Login) -> None:
    await login.refresh(group=[SITE, f"https://www.{MAIL}"])
    assert MAIL in login.status()["group"]
    async with login.use() as page:
        origins = storage(**page.entries)["origins"] + storage(MAIL, refresh="mail", cart="tea")["origins"]
        page.state = {"cookies": [], "origins": origins}
    assert '"tea"' in login.stored()


@awaited
async def test_a_login_leaves_another_of_the_sites_that_it_has_not_touched(login: Login) -> None:
    login.site.status = 401
    await login.refresh(sites=[SITE, MAIL], login=scripted)
    assert login.site.logins == 1 and MAIL in login.stored()


@awaited
async def test_a_login_that_does_not_mend_the_failed_site_fails_the_work(login: Login) -> None:
    login.site.status = 401
    with pytest.raises(NotLoggedInError, match=f"not logged in to {MAIL}"):
        async with login.use(sites=[SITE, MAIL], login=scripted) as page:
            await page.refresh(MAIL)


@pytest.mark.parametrize("check", [scripted, None], ids=["before the work", "in a refresh"])
@awaited
async def test_an_agent_waits_for_the_login_of_a_person(login: Login, check: object) -> None:
    login.site.status = 401
    agent = asyncio.create_task(login.refresh({"is_logged_in": is_renewed}, check=check, wait_for_login=30))
    await login.reported()
    login.site.status, login.site.members = 200, {"refresh": "new"}
    await login.psp.save(login.name, storage(refresh="new"), sites=[SITE])
    assert (await agent).entries == {"refresh": "new"}


@awaited
async def test_the_wait_for_a_login_ends_with_the_work(login: Login) -> None:
    login.site.status = 401
    with pytest.raises(NotLoggedInError, match="may be spent"), pytest.warns(PSPWarning, match="status 401"):
        async with login.use(wait_for_login=30) as page:
            request = asyncio.create_task(page.refresh())
            await login.reported()
            await login.refresh(wait_for_login=0.1)
    await request


@awaited
async def test_an_exclusive_agent_saves_a_rotation_although_check_raises(login: Login) -> None:
    script = {"is_logged_in": lambda page: fail(page.set(refresh="second"))}
    with pytest.raises(KeyError, match="mine"):
        await login.refresh(script, exclusive=True, check=scripted)
    assert "second" in login.stored()
    for token in ("third", ""):
        warns = nullcontext() if token else pytest.warns(PSPWarning, match="lost its credentials")
        with warns, pytest.raises(KeyError, match="mine"):
            async with login.use(exclusive=True, check=scripted) as page:
                page.is_logged_in = fail
                page.set(refresh=token)
        assert "third" in login.stored()


@awaited
async def test_exclusive_work_that_has_lost_its_lock_fails(login: Login) -> None:
    with pytest.raises(PSPError, match="the lock ended"):
        async with login.use(exclusive=True):
            ask("DELETE", f"{login.name}/lock?force=true")


def test_work_fails_if_its_lock_has_run_out_while_the_cluster_was_out_of_reach(login: Login) -> None:
    cut = PSPError("cut", code="unreachable")
    with (
        patch.object(SessionApi, "renew", side_effect=cut),
        patch.object(SessionApi, "release", side_effect=cut),
        pytest.raises(PSPError, match="the lock ended"),
        PSP().lock(login.name, ttl_seconds=1),
    ):
        end = time.monotonic() + 1
        until(lambda: time.monotonic() > end)


def test_a_renewal_that_fails_in_an_outage_is_retried_before_the_next_one_is_due(login: Login) -> None:
    times: list[float] = []

    def renew(*_arguments: object) -> None:
        times.append(time.monotonic())
        raise PSPError("cut", code="unreachable")

    with patch.object(SessionApi, "renew", renew), PSP().lock(login.name, ttl_seconds=6):
        until(lambda: len(times) > 1)
    assert times[1] - times[0] < 1.9


@awaited
async def test_a_page_refreshes_inside_a_lock_of_the_work_which_ends_after_the_refresh(login: Login) -> None:
    async with login.use(lock={"wait_seconds": 1}) as page:
        async with login.psp.lock(login.name):
            await page.refresh()
        assert page.events == ["answer"]
        answered = asyncio.Event()
        login.site.members, page.on_answer = {"refresh": "third"}, answered.set
        async with login.psp.lock(login.name):
            request = asyncio.create_task(page.refresh())
            await answered.wait()
        assert "third" in login.stored()
        await request


@awaited
async def test_a_warning_that_raises_does_not_prevent_the_save(login: Login) -> None:
    with pytest.raises(PSPWarning, match="no pattern"):
        async with login.use() as page:
            page.set(refresh="second")
    assert "second" in login.stored()


def test_refresh_saves_a_cookie_that_only_lasts_longer(login: Login) -> None:
    now, cookie = int(time.time()), {"name": "sid", "value": FIRST, "domain": SITE, "path": "/", "httpOnly": True}
    login.name += "-cookie"
    PSP().save(login.name, [cookie | {"expires": now + 600}])
    PSP().refresh(login.name, lambda state: state | {"cookies": [cookie | {"expires": now + 6_000}]})
    assert str(now + 6_000) in login.stored() and login.status()["health"] != "needs_login"


def test_refresh_refuses_a_state_that_has_lost_its_refresh_token(login: Login) -> None:
    with pytest.raises(NotLoggedInError, match="no refresh token"):
        PSP().refresh(login.name, lambda _state: storage(error="invalid_grant"), site=SITE)
    assert "invalid_grant" not in login.stored()


def with_cookie(value: str) -> dict[str, Any]:
    cookie = {"name": "sid", "value": value, "domain": SITE, "path": "/", "expires": -1, "httpOnly": True}
    return {"cookies": [cookie], "origins": []}


def redirected(sent: str, issued: str, data: str = "", body: Callable[[], object] = bytes) -> Unshared:
    """A refresh behind a redirect, as Playwright shows it."""
    headers = [{"name": "Set-Cookie", "value": f"sid={issued}"}]
    request = SimpleNamespace(
        url=f"https://ada:secret@{SITE}/refresh",
        method="POST",
        post_data_buffer=data.encode(),
        headers={},
        all_headers=lambda: {"cookie": f"sid={sent}"},
        frame=None,
        is_navigation_request=lambda: False,
        redirected_from=SimpleNamespace(url=f"https://{SITE}/moved;jsessionid=secret"),
        response=lambda: SimpleNamespace(status=200, body=body, headers_array=lambda: headers),
    )
    return Unshared(AsyncRuntime(), request)


@pytest.mark.parametrize("data", ["", "csrf=0123456789abcdef"])
@awaited
async def test_an_unshared_refresh_that_is_noticed_before_the_last_one_is_saved(login: Login, data: str) -> None:
    login.name += "-cookie"
    PSP().save(login.name, with_cookie("first"))
    with pytest.warns(PSPWarning, match="up to date"):
        async with login.use() as page:
            page.state = with_cookie("second")
            late = redirected("second", "third", data)
            answer = await late.outcome()
            headers, late.content.headers = late.content.headers, {}

            async def outcome() -> object:
                late.content.headers, page.state = headers, with_cookie("third")
                return answer

            with patch.object(late, "outcome", outcome):
                await asyncio.gather(*map(page.agent.contain, [redirected("first", "second", data), late]))
            assert "third" in login.stored()


@awaited
async def test_an_unshared_refresh_in_cookies_needs_no_body(login: Login) -> None:
    login.name += "-cookie"
    PSP().save(login.name, with_cookie("first"))
    with pytest.warns(PSPWarning, match="up to date"):
        async with login.use() as page:
            page.state = with_cookie("second")
            await page.agent.contain(redirected("first", "second", body=fail))
    assert "second" in login.stored()
    assert await redirected("first", "first", body=fail).outcome() == "unknown"
    assert await redirected("first", "second", f"rt={FIRST}", fail).outcome() == "unknown"


@awaited
async def test_the_warning_of_an_unshared_refresh_has_no_secret_of_a_url(login: Login) -> None:
    with pytest.warns(PSPWarning, match=r"to https://shop.example/refresh was not shared.*example/moved redirects"):
        async with login.use() as page:
            await page.agent.contain(redirected("first", "first"))


@pytest.mark.parametrize("credential", ["sid", "unnamed"])
@awaited
async def test_after_check_has_raised_only_a_site_without_its_login_is_left_out(login: Login, credential: str) -> None:
    origins = storage(**{credential: FIRST})["origins"] + storage(MAIL, sid="first", draft=FIRST)["origins"]
    PSP().save(login.name, {"cookies": [], "origins": origins})
    with pytest.warns(PSPWarning, match=f"{SITE} lost its credentials"), pytest.raises(KeyError, match="mine"):
        async with login.use(sites=[SITE, MAIL], exclusive=True, check=scripted, login=scripted) as page:
            origins = storage(seen="1")["origins"] + storage(MAIL, sid="second")["origins"]
            page.is_logged_in, page.state = fail, {"cookies": [], "origins": origins}
    assert "second" in login.stored() and FIRST in login.stored()
    assert login.status()["refreshState"] == "interrupted"


@pytest.mark.parametrize("exclusive", [False, True])
@awaited
async def test_the_page_of_a_fixture_refreshes_inside_the_lock_of_a_test(login: Login, exclusive: bool) -> None:
    with patch("psp_edge._sharing.client.Lent", Page):
        fixture = login.use({"browser": None}, exclusive=exclusive, lock={"wait_seconds": 0})
        async with fixture as page, AsyncPSP().lock(login.name, wait_seconds=0):
            await page.refresh()
    assert page.events == ["answer"]


@awaited
async def test_a_save_inside_lock_does_not_hide_a_refresh_that_has_got_no_answer(login: Login) -> None:
    psp, name, codes = login.psp, login.name, []
    with pytest.raises(NotLoggedInError, match="may be spent"):
        async with login.use() as page, psp.lock(name):
            await page.refresh()
            await psp.save(name, page.state)
            with patch("scripted.Request.send", return_value="unknown"):
                await page.refresh()
            page.set(cart="tea")
            for sites in (None, [f"www.{SITE}"]):
                with pytest.raises(PSPError) as refusal:
                    await psp.save(name, page.state, sites=sites)
                codes.append(refusal.value.code)
            await psp.save(name, storage(MAIL, refresh="other"), sites=[MAIL])
    assert codes == ["refresh_interrupted"] * 2
    assert "other" in login.stored() and login.status()["refreshState"] == "interrupted"


@awaited
async def test_an_exclusive_agent_cannot_save_over_its_own_failed_refresh(login: Login) -> None:
    with pytest.raises(NotLoggedInError, match="may be spent"):
        async with login.use(exclusive=True) as page:
            with patch("scripted.Request.send", return_value="unknown"):
                await page.refresh()
            page.set(cart="tea")
            await login.psp.save(login.name, page.state)
    assert login.status()["refreshState"] == "interrupted"


@awaited
async def test_an_exclusive_agent_without_login_has_a_note_also_after_its_own_save(login: Login) -> None:
    async with login.use(exclusive=True) as page:
        assert login.status()["refreshState"] == "refreshing"
        page.set(refresh="second")
        await login.psp.save(login.name, page.state)
        assert login.status()["refreshState"] == "refreshing"
        page.set(refresh="third")
    assert "third" in login.stored() and login.status()["refreshState"] == "idle"


@awaited
async def test_an_exclusive_agent_keeps_its_note_if_a_rotation_cannot_be_saved(login: Login) -> None:
    with pytest.warns(PSPWarning, match="not saved"):
        async with login.use(exclusive=True) as page:
            page.set(refresh="third")
            await login.psp.save(login.name, storage(refresh="second"), sites=[SITE])
    assert login.status()["refreshState"] == "interrupted"


@awaited
async def test_an_exclusive_agent_follows_its_own_save_while_it_serves_a_request(login: Login) -> None:
    async def pass_on() -> None:
        await asyncio.to_thread(until, lambda: "second" in login.stored())
        await login.psp.load(login.name)

    async with login.use(exclusive=True) as page:
        preflight = Request(page, SITE)
        vars(preflight).update(content=SiteRequest(f"https://{SITE}", "OPTIONS", {}, ""), pass_on=pass_on)
        page.set(refresh="second")
        await asyncio.gather(page.agent.handle(preflight), login.psp.save(login.name, page.state))
        page.set(refresh="third")
    assert "third" in login.stored()


@awaited
async def test_the_login_of_an_exclusive_agent_may_save_in_the_middle_of_the_work(login: Login) -> None:
    async def log_in(*given: object) -> object:
        await login.psp.save(login.name, storage(MAIL, refresh="other"), sites=[MAIL])
        return await Page(login.site).log_in(*given)

    login.site.status = 401
    await login.refresh({"log_in": log_in}, exclusive=True, login=scripted)
    assert login.site.logins == 1


@awaited
async def test_an_exclusive_agent_has_a_note_also_after_its_own_rollback(login: Login) -> None:
    await login.psp.save(login.name, storage(refresh="second"), sites=[SITE])
    async with login.use(exclusive=True):
        with pytest.warns(PSPWarning, match="may have spent"):
            await login.psp.rollback(login.name, "1.1", force=True)
        assert login.status()["refreshState"] == "refreshing"


@awaited
async def test_refresh_inside_exclusive_work_gets_the_token_of_the_context_and_renews_it(login: Login) -> None:
    psp, name, seen = login.psp, login.name, list[str]()

    def renew(state: Any) -> Any:
        seen.extend(it["localStorage"][0]["value"] for it in state["origins"] if it["origin"].endswith(SITE))
        return storage(refresh=f"renewed {len(seen)}")

    async with login.use(exclusive=True) as page:
        await psp.refresh(name, renew, site=SITE)
        page.set(refresh="rotated")
        async with psp.lock(name):
            await psp.refresh(name, renew, site=SITE)
        assert (seen, page.entries) == ([FIRST, "rotated"], {"refresh": "renewed 2"})
        assert login.status()["refreshState"] == "refreshing"
        page.set(refresh="last")
    assert "last" in login.stored() and login.status()["refreshState"] == "idle"


@awaited
async def test_a_refresh_that_fails_inside_exclusive_work_leaves_its_note(login: Login) -> None:
    async def refused() -> None:
        with pytest.raises(NotLoggedInError, match="may be spent"):
            await login.psp.refresh(login.name, fail, site=SITE)

    async def renew(_state: object) -> NoReturn:
        await refused()
        fail()

    async with login.use(exclusive=True):
        with pytest.raises(KeyError, match="mine"):
            await login.psp.refresh(login.name, renew, site=SITE)
        await refused()
    assert login.status()["refreshState"] == "interrupted"


@awaited
async def test_an_exclusive_agent_whose_check_is_false_keeps_a_token_that_has_not_changed(login: Login) -> None:
    with pytest.raises(NotLoggedInError, match="returned false"):
        await login.refresh({"is_logged_in": is_renewed}, exclusive=True, check=scripted)
    assert login.status()["refreshState"] == "idle"


@pytest.mark.parametrize(("field", "later"), [("token", 0), ("refresh", 10)])
@awaited
async def test_a_hidden_token_is_sent_once_under_a_plain_name_or_late(login: Login, field: str, later: int) -> None:
    script = {"field": field, "token": str(uuid.uuid4())}
    await login.refresh(script)
    for _ in range(later):
        await login.refresh()
    await login.refresh(script, login=scripted)
    assert (login.site.seen.count(script["token"]), login.site.logins) == (1, bool(later))


@awaited
async def test_a_plain_token_that_stays_in_the_storage_is_sent_for_each_refresh(login: Login) -> None:
    for _ in range(2):
        login.site.members = {"refresh": None, "token": str(uuid.uuid4())}
        async with login.use({"field": "token"}) as page:
            page.on_answer = functools.partial(page.set, access=login.site.members["token"])
            await page.refresh()
    assert login.site.seen == [FIRST, FIRST]


@awaited
async def test_a_hidden_token_that_cannot_be_recognized_warns(login: Login) -> None:
    with pytest.warns(PSPWarning, match="encrypt.*`exclusive`"):
        async with login.use({"field": "ticket", "token": str(uuid.uuid4())}) as page:
            page.set = lambda refresh: Page.set(page, log=refresh[::-1])
            await page.refresh()


@pytest.mark.parametrize(("name", "value"), [("cart", "tea"), ("theme", "dark"), ("ends", "1790000001")])
@awaited
async def test_what_is_set_just_after_a_replay_is_saved_except_times(login: Login, name: str, value: str) -> None:
    PSP().save(login.name, storage(refresh=FIRST, theme="light", ends="1790000000"), sites=[SITE])
    async with login.use() as page:
        async with login.use() as other:
            if name == "ends":
                other.on_answer = lambda: other.set(ends="1790000002")
            await other.refresh()
        page.on_answer = lambda: page.set(**{name: value})
        await page.refresh()
    assert (value in login.stored(), len(login.site.seen)) == (name != "ends", 1)


TEA, NO_TEA = "2031-01-01T00:00:00Z", "2030-01-01T00:00:00Z"


def in_database(token: str, ends: int, due: str) -> dict[str, Any]:
    values = [{"id": "due", "due": due}] * (due != NO_TEA) + [{"id": "login", "refresh": token, "ends": ends}]
    records = [{"value": it} for it in values]
    stores = [{"name": "all", "keyPath": "id", "autoIncrement": False, "indexes": [], "records": records}]
    databases = [{"name": "app", "version": 1, "stores": stores}]
    return {"cookies": [], "origins": [storage()["origins"][0] | {"indexedDB": databases}]}


LAYOUTS: dict[str, Callable[[str, int, str], dict[str, Any]]] = {
    "time": lambda token, ends, due: storage(refresh=token, ends=f"at {ends}", due=due),
    "json": lambda token, ends, due: storage(app=json.dumps({"refresh": token, "ends": ends, "due": due})),
    "database": in_database,
    "hidden": lambda token, ends, due: storage(sealed=base64.b64encode(token.encode()).decode(), due=due),
}
"""Pages by where they keep a token, its end, and a value of the work."""


@pytest.mark.parametrize("place", LAYOUTS)
@awaited
async def test_a_change_just_after_a_replay_is_saved_in_any_place(login: Login, place: str) -> None:
    layout, now = LAYOUTS[place], int(time.time() * 1000)
    PSP().save(login.name, layout(FIRST, now - 900_000, NO_TEA), sites=[SITE])
    async with login.use({"token": FIRST}) as page:
        async with login.use({"token": FIRST}) as other:
            other.set = lambda refresh: setattr(other, "state", layout(refresh, now, NO_TEA))
            await other.refresh()
        page.set = lambda refresh: setattr(page, "state", layout(refresh, now + 1, TEA))
        await page.refresh()
    assert TEA in login.stored()


@pytest.mark.parametrize("theirs", ["due", "cart"])
@awaited
async def test_a_change_just_after_a_replay_warns_if_another_agent_has_saved_one(login: Login, theirs: str) -> None:
    PSP().save(login.name, storage(refresh=FIRST, due=NO_TEA), sites=[SITE])
    with pytest.warns(PSPWarning, match="changes to shop.example were not saved"):
        async with login.use() as page:
            async with login.use() as other:
                other.set(**{theirs: TEA})
                await other.refresh()
            page.on_answer = lambda: page.set(due="2032-01-01T00:00:00Z")
            await page.refresh()
    assert TEA in login.stored()


@awaited
async def test_two_close_numbers_after_a_replay_are_no_times(login: Login) -> None:
    with pytest.warns(PSPWarning, match="changes to shop.example were not saved"):
        async with login.use() as page, login.use() as other:
            other.set(order="4000000001")
            await other.refresh()
            page.on_answer = lambda: page.set(order="4000000002")
            await page.refresh()


def note_ends(*pages: Page) -> None:
    """Makes the pages note another time with each answer."""
    ends = iter(range(1_790_000_000, 1_790_000_010))
    for page in pages:
        page.on_answer = functools.partial(lambda it: it.set(ends=str(next(ends))), page)


@pytest.mark.parametrize("is_early", [True, False])
@awaited
async def test_changes_before_and_long_after_a_replay_are_saved_beside_times(login: Login, is_early: bool) -> None:
    async with login.use() as page:
        async with login.use() as other:
            note_ends(page, other)
            await other.refresh()
        if is_early:
            page.set(cart="tea")
        await page.refresh()
        page.set(cart="tea")
    assert "tea" in login.stored()


@awaited
async def test_a_repeated_or_overtaken_replay_is_no_change(login: Login) -> None:
    async with login.use() as page, login.use() as other:
        note_ends(page, other)
        await asyncio.gather(other.refresh(), other.refresh())

        async def overtaken() -> Any:
            del page.read
            await asyncio.gather(other.refresh(), other.refresh())
            return page.state

        page.read = overtaken
        await page.refresh()
    assert (await login.psp.history(login.name))[0].version == "1.3"


FORMS: dict[str, Callable[[str, int], str]] = {
    "quoted": lambda token, _second: json.dumps(token),
    "bearer": lambda token, _second: f"Bearer {token}",
    "encoded": lambda token, second: quote(json.dumps({"access": token, "ends": f"2031-01-01T00:00:0{second}Z"})),
}


@pytest.mark.parametrize("form", FORMS)
@awaited
async def test_an_overtaken_replay_is_no_change_in_any_form(login: Login, form: str) -> None:
    seconds = iter(range(10))

    def store(page: Page, refresh: str) -> None:
        page.state = storage(refresh=refresh, app=FORMS[form](refresh, next(seconds)))

    async with login.use() as page, login.use() as other:
        page.set, other.set = functools.partial(store, page), functools.partial(store, other)
        await other.refresh()

        async def overtaken() -> Any:
            del page.read
            await other.refresh()
            return page.state

        page.read = overtaken
        await page.refresh()


def save_new_login(login: Login) -> None:
    PSP().save(login.name, storage(refresh=str(uuid.uuid4()), theme="light", ends="1790000000"), sites=[SITE])


async def restore_after(login: Login, page: Page, change: Callable[[Page], object]) -> None:
    change(page)
    save_new_login(login)
    await page.refresh()
    assert page.events[-1] == "restore"


CHANGES: dict[str, Callable[[Page], object]] = {
    "entry": lambda page: page.set(cart="tea"),
    "number": lambda page: page.set(tel="4155550123"),
    "removal": lambda page: setattr(page, "state", storage(refresh=page.entries["refresh"])),
}


@pytest.mark.parametrize("change", CHANGES)
@awaited
async def test_a_restore_warns_once_of_the_changes_that_the_work_loses(login: Login, change: str) -> None:
    save_new_login(login)
    with pytest.warns(PSPWarning, match="unsaved changes to shop.example are lost.*restored") as warned:
        async with login.use() as page:
            for _ in range(2):
                await restore_after(login, page, CHANGES[change])
    assert len(warned) == 1


@awaited
async def test_a_restore_does_not_warn_of_tokens_times_a_logout_or_changes_before_the_work(login: Login) -> None:
    async def check(page: Page) -> bool:
        page.is_logged_in = None
        await restore_after(login, page, CHANGES["entry"])
        return True

    async with login.use({"is_logged_in": check}, check=scripted) as page:
        await restore_after(login, page, lambda _page: None)
        await restore_after(login, page, lambda it: it.set(csrfToken=str(uuid.uuid4()), ends="1790000900", seen=TEA))
        await restore_after(login, page, lambda it: vars(it).update(token=FIRST, state=storage()))


@awaited
async def test_a_restore_does_not_warn_of_a_replayed_answer_that_the_page_has_encrypted(login: Login) -> None:
    def store(page: Page, refresh: str) -> None:
        page.state = storage(sealed=base64.b64encode(os.urandom(8) + refresh.encode()).decode())

    PSP().save(login.name, storage(sealed=base64.b64encode(FIRST.encode()).decode()), sites=[SITE])
    async with login.use({"token": FIRST}) as page, login.use({"token": FIRST}) as other:
        page.set, other.set = functools.partial(store, page), functools.partial(store, other)
        await other.refresh()
        await page.refresh()
        await restore_after(login, page, lambda _page: None)


@awaited
async def test_a_tab_that_keeps_a_replayed_token_over_a_restore_does_not_send_it(login: Login) -> None:
    async with login.use() as page:
        page.set(cart="tea")
        async with login.use() as other:
            other.set(cart="milk")
            await other.refresh()
        await page.refresh()
        page.token = page.entries["refresh"]
        await login.refresh()
        PSP().save(login.name, storage(refresh=str(uuid.uuid4())), sites=[SITE])
        with pytest.warns(PSPWarning, match="unsaved changes to shop.example are lost"):
            await page.refresh()
        await page.refresh()
    assert login.site.seen == [FIRST, page.token]


LASTING = {"field": "token", "token": str(uuid.uuid4())}
WAY_OUT = "hidden `token`.*never changes.*PATCH"


async def refresh_lasting(login: Login, *, stores: bool = True, **members: str) -> None:
    """Refreshes with a hidden `token` that stays valid. The answer's `token` is an access token."""
    login.site.members = {"refresh": None, "token": str(uuid.uuid4()), **members}
    async with login.use(LASTING) as page:
        if stores:
            page.on_answer = lambda: page.set(access=login.site.members["token"])
        await page.refresh()


@pytest.mark.parametrize("stores", [True, False])
@awaited
async def test_a_hidden_token_that_comes_again_after_an_expired_answer_logs_in(login: Login, stores: bool) -> None:
    with pytest.warns(PSPWarning) as warned:
        await refresh_lasting(login, stores=stores, id=EXPIRED)
        async with login.use(LASTING, login=scripted) as page:
            await page.refresh()
            await page.refresh()
    assert page.events == ["paused answer", "reload", "restore"]
    assert any(re.search(WAY_OUT, str(it.message)) for it in warned)
    assert (login.site.seen, login.site.logins) == ([LASTING["token"]], 1)


@awaited
async def test_without_login_a_hidden_token_that_comes_again_warns_and_then_fails(login: Login) -> None:
    await refresh_lasting(login)
    with pytest.warns(PSPWarning, match=WAY_OUT):
        assert (await login.refresh(LASTING)).events == ["answer"]
    later = patch("time.time", return_value=time.time() + 31)
    with later, pytest.warns(PSPWarning, match=WAY_OUT), pytest.raises(NotLoggedInError, match=WAY_OUT):
        async with login.use(LASTING) as page:
            await page.refresh()
            await page.refresh()
    assert login.site.seen == [LASTING["token"]]


@awaited
async def test_a_hidden_token_that_does_rotate_needs_no_login_after_an_expired_answer(login: Login) -> None:
    await refresh_lasting(login, id=EXPIRED)
    with pytest.warns(PSPWarning, match=WAY_OUT):
        async with login.use(LASTING) as page:
            await page.refresh()
            page.token = login.site.members["token"]
            await page.refresh()
    assert login.site.seen == [LASTING["token"], page.token]


@pytest.mark.parametrize("is_replayed", [False, True])
@awaited
async def test_a_refresh_warns_if_it_replaces_the_changes_of_another_agent(login: Login, is_replayed: bool) -> None:
    with pytest.warns(PSPWarning, match=r"another agent's changes to shop.example.*Version 1\.2 .*`exclusive`") as told:
        async with login.use() as page:
            async with login.use() as other:
                other.set(cart="tea")
                if is_replayed:
                    await other.refresh()
            for _ in range(3):
                await page.refresh()
    assert len(told) == 1
    assert "tea" in ask("GET", f"{login.name}/revisions/1.2").text
    assert "tea" not in login.stored()


@awaited
async def test_a_refresh_does_not_warn_of_tokens_times_ciphertexts_or_other_sites(login: Login) -> None:
    async with login.use() as page:
        page.on_answer = lambda: page.set(sealed=os.urandom(24).hex())
        async with login.use() as other:
            other.set(csrfToken=str(uuid.uuid4()), seen=TEA)
        PSP().save(login.name, storage(MAIL, refresh="mail", cart="tea"), sites=[MAIL])
        await page.refresh()
        async with login.use() as other:
            other.on_answer = lambda: other.set(sealed=os.urandom(24).hex())
            await other.refresh()
        await page.refresh()
        await page.refresh()


@awaited
async def test_an_agent_that_has_a_pattern_and_loses_its_changes_is_advised_only_of_exclusive(login: Login) -> None:
    with pytest.warns(PSPWarning, match="were not saved.*`exclusive`") as warned:
        async with login.use() as page, login.use() as other:
            other.set(cart="tea")
            page.set(cart="milk")
    assert "`refresh`" not in str(warned[0].message)


@awaited
async def test_the_errors_after_a_deletion_name_the_way_back(login: Login) -> None:
    deleted = ask("GET", f"{login.name}/sites").json()["id"]
    await login.psp.delete(login.name)
    with pytest.raises(NotLoggedInError, match=r"no login is stored.*`undelete`.*`last-good`.*`login`"):
        await login.refresh(check=scripted)
    await login.psp.save(login.name, storage(refresh=FIRST))
    with pytest.raises(PSPError, match=r"name_taken.*run these commands in order\.$"):
        await login.psp.undelete(login.name)
    with pytest.raises(PSPError, match=f"takes a name.*pspd session undelete {deleted}"):
        await login.psp.undelete(deleted)


@pytest.mark.parametrize("is_readable", [True, False])
@awaited
async def test_a_refresh_warns_if_the_replaced_version_is_not_kept(login: Login, is_readable: bool) -> None:
    send = AsyncRuntime.send

    async def refuse(runtime: AsyncRuntime, nodes: Any, request: Any) -> Any:
        if request.method == "GET" and not request.path and ("revisions" in request.route or not is_readable):
            raise PSPError("missing", code="not_found")
        return await send(runtime, nodes, request)

    with pytest.warns(PSPWarning, match="has replaced" if is_readable else "may have replaced"):
        async with login.use() as page:
            async with login.use() as other:
                other.set(cart="tea")
            with patch.object(AsyncRuntime, "send", refuse):
                await page.refresh()


@awaited
async def test_only_chromium_shares_a_refresh_by_a_given_stored_or_late_pattern(login: Login) -> None:
    firefox, refusal = {"browser_type": "firefox"}, "firefox.*Chromium.*`exclusive`"
    with pytest.raises(PSPError, match=refusal):
        await login.refresh({**firefox, "open": fail})
    with pytest.raises(PSPError, match=refusal):
        async with login.use(firefox, refresh=None) as page, login.use():
            await page.agent.learn("POST", [SITE])
            await page.refresh()
    with pytest.raises(PSPError, match=refusal):
        await login.refresh({**firefox, "open": fail}, refresh=None)
    await login.refresh(firefox, exclusive=True)
    assert login.site.seen == [FIRST]


@awaited
async def test_refresh_in_exclusive_work_is_refused_if_a_passed_redirect_has_lost_its_answer(login: Login) -> None:
    with pytest.raises(PSPError, match="may be spent"):
        async with login.use(exclusive=True) as page:
            await page.agent.contain(redirected("same", "same", f"refresh={FIRST}", fail))
            await login.psp.refresh(login.name, lambda state: state, site=SITE)
    assert login.status()["health"] == "needs_login"


@awaited
async def test_a_misspelt_name_is_an_error_and_a_visitors_cookie_a_warning(login: Login) -> None:
    await login.psp.delete(login.name)
    await login.psp.save(f"{login.name}s", storage(refresh=FIRST))
    similar = f"Similar names: {login.name}s"
    with pytest.raises(NotLoggedInError, match=similar):
        await login.refresh(check=scripted)
    cookies = [{"name": "visitor", "value": FIRST, "domain": SITE, "path": "/", "expires": -1}]
    with pytest.raises(NotLoggedInError, match=f"`create`.*{similar}"):
        async with login.use():
            pass
    with pytest.raises(PSPError, match="`create` is for"):
        await login.refresh(create=True, check=scripted)
    async with login.use(create=True) as page:
        page.state = {"cookies": cookies, "origins": []}
    with pytest.warns(PSPWarning, match="may begin logged out"):
        async with login.use():
            pass


CALLS = json.loads((SUPPORT.parent / "sharing/calls.json").read_text())


@pytest.mark.parametrize(("renewal", "order"), CALLS["pairs"])
@awaited
async def test_another_call_at_the_endpoint_reaches_the_site(login: Login, renewal: object, order: object) -> None:
    async with login.use(refresh="**/api") as first, login.use(refresh="**/api") as second:
        await first.call(order, refresh=None, id=str(uuid.uuid4()))
        await second.call(order, refresh=None)
        assert len(login.site.seen) == 2
        await first.call(renewal, access=EXPIRED)
        with pytest.warns(PSPWarning, match="differs from the refresh"):
            await second.call(order, refresh=None)
        assert (len(login.site.seen), second.entries["refresh"]) == (4, FIRST)
        login.site.status = 422
        await first.call(order, refresh=None)
        login.site.status = 200
        await first.call(renewal)
        await second.call(renewal)
        assert (len(login.site.seen), second.entries, second.events) == (6, first.entries, ["answer", "answer"])


@pytest.mark.parametrize(("path", "call"), [("/session", {}), ("/api", {"method": "refreshToken"})])
@awaited
async def test_a_varying_refresh_at_the_endpoint_is_shared(login: Login, path: str, call: dict[str, str]) -> None:
    async with login.use(refresh=f"**{path}") as first, login.use(refresh=f"**{path}") as second:
        for attempt, page in enumerate([first, second]):
            await page.call({**call, "attempt": attempt}, path)
        assert (len(login.site.seen), second.entries) == (1, first.entries)


@awaited
async def test_an_unnamed_token_at_the_endpoint_is_shared(login: Login) -> None:
    token = str(uuid.uuid4())
    async with login.use(refresh="**/api") as first, login.use(refresh="**/api") as second:
        for page in (first, second):
            page.on_answer = functools.partial(page.set, refresh=token)
            await page.call({"id": "17"}, refresh=None, next=token)
        assert (len(login.site.seen), first.events) == (1, ["answer"])


@pytest.mark.parametrize("batch", CALLS["batches"])
@awaited
async def test_a_batched_refresh_at_the_endpoint_warns(login: Login, batch: object) -> None:
    async with login.use(refresh="**/api") as page:
        await page.call({"query": "{ cart orders }"})
        with pytest.warns(PSPWarning, match="combines the refresh"):
            await page.call(batch)
        await page.call({"query": "mutation { refreshToken }"})
