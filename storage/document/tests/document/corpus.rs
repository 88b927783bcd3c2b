//! Checks the properties of the fuzzer with its saved inputs, and with large inputs that each multiply one cost.

use std::fs;
use std::path::Path;

use document::forms::{Form, Output};
use document::playwright::Encoding;

#[path = "../../fuzz/properties/mod.rs"]
mod properties;

use properties::conversions::{Writer, change, save, save_and_read};
use properties::{TARGETS, Target};

/// The size of a repetition. A conversion that takes 40 times its input exceeds the bound with it.
const BYTES: usize = 128 * 1024;
const STATE: Writer = Writer::Tool(Output::Playwright(None));

fn entries(folder: &Path) -> Vec<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
    let mut names: Vec<String> = fs::read_dir(folder)
        .unwrap()
        .map(|it| name(it).unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn saved_inputs_hold_their_properties_also_when_stretched() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    let names = entries(&corpus);
    assert_eq!(names.len(), TARGETS.len(), "each target has a folder");
    for name in names {
        let target = Target::named(&name);
        for file in entries(&corpus.join(&name)) {
            println!("{name}/{file}");
            let data = fs::read(corpus.join(&name).join(file)).unwrap();
            target.fuzz(&data);
            for seed in 0..8 {
                target.check_stretched(&data, seed, 2048);
            }
        }
    }
}

/// Expands the one part of a text between `<` and `>` to [`BYTES`]. Each `#` in it becomes the number of the copy.
fn expanded(text: &str) -> Vec<u8> {
    let (before, rest) = text.split_once('<').unwrap();
    let (part, after) = rest.split_once('>').unwrap();
    let (mut expanded, mut number) = (before.to_owned(), 0_u32);
    while expanded.len() < BYTES {
        expanded.push_str(&part.replace('#', &format!("{number:x}")));
        number += 1;
    }
    expanded.push_str(after);
    println!("{text}");
    expanded.into_bytes()
}

#[test]
fn a_state_with_a_long_origin_and_many_databases_is_refused_within_the_bound() {
    let (host, databases) = ("a".repeat(30_000), "{},".repeat(10_000));
    let state = format!(
        r#"{{"cookies":[],"origins":[{{"origin":"https://{host}","indexedDB":[{databases}{{}}]}}]}}"#
    );
    assert!(save(state.as_bytes(), None).is_none());
}

#[test]
fn states_of_many_small_parts_are_saved_within_the_bound() {
    for state in [
        r#"{"cookies":[<{},>{"name":"a","value":"b","domain":"shop.test"}]}"#,
        r#"{"cookies":[{<"":0,>"name":"a","value":"b","domain":"shop.test"}]}"#,
        r#"{"origins":[<{"origin":"a#a"},>{"origin":""}]}"#,
        r#"{"origins":[{"origin":"a","indexedDB":[<{},>{}]}]}"#,
        r#"{"origins":[{"origin":"a","indexedDB":[{"stores":[<{},>{}]}]}]}"#,
    ] {
        assert!(save(&expanded(state), Some(Form::Playwright)).is_some());
    }
}

#[test]
fn documents_of_many_small_parts_become_states_within_the_bound() {
    for document in [
        r#"{"playwright":{"cookies":[<{},>{}]}}"#,
        r#"{"playwright":{"origins":[<{"origin":"a#a"},>{}]}}"#,
        r#"{"playwright":{"order":[<"",>""]}}"#,
        r#"{"indexedDB":[<{"origin":"a#a"},>{}]}"#,
        r#"{"indexedDB":[{"origin":"a","playwright":{"stores":[<{},>{}]}}]}"#,
        r#"{"origins":[{"origin":"a","localStorage":{<"a#a":"",>"":""}}]}"#,
    ] {
        assert!(save_and_read(
            &expanded(document),
            Some(Form::Psp),
            &[STATE]
        ));
    }
}

#[test]
fn values_change_their_encoding_within_the_bound() {
    for (value, encoding) in [
        (r#"["m",<0,0,>0,0]"#, Encoding::Objects),
        (r#"{"o":[<{"v":0,"k":0},>{"k":0}]}"#, Encoding::Arrays),
    ] {
        let document = format!(
            r#"{{"indexedDB":[{{"origin":"a","name":"d","objectStores":[{{"name":"s","records":[{{"valueEncoded":{value}}}]}}]}}]}}"#
        );
        let writer = Writer::Tool(Output::Playwright(Some(encoding)));
        assert!(save_and_read(
            &expanded(&document),
            Some(Form::Psp),
            &[writer]
        ));
    }
}

#[test]
fn documents_of_many_small_parts_are_saved_and_read_within_the_bound() {
    for document in [
        r#"{"tags":[<"",>""]}"#,
        r#"{"encryption":{"encryptedFields":[<"",>""]}}"#,
        r#"{"source":{<"":0,>"type":"api"}}"#,
        r#"{"origins":[<{},>{}]}"#,
        r#"{"origins":[{<"":0,>"x":0}]}"#,
        r#"{"origins":[{<"a#a":0,>"1":0}]}"#,
        r#"{"origins":[{"x":[<1e20,>0]}]}"#,
        r#"{"cookies":[<{"name":"a#a","domain":".shop.test"},>{}]}"#,
        r#"{"cookies":[<{"domain":"a#a"},>{"name":"a"}]}"#,
    ] {
        let writers = [Writer::Psp, Writer::ForUrl];
        assert!(save_and_read(
            &expanded(document),
            Some(Form::Psp),
            &writers
        ));
    }
}

#[test]
fn changes_with_many_small_objects_are_merged_within_the_bound() {
    let nested = format!("{}0{}", r#"{"":"#.repeat(50), "}".repeat(50));
    for part in [format!(r#""a#a":{nested},"#), r#""":0,"#.to_owned()] {
        let body = expanded(&format!(r#"{{"name":"n","x":{{<{part}>"z":0}}}}"#));
        assert!(change(&[&body[..], &body[..]].join(&0xFF)));
    }
}

#[test]
fn headers_and_archives_of_many_cookies_are_saved_within_the_bound() {
    for body in [
        "<a#=;>z=1",
        r#"{"log":{"entries":[{"request":{"url":"https://shop.test/","headers":[{"name":"Cookie","value":"<a#a=1;>"}]}}]}}"#,
        r#"{"cookies":[],"localStorage":{"https://shop.test":{<"a#a":"",>"":""}}}"#,
    ] {
        assert!(save(&expanded(body), None).is_some());
    }
}
