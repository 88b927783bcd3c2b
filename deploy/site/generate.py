"""Writes the generated pages. With `--check`, it only fails if one differs from its source."""

import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

import pages
import reference_metrics
import reference_python

PACKAGE = pages.ROOT / "gateway/clients/js"


def npm_page(*arguments: str | Path) -> str:
    """Runs the generator for the npm package."""
    script = Path(__file__).with_name("reference-npm.cjs")
    return subprocess.check_output(["node", script, *arguments], text=True).strip()


def command_page() -> str:
    """Asks the program in `dist`, which `make lint` has just built. If that is stale, it compiles a temporary one."""
    built = PACKAGE / "dist/cli/main.js"
    if built.exists() and all(file.stat().st_mtime < built.stat().st_mtime for file in PACKAGE.glob("src/**/*.ts")):
        return npm_page("command", built)
    with TemporaryDirectory() as folder:
        shutil.copy(PACKAGE / "package.json", folder)
        Path(folder, "node_modules").symlink_to(PACKAGE / "node_modules")
        options = ["--noCheck", "--noResolve", "--declaration", "false", "--outDir", f"{folder}/dist"]
        subprocess.check_call(["node_modules/.bin/tsc", *options], cwd=PACKAGE)
        return npm_page("command", f"{folder}/dist/cli/main.js")


def text(source: str, blocks: Iterable[str]) -> str:
    """Joins a page's paragraphs, with a notice for editors below the title."""
    title, rest = "\n\n".join(filter(None, blocks)).split("\n", 1)
    return f"{title}\n\n<!-- Generated from {source} by `.ci/site generate`. Do not edit. -->\n{rest}\n"


def generated() -> dict[str, str]:
    """Returns each page's text by its path below docs."""
    return {
        "reference/javascript.md": text("gateway/clients/js/src", [npm_page("api")]),
        "reference/psp-edge.md": text("gateway/clients/js/src/cli", [command_page()]),
        "reference/python.md": text("gateway/clients/python/src", reference_python.blocks()),
        "reference/metrics.md": text("each metrics.rs", reference_metrics.blocks()),
    }


if __name__ == "__main__":
    stale = []
    for name, content in generated().items():
        file = pages.ROOT / "docs" / name
        if sys.argv[1:] != ["--check"]:
            file.write_text(content)
        elif not file.exists() or file.read_text() != content:
            stale.append(f"site: docs/{name} differs from its source: run `.ci/site generate`")
    sys.exit("\n".join(stale) or None)
