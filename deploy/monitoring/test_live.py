"""Dashboards, alerts and metrics against a real Prometheus and the program in `PSPD`."""

import math
import os
import subprocess
from collections.abc import Iterator

import pytest

from live import CLUSTER, SESSIONS_PER_REGION, Live, fetch, start, until
from queries import dashboard_queries

RELEASED_NAMES = {
    "psp_log_sync_microseconds_total": "psp_log_sync_seconds_total",
    "psp_raft_term": "psp_raft_current_term",
    "psp_raft_last_index": "psp_raft_last_log_index",
    "psp_raft_applied_index": "psp_raft_last_applied_index",
}


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Live]:
    with start(os.environ["PSPD"], tmp_path_factory.mktemp("live")) as started:
        yield started


@pytest.mark.parametrize("cluster", [CLUSTER, ""])
def test_every_query_of_every_dashboard_returns_data(live: Live, cluster: str) -> None:
    empty = dashboard_queries(cluster)

    def all_have_data() -> bool:
        for name, query in list(empty.items()):
            if any(map(math.isfinite, live.values(query))):
                del empty[name]
        return not empty

    assert until(all_have_data, 30), "no data:\n" + "\n".join(empty)


def test_the_dashboard_counts_each_session_once(live: Live) -> None:
    query = dashboard_queries(CLUSTER)["pspd-use: Live sessions: A"]
    assert until(lambda: live.values(query) == [3 * SESSIONS_PER_REGION], 45), live.values(query)


def test_the_rules_notice_the_failing_sink_and_nothing_else(live: Live) -> None:
    def active() -> set[str]:
        # These depend on the speed of the machine, also while the cluster starts.
        timed = {"PspdSick", "PspdSlowWrites", "PspdSuccessorSilent", "PspdLinkCut", "PspdDiskFills"}
        return {alert["labels"]["alertname"] for alert in live.ask("alerts")["alerts"]} - timed

    assert until(lambda: active() == {"PspdUsageSinkFails"}), active()
    assert {rule["health"] for group in live.ask("rules")["groups"] for rule in group["rules"]} == {"ok"}


def test_promtool_objects_only_to_released_names_that_have_a_right_one(live: Live) -> None:
    for admin in live.admins:
        text = fetch(f"{admin}/metrics").decode()
        checked = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, timeout=60)
        assert {line.split()[0] for line in checked.stderr.splitlines()} == RELEASED_NAMES.keys(), checked.stderr
        for name in RELEASED_NAMES.values():
            assert f"# TYPE {name} " in text
