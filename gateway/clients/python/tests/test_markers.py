"""Which markers the plugin of pytest takes for its own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

# The plugin refuses two names before it needs a browser or a cluster.
TESTS = """import pytest
@pytest.fixture
def browser_context_args(): pass
@pytest.fixture
def context(browser_context_args): pass
@pytest.mark.login("ada", "password")
def test_short(context): pass
@pytest.mark.psp_login("ada", "password")
def test_long(context): pass
"""


@pytest.mark.parametrize(
    ("file", "content", "is_ours"),
    [
        ("pytest.ini", "[pytest]\nmarkers = login_page: another name", True),
        ("pytest.ini", "[pytest]\nmarkers = login(user, password): signs in", False),
        ("conftest.py", "def pytest_configure(config): config.addinivalue_line('markers', 'login')", False),
    ],
)
def test_login_is_ours_unless_the_project_registers_it(tmp_path: Path, file: str, content: str, is_ours: bool) -> None:
    (tmp_path / file).write_text(content)
    (tmp_path / "test_project.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-ppsp_edge.pytest_plugin", "--strict-markers"]
    env = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.run(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True, timeout=120).stdout
    assert "`psp_login` has 2 names" in output
    assert ("`login` has 2 names" if is_ours else "1 passed") in output
