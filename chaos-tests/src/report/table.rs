//! Results of runs as lines of JSON, and a Markdown table of many results.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// A word with digits is taken for a file name if it has at least this many letters.
const MIN_FILE_NAME_LENGTH: usize = 12;

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    /// Name of the scenario.
    pub scenario: String,
    /// Seed of the run.
    pub seed: u64,
    /// The faults that were injected.
    pub faults: Vec<String>,
    /// Names of the checkers that ran.
    pub checked: Vec<String>,
    /// Number of operations of the load.
    pub operations: u64,
    /// Number of acknowledged operations.
    pub ok: u64,
    /// Number of refused operations.
    pub fail: u64,
    /// Number of operations with an unknown outcome.
    pub unknown: u64,
    /// The longest time without a successful write in a shard, since the first fault, in milliseconds.
    pub longest_gap_ms: u64,
    /// Whether the checkers found no violation.
    pub property: bool,
    /// Whether all claims of coverage hold.
    pub coverage: bool,
    /// Duration of the run, in seconds.
    pub seconds: f64,
    /// The tested commit, from the variable `CHAOS_COMMIT`.
    #[serde(default)]
    pub commit: Option<String>,
}

impl RunResult {
    /// Appends the result to a file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn append(&self, path: &Path) -> std::io::Result<()> {
        let mut line = serde_json::to_string(self)?;
        line.push('\n');
        // One write for the whole line, so that lines of parallel runs do not mix.
        let mut file = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)?;
        file.write_all(line.as_bytes())
    }
}

/// Reads a file of results.
///
/// # Errors
/// The number of the first invalid line.
pub fn read(text: &str) -> Result<Vec<RunResult>, String> {
    let lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(at, line)| {
            serde_json::from_str(line).map_err(|error| format!("line {}: {error}", at + 1))
        })
        .collect()
}

/// The results as a Markdown table with one row for each scenario.
#[must_use]
pub fn markdown(lines: &[RunResult]) -> String {
    let mut rows: BTreeMap<&str, Vec<&RunResult>> = BTreeMap::new();
    for line in lines {
        rows.entry(&line.scenario).or_default().push(line);
    }
    let mut out = String::from(
        "| scenario | fault | checked | operations | fail, unknown | longest gap | seeds | passed | passed in a row |\n|---|---|---|---|---|---|---|---|---|\n",
    );
    for (scenario, runs) in rows {
        let seeds: BTreeSet<u64> = runs.iter().map(|run| run.seed).collect();
        let sum = |of: fn(&RunResult) -> u64| runs.iter().map(|run| of(run)).sum::<u64>();
        let good = |run: &&&RunResult| run.property && run.coverage;
        let passed = runs.iter().filter(good).count();
        let in_a_row = runs.iter().rev().take_while(good).count();
        let gap = runs.iter().map(|run| run.longest_gap_ms).max().unwrap_or(0);
        out.push_str(&format!(
                "| {scenario} | {} | {} | {} | {}, {} | {gap} ms | {} | {passed} of {} | {in_a_row} |\n",
                words(runs.iter().map(|run| &run.faults)),
                words(runs.iter().map(|run| &run.checked)),
                sum(|run| run.operations),
                sum(|run| run.fail),
                sum(|run| run.unknown),
                seeds.len(),
                runs.len()
            ));
    }
    out
}

/// The words of all runs, each once, in the order of their first occurrence. Numbers of nodes, file names and amounts
/// are left out, because they differ between runs.
fn words<'a>(lists: impl Iterator<Item = &'a Vec<String>>) -> String {
    let mut seen = BTreeSet::new();
    let plain = |word: &String| -> String {
        let kept: Vec<&str> = word.split(' ').filter_map(plain).collect();
        kept.join(" ").replace('|', "/")
    };
    let words = lists
        .flatten()
        .map(plain)
        .filter(|word| seen.insert(word.clone()));
    words.collect::<Vec<_>>().join("; ")
}

/// A word of a fault's label in the form that is the same in all runs. `None` if it has no such form.
fn plain(part: &str) -> Option<&str> {
    let letters = |part: &str| part.chars().any(char::is_alphabetic);
    let digits = |part: &str| part.chars().any(|c| c.is_ascii_digit());
    match part {
        part if digits(part) && !letters(part) => None,
        // An amount in the labels of earlier versions.
        part if part.starts_with("Ok(") => None,
        part if digits(part) && part.ends_with("'s") => Some("N's"),
        part if digits(part) && part.len() >= MIN_FILE_NAME_LENGTH => Some("file"),
        part => Some(part),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_results_become_one_row_for_each_scenario() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("results.jsonl");
        let line = |seed, gap, property| RunResult {
            scenario: "leader killed".to_owned(),
            seed,
            faults: vec![format!("kill node {seed}")],
            checked: vec!["versions".to_owned()],
            operations: 100,
            longest_gap_ms: gap,
            property,
            coverage: true,
            ..RunResult::default()
        };
        for line in [line(1, 300, true), line(2, 500, true), line(2, 400, false)] {
            line.append(&path).unwrap();
        }
        let lines = read(&std::fs::read_to_string(&path).unwrap()).unwrap();
        assert_eq!(lines.len(), 3);
        let table = markdown(&lines);
        let row = "| leader killed | kill node | versions | 300 | 0, 0 | 500 ms | 2 | 2 of 3 | 0 |";
        assert!(table.contains(row), "{table}");
        assert!(read("{}\n").is_err());
    }

    #[test]
    fn parts_that_differ_between_runs_are_left_out() {
        let one = vec![
            "Ok(10) bytes of node 2's sst files are flipped".to_owned(),
            "node 0's 966d5a54a307fd3f719ef598.part is flipped at 12".to_owned(),
            "power cut of nodes [0, 1]".to_owned(),
        ];
        let other = vec!["7 bytes of node 1's sst files are flipped".to_owned()];
        assert_eq!(
            words([one, other].iter()),
            "bytes of node N's sst files are flipped; node N's file is flipped at; power cut of nodes"
        );
    }
}
