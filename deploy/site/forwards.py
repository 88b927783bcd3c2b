"""The paths and anchors that have moved, from forwards.toml."""

import tomllib
from pathlib import Path

# By old page and old anchor, the new address. The anchor "" stands for the page. Paths are relative to docs.
MOVED: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
