//! The list of all differences, without those that `corrections.toml` explains.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::support::releases;

/// Something that a release had and today's program has not, or has with another meaning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference {
    /// An operation, a command, a key, a metric or a request, and the part of it.
    pub(super) place: String,
    /// What changed.
    pub(super) change: String,
}

impl Difference {
    pub(super) fn new(place: impl Into<String>, change: impl Into<String>) -> Self {
        Self {
            place: place.into(),
            change: change.into(),
        }
    }
}

/// Differences as a test compares them.
pub(super) fn lines(differences: &[Difference]) -> Vec<String> {
    let line = |it: &Difference| format!("{}: {}", it.place, it.change);
    differences.iter().map(line).collect()
}

/// A difference from a release that is right, because the release was wrong.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Correction {
    release: String,
    place: String,
    reason: String,
    /// Whether there is no difference on some days of a month.
    #[serde(default)]
    depends_on_day: bool,
}

/// `corrections.toml`: a list for each kind of difference.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Corrections {
    openapi: Vec<Correction>,
    arguments: Vec<Correction>,
    configuration: Vec<Correction>,
    requests: Vec<Correction>,
}

/// The differences of one kind from all releases.
pub(super) struct Report {
    kind: &'static str,
    corrections: Vec<Correction>,
    by_release: BTreeMap<String, Vec<Difference>>,
}

impl Report {
    /// An empty report of this kind.
    pub(super) fn of(kind: &'static str) -> Self {
        Self::with_corrections(kind, &read(&releases::folder().join("corrections.toml")))
    }

    fn with_corrections(kind: &'static str, text: &str) -> Self {
        let all: Corrections = toml::from_str(text).unwrap();
        let corrections = match kind {
            "openapi" => all.openapi,
            "arguments" => all.arguments,
            "configuration" => all.configuration,
            "requests" => all.requests,
            other => panic!("corrections.toml has no list named {other}"),
        };
        Self {
            kind,
            corrections,
            by_release: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, release: &Path, differences: Vec<Difference>) {
        let known = self.by_release.entry(name(release)).or_default();
        known.extend(differences);
    }

    /// A line for each difference without a correction, and for each correction without a difference.
    fn lines(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for Correction {
            release,
            place,
            reason,
            depends_on_day,
        } in &self.corrections
        {
            let differences = self.by_release.entry(release.clone()).or_default();
            let before = differences.len();
            let is_corrected = |it: &Difference| match place.strip_prefix('*') {
                Some(end) => it.place.ends_with(end),
                None => it.place == *place,
            };
            differences.retain(|it| !is_corrected(it));
            if differences.len() == before && !depends_on_day {
                lines.push(format!(
                    "{release} | {place} | does not differ: remove this entry from corrections.toml ({reason})"
                ));
            }
        }
        for (release, mut differences) in self.by_release {
            differences.sort();
            differences.dedup();
            let line = |it: &Difference| format!("{release} | {} | {}", it.place, it.change);
            lines.extend(differences.iter().map(line));
        }
        lines
    }

    /// Leaves out the corrections of other releases, which are not compared.
    pub(super) fn only_of(mut self, release: &Path) -> Self {
        self.corrections.retain(|it| it.release == name(release));
        self
    }

    /// Fails with the whole list unless it is empty.
    pub(super) fn finish(self) {
        let kind = self.kind;
        let lines = self.lines();
        assert!(
            lines.is_empty(),
            "programs that worked with a release must work with this one. If a release was wrong and this one is right, add the place to \
             [[{kind}]] in node/tests/released/corrections.toml.\nrelease | place | difference\n{}",
            lines.join("\n")
        );
    }
}

/// What is in a folder, by name. Nothing if there is no such folder.
pub(super) fn files(folder: &Path) -> Vec<PathBuf> {
    if !folder.exists() {
        return Vec::new();
    }
    let entries = fs::read_dir(folder).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The last part of a path.
pub(super) fn name(path: &Path) -> String {
    path.file_name().unwrap().to_string_lossy().into_owned()
}

#[test]
fn a_correction_removes_its_difference_and_is_reported_when_there_is_none() {
    let corrections = r#"
        [[requests]]
        release = "old"
        place = "GET /a"
        reason = "it was 200 for a session that did not exist"
        [[requests]]
        release = "old"
        place = "GET /b"
        reason = "it was slow"
    "#;
    let mut report = Report::with_corrections("requests", corrections);
    let difference = |place: &str| Difference::new(place, "status 404, was 200");
    let found = ["GET /c", "GET /a", "GET /c"].map(difference);
    report.add(Path::new("somewhere/old"), found.to_vec());
    let lines = report.lines();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(
        lines[0].starts_with("old | GET /b | does not differ"),
        "{lines:?}"
    );
    assert_eq!(lines[1], "old | GET /c | status 404, was 200");
}
