"""Forwarding pages for the paths and anchors in forwards.toml."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

# By old page and old anchor, the new address. The anchor "" stands for the page. Paths are relative to docs.
MOVED: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())


def blocks(page: str) -> Iterator[str]:
    """Lists the paragraphs of a forwarding page."""
    for anchor, address in MOVED[page].items():
        yield f"## {anchor.replace('-', ' ').capitalize()}" if anchor else "# This page has moved"
        yield f"See [{address}]({address})."
