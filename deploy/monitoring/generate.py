"""Writes the dashboards, and the chart's copies of them and of the alerts: Helm reads no file outside a chart."""

import json
from pathlib import Path

import yaml

from dashboards import DASHBOARDS
from panels import Json, restrict

ROOT = Path(__file__).resolve().parents[2]
ALERTS = ROOT / "deploy/prometheus/alerts.yml"
CHART_FILES = ROOT / "deploy/helm/psp-edge/monitoring"
DASHBOARD_FOLDERS = [ROOT / "deploy/grafana", CHART_FILES]
# It matches all series. The chart replaces it with the matcher of its own cluster.
CLUSTER_MATCHER = 'psp_cluster=~".*"'


def chart_rules() -> str:
    """The alerts with `CLUSTER_MATCHER` in each selector."""
    rules = yaml.safe_load(ALERTS.read_text())
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["expr"] = restrict(" ".join(rule["expr"].split()), CLUSTER_MATCHER)
    head = "# Made from deploy/prometheus/alerts.yml by `.ci/monitoring generate`.\n"
    return head + yaml.safe_dump(rules, sort_keys=False, width=10_000)


def dashboard_text(dashboard: Json) -> str:
    """JSON with one line for each panel, so that a diff shows which have changed."""
    head = "".join(f'  "{key}": {json.dumps(value)},\n' for key, value in dashboard.items() if key != "panels")
    panels = ",\n".join(f"    {json.dumps(panel)}" for panel in dashboard["panels"])
    return f'{{\n{head}  "panels": [\n{panels}\n  ]\n}}\n'


def files() -> dict[Path, str]:
    """The text of each generated file."""
    return {CHART_FILES / "alerts.yml": chart_rules()} | {
        folder / f"{dashboard['uid']}.json": dashboard_text(dashboard)
        for folder in DASHBOARD_FOLDERS
        for dashboard in DASHBOARDS
    }


if __name__ == "__main__":
    for path, text in files().items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
