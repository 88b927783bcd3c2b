//! Generates the tables of commands in `docs/reference/pspd.md` from the definitions of the arguments. The test fails
//! if the page differs; `WRITE_DOCS=1 cargo test -p cli the_page` writes it.

use std::path::Path;

use clap::builder::PossibleValue;
use clap::{Arg, Command};

/// The line after which the page is generated.
const MARKER: &str =
    "<!-- The rest is generated from the help: WRITE_DOCS=1 cargo test -p cli the_page -->\n";

/// An option with its values and its default, as in `` `--role reader|owner` (reader) ``.
fn option(argument: &Arg) -> Option<String> {
    let long = argument.get_long()?;
    if !argument.get_action().takes_values() {
        return Some(format!("`--{long}`"));
    }
    let words = argument.get_possible_values();
    let words: Vec<&str> = words.iter().map(PossibleValue::get_name).collect();
    let value = if words.is_empty() {
        argument.get_value_names()?.first()?.to_string()
    } else {
        words.join("\\|")
    };
    let default = argument.get_default_values().first();
    let default = default.map(|value| format!(" (`{}`)", value.display()));
    Some(format!("`--{long} {value}`{}", default.unwrap_or_default()))
}

/// The rows of a command and of all commands below it, without the options that all client commands have.
fn rows(command: &Command) -> String {
    let mut text = String::new();
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string();
        let usage = usage.lines().next().expect("a usage has a line");
        let usage = usage.replace("Usage: pspd ", "").replace(" [OPTIONS]", "");
        let purpose = command.get_about().expect("a command has a help text");
        let is_listed = |argument: &&Arg| {
            let is_common = argument.is_global_set()
                || ["output", "help", "version"].contains(&argument.get_id().as_str());
            !is_common && !argument.is_hide_set() && !argument.is_required_set()
        };
        let options = command.get_arguments().filter(is_listed);
        let options: Vec<String> = options.filter_map(option).collect();
        let usage = usage.replace('|', "\\|");
        text = format!("| `{usage}` | {purpose} | {} |\n", options.join(", "));
    }
    text.extend(command.get_subcommands().map(rows));
    text
}

#[test]
fn the_page_has_every_command_as_the_program_reads_it() {
    let mut program = super::command().disable_help_subcommand(true);
    // This gives each command its full name.
    program.build();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/pspd.md");
    let written = std::fs::read_to_string(&file).unwrap();
    let (opening, _) = written.split_once(MARKER).expect("the page has the marker");
    let mut page = format!("{opening}{MARKER}");
    for command in program.get_subcommands() {
        page.push_str(&format!("\n### `pspd {}`\n\n", command.get_name()));
        page.push_str("| command | purpose | options (default) |\n|---|---|---|\n");
        page.push_str(&rows(command));
    }
    #[expect(clippy::disallowed_methods, reason = "a switch of this test")]
    if std::env::var("WRITE_DOCS").is_ok() {
        return std::fs::write(&file, &page).unwrap();
    }
    assert!(
        written == page,
        "docs/reference/pspd.md is not what the source says: WRITE_DOCS=1 cargo test -p cli the_page writes it"
    );
}
