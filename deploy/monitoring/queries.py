"""The queries of the shipped dashboards, as Grafana would send them, and the selectors of the alerts."""

import json
import re
from string import Template

import yaml

from generate import ALERTS, DASHBOARD_FOLDERS
from panels import METRIC


def dashboard_queries(cluster: str) -> dict[str, str]:
    """All expressions, by dashboard, panel and letter."""
    values = {"cluster": cluster, "region": ".*", "__rate_interval": "20s", "__range": "6h"}
    return {
        f"{file.stem}: {panel['title']}: {target['refId']}": Template(target["expr"]).substitute(values)
        for file in sorted(DASHBOARD_FOLDERS[0].glob("*.json"))
        for panel in json.loads(file.read_text())["panels"]
        for target in panel["targets"]
    }


def variable_queries(cluster: str) -> set[tuple[str, str]]:
    """The selector and the label of each `label_values` that fills a menu."""
    return {
        (Template(found[1]).substitute(cluster=cluster), found[2])
        for file in DASHBOARD_FOLDERS[0].glob("*.json")
        for variable in json.loads(file.read_text())["templating"]["list"]
        if (found := re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]))
    }


def alert_selectors() -> set[str]:
    """Each metric that an alert reads, with its matchers."""
    rules = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
    return {found[0] for rule in rules for found in re.finditer(METRIC + r"(\{.*?\})?", rule["expr"])}
