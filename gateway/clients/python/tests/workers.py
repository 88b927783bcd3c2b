"""A user's tests, which test_sharing.py runs with xdist: all workers are logged in at once, and the token rotates."""

import os
from pathlib import Path

import pytest
from playwright.sync_api import Page
from shop import Shop, until

from psp_edge import PSP

WORKERS = int(os.environ["PYTEST_XDIST_WORKER_COUNT"])
SHOP = Shop(os.environ["SITE"], "workers")


@pytest.fixture(scope="session")
def browser_type_launch_args() -> dict[str, str]:
    return {"executable_path": os.environ["TEST_CHROMIUM"]}


def meet(place: str) -> None:
    Path(f"{place}-{os.getpid()}").touch()
    until(lambda: len(list(Path().glob(f"{place}-*"))) == WORKERS)


@pytest.mark.login(SHOP.name, **SHOP.options(url="/"))
def test_a_worker_stays_logged_in(page: Page) -> None:
    page.goto("/")
    page.get_by_text("Sign out").wait_for()
    meet("opened")
    SHOP.control("expire")
    meet("expired")
    assert page.evaluate("api()")
    meet("refreshed")


@pytest.mark.psp_login(SHOP.name, save="all")
def test_the_name_is_enough_and_only_a_test_that_passes_is_saved(page: Page, worker_id: str) -> None:
    page.goto("/")
    page.get_by_text("Sign out").wait_for()
    with PSP().lock(SHOP.name):
        SHOP.control("expire")
        assert page.evaluate("api()")
    page.evaluate("name => localStorage[name] = 1", worker_id)
    if worker_id != "gw0":
        pytest.xfail("its change must not be saved")
