//! The recorder: writes what a released program does into the release's folder.
//!
//! Each request is sent to two new clusters, so that what differs between them becomes a placeholder. A third cluster
//! then shows that the recording holds.

use std::fs;
use std::path::Path;
use std::process::Command;

use kit::until;
use serde_json::Value;

use super::arguments;
use super::exchange::{self, Answer, Exchange};
use super::generalize::{
    common, common_text, text_with_captures, with_captures, with_placeholders,
};
use super::metrics::{self, Metrics};
use super::replay::{self, Replay};
use super::report::{files, read};
use super::template::has_placeholder;
use crate::support::releases;

/// Members that are texts for people.
const PROSE: [&str; 4] = ["error", "message", "details", "on"];
/// Members with a number that depends on how data is stored or how often it was changed.
const INTERNAL: [&str; 4] = ["bytes", "size", "storedBytes", "version"];

#[tokio::test]
#[ignore = "writes the files of a release, see node/tests/released/README.md"]
async fn a_release_is_recorded() {
    let (release, program) = &releases::to_record();
    for file in files(&release.join("configuration")) {
        let check = Command::new(program)
            .args(["serve", "--check", "--config"])
            .arg(&file)
            .output();
        let check = check.unwrap();
        // The secrets that it names are read after all its keys are accepted.
        let lacks_secrets = String::from_utf8_lossy(&check.stderr).contains("cannot read a secret");
        assert!(
            check.status.success() || lacks_secrets,
            "{}: {check:?}",
            file.display()
        );
    }
    let arguments = arguments::write(&arguments::of_program(program));
    fs::write(release.join("arguments.json"), arguments).unwrap();
    record_requests(release, program).await;
    let differences = replay::differences(release, program).await;
    assert_eq!(
        differences,
        [],
        "a third run differs: write placeholders there"
    );
}

async fn record_requests(release: &Path, program: &Path) {
    let files = files(&release.join("requests"));
    let mut files: Vec<_> = files
        .iter()
        .map(|file| (file, exchange::read(&read(file))))
        .collect();
    let exchanges: Vec<&Exchange> = files.iter().flat_map(|(_, exchanges)| exchanges).collect();
    let first = run(program, &exchanges).await;
    let second = run(program, &exchanges).await;
    fs::write(release.join("openapi.json"), first.openapi).unwrap();
    let differences = metrics::differences(&first.metrics, &second.metrics);
    assert_eq!(differences, [], "a metric is there in one run only");
    fs::write(release.join("metrics.json"), metrics::write(&first.metrics)).unwrap();
    let mut answers = first.answers.iter().zip(&second.answers);
    for (file, exchanges) in &mut files {
        for exchange in exchanges.iter_mut() {
            let (one, other) = answers.next().expect("every request has an answer");
            exchange.answer = recorded(exchange, one, other);
        }
        fs::write(file, exchange::write(exchanges)).unwrap();
    }
}

struct Run {
    answers: Vec<Answer>,
    metrics: Metrics,
    openapi: String,
}

async fn run(program: &Path, exchanges: &[&Exchange]) -> Run {
    let mut replay = Replay::start(program).await;
    let mut answers = Vec::new();
    for exchange in exchanges {
        let line = &exchange.request.line;
        let answer = replay.answer(exchange).await;
        let answer = answer.unwrap_or_else(|name| panic!("{line}: no answer had <{name}>"));
        // The comparison captures what the answer has for named placeholders. Anything else may differ from an older
        // recording.
        let by_hand = Answer {
            status: String::new(),
            ..exchange.answer.clone()
        };
        replay::answer_differences(line, &by_hand, &answer, &mut replay.captures);
        let header = |(name, value): &(String, String)| {
            (name.clone(), text_with_captures(value, &replay.captures))
        };
        let any_number = exchange.request.option("numbers").is_some();
        answers.push(Answer {
            headers: answer.headers.iter().map(header).collect(),
            body: lasting(with_captures(&answer.body, &replay.captures), any_number),
            status: answer.status,
        });
    }
    let metrics = until("the nodes have metrics of their groups", async || {
        let metrics = replay.metrics().await;
        metrics.contains_key("psp_raft_leads").then_some(metrics)
    });
    Run {
        answers,
        metrics: metrics.await,
        openapi: replay.get("http", "/openapi.json").await,
    }
}

/// Replaces what a later release may change by placeholders.
fn lasting(value: Value, any_number: bool) -> Value {
    match value {
        Value::Number(_) if any_number => "<number>".into(),
        Value::Object(members) => {
            let member = |(name, value): (String, Value)| {
                let value = match value {
                    Value::String(_) if PROSE.contains(&name.as_str()) => "<text>".into(),
                    Value::Number(_) if INTERNAL.contains(&name.as_str()) => "<number>".into(),
                    value => lasting(value, any_number),
                };
                (name, value)
            };
            Value::Object(members.into_iter().map(member).collect())
        }
        Value::Array(list) => list
            .into_iter()
            .map(|value| lasting(value, any_number))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

/// The template of two answers, with the placeholders that were written by hand.
fn recorded(exchange: &Exchange, one: &Answer, other: &Answer) -> Answer {
    let line = &exchange.request.line;
    assert_eq!(one.status, other.status, "{line}: {one:?} {other:?}");
    let by_hand = &exchange.answer;
    let value_of = |answer: &Answer, name: &str| {
        let header = answer.headers.iter().find(|(known, _)| known == name);
        header.map(|(_, value)| value.clone())
    };
    let header = |(name, value): &(String, String)| {
        let by_hand = value_of(by_hand, name).filter(|value| has_placeholder(value));
        let value = common_text(value, &value_of(other, name)?);
        Some((name.clone(), by_hand.unwrap_or(value)))
    };
    let common_headers = replay::common_headers(&exchange.request);
    let is_common = |(name, value): &(String, String)| {
        common_headers.contains(&(name.as_str(), value.as_str()))
    };
    let headers = one.headers.iter().filter_map(header);
    Answer {
        status: one.status.clone(),
        headers: headers.filter(|header| !is_common(header)).collect(),
        body: with_placeholders(common(&one.body, &other.body), &by_hand.body),
    }
}
