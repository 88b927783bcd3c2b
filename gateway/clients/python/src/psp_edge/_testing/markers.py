"""Finds the marker that gives a test its login."""

import re
from dataclasses import dataclass
from typing import Any

import pytest

from .._errors import PSPError

MARKER_HELP = "(name, **options): gives `context` and `page` a login of PSP Edge"


@dataclass(frozen=True, repr=False)
class Marker:
    """A `psp_login`, and the module, class or test that has it."""

    mark: Any
    node: Any

    @property
    def names(self) -> list[Any]:
        return [*self.mark.args, *([self.mark.kwargs["name"]] if "name" in self.mark.kwargs else [])]

    @property
    def name(self) -> Any:
        if len(self.names) != 1:
            raise PSPError(
                f"The marker `{self.mark.name}` has {len(self.names)} names: pass one, and the options of `use` as "
                "keywords."
            )
        return self.names[0]

    @property
    def depth(self) -> int:
        return len(scopes_of(self.node))

    @property
    def options(self) -> dict[str, Any]:
        return {name: value for name, value in self.mark.kwargs.items() if name != "name"}


def _is_ours(mark: Any, config: Any) -> bool:
    """Decides at the time of a test: a conftest.py may register its markers as late as the collection."""
    if mark.name != "login":
        return bool(mark.name == "psp_login")
    lines = [line for line in config.getini("markers") if re.match(r"\s*login\s*([(:]|$)", line)]
    # A project may also select its tests with a bare marker that it has not registered.
    return all(line.endswith(MARKER_HELP) for line in lines) and bool(mark.args or "name" in mark.kwargs)


def marker_of(node: Any) -> Marker | None:
    """The closest marker of a test, or of the class or module that a fixture lasts for."""
    found = (Marker(mark, owner) for owner, mark in node.iter_markers_with_node() if _is_ours(mark, node.config))
    return next(found, None)


def depth_of_fixture(fixture: Any, item: Any) -> int:
    """The depth of the module or class that defines a fixture of a test. A conftest.py and a plugin have 0."""
    return max((len(scopes_of(it)) for it in scopes_of(item) if it.nodeid == fixture.baseid), default=0)


def scopes_of(node: Any) -> list[Any]:
    """The module, the classes and the test, down to a node. Their number is its depth, and 0 is the configuration."""
    return [it for it in node.listchain() if isinstance(it, pytest.Module | pytest.Class | pytest.Item)]
