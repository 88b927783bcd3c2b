"""What can be checked of the dashboards without a cluster."""

import json
import subprocess
from pathlib import Path

from generate import DASHBOARD_FOLDERS, files
from panels import restrict
from queries import dashboard_queries


def test_the_generated_files_are_current() -> None:
    found = {path: path.read_text() for folder in DASHBOARD_FOLDERS for path in folder.iterdir()}
    assert found == files(), "run `.ci/monitoring generate`"


def test_matchers_go_to_metrics_and_not_to_labels() -> None:
    restricted = restrict('sum by (psp_cluster, group) (up{a="b"} + psp_cluster_format)', "M")
    assert restricted == 'sum by (psp_cluster, group) (up{M,a="b"} + psp_cluster_format{M})'


def test_each_query_is_valid_promql(tmp_path: Path) -> None:
    rules = [{"record": f"q{index}", "expr": query} for index, query in enumerate(dashboard_queries("a").values())]
    assert rules
    file = tmp_path / "queries.yml"
    file.write_text(json.dumps({"groups": [{"name": "queries", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", file], check=True, timeout=60)
