"""Runs the alerts through `promtool test rules`, and follows their links."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from alert_cases import CASES, DAY, GONE, HEALTHY, LEADS, SCRUBBED, STARTED, Case
from generate import ALERTS, CLUSTER_MATCHER, ROOT, chart_rules
from panels import Json

RULES = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
# Operators route and silence alerts by these names.
RELEASED_ALERTS = """
    Down Restarts MixedVersions ErrorBudgetBurn ErrorBudgetSlowBurn GroupWithoutLeader FewerThanThreeCopies NodeLost
    MovesDoNotEnd SlowWrites RefusesConnections ManyOpenFiles MetaStale UsageSinkBehind UsageEventsRefused DiskFull
    Damage RepairStuck ScrubLate Sick MasterKeyMissing CertificateEnds ApiKeysEnd ErasureWaits RegionLost
    RegionSilent LinkCut CopiesBehind SuccessorSilent ConflictsWait
"""


def series(name: str, values: str, node: str = "a", cluster: str = "") -> Json:
    metric, _, own = name.removesuffix("}").partition("{")
    labels = ['job="pspd"', 'region="eu"', f'instance="{node}"', cluster and f'psp_cluster="{cluster}"', own]
    return {"series": f"{metric}{{{','.join(filter(None, labels))}}}", "values": values}


def scraped(case: Case, cluster: str, steps: int) -> list[Json]:
    found = []
    for node in case.nodes:
        own = {LEADS: str(int(node == "a")), f'pspd_build_info{{version="of-{cluster}"}}': "1"}
        for name, values in (HEALTHY | own | case.on_all | (case.on_a if node == "a" else {})).items():
            if not values:
                continue
            if node in case.gone + case.down:
                values = "1 0" if name == "up" and node in case.down else f"{re.split('[ +]', values)[0]} {GONE}"
            if not values.endswith((GONE, "N")):
                values += "+0xN"
            found.append(series(name, values.replace("N", str(steps)), node, cluster))
    return found


def in_namespace(inputs: list[Json], namespace: str) -> list[Json]:
    """The series with the label that the Prometheus operator adds."""
    return [it | {"series": it["series"].replace("{", f'{{namespace="{namespace}",', 1)} for it in inputs]


def expect(name: str, inputs: list[Json], minutes: int, fires: str, cluster: str = "") -> Json:
    """A test in which exactly these alerts fire, and only for this cluster."""
    label = cluster and f',psp_cluster="{cluster}"'
    query = {
        "expr": 'group by (alertname, psp_cluster) (ALERTS{alertstate="firing"})',
        "eval_time": f"{minutes}m",
        "exp_samples": [{"labels": f'{{alertname="Pspd{alert}"{label}}}', "value": 1} for alert in fires.split()],
    }
    return {"name": name, "input_series": inputs, "promql_expr_test": [query]}


def promtool(folder: Path, tests: list[Json], step: int = 1, rules: Path = ALERTS) -> None:
    tests = [test | {"interval": f"{step}m"} for test in tests]
    file = folder / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": f"{step}m", "tests": tests}))
    result = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_the_right_alerts_fire_alone_and_beside_another_cluster(case: Case, tmp_path: Path) -> None:
    # Long cases take larger steps, to save time.
    step = 1 if case.minutes < 60 else 5 if case.minutes < 300 else 60
    steps = case.minutes // step
    shared = scraped(case, "production", steps) + scraped(CASES[0], "staging", steps)
    tests = [
        expect("without the label", scraped(case, "", steps), case.minutes, case.fires),
        expect("beside staging", shared, case.minutes, case.fires, "production"),
    ]
    promtool(tmp_path, tests, step)


@pytest.mark.parametrize(("started", "scrubbed", "fires"), [(8 * DAY - 600, 0, ""), (0, 600, "ScrubLate")])
def test_a_scrub_is_late_after_a_week_but_not_the_first(
    started: int, scrubbed: int, fires: str, tmp_path: Path
) -> None:
    # The clock of promtool begins in 1970, so a zero looks old only after a week.
    inputs = [series("up", "1x8"), series(STARTED, f"{started}x8"), series(SCRUBBED, f"{scrubbed}x8")]
    promtool(tmp_path, [expect("after eight days", inputs, 8 * 1440, fires)], step=1440)


def test_adding_the_label_of_the_cluster_raises_no_alert(tmp_path: Path) -> None:
    inputs = scraped(Case("before", "", gone="abc"), "", 8) + scraped(CASES[0], "production", 8)
    promtool(tmp_path, [expect("relabeled", inputs, 8, "")])


def test_a_cluster_without_the_label_is_missed_beside_one_with_it(tmp_path: Path) -> None:
    staging = scraped(Case("staging", "", nodes="ade"), "staging", 8)
    inputs = scraped(Case("gone", "", gone="abc"), "", 8) + in_namespace(staging, "staging")
    promtool(tmp_path, [expect("gone", inputs, 8, "TargetsGone")])


def test_releases_without_the_label_do_not_hide_a_missing_leader(tmp_path: Path) -> None:
    staging = in_namespace(scraped(CASES[0], "", 8), "staging")
    production = in_namespace(scraped(Case("leaderless", "", {LEADS: "0"}), "", 8), "production")
    tests = [
        expect("well", staging + in_namespace(scraped(CASES[0], "", 8), "production"), 8, ""),
        expect("leaderless", staging + production, 8, "GroupWithoutLeader"),
    ]
    promtool(tmp_path, tests)


def test_a_prometheus_that_never_had_a_target_alerts(tmp_path: Path) -> None:
    promtool(tmp_path, [expect("empty", [], 8, "TargetsGone")])


def test_the_rules_of_a_release_see_only_its_cluster(tmp_path: Path) -> None:
    rules = tmp_path / "rules.yml"
    rules.write_text(chart_rules().replace(CLUSTER_MATCHER, 'psp_cluster="production"'))
    staging = scraped(Case("broken", "", {"psp_disk_short": "1", LEADS: "0"}, down="c"), "staging", 8)
    tests = [
        expect("well", staging + scraped(CASES[0], "production", 8), 8, ""),
        expect("never scraped", staging, 8, "TargetsGone", "production"),
    ]
    promtool(tmp_path, tests, rules=rules)


def test_released_alerts_keep_their_names() -> None:
    assert {f"Pspd{alert}" for alert in RELEASED_ALERTS.split()} <= {rule["alert"] for rule in RULES}


def test_each_alert_fires_in_some_case() -> None:
    assert {f"Pspd{alert}" for case in CASES for alert in case.fires.split()} == {rule["alert"] for rule in RULES}


def sections(page: Path) -> dict[str, str]:
    parts = re.split(r"^#+ (.*)$", page.read_text(), flags=re.MULTILINE)
    anchors = (re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in parts[1::2])
    return dict(zip(anchors, parts[2::2], strict=True))


def test_each_alert_links_to_the_section_that_the_table_of_symptoms_names() -> None:
    rows = sections(ROOT / "docs/operate/runbooks.md")["from-a-symptom-to-its-section"].splitlines()
    for rule in RULES:
        link = rule["annotations"]["runbook"]
        page, anchor = link.split("#")
        assert anchor in sections(ROOT / page), link
        target = os.path.relpath(link, "docs/operate").removeprefix("runbooks.md")
        assert any(f"`{rule['alert']}`" in row and f"({target})" in row for row in rows), rule["alert"]


def test_the_example_configuration_is_valid() -> None:
    subprocess.run(["promtool", "check", "config", ALERTS.with_name("prometheus.yml")], check=True, timeout=60)
