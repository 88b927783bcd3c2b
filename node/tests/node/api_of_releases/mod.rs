//! The promise to users: everything that a program can use of a release works in every later release. These tests
//! compare today's program with what each release had.
//!
//! `node/tests/released/` has a folder for each release, named by its commit:
//!
//! | file | content | compared by |
//! |---|---|---|
//! | `openapi.json` | the OpenAPI document | [`openapi`] |
//! | `arguments.json` | commands, arguments and options of `pspd` | [`arguments`] |
//! | `configuration/*.toml` | every key of a node's configuration | [`configuration`] |
//! | `metrics.json` | metrics with their types and labels | [`metrics`] |
//! | `requests/*.txt` | requests and commands with their answers | [`exchange`], [`replay`] |
//!
//! A later release may have more fields, headers and commands, and accept more values. Texts for people may change:
//! help, tables, and the members `error`, `message` and `details` of an answer. A wrong result that was corrected is
//! listed in `corrections.toml`, with the reason.
//!
//! Answers that need a lost region, a worker, Stripe, a full disk or an overloaded node are not recorded. For these, only
//! the OpenAPI document is compared.
//!
//! `node/tests/released/README.md` says how to add a release.

mod arguments;
mod configuration;
mod exchange;
mod generalize;
mod metrics;
mod openapi;
mod print;
mod record;
mod replay;
mod report;
mod schema;
mod streams;
mod template;

use std::path::Path;

use crate::support::PSPD;
use crate::support::releases::{all as releases, for_each_release};
use report::{Report, files, name, read};

#[test]
fn the_openapi_document_has_all_that_a_release_had() {
    let today = serde_json::from_str(&gateway::routes::openapi::DOCUMENT).unwrap();
    let mut report = Report::of("openapi");
    for release in releases() {
        let old = serde_json::from_str(&read(&release.join("openapi.json"))).unwrap();
        report.add(&release, openapi::differences(&old, &today));
    }
    report.finish();
}

#[test]
fn pspd_takes_the_commands_and_options_of_a_release() {
    let today = arguments::of_program(Path::new(PSPD));
    let mut report = Report::of("arguments");
    for release in releases() {
        let old = arguments::read(&read(&release.join("arguments.json")));
        report.add(&release, arguments::differences(&old, &today));
    }
    report.finish();
}

#[test]
fn a_node_accepts_the_configuration_of_a_release_from_every_source() {
    let mut report = Report::of("configuration");
    for release in releases() {
        for file in files(&release.join("configuration")) {
            let differences = configuration::differences(&name(&file), &read(&file));
            report.add(&release, differences);
        }
    }
    report.finish();
}

for_each_release!(a_cluster_answers_the_requests_of_a_release_and_has_its_metrics);

async fn a_cluster_answers_the_requests_of_a_release_and_has_its_metrics(release: &Path) {
    let mut report = Report::of("requests").only_of(release);
    report.add(release, replay::differences(release, Path::new(PSPD)).await);
    report.finish();
}

#[test]
fn every_operation_of_a_release_has_a_recorded_request() {
    // One release records what another has not.
    let requests = releases().into_iter();
    let requests = requests.flat_map(|release| files(&release.join("requests")));
    let exchanges = requests.flat_map(|file| exchange::read(&read(&file)));
    let recorded: Vec<String> = exchanges.map(|it| it.request.line).collect();
    let mut missing = Vec::new();
    for release in releases() {
        let document = serde_json::from_str(&read(&release.join("openapi.json"))).unwrap();
        let operations = openapi::operations(&document).into_iter();
        let is_missing = |operation: &String| {
            !recorded
                .iter()
                .any(|line| openapi::is_request_of(line, operation))
        };
        missing.extend(operations.filter(is_missing));
    }
    assert!(missing.is_empty(), "without a request: {missing:#?}");
}
