"""Fixtures for the tests of the guides."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from reader import Reader


@pytest.fixture
def workstation(tmp_path: Path) -> Iterator[Reader]:
    """A reader that has no machines and no cluster yet."""
    with closing(Reader(tmp_path, Path(os.environ["PSPD"]))) as reader:
        yield reader
