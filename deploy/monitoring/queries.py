"""The queries of the shipped dashboards, as Grafana would send them."""

import json
from string import Template

from generate import DASHBOARD_FOLDERS


def dashboard_queries(cluster: str) -> dict[str, str]:
    """All expressions, by dashboard, panel and letter."""
    values = {"cluster": cluster, "region": ".*", "__rate_interval": "20s", "__range": "6h"}
    return {
        f"{file.stem}: {panel['title']}: {target['refId']}": Template(target["expr"]).substitute(values)
        for file in sorted(DASHBOARD_FOLDERS[0].glob("*.json"))
        for panel in json.loads(file.read_text())["panels"]
        for target in panel["targets"]
    }
