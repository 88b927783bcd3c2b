//! Rules for all files of this repository that compiler and clippy cannot check.
//!
//! Each test lists all violations of its rule, so that one run shows everything.

/// Longest source file, in lines.
const MAX_LINES: usize = 500;

#[cfg(test)]
pub(super) mod repository {
    //! The files of the repository.

    use std::fs;
    use std::path::{Path, PathBuf};

    pub(in super::super) fn root() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("..")
            .canonicalize()
            .unwrap()
    }

    /// All files below a folder whose names end like this, without those of build and tool folders.
    pub(in super::super) fn files(folder: &Path, ends: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            let hidden = name.starts_with('.') && name != ".ci" && name != ".config";
            if path.is_dir() {
                let made = ["target", "node_modules", "dist", "venv", "__pycache__"];
                if !hidden && !made.contains(&name.as_str()) {
                    found.extend(files(&path, ends));
                }
            } else if name.ends_with(ends) {
                found.push(path);
            }
        }
        found.sort();
        found
    }

    pub(in super::super) fn members() -> Vec<PathBuf> {
        files(&root(), "Cargo.toml")
            .into_iter()
            .filter(|path| path.parent() != Some(&root()))
            .collect()
    }

    pub(in super::super) fn read(path: &Path) -> String {
        fs::read_to_string(path).unwrap()
    }

    pub(in super::super) fn name(path: &Path) -> String {
        path.strip_prefix(root())
            .unwrap_or(path)
            .display()
            .to_string()
    }

    pub(in super::super) fn none(rule: &str, broken: &[String]) {
        assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
    }

    /// Whether a file holds only tests.
    pub(in super::super) fn is_test(path: &Path) -> bool {
        let name = name(path);
        name.contains("/tests/") || name.ends_with("/tests.rs") || name.starts_with("chaos-tests/")
    }
}

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use repository::{files, is_test, members, name, none, read, root};

#[test]
fn every_file_says_what_it_is_for_and_is_short() {
    let mut broken = Vec::new();
    for path in files(&root(), ".rs") {
        let text = read(&path);
        // A fuzz target must begin with this line.
        let opening = text.strip_prefix("#![no_main]\n").unwrap_or(&text);
        if !opening.starts_with("//!") {
            broken.push(format!("{} does not open with //!", name(&path)));
        }
        let lines = text.lines().count();
        if lines > MAX_LINES {
            broken.push(format!(
                "{} has {lines} lines, more than {MAX_LINES}",
                name(&path)
            ));
        }
    }
    none("files", &broken);
}

/// The files and folders that git has at the top of the repository, without hidden ones. Others were probably committed
/// by mistake. A user's own files do not count.
#[test]
fn the_top_level_has_only_known_entries() {
    let ours = "ARCHITECTURE.md CONTRIBUTING.md Cargo.lock Cargo.toml LICENSE-APACHE LICENSE-MIT Makefile README.md SECURITY.md \
        benches chaos-tests deploy docs gateway node raft rust-toolchain.toml storage";
    let ours: BTreeSet<&str> = ours.split_whitespace().collect();
    // Outside a clone, nothing can be committed, and the list is empty.
    let listed = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(root())
        .output()
        .unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let paths = listed.split_terminator('\0');
    let names = paths
        .filter_map(|path| path.split('/').next())
        .map(str::to_owned);
    let foreign: Vec<String> = names
        .filter(|name| !name.starts_with('.') && !ours.contains(name.as_str()))
        .collect();
    none("what does not belong at the top", &foreign);
}

#[test]
fn every_member_takes_lints_and_dependencies_from_the_workspace() {
    let mut broken = Vec::new();
    for path in members()
        .iter()
        .filter(|path| !name(path).contains("/fuzz/"))
    {
        // It has no code, and its dependencies are those of other packages.
        if path.ends_with("workspace-hack/Cargo.toml") {
            continue;
        }
        let manifest: toml::Table = toml::from_str(&read(path)).unwrap();
        if manifest.get("lints")
            != toml::from_str::<toml::Table>("lints.workspace = true")
                .unwrap()
                .get("lints")
        {
            broken.push(format!(
                "{}: [lints] workspace = true is missing",
                name(path)
            ));
        }
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let Some(section) = manifest.get(section).and_then(toml::Value::as_table) else {
                continue;
            };
            for (dependency, how) in section {
                if how.get("workspace").and_then(toml::Value::as_bool) != Some(true) {
                    broken.push(format!(
                        "{}: {dependency} is not the workspace's",
                        name(path)
                    ));
                }
            }
        }
    }
    none("members", &broken);
}

#[test]
fn the_model_has_no_runtime() {
    for name in ["primitives", "document", "model", "interface"] {
        let manifest = read(&root().join(format!("storage/{name}/Cargo.toml")));
        let manifest: toml::Table = toml::from_str(&manifest).unwrap();
        for engine in [
            "tokio", "openraft", "rocksdb", "axum", "hyper", "quinn", "rustix",
        ] {
            let uses = manifest["dependencies"].get(engine).is_some();
            assert!(!uses, "{name} depends on {engine}");
        }
    }
}

/// Only a function named `until...` may sleep, between two checks of its condition.
#[test]
fn no_test_sleeps() {
    // In two parts, or this line would be found.
    let call = concat!("sle", "ep(");
    let mut broken = Vec::new();
    // In virtual time, a pause takes no real time.
    let is_virtual = |path: &Path| name(path).starts_with("chaos-tests/src/sim/");
    let tests = files(&root(), ".rs");
    for path in tests
        .iter()
        .filter(|path| is_test(path) && !is_virtual(path))
    {
        let mut waits_for_a_condition = false;
        for (at, line) in read(path).lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if code.contains("fn ") {
                waits_for_a_condition = code.contains("fn until");
            }
            if code.contains(call) && !waits_for_a_condition {
                broken.push(format!(
                    "{}:{}: wait for a condition with a limit",
                    name(path),
                    at + 1
                ));
            }
        }
    }
    none("tests that wait for time to pass", &broken);
}

#[test]
fn a_test_is_a_sentence() {
    let mut broken = Vec::new();
    for path in files(&root(), ".rs") {
        for (at, line) in read(&path).lines().enumerate() {
            if line.trim_start().starts_with(concat!("fn te", "st_")) {
                broken.push(format!("{}:{}", name(&path), at + 1));
            }
        }
    }
    none("names of tests", &broken);
}

/// The words of an expression that may be metrics of `pspd` or of its process.
fn metrics_in(text: &str) -> Vec<String> {
    let word = |c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == ':');
    let ours = |word: &&str| {
        ["psp_", "pspd_", "process_"]
            .iter()
            .any(|prefix| word.starts_with(prefix))
    };
    // The label that the scrape configuration adds, and the names of recording rules.
    let is_metric = |word: &&str| *word != "psp_cluster" && !word.contains(':');
    text.split(word)
        .filter(ours)
        .filter(is_metric)
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_metric_in_deploy_exists() {
    let mut known: String = files(&root(), "metrics.rs")
        .iter()
        .map(|path| read(path))
        .collect();
    known += &read(&root().join("gateway/clients/js/src/worker/metrics.ts")).replace('\'', "\"");
    let mut broken = Vec::new();
    for ends in [".yml", ".yaml", ".json"] {
        for path in files(&root().join("deploy"), ends) {
            for line in read(&path)
                .lines()
                .filter(|line| !line.trim_start().starts_with('#'))
            {
                for metric in metrics_in(line) {
                    let base = ["_bucket", "_sum", "_count"]
                        .iter()
                        .find_map(|suffix| metric.strip_suffix(suffix))
                        .unwrap_or(&metric);
                    if !known.contains(&format!("\"{base}\""))
                        && !known.contains(&format!("\"{metric}\""))
                    {
                        broken.push(format!("{}: {metric}", name(&path)));
                    }
                }
            }
        }
    }
    none("metrics that no metrics.rs has", &broken);
}

#[test]
fn every_invariant_in_the_architecture_has_its_file_and_the_other_way_round() {
    let text = read(&root().join("ARCHITECTURE.md"));
    let mut broken = Vec::new();
    let mut ids = BTreeSet::new();
    for path in files(&root().join("chaos-tests/src/invariants"), ".rs") {
        let file = read(&path);
        let first = file.lines().next().unwrap_or_default();
        let Some(id) = first
            .strip_prefix("//! I-")
            .and_then(|it| it.split(',').next())
        else {
            continue;
        };
        if !text.contains(&format!("(I-{id})")) {
            broken.push(format!("{}: I-{id} is not in ARCHITECTURE.md", name(&path)));
        }
        ids.insert(id.to_owned());
    }
    for piece in text.split("(I-").skip(1) {
        let id = piece.split(')').next().unwrap_or_default();
        if !ids.contains(id) {
            broken.push(format!("I-{id} has no file"));
        }
    }
    assert!(ids.len() >= 10, "{ids:?}");
    none("invariants", &broken);
}

#[test]
fn nothing_names_a_machine() {
    // In two parts, or this file would be found.
    let places = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("/tmp/", "psp"),
    ];
    let mut broken = Vec::new();
    for ends in [
        ".rs",
        ".toml",
        ".md",
        ".mjs",
        ".ts",
        ".py",
        ".yml",
        ".service",
        "Makefile",
        "Dockerfile",
    ] {
        for path in files(&root(), ends) {
            let text = read(&path);
            broken.extend(
                places
                    .iter()
                    .filter(|place| text.contains(**place))
                    .map(|place| format!("{} holds {place}", name(&path))),
            );
        }
    }
    none("paths of one machine", &broken);
}
