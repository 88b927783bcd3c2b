"""Checks links and anchors in all Markdown, and the manual's paths wherever a file names them.

Arguments limit the report to these files or folders. External links are not fetched.
"""

import re
import sys
from collections.abc import Iterator
from difflib import get_close_matches
from functools import cache
from pathlib import Path

from markdown_it.token import Token

import pages

# Not the end of a URL or of another folder's path, except that of the installed manual.
NAMED_PATH = re.compile(r"(?:(?<![\w/.-])|(?<=\.\./)|(?<=doc/pspd/))docs/[\w/.-]+\.(?:md|png|svg)\b(?:#[\w-]+)?")
# Recordings of releases never change, and these tests make up pages of their own.
UNCHECKED = ("node/tests/released/", "deploy/site/test_", ".ci/test-scripts")


@cache
def parsed(page: Path) -> list[Token]:
    """Parses each page once."""
    return pages.PARSER.parse(page.read_text())


def fault(root: Path, base: Path, address: str) -> str | None:
    """Says why an address, relative to the file `base`, leads nowhere."""
    resolved = pages.resolve(base, address)
    if resolved is None:
        return None
    target, anchor = resolved
    if not target.is_relative_to(root) or not target.exists():
        return "no such file"
    if anchor and target.suffix == ".md" and anchor not in (known := pages.anchors(parsed(target))):
        return "no such anchor" + "".join(f"; did you mean #{name}?" for name in get_close_matches(anchor, known, 1))
    return None


def faults(root: Path) -> Iterator[str]:
    """Lists the broken links below `root`, each as `file:line: address: reason`."""
    for file in pages.source_files(root):
        name = str(file.relative_to(root))
        found = [(file, link) for link in pages.links(parsed(file))] if file.suffix == ".md" else []
        if not name.startswith(UNCHECKED) and file.is_file() and b"docs/" in (content := file.read_bytes()):
            linked = {link.address.lstrip("./") for _, link in found}
            for number, line in enumerate(content.decode(errors="replace").split("\n"), 1):
                named = [path for path in NAMED_PATH.findall(line) if path not in linked]
                found += [(root / "README.md", pages.Link(number, path)) for path in named]
        for base, link in found:
            if reason := fault(root, base, link.address):
                yield f"{name}:{link.line}: {link.address}: {reason}"


if __name__ == "__main__":
    chosen = tuple(str(Path(name).resolve(strict=True)) for name in sys.argv[1:]) or ("",)
    broken = [line for line in faults(pages.ROOT) if f"{pages.ROOT}/{line}".startswith(chosen)]
    print(*broken, f"site: {len(broken)} broken links", sep="\n")
    sys.exit(bool(broken))
