//! The configuration of a node: which keys of an older file are not accepted any more. Each file is also given as
//! `--set` arguments and as `PSPD_` variables.

use environment::config::{Config, Source};
use environment::exit::chain;
use toml::{Table, Value};

use super::report::Difference;

/// The keys that are refused, each with the reason.
pub(super) fn differences(name: &str, text: &str) -> Vec<Difference> {
    let table: Table = toml::from_str(text).expect("TOML");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pspd.toml");
    let load = |table: &Table, settings: Vec<String>, variables: Vec<(String, String)>| {
        std::fs::write(&file, toml::to_string(table).unwrap()).unwrap();
        let file = file.clone();
        let source = Source {
            file,
            variables,
            settings,
        };
        Config::load(&source).map_err(|problem| chain(&problem))
    };
    let of_file = |table: &Table| load(table, Vec::new(), Vec::new());
    let Ok(expected) = of_file(&table) else {
        return refused_keys(name, table, |table| of_file(table).err());
    };
    let settings = settings_of(&table);
    let variables = settings.iter().map(|(key, value)| {
        let key = key.replace('.', "__").to_uppercase();
        (format!("PSPD_{key}"), value.clone())
    });
    let arguments = settings.iter().map(|(key, value)| format!("{key}={value}"));
    let mut all = Vec::new();
    for (source, loaded) in [
        (
            "--set",
            load(&Table::new(), arguments.collect(), Vec::new()),
        ),
        (
            "PSPD_ variables",
            load(&Table::new(), Vec::new(), variables.collect()),
        ),
    ] {
        let change = match loaded {
            Ok(config) if config == expected => continue,
            Ok(_) => "means something else than in a file".to_owned(),
            Err(error) => error,
        };
        all.push(Difference::new(format!("{name} as {source}"), change));
    }
    all
}

/// Removes one refused key after the other until the rest is accepted.
fn refused_keys(
    name: &str,
    table: Table,
    refusal: impl Fn(&Table) -> Option<String>,
) -> Vec<Difference> {
    let refusal = |value: &Value| refusal(value.as_table().expect("a file is a table"));
    let mut rest = Value::Table(table);
    let mut all = Vec::new();
    while let Some(reason) = refusal(&rest) {
        let without = |path: Vec<String>| {
            let mut shorter = rest.clone();
            remove(&mut shorter, &path);
            (refusal(&shorter), path)
        };
        let tries: Vec<_> = paths(&rest).into_iter().map(without).collect();
        // Without the last refused key all is accepted. Without an earlier one, the next is refused: that it is missing
        // itself does not count.
        let is_next = |after: &String| *after != reason && !after.contains("missing field");
        let last = tries.iter().find(|(after, _)| after.is_none());
        let earlier = || {
            tries
                .iter()
                .find(|(after, _)| after.as_ref().is_some_and(is_next))
        };
        let Some((_, path)) = last.or_else(earlier) else {
            all.push(Difference::new(name, reason));
            break;
        };
        remove(&mut rest, path);
        all.push(Difference::new(
            format!("{name} {}", path.join(".")),
            reason,
        ));
    }
    all
}

/// The paths of all keys, those inside of a table before the table.
fn paths(value: &Value) -> Vec<Vec<String>> {
    let parts: Vec<(String, &Value)> = match value {
        Value::Table(table) => table
            .iter()
            .map(|(key, value)| (key.clone(), value))
            .collect(),
        Value::Array(list) if list.iter().all(Value::is_table) => {
            let indexes = (0..list.len()).map(|index| index.to_string());
            indexes.zip(list).collect()
        }
        _ => Vec::new(),
    };
    let mut all = Vec::new();
    for (key, part) in parts {
        let inner = paths(part).into_iter();
        all.extend(inner.map(|path| [vec![key.clone()], path].concat()));
        all.push(vec![key]);
    }
    all
}

fn remove(value: &mut Value, path: &[String]) {
    match (value, path) {
        (Value::Table(table), [key]) => drop(table.remove(key)),
        (Value::Table(table), [key, rest @ ..]) => remove(&mut table[key], rest),
        (Value::Array(list), [index, rest @ ..]) => {
            let index: usize = index.parse().expect("an index");
            if rest.is_empty() {
                list.remove(index);
            } else {
                remove(&mut list[index], rest);
            }
        }
        _ => {}
    }
}

/// Keys and values as `--set` takes them. A table whose keys are not plain words can only be set as a whole.
fn settings_of(table: &Table) -> Vec<(String, String)> {
    let is_word = |key: &String| key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut all = Vec::new();
    for (key, value) in table {
        match value {
            Value::Table(inner) if inner.keys().all(is_word) => {
                let inner = settings_of(inner).into_iter();
                all.extend(inner.map(|(rest, value)| (format!("{key}.{rest}"), value)));
            }
            value => all.push((key.clone(), value.to_string())),
        }
    }
    all
}

#[test]
fn each_refused_key_is_a_difference() {
    let accepted = r#"
        data = "data"
        listen = { http = "127.0.0.1:1", admin = "127.0.0.1:2", peer = "127.0.0.1:3" }
        secrets = { identity = "i", master_key = "m", cluster_secret = "c", api_key = "a" }
        [cluster]
        name = "test"
        members = [{ id = 1, peer = "a:1", http = "http://a", admin = "http://a" }]
        translate = { "a:1" = "b:1" }
    "#;
    assert_eq!(differences("file", accepted), []);
    let more = accepted.replace("id = 1,", "id = 1, old_key = 7,");
    let more = more.replace("name =", "color = \"red\"\nshards = 257\nname =");
    let found = differences("file", &more);
    let places: Vec<_> = found.iter().map(|it| it.place.as_str()).collect();
    assert_eq!(
        places,
        [
            "file cluster.color",
            "file cluster.members.0.old_key",
            "file cluster.shards"
        ]
    );
    assert!(
        found[1].change.contains("unknown field `old_key`"),
        "{found:?}"
    );
}
