"""Checks the bills of materials against the CycloneDX schema, and against what the builds really use."""

import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from cyclonedx.schema import SchemaVersion
from cyclonedx.spdx import is_expression
from cyclonedx.validation.json import JsonStrictValidator
from packageurl import PackageURL

import crates
from components import ROOT, Json

PRODUCTS = ["pspd", "psp-edge-npm", "psp-edge-python", "psp-edge-worker"]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
JS = ROOT / "gateway/clients/js"


def generate(folder: Path) -> dict[str, Json]:
    subprocess.check_call([sys.executable, ROOT / "deploy/sbom/generate.py", folder])
    return {name: json.loads((folder / f"{name}-{VERSION}.cdx.json").read_text()) for name in PRODUCTS}


@pytest.fixture(scope="module")
def boms(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Json]:
    return generate(tmp_path_factory.mktemp("sbom"))


def listed(bom: Json, ecosystem: str) -> set[tuple[str, str | None]]:
    parts = [part for part in bom["components"] if part["purl"].startswith(f"pkg:{ecosystem}/")]
    return {(part["name"], part.get("version")) for part in parts}


def names(bom: Json, ecosystem: str) -> set[str]:
    return {name for name, _ in listed(bom, ecosystem)}


@pytest.mark.parametrize("product", PRODUCTS)
def test_the_document_is_valid_and_each_part_is_needed(boms: dict[str, Json], product: str) -> None:
    bom = boms[product]
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(json.dumps(bom)) is None
    for part in bom["components"]:
        assert PackageURL.from_string(part["purl"]).version == part.get("version")
        if "version" in part:
            assert is_expression(part["licenses"][0]["expression"]), part["name"]
    needed = {purl for entry in bom["dependencies"] for purl in entry["dependsOn"]}
    assert needed == {part["bom-ref"] for part in bom["components"]}


def test_the_same_sources_give_the_same_documents(boms: dict[str, Json], tmp_path: Path) -> None:
    assert generate(tmp_path) == boms


def test_the_workflow_attests_files_that_are_written() -> None:
    workflow = (ROOT / ".github/workflows/release.yml").read_text()
    attested = re.findall(r"sbom-path: (\S+)-\$\{\{ steps.release.outputs.version }}\.cdx\.json\n", workflow)
    # A release has no image of the worker.
    assert set(attested) == set(PRODUCTS) - {"psp-edge-worker"}


def test_the_server_has_its_crates_but_none_of_tests_builds_or_unused_features(boms: dict[str, Json]) -> None:
    found = names(boms["pspd"], "cargo")
    assert found >= {"openraft", "rocksdb", "librocksdb-sys", "quinn", "rustls", "hyper", "tokio", "aws-lc-sys"}
    assert found.isdisjoint({"proptest", "bindgen", "serde_derive", "bzip2-sys", "windows-sys", "node"})
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    (openraft,) = [package for package in locked if package["name"] == "openraft"]
    (part,) = [part for part in boms["pspd"]["components"] if part["name"] == "openraft"]
    assert (part["version"], part["hashes"][0]["content"]) == (openraft["version"], openraft["checksum"])


def test_the_server_has_the_rocksdb_whose_source_it_compiles(boms: dict[str, Json]) -> None:
    (crate,) = [package for package in crates.Workspace().packages.values() if package["name"] == "librocksdb-sys"]
    header = Path(crate["manifest_path"]).parent / "rocksdb/include/rocksdb/version.h"
    version = ".".join(re.findall(r"#define ROCKSDB_(?:MAJOR|MINOR|PATCH) (\d+)", header.read_text()))
    assert ("rocksdb", version) in listed(boms["pspd"], "generic")
    assert names(boms["pspd"], "generic") == {"aws-lc", "jemalloc", "libdeflate", "lz4", "rocksdb", "rust-std", "zstd"}


def test_an_unknown_native_library_is_an_error() -> None:
    with pytest.raises(SystemExit, match="openssl-sys links a native library"):
        crates.native_library({"name": "openssl-sys", "links": "openssl"})


def test_the_server_has_the_packages_of_the_console(boms: dict[str, Json]) -> None:
    manifest = json.loads((ROOT / "gateway/console/package.json").read_text())
    assert listed(boms["pspd"], "npm") > set(manifest["dependencies"].items())
    assert names(boms["pspd"], "npm").isdisjoint(manifest["devDependencies"])


def test_the_npm_package_and_the_worker_have_what_npm_installs(boms: dict[str, Json]) -> None:
    command = ["npm", "query", "--package-lock-only", ":root .prod"]
    installed = {(found["name"], found["version"]) for found in json.loads(subprocess.check_output(command, cwd=JS))}
    peers = {("playwright-core", None), ("@playwright/test", None)}
    assert listed(boms["psp-edge-npm"], "npm") == installed | peers
    playwright = json.loads((JS / "package.json").read_text())["devDependencies"]["playwright-core"]
    assert listed(boms["psp-edge-worker"], "npm") == installed | {("playwright-core", playwright)}
    assert names(boms["psp-edge-worker"], "deb") >= {"bubblewrap", "chromium", "fonts-noto-core"}


def test_the_wheel_has_what_the_bundler_puts_into_it(boms: dict[str, Json], tmp_path: Path) -> None:
    subprocess.check_call(["node", "bundle.mjs", tmp_path], cwd=JS)
    bundled = set(re.findall(r"(?m)^===== (\S+) (\S+) =====$", (tmp_path / "THIRD-PARTY-LICENSES.txt").read_text()))
    # The files of tldts contain tldts-core, so the bundler does not see that package.
    assert listed(boms["psp-edge-python"], "npm") == bundled | {("tldts-core", dict(bundled)["tldts"])}
    assert names(boms["psp-edge-python"], "pypi") == {"httpx", "playwright", "tomli"}
