//! The sources of a configuration: a file, then variables, then arguments. The later one wins.
//!
//! `PSPD_LISTEN__HTTP=...` and `--set listen.http=...` both set the key `http` in `[listen]`. A value is read as TOML
//! if possible, else as plain text, so it seldom needs quotes.

use std::path::PathBuf;

use toml::{Table, Value};

use crate::exit::{Exit, OrProblem as _, Problem};

/// Prefix of every variable that sets a configuration key.
const PREFIX: &str = "PSPD_";

/// The sources of a configuration.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// Path of the TOML file.
    pub file: PathBuf,
    /// Variables of the environment. Those without the prefix `PSPD_` are ignored.
    pub variables: Vec<(String, String)>,
    /// Arguments, as `key=value`.
    pub settings: Vec<String>,
}

impl Source {
    /// The file, the environment of this process, and the arguments in `settings`.
    #[must_use]
    pub fn of_process(file: PathBuf, settings: Vec<String>) -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name.starts_with(PREFIX))
            .collect();
        Self {
            file,
            variables,
            settings,
        }
    }

    /// Merges all sources into one table.
    ///
    /// # Errors
    /// The file cannot be read or is not TOML, or an argument is not `key=value`.
    pub fn table(&self) -> Result<Table, Problem> {
        let name = || self.file.display().to_string();
        let text = std::fs::read_to_string(&self.file).or_problem(Exit::Config, || {
            format!("cannot read configuration {}", name())
        })?;
        let mut table: Table = toml::from_str(&text).or_problem(Exit::Config, || {
            format!("configuration {} is not TOML", name())
        })?;
        for (variable, value) in &self.variables {
            let Some(key) = variable.strip_prefix(PREFIX) else {
                continue;
            };
            if is_set_by_kubernetes(key) {
                continue;
            }
            let path = key.to_ascii_lowercase();
            set(&mut table, path.split("__"), value).map_err(|at| not_a_section(variable, &at))?;
        }
        for setting in &self.settings {
            let (key, value) = setting.split_once('=').ok_or_else(|| {
                Problem::new(
                    Exit::Usage,
                    format!(
                        "`--set {setting}` is not KEY=VALUE, as in `--set listen.http=0.0.0.0:7300`"
                    ),
                )
            })?;
            set(&mut table, key.trim().split('.'), value).map_err(|at| not_a_section(key, &at))?;
        }
        Ok(table)
    }
}

/// Whether Kubernetes sets this variable. For a service named `pspd` it sets `PSPD_PORT=tcp://10.0.0.1:7300` and others
/// in every container.
fn is_set_by_kubernetes(key: &str) -> bool {
    let has_name = |name: &str| {
        let rest = key.strip_prefix(name);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
    };
    has_name("PORT") || has_name("SERVICE_HOST") || has_name("SERVICE_PORT")
}

fn not_a_section(whole: &str, at: &str) -> Problem {
    Problem::new(
        Exit::Config,
        format!("`{whole}` cannot be set: `{at}` is not a section of the configuration"),
    )
}

/// Sets one key. The error is the part of its path that is not a table.
fn set<'a>(
    mut table: &mut Table,
    mut path: impl Iterator<Item = &'a str>,
    value: &str,
) -> Result<(), String> {
    let mut key = path.next().unwrap_or_default().to_owned();
    for next in path {
        table = table
            .entry(key.clone())
            .or_insert_with(|| Value::Table(Table::new()))
            .as_table_mut()
            .ok_or(key)?;
        key = String::from(next);
    }
    table.insert(key, value_of(value));
    Ok(())
}

fn value_of(text: &str) -> Value {
    toml::from_str::<Table>(&format!("value = {text}"))
        .ok()
        .filter(|table| table.len() == 1)
        .and_then(|mut table| table.remove("value"))
        .unwrap_or_else(|| Value::String(text.to_owned()))
}
