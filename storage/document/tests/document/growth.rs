//! Tests that a conversion ends with an error when its output passes the limit, although its input is small.

use bytes::Bytes;
use document::forms::{Output, export};
use document::playwright::{Encoding, from_playwright, to_playwright};
use document::{DocumentError, Sections, create};

fn list(element: &str, count: usize) -> String {
    format!("[{}]", vec![element; count].join(","))
}

/// A state with an origin of 30,000 bytes and so many empty databases.
fn state(databases: usize) -> Bytes {
    let (host, databases) = ("a".repeat(30_000), list("{}", databases));
    format!(r#"{{"cookies":[],"origins":[{{"origin":"https://{host}","localStorage":[],"indexedDB":{databases}}}]}}"#)
        .into()
}

fn stored(document: String) -> Sections {
    create(&document.into()).unwrap().sections
}

#[track_caller]
fn assert_too_large(result: Result<Vec<u8>, DocumentError>) {
    let error = result.map(|output| output.len()).unwrap_err();
    assert!(error.to_string().contains("larger than"), "{error}");
}

#[test]
fn a_state_that_repeats_its_origin_beyond_the_limit_is_refused() {
    assert_too_large(from_playwright(&state(3000)));
}

#[test]
fn a_state_that_repeats_its_origin_within_the_limit_comes_back() {
    let state = state(100);
    let document = create(&from_playwright(&state).unwrap().into()).unwrap();
    assert!(to_playwright(&document.sections).unwrap() == state);
}

#[test]
fn an_export_whose_defaults_pass_the_limit_is_refused() {
    // Most of the limit is filled by one value, which is quick.
    let value = "v".repeat(50_000_000);
    let stores = list(r#"{"name":""}"#, 100_000);
    let sections = stored(format!(
        r#"{{"indexedDB":[{{"origin":"https://a.example","name":"{value}","objectStores":{stores}}}]}}"#
    ));
    assert_too_large(to_playwright(&sections));
}

#[test]
fn an_export_whose_other_encoding_passes_the_limit_is_refused() {
    let value = "v".repeat(50_000_000);
    let pairs = vec!["0,0"; 300_000].join(",");
    let records = format!(r#"[{{"valueEncoded":["m","{value}",0,{pairs}]}}]"#);
    let sections = stored(format!(
        r#"{{"indexedDB":[{{"origin":"https://a.example","name":"d","objectStores":[{{"name":"s","records":{records}}}]}}]}}"#
    ));
    let exported = |encoding| export(&sections, Output::Playwright(Some(encoding)));
    assert!(exported(Encoding::Arrays).is_ok());
    assert_too_large(exported(Encoding::Objects).map(|exported| exported.body));
}
