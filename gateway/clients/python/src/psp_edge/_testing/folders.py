"""Finds out whether a conftest.py applies to all tests of its project.

The collected tests do not show that, since a run may select only one folder.
"""

import glob
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any


def _matches(path: Path, patterns: list[str]) -> bool:
    return any(path.match(pattern) for pattern in patterns)


def _test_files(config: Any, root: Path) -> Iterator[Path]:
    """Like pytest, it skips `norecursedirs` and virtual environments."""

    def is_skipped(folder: Path) -> bool:
        return _matches(folder, config.getini("norecursedirs")) or os.path.exists(folder / "pyvenv.cfg")

    if root.is_file():
        yield root
    for parent, folders, files in os.walk(root):
        folders[:] = [name for name in folders if not is_skipped(Path(parent, name))]
        paths = (Path(parent, name) for name in files)
        yield from (path for path in paths if _matches(path, config.getini("python_files")))


@cache
def has_all_tests(config: Any, folder: str) -> bool:
    """`folder` is relative to pytest's root directory. It is empty for that directory, and for a plugin."""
    if not folder:
        return True
    root = config.rootpath
    names = [name for it in config.getini("testpaths") for name in glob.glob(it, root_dir=root, recursive=True)]
    files = (file for name in names or ["."] for file in _test_files(config, root / name))
    return all(file.is_relative_to(root / folder) for file in files)
