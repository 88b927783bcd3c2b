"""The program `psp-edge`. It is the npm package's, on the Node.js and `playwright-core` of Playwright for Python.

Without that Playwright, it runs on the Node.js of the PATH, since it may hide the npm package's own program.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from . import _node
from ._errors import PSPError

_EXIT_SETUP = 3
# Lower than the documented version: release 0.11.0 ran on this one, and an upgrade must not break that.
_MIN_NODE_VERSION = 20
_CA_VARIABLES = ("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")


def _node_on_path() -> str:
    """Raises `PSPError` unless the PATH has a Node.js that can run the program."""
    problem = "`node` is not on the PATH"
    if node := shutil.which("node"):
        try:
            version = subprocess.check_output([node, "--version"], env=_node.environment(), text=True).strip()
        except (OSError, subprocess.CalledProcessError):
            version = ""
        major = re.match(r"v(\d+)\.", version)
        if major and int(major[1]) >= _MIN_NODE_VERSION:
            return node
        problem = f"{node} is {version}" if major else f"{node} does not start"
    needs = f"psp-edge needs Playwright, or Node.js {_MIN_NODE_VERSION} or later ({problem})"
    raise PSPError(f"{needs}. Run `{_node.python()} -m pip install playwright`.")


def _npm_folders() -> list[str]:
    """The folders in which a `psp-edge` of npm on the PATH would find its Playwright."""
    programs = [Path(os.path.realpath(Path(folder, "psp-edge"))) for folder in os.get_exec_path()]
    return [str(folder) for program in programs for folder in program.parents if folder.name == "node_modules"]


def _environment(playwright: Path | None) -> dict[str, str]:
    # A cluster whose certificate the Python client trusts must work here, too.
    env = {"NODE_USE_SYSTEM_CA": "1", **_node.environment()}
    if files := [env[name] for name in _CA_VARIABLES if os.path.isfile(env.get(name, ""))]:
        env["NODE_EXTRA_CA_CERTS"] = files[0]
    env["PSP_EDGE_PYTHON"] = _node.python()
    if playwright:
        env["PSP_EDGE_PLAYWRIGHT"] = str(playwright)
    elif folders := _npm_folders():
        env["NODE_PATH"] = os.pathsep.join(filter(None, [env.get("NODE_PATH"), *folders]))
    # `psp-edge browser` undoes these changes for the user's command.
    original = {name: os.getenv(name) for name in {*env, *os.environ} if env.get(name) != os.getenv(name)}
    return {**env, "PSP_EDGE_ORIGINAL_ENV": json.dumps(original)}


def _run() -> int:
    try:
        node, playwright = _node.driver("playwright")
    except (ImportError, TypeError):
        # An old Playwright returns only the path of a script.
        node, playwright = _node_on_path(), None
    command, env = [node, _node.bundle("_program.cjs"), *sys.argv[1:]], _environment(playwright)
    if sys.platform == "win32":
        # Windows cannot replace a process. Its console sends Ctrl-C to both, and the program still has to save.
        signal.signal(signal.SIGINT, lambda *_: None)
        return subprocess.call(command, env=env)
    os.execvpe(node, command, env)


def main() -> int:
    """Becomes the program, which thus has this process's signals, streams and exit code."""
    try:
        return _run()
    except PSPError as failure:
        message = str(failure)
    except Exception as failure:
        advice = f"Run `{_node.python()} -m pip install -U playwright`, or set PLAYWRIGHT_NODEJS_PATH."
        message = f"psp-edge cannot start the Node.js of Playwright ({failure}). {advice}"
    print(f"error: {message}", file=sys.stderr)
    return _EXIT_SETUP


if __name__ == "__main__":
    sys.exit(main())
