"""The program `psp-edge`. It is the npm package's, on the Node.js and `playwright-core` of Playwright for Python."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from . import _node
from ._errors import PSPError

_EXIT_SETUP = 3
_CA_VARIABLES = ("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")


def _environment(playwright: Path) -> dict[str, str]:
    # A cluster whose certificate the Python client trusts must work here, too.
    env = {"NODE_USE_SYSTEM_CA": "1", **_node.environment()}
    if files := [env[name] for name in _CA_VARIABLES if os.path.isfile(env.get(name, ""))]:
        env["NODE_EXTRA_CA_CERTS"] = files[0]
    env.update(PSP_EDGE_PLAYWRIGHT=str(playwright), PSP_EDGE_PYTHON=_node.python())
    # `psp-edge browser` undoes these changes for the user's command.
    original = {name: os.getenv(name) for name in {*env, *os.environ} if env.get(name) != os.getenv(name)}
    return {**env, "PSP_EDGE_ORIGINAL_ENV": json.dumps(original)}


def _run() -> int:
    node, playwright = _node.driver("playwright")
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
    except ImportError:
        message = f"psp-edge needs Playwright. Run `{_node.python()} -m pip install playwright`."
    except Exception as failure:
        advice = f"Run `{_node.python()} -m pip install -U playwright`, or set PLAYWRIGHT_NODEJS_PATH."
        message = f"psp-edge cannot start the Node.js of Playwright ({failure}). {advice}"
    print(f"error: {message}", file=sys.stderr)
    return _EXIT_SETUP


if __name__ == "__main__":
    sys.exit(main())
