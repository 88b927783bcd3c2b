"""Writes the Python package's reference from its signatures and docstrings, without importing it."""

import re
from collections.abc import Iterator
from typing import Any

import griffe

import pages

LINE_LENGTH = 80
INTRODUCTION = """# Python API

This page lists everything that the `psp_edge` package exports. The [package's
README](../../gateway/clients/python/README.md) shows how to install it, and [Client packages](packages.md) describes
the behavior that it shares with the [JavaScript package](javascript.md).

```python
from psp_edge import PSP

psp = PSP()  # Reads PSP_ENDPOINT and PSP_API_KEY, or the profile.
```"""


def default_of(function: griffe.Function, value: str | griffe.Expr) -> str:
    """Replaces a private constant by its value."""
    if isinstance(value, griffe.ExprName) and value.canonical_path.startswith("psp_edge."):
        return str(getattr(function.modules_collection[value.canonical_path], "value", value))
    return str(value)


def signature(function: griffe.Function, name: str) -> str:
    """Returns a code block with the signature, a parameter on each line if it is long."""
    parts: list[str] = []
    stars = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}
    for parameter in function.parameters:
        if parameter.name == "self":
            continue
        if parameter.kind is griffe.ParameterKind.keyword_only and not any(part[0] == "*" for part in parts):
            parts.append("*")
        star = stars.get(parameter.kind, "") if parameter.kind else ""
        default = "" if star or parameter.default is None else f" = {default_of(function, parameter.default)}"
        parts.append(f"{star}{parameter.name}: {parameter.annotation}{default}")
    keyword = "async def" if "async" in function.labels else "def"
    head, tail = (name, "") if function.name == "__init__" else (f"{keyword} {name}", f" -> {function.returns}")
    text = f"{head}({', '.join(parts)}){tail}"
    if len(text) > LINE_LENGTH:
        text = "\n".join([f"{head}(", *(f"    {part}," for part in parts), f"){tail}"])
    return f"```python\n{text}\n```"


def bullet(code: str, text: str) -> str:
    """Returns a list item for a parameter or a field."""
    return f"- `{code}`{text and '<br>'}{' '.join(text.split())}"


def description(item: griffe.Object) -> Iterator[str]:
    """Turns a docstring in Google's style into paragraphs and lists."""
    for section in item.docstring.parse("google", warnings=False) if item.docstring else []:
        if isinstance(section, griffe.DocstringSectionText):
            yield section.value
        else:
            yield f"{section.kind.value.capitalize()}:"
            yield "\n".join(bullet(getattr(it, "name", "") or it.annotation, it.description) for it in section.value)


def repeats(method: griffe.Function, twin: griffe.Class) -> bool:
    """Whether a synchronous class has this method with the same description, parameter names and defaults."""

    def documented(function: griffe.Function) -> list[str]:
        return [*description(function), *(f"{it.name}={it.default}" for it in function.parameters)]

    other = next((it.members[method.name] for it in [twin, *twin.mro()] if method.name in it.members), None)
    return isinstance(other, griffe.Function) and documented(other) == documented(method)


def async_keyword(method: griffe.Function) -> str:
    """Returns what a caller writes before a method of an asynchronous class."""
    if "ContextManager" in str(method.returns):
        return "async with"
    return "async for" if re.match("Async(Iterator|Generator)", str(method.returns)) else "await"


def class_blocks(item: griffe.Class, twin: griffe.Class | None) -> Iterator[str]:
    """Describes a class, with the members that it inherits from private classes.

    Methods that repeat those of its synchronous `twin` are only linked.
    """
    hidden = [base for base in item.mro() if base.name not in item.package.members]
    if bases := [f"`{base}`" for base in item.bases if str(base).split("[")[0] not in {it.name for it in hidden}]:
        yield f"Extends {', '.join(bases)}."
    members = {name: member for owner in reversed([item, *hidden]) for name, member in owner.members.items()}
    if isinstance(constructor := members.get("__init__"), griffe.Function) and "dataclass" not in item.labels:
        yield signature(constructor, item.name)
        yield from description(constructor)
    public = [member for name, member in members.items() if not name.startswith("_")]
    yield "\n".join(
        bullet(f"{it.name}: {it.annotation}" if it.annotation else it.name, it.docstring.value if it.docstring else "")
        for it in public
        if isinstance(it, griffe.Attribute)
    )
    methods = sorted((it for it in public if isinstance(it, griffe.Function)), key=lambda method: method.name)
    repeated = [method for method in methods if twin and repeats(method, twin)]
    if twin and repeated:
        yield f"These methods are the asynchronous forms of those of `{twin.name}`:"
        by_keyword: dict[str, list[str]] = {}
        for method in repeated:
            link = f"[`{method.name}`](#{pages.slug(twin.name + method.name)})"
            by_keyword.setdefault(async_keyword(method), []).append(link)
        yield "\n".join(f"- With `{keyword}`: {', '.join(names)}" for keyword, names in by_keyword.items())
    for method in methods:
        if method not in repeated:
            yield f"### {item.name}.{method.name}"
            yield signature(method, method.name)
            yield from description(method)


def blocks() -> Iterator[str]:
    """Lists the page's paragraphs: the clients first, then the other names alphabetically."""
    package = griffe.load("psp_edge", search_paths=[pages.ROOT / "gateway/clients/python/src"], allow_inspection=False)

    def exported(name: str) -> Any:
        return package[name].final_target if package[name].is_alias else package[name]

    yield INTRODUCTION
    for name in dict.fromkeys(["PSP", "AsyncPSP", *sorted(map(str, package.exports or []))]):
        item = exported(name)
        yield f"## {name}"
        yield from description(item)
        if isinstance(item, griffe.Class):
            yield from class_blocks(item, exported(name.removeprefix("Async")) if name.startswith("Async") else None)
        elif isinstance(item, griffe.Function):
            yield signature(item, name)
        else:
            yield f"```python\n{name} = {item.value}\n```"
    yield "## pytest plugin"
    yield from description(package["pytest_plugin"])
