//! The command line of `pspd`, as its help shows it, and what a newer program does not take any more. Hidden options
//! are for `pspd` itself and may change.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command as Process;

use serde::{Deserialize, Serialize};

use super::print::shown;
use super::report::Difference;

/// Commands by their names, as `session put`. The program itself has an empty one.
pub(super) type Commands = BTreeMap<String, Command>;

/// What a command takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Command {
    /// Positional arguments in their order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    arguments: Vec<Argument>,
    /// By their long names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    options: BTreeMap<String, Argument>,
}

/// A positional argument or an option.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Argument {
    #[serde(skip_serializing_if = "Option::is_none")]
    short: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    takes: Takes,
    #[serde(skip_serializing_if = "is_default")]
    required: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    default: Option<String>,
    /// The variable of the environment that has the same effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    env: Option<String>,
    /// All accepted values. Empty if others are accepted, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    possible_values: Vec<String>,
    /// Whether all subcommands take it. The file does not repeat it there.
    #[serde(skip_serializing_if = "is_default")]
    global: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Takes {
    #[default]
    NoValue,
    OneValue,
    ManyValues,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// All commands of a program.
pub(super) fn of_program(program: &Path) -> Commands {
    let mut commands = Commands::new();
    let mut names = vec![String::new()];
    while let Some(name) = names.pop() {
        let output = Process::new(program)
            .args(name.split_whitespace())
            .arg("--help")
            // Help shows the values of variables.
            .env_clear()
            .output()
            .unwrap();
        assert!(output.status.success(), "{name}: {output:?}");
        let (command, subcommands) = parse_help(&String::from_utf8(output.stdout).unwrap());
        let subcommands = subcommands.into_iter().filter(|it| it != "help");
        names.extend(subcommands.map(|it| format!("{name} {it}").trim_start().to_owned()));
        commands.insert(name, command);
    }
    commands
}

/// The command of a help text, and the names of its subcommands.
fn parse_help(help: &str) -> (Command, Vec<String>) {
    let (mut section, mut usage) = ("", String::new());
    // Section, head and text. The text can follow in the same line or in the next ones.
    let mut entries: Vec<(&str, &str, String)> = Vec::new();
    for line in help.lines() {
        let indent = line.len() - line.trim_start().len();
        if indent == 0 && line.ends_with(':') {
            section = line.trim_end_matches(':');
        } else if section.is_empty() {
            usage += line;
        } else if (1..=6).contains(&indent) {
            let line = line.trim_start();
            let (head, text) = line.split_once("  ").unwrap_or((line, ""));
            entries.push((section, head, text.to_owned()));
        } else if let Some((_, _, text)) = entries.last_mut() {
            *text += "\n";
            *text += line.trim_start();
        }
    }
    let (mut command, mut subcommands) = (Command::default(), Vec::new());
    for (section, head, text) in entries {
        match section {
            "Commands" => subcommands.push(head.to_owned()),
            "Examples" => {}
            "Arguments" => command.arguments.push(parse_argument(head, &text)),
            _ => {
                let mut option = parse_argument(head, &text);
                let word = |fits: &dyn Fn(&str) -> bool| {
                    let found = head.split([' ', ',']).find(|word| fits(word));
                    found.map(str::to_owned)
                };
                let name = word(&|word| word.starts_with("--")).expect("a long name");
                option.short = word(&|word| word.len() == 2 && word.starts_with('-'));
                // Usage has optional ones as [OPTIONS].
                option.required = usage.contains(&format!(" {name} <"));
                command.options.insert(name, option);
            }
        }
    }
    (command, subcommands)
}

fn parse_argument(head: &str, text: &str) -> Argument {
    let note = |name: &str| {
        let (_, rest) = text.split_once(&format!("[{name}: "))?;
        Some(rest.split(']').next()?.to_owned())
    };
    let list = text
        .split_once("Possible values:")
        .map_or("", |(_, list)| list);
    let list = list.lines().filter_map(|line| line.strip_prefix("- "));
    let list = list.filter_map(|line| Some(line.split(':').next()?.trim().to_owned()));
    let short_list = note("possible values").unwrap_or_default();
    let short_list = short_list.split(", ").filter(|value| !value.is_empty());
    let takes = match (head.contains(['<', '[']), head.ends_with("...")) {
        (false, _) => Takes::NoValue,
        (true, false) => Takes::OneValue,
        (true, true) => Takes::ManyValues,
    };
    Argument {
        short: None,
        takes,
        required: head.starts_with('<'),
        default: note("default"),
        env: note("env").and_then(|env| Some(env.split('=').next()?.to_owned())),
        possible_values: list.chain(short_list.map(str::to_owned)).collect(),
        global: false,
    }
}

fn is_subcommand(name: &str, of: &str) -> bool {
    let rest = if of.is_empty() {
        Some(name)
    } else {
        name.strip_prefix(&format!("{of} "))
    };
    rest.is_some_and(|rest| !rest.is_empty() && !rest.contains(' '))
}

/// The text of `arguments.json`.
pub(super) fn write(commands: &Commands) -> String {
    let mut written = commands.clone();
    for (name, command) in commands {
        let subcommands = || commands.keys().filter(|it| is_subcommand(it, name));
        for (option_name, option) in &command.options {
            let has_same = |it: &String| commands[it].options.get(option_name) == Some(option);
            if subcommands().next().is_none() || !subcommands().all(has_same) {
                continue;
            }
            for subcommand in subcommands() {
                let subcommand = written.get_mut(subcommand).expect("a known command");
                subcommand.options.remove(option_name);
            }
            let options = &mut written.get_mut(name).expect("a known command").options;
            // It is already removed here if it is global above.
            if let Some(option) = options.get_mut(option_name) {
                option.global = true;
            }
        }
    }
    shown(&serde_json::to_value(written).unwrap(), 0) + "\n"
}

/// Reads `arguments.json`.
pub(super) fn read(text: &str) -> Commands {
    let mut commands: Commands = serde_json::from_str(text).unwrap();
    // A command is sorted before its subcommands.
    let names: Vec<String> = commands.keys().cloned().collect();
    for name in &names {
        let options = commands[name].options.clone();
        for (option_name, option) in options.iter().filter(|(_, option)| option.global) {
            for subcommand in names.iter().filter(|it| is_subcommand(it, name)) {
                let subcommand = commands.get_mut(subcommand).expect("a known command");
                subcommand
                    .options
                    .insert(option_name.clone(), option.clone());
            }
        }
    }
    let all = commands
        .values_mut()
        .flat_map(|command| command.options.values_mut());
    all.for_each(|option| option.global = false);
    commands
}

/// What the newer program does not take as the older one did.
pub(super) fn differences(old: &Commands, new: &Commands) -> Vec<Difference> {
    let mut all = Vec::new();
    for (name, command) in old {
        let place = format!("pspd {name}").trim_end().to_owned();
        let Some(found) = new.get(name) else {
            all.push(Difference::new(place, "is gone"));
            continue;
        };
        for (index, argument) in command.arguments.iter().enumerate() {
            let place = format!("{place}, argument {}", index + 1);
            all.extend(argument_differences(
                &place,
                argument,
                found.arguments.get(index),
            ));
        }
        for (option_name, option) in &command.options {
            let place = format!("{place} {option_name}");
            all.extend(argument_differences(
                &place,
                option,
                found.options.get(option_name),
            ));
        }
        let more = found.arguments.iter().skip(command.arguments.len());
        if more.into_iter().any(|argument| argument.required) {
            all.push(Difference::new(&place, "requires more arguments"));
        }
        let more = found
            .options
            .iter()
            .filter(|(name, _)| !command.options.contains_key(*name));
        for (option_name, _) in more.filter(|(_, option)| option.required) {
            all.push(Difference::new(
                format!("{place} {option_name}"),
                "is required now",
            ));
        }
    }
    all
}

fn argument_differences(place: &str, old: &Argument, new: Option<&Argument>) -> Vec<Difference> {
    let Some(new) = new else {
        return vec![Difference::new(place, "is gone")];
    };
    let mut changes = Vec::new();
    for (what, was, is) in [
        ("short form", &old.short, &new.short),
        ("default", &old.default, &new.default),
        ("variable", &old.env, &new.env),
    ] {
        if let Some(was) = was.as_ref().filter(|_| was != is) {
            let is = is.as_deref().unwrap_or("nothing");
            changes.push(format!("{what} is {is}, was {was}"));
        }
    }
    if new.takes < old.takes || old.takes == Takes::NoValue && new.takes != old.takes {
        changes.push(format!("takes {:?}, took {:?}", new.takes, old.takes));
    }
    if new.required && !old.required {
        changes.push("is required now".to_owned());
    }
    if old.possible_values.is_empty() && !new.possible_values.is_empty() {
        changes.push(format!("takes only {} now", new.possible_values.join(", ")));
    }
    let is_gone =
        |value: &&String| !new.possible_values.is_empty() && !new.possible_values.contains(value);
    let gone = old.possible_values.iter().filter(is_gone);
    changes.extend(gone.map(|value| format!("does not take `{value}` any more")));
    changes
        .into_iter()
        .map(|change| Difference::new(place, change))
        .collect()
}

mod tests;
