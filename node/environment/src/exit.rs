//! The exit codes of the process, and [`Problem`], an error for people.
//!
//! A problem has one sentence that says what failed, its causes, and a hint what to do if there is one. None of them
//! contains a secret or a session's content.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

/// The exit codes of `pspd`. A number never changes its meaning between versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// A failure without a code of its own.
    Failed = 1,
    /// Wrong arguments. clap uses the same number.
    Usage = 2,
    /// Wrong configuration, secrets or data folder. Another start does not help.
    Config = 3,
    /// The cluster, or the needed part of it, cannot be reached or does not serve now.
    Unavailable = 4,
    /// It is unknown whether a write was applied.
    Unknown = 5,
    /// There is no such session or node.
    NotFound = 6,
    /// The request was refused because of its credentials, content or version.
    Refused = 7,
    /// A node's disk or log failed. Another start may help.
    Fatal = 70,
    /// A node's log is damaged, or the cluster refuses its disk. The node must be rebuilt under a new id. With
    /// `cluster.rebuild = "auto"`, the next start does that.
    Rebuild = 71,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// An error for people, with the exit code that it leads to.
#[derive(Debug)]
pub struct Problem {
    exit: Exit,
    text: String,
    hint: Option<String>,
    code: Option<Box<str>>,
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl Problem {
    /// `text` says in one sentence what failed, without the cause.
    pub fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self {
            exit,
            text: text.into(),
            hint: None,
            code: None,
            source: None,
        }
    }

    /// Adds the cause.
    #[must_use]
    pub fn because(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Adds a hint what to do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the `code` of the server's error.
    #[must_use]
    pub fn with_code(mut self, code: Option<&str>) -> Self {
        self.code = code.map(Box::from);
        self
    }

    /// Whether the server's error had this `code`.
    #[must_use]
    pub fn has_code(&self, code: &str) -> bool {
        self.code.as_deref() == Some(code)
    }

    /// Whether a server has answered with an error that has a `code`.
    #[must_use]
    pub const fn is_from_server(&self) -> bool {
        self.code.is_some()
    }

    /// The same problem with another exit code.
    #[must_use]
    pub fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    /// The exit code for this problem.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        self.exit
    }

    /// The hint what to do, if there is one.
    #[must_use]
    pub fn advice(&self) -> Option<&str> {
        self.hint.as_deref()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for Problem {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source
            .as_deref()
            .map(|source| source as &(dyn Error + 'static))
    }
}

/// Turns any error into a [`Problem`].
pub trait OrProblem<T> {
    /// The value, or a problem with this exit code and text and with the error as its cause.
    ///
    /// # Errors
    /// The result was an error.
    fn or_problem<S: Into<String>>(
        self,
        exit: Exit,
        text: impl FnOnce() -> S,
    ) -> Result<T, Problem>;
}

impl<T, E: Into<Box<dyn Error + Send + Sync>>> OrProblem<T> for Result<T, E> {
    fn or_problem<S: Into<String>>(
        self,
        exit: Exit,
        text: impl FnOnce() -> S,
    ) -> Result<T, Problem> {
        self.map_err(|error| Problem::new(exit, text()).because(error))
    }
}

/// An error and all its causes in one line. A cause whose text is already at the end is left out.
#[must_use]
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_has_every_cause_once() {
        let io = std::io::Error::other("no space left");
        let problem = Problem::new(Exit::Failed, "cannot write dev.json").because(io);
        assert_eq!(chain(&problem), "cannot write dev.json: no space left");
    }
}
