"""Without Playwright, the program `psp-edge` runs on a Node.js from the PATH."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

WITHOUT_PLAYWRIGHT = (
    "import runpy, sys; sys.modules['playwright'] = None; runpy.run_module('psp_edge', None, '__main__')"
)
NPM_PACKAGE = Path(__file__).parents[2] / "js"


def run(folder: Path, *words: str) -> tuple[int, str]:
    """The exit code and output of the program, with only `folder/bin` on the PATH."""
    env = {"PATH": str(folder / "bin"), "PYTHONPATH": os.pathsep.join(sys.path), "HOME": str(folder)}
    command = [sys.executable, "-c", WITHOUT_PLAYWRIGHT, *words]
    ended = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)
    return ended.returncode, ended.stdout + ended.stderr


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A working folder with Node.js in `bin`."""
    question = [shutil.which("node") or "node", "-p", "process.execPath"]
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/node").symlink_to(subprocess.check_output(question, text=True).strip())
    return tmp_path


def test_it_runs_on_the_node_of_the_path(folder: Path) -> None:
    code, output = run(folder, "help")
    assert (code, "Usage: psp-edge" in output) == (0, True), output


@pytest.mark.parametrize(
    ("script", "cause"),
    [(None, "is not on the PATH"), ("echo v18.19.0", "is v18.19.0"), ("exit 127", "does not start")],
)
def test_it_says_what_is_wrong_with_node(folder: Path, script: str | None, cause: str) -> None:
    (folder / "bin/node").unlink()
    if script:
        (folder / "bin/node").write_text(f"#!/bin/sh\n{script}\n")
        (folder / "bin/node").chmod(0o755)
    code, output = run(folder, "help")
    assert code == 3
    assert all(part in output for part in ("Node.js 20 or later", cause, "-m pip install playwright")), output


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="only Linux has workers")
@pytest.mark.parametrize("modules", ["node_modules", "lib/node_modules"], ids=["of the project", "global"])
def test_it_finds_the_playwright_of_npm(folder: Path, modules: str) -> None:
    (folder / "bin/bwrap").symlink_to(folder / "bin/node")
    assert "pip install -U playwright" in run(folder, "worker", "--check")[1]

    program = folder / modules / "psp-edge/dist/cli/main.js"
    program.parent.mkdir(parents=True)
    program.touch(0o755)
    (folder / modules / "playwright-core").symlink_to(NPM_PACKAGE / "node_modules/playwright-core")
    if modules != "node_modules":
        (folder / "bin/psp-edge").symlink_to(program)
    # The browser is the next thing that the command looks for.
    assert "`npx --no playwright-core install chromium`" in run(folder, "worker", "--check")[1]
