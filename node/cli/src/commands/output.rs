//! Prints results as `-o` asks. Without `-o`, each command has its usual form, which programs may rely on.

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use super::Table;
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};

/// The form in which a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// A table for people.
    Table,
    /// JSON for programs.
    Json,
}

/// Prints a text with one line end.
pub(crate) fn print(text: &str) -> Result<(), Problem> {
    console::line(text.trim_end()).or_problem(Exit::Failed, || "cannot write the result")
}

/// Prints a result whose usual form is a text.
pub(super) fn text(text: &str, json: &Value, output: Option<Output>) -> Result<(), Problem> {
    match output {
        Some(Output::Json) => print(&json.to_string()),
        Some(Output::Table) | None => print(text),
    }
}

/// Prints a result whose usual form is JSON on one line.
pub(crate) fn compact(value: &Value, output: Option<Output>) -> Result<(), Problem> {
    match output {
        Some(Output::Table) => fields(value),
        Some(Output::Json) | None => print(&value.to_string()),
    }
}

/// Prints a result whose usual form is indented JSON.
pub(super) fn pretty(value: &Value, output: Option<Output>) -> Result<(), Problem> {
    match output {
        Some(Output::Table) => fields(value),
        Some(Output::Json) | None => print(&format!("{value:#}")),
    }
}

/// Prints the result of a command that usually prints nothing.
pub(super) fn if_asked(value: &Value, output: Option<Output>) -> Result<(), Problem> {
    output.map_or(Ok(()), |_| compact(value, output))
}

/// A cell of a table.
pub(super) fn cell(value: &impl Serialize) -> String {
    match api::to_json(value) {
        Value::Null => "-".to_owned(),
        Value::String(text) => text,
        Value::Array(list) if list.is_empty() => "-".to_owned(),
        Value::Array(list) => list.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// A row with a [`cell`] for each value.
macro_rules! cells {
    ($($value:expr),* $(,)?) => { [$($crate::commands::output::cell(&$value)),*] };
}
pub(super) use cells;

/// Prints a table.
pub(super) fn table<const N: usize>(
    heads: [&'static str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Result<(), Problem> {
    let mut table = Table::new(heads);
    for row in rows {
        table.row(row);
    }
    print(&table.text())
}

/// Takes the elements of a list out of an answer, with all their members.
pub(super) fn take_list(answer: &mut Value, name: &str) -> Vec<Value> {
    match answer.get_mut(name).map(Value::take) {
        Some(Value::Array(elements)) => elements,
        _ => Vec::new(),
    }
}

/// Prints an object as a table with a row for each value, as in `limits.burst  1000`.
fn fields(value: &Value) -> Result<(), Problem> {
    let mut table = Table::new(["FIELD", "VALUE"]);
    add_fields(&mut table, "", value);
    print(&table.text())
}

fn add_fields(table: &mut Table, path: &str, value: &Value) {
    match value {
        Value::Object(members) if !members.is_empty() => {
            let dot = if path.is_empty() { "" } else { "." };
            for (name, member) in members {
                add_fields(table, &format!("{path}{dot}{name}"), member);
            }
        }
        Value::Array(list) if list.iter().any(Value::is_object) => {
            for (at, element) in list.iter().enumerate() {
                add_fields(table, &format!("{path}[{at}]"), element);
            }
        }
        Value::Number(_) | Value::Array(_) | Value::Null if path.ends_with("icroDollars") => {
            let name = path
                .replace("MicroDollars", "")
                .replace("microDollars", "amount");
            let amounts = value
                .as_array()
                .map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
            let amounts = amounts
                .iter()
                .filter_map(Value::as_i64)
                .map(super::dollars::text);
            table.row([name, cell(&amounts.collect::<Vec<_>>())]);
        }
        other => table.row([path.to_owned(), cell(other)]),
    }
}
