"""Finds the crates that are linked into pspd, and the C and C++ libraries in them."""

import json
import re
import subprocess
import tomllib
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path

from components import ROOT, Component, Json


@dataclass(frozen=True)
class NativeLibrary:
    """A library whose source is in a crate. Its version is in a header, or else behind the `+` of the crate's."""

    name: str
    license: str
    header: str | None = None


NATIVE_LIBRARIES = {
    "aws-lc-sys": NativeLibrary("aws-lc", "ISC AND (Apache-2.0 OR ISC)", "aws-lc/include/openssl/base.h"),
    "libdeflate-sys": NativeLibrary("libdeflate", "MIT", "libdeflate/libdeflate.h"),
    "librocksdb-sys": NativeLibrary("rocksdb", "Apache-2.0 OR GPL-2.0-only"),
    "lz4-sys": NativeLibrary("lz4", "BSD-2-Clause"),
    "tikv-jemalloc-sys": NativeLibrary("jemalloc", "BSD-2-Clause"),
    "zstd-sys": NativeLibrary("zstd", "BSD-3-Clause OR GPL-2.0-only"),
}
# These declare `links`, but contain no other project's library.
WITHOUT_LIBRARY = {"aws-lc-rs"}


def rustc_says(field: str) -> str:
    """Returns a field of `rustc -vV`."""
    lines = subprocess.check_output(["rustc", "-vV"], cwd=ROOT, text=True).splitlines()
    return dict(line.split(": ", 1) for line in lines[1:])[field]


class Workspace:
    """The output of `cargo metadata` for this machine's platform."""

    def __init__(self) -> None:
        command = ["cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", rustc_says("host")]
        metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
        self.packages: dict[str, Json] = {package["id"]: package for package in metadata["packages"]}
        self.edges: dict[str, list[Json]] = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
        self.members: dict[str, str] = {self.packages[crate]["name"]: crate for crate in metadata["workspace_members"]}

    def runtime_dependencies(self, crate: str) -> Iterator[tuple[Json, str]]:
        """Lists declarations with the crates that they resolve to, without those for tests, builds and macros."""
        for edge in self.edges[crate]:
            package = self.packages[edge["pkg"]]
            if any("proc-macro" in target["kind"] for target in package["targets"]):
                continue
            platforms = [use["target"] for use in edge["dep_kinds"] if use["kind"] is None]
            for declared in self.packages[crate]["dependencies"]:
                has_alias = (declared["rename"] or edge["name"]).replace("-", "_") == edge["name"]
                is_for_runtime = declared["kind"] is None and declared["target"] in platforms
                if declared["name"] == package["name"] and has_alias and is_for_runtime:
                    yield declared, edge["pkg"]

    def linked(self, program: str) -> dict[str, set[str]]:
        """Returns each crate of a program with its direct dependencies.

        The metadata unites the features of all members and their tests, so this follows those of the program alone.
        """
        features = {program: {"default"}}
        graph: dict[str, set[str]] = {}
        before = None
        while features != before:
            before = deepcopy(features)
            for crate, enabled in before.items():
                for feature in enabled:
                    features[crate].update(self.packages[crate]["features"].get(feature, []))
                graph[crate] = set()
                for declared, dependency in self.runtime_dependencies(crate):
                    if (wanted := wanted_features(declared, enabled)) is not None:
                        graph[crate].add(dependency)
                        features.setdefault(dependency, set()).update(wanted)
        return graph


def wanted_features(declared: Json, enabled: set[str]) -> set[str] | None:
    """Returns what a crate with these features asks of a dependency, or None if it leaves the dependency out."""
    alias = declared["rename"] or declared["name"]
    strong = {feature.split("/")[1] for feature in enabled if feature.startswith(f"{alias}/")}
    weak = {feature.split("/")[1] for feature in enabled if feature.startswith(f"{alias}?/")}
    if declared["optional"] and not strong and f"dep:{alias}" not in enabled:
        return None
    default = {"default"} if declared["uses_default_features"] else set()
    return {*declared["features"], *strong, *weak, *default}


def native_library(package: Json) -> Component | None:
    """Returns the library that a crate compiles. An unknown one stops the release, because scanners would miss it."""
    name = package["name"]
    if not package["links"] or name in WITHOUT_LIBRARY:
        return None
    if name not in NATIVE_LIBRARIES:
        raise SystemExit(f"sbom: {name} links a native library: add it to NATIVE_LIBRARIES in deploy/sbom/crates.py")
    library = NATIVE_LIBRARIES[name]
    if library.header:
        header = Path(package["manifest_path"]).parent / library.header
        found = re.search(r'VERSION(?:_NUMBER)?_STRING\s+"(.+)"', header.read_text())
    else:
        found = re.search(rf"\+(?:{library.name}[.-])?(.+)", package["version"])
    if not found:
        raise SystemExit(f"sbom: {name} no longer shows the version of {library.name}: update deploy/sbom/crates.py")
    return Component("generic", library.name, found[1], library.license, f"Compiled from the crate {name}")


def of_server() -> tuple[Component, list[Component]]:
    """Returns pspd and its parts. The workspace's own crates count as pspd: their names are taken on crates.io."""
    workspace = Workspace()
    program = workspace.members["node"]
    graph = workspace.linked(program)
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    server = Component("generic", "pspd", workspace.packages[program]["version"], "MIT OR Apache-2.0")
    standard = Component("generic", "rust-std", rustc_says("release"), "MIT OR Apache-2.0", "Rust's standard library")
    server.needs.add(standard.purl)
    parts = [standard]
    components = dict.fromkeys(workspace.members.values(), server)
    for crate in graph.keys() - components.keys():
        package = workspace.packages[crate]
        # Older manifests write `MIT/Apache-2.0`, which is no SPDX expression.
        expression = re.sub(r" */ *", " OR ", package["license"] or "")
        component = components[crate] = Component("cargo", package["name"], package["version"], expression)
        if checksum := checksums[package["name"], package["version"]]:
            component.hashes["SHA-256"] = checksum
        parts.append(component)
        if library := native_library(package):
            component.needs.add(library.purl)
            parts.append(library)
    for crate, dependencies in graph.items():
        components[crate].needs |= {components[dependency].purl for dependency in dependencies} - {server.purl}
    return server, parts
