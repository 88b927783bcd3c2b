"""How the bundles of the npm package's code start, on the Node.js that Playwright includes."""

import importlib
import os
import shlex
import shutil
import sys
from pathlib import Path

from ._errors import PSPError

_FOREIGN_VARIABLES = ("NODE_OPTIONS", "NODE_USE_ENV_PROXY")
"""They are meant for other programs, and could send the API key of a request without TLS through a proxy."""


def driver(package: str) -> tuple[str, Path]:
    """The Node.js of Playwright or of a fork, and the folder of its `playwright-core`."""
    node, cli = importlib.import_module(f"{package}._impl._driver").compute_driver_executable()
    return node, Path(cli).parent


def bundle(name: str) -> str:
    """The path of a bundle. Only a source checkout can lack it."""
    path = Path(__file__).with_name(name)
    if not path.exists():
        advice = "Install the package with pip, or run `npm ci && npm run bundle` in gateway/clients/js."
        raise PSPError(f"{path} has not been built. {advice}", code="engine_failed")
    return str(path)


def python() -> str:
    """This interpreter, as the user types it. On Windows, that is in PowerShell."""
    path = sys.executable or "python"
    if shutil.which(Path(path).name) == path:
        return Path(path).name
    if sys.platform == "win32":
        return f'& "{path}"' if " " in path else path
    return shlex.quote(path)


def program() -> str:
    """How the user starts `psp-edge`, also from a virtual environment that is not activated."""
    return os.getenv("PSP_EDGE_PROGRAM") or ("psp-edge" if shutil.which("psp-edge") else f"{python()} -m psp_edge")


def environment() -> dict[str, str]:
    """The variables for a bundle."""
    inherited = {name: value for name, value in os.environ.items() if name not in _FOREIGN_VARIABLES}
    return {**inherited, "PSP_EDGE_PROGRAM": program()}
