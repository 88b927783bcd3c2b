"""Runs the servers of tests/support, which the tests of both packages share."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def started(module: str, call: str) -> Iterator[Any]:
    """For a fixture: gives what a module's function returns, and calls its `stop` at the end."""
    script = f"""import('./{module}.mjs').then((it) => it.{call}).then((server) => {{
      console.log(JSON.stringify(server));
      process.stdin.on('end', server.stop).resume();
    }});"""
    folder = Path(__file__).resolve().parents[2] / "tests/support"
    with subprocess.Popen(["node", "-e", script], cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        assert node.stdout
        yield json.loads(node.stdout.readline())
