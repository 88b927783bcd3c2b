"""Reads the repository's Markdown as GitHub does: its links and its anchors."""

import os
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

ROOT = Path(__file__).resolve().parents[2]
PARSER = MarkdownIt("commonmark").enable("table")
NOT_SOURCE = {"target", "node_modules", "dist", "venv", "__pycache__"}
HIDDEN_SOURCE = {".cargo", ".ci", ".config", ".github"}


@dataclass(frozen=True)
class Link:
    """A link's address as written, and the line on which its paragraph begins."""

    line: int
    address: str


def source_files(root: Path) -> Iterator[Path]:
    """Lists all files outside the folders of builds and tools. A source archive has no Git to ask."""
    for folder, folders, files in os.walk(root):
        folders[:] = sorted(
            name for name in folders if name in HIDDEN_SOURCE or not (name.startswith(".") or name in NOT_SOURCE)
        )
        yield from (Path(folder, name) for name in sorted(files))


def slug(heading: str) -> str:
    """Returns the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")


def resolve(page: Path, address: str) -> tuple[Path, str] | None:
    """Returns the file and the anchor that a link on `page` points to, or None for an external link."""
    parts = urlsplit(address)
    if parts.scheme or parts.netloc:
        return None
    target = Path(os.path.normpath(page.parent / unquote(parts.path))) if parts.path else page
    return target, unquote(parts.fragment)


def walk(tokens: list[Token]) -> Iterator[tuple[int, Token]]:
    """Lists block and inline tokens, each with the first line of its block."""
    line = 1
    for block in tokens:
        line = block.map[0] + 1 if block.map else line
        yield from ((line, token) for token in [block, *(block.children or [])])


def links(tokens: list[Token]) -> Iterator[Link]:
    """Lists a page's links and images."""
    for line, token in walk(tokens):
        if address := token.attrs.get("href") or token.attrs.get("src"):
            yield Link(line, str(address))
        elif token.type.startswith("html_"):
            yield from (Link(line, found) for found in re.findall(r'\b(?:href|src)="([^"]+)"', token.content))


def headings(tokens: list[Token]) -> Iterator[tuple[str, Token]]:
    """Lists a page's headings with their anchors. A repeated heading gets -1, -2 and so on."""
    seen: Counter[str] = Counter()
    for index, token in enumerate(tokens):
        if token.type == "heading_open":
            inline = tokens[index + 1]
            name = slug("".join(part.content for part in inline.children or [] if part.type in ("text", "code_inline")))
            yield (f"{name}-{seen[name]}" if seen[name] else name), inline
            seen[name] += 1


def anchors(tokens: list[Token]) -> set[str]:
    """Returns the anchors of a page's headings and HTML elements."""
    html = "".join(token.content for _, token in walk(tokens) if token.type.startswith("html_"))
    return {name for name, _ in headings(tokens)} | set(re.findall(r'\b(?:id|name)="([^"]+)"', html))


def navigation(root: Path) -> dict[str, dict[str, Path]]:
    """Reads the manual's contents page: by section and title, the page of the first link in each list item."""
    contents = root / "docs/README.md"
    sections: dict[str, dict[str, Path]] = {}
    for section in contents.read_text().split("\n## ")[1:]:
        entries = re.findall(r"^- \[(.+?)\]\((.+?\.md)\)", section, re.MULTILINE)
        if entries:
            sections[section.split("\n")[0]] = {title: (contents.parent / path).resolve() for title, path in entries}
    return sections
