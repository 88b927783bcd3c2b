//! Output of commands: results go to standard output, everything else to standard error.
//!
//! If the reader closes the pipe, output ends without an error.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::sync::OnceLock;

use crate::exit::{Exit, Problem, chain};
use crate::progress;

/// Writes a result to standard output unchanged.
pub fn out(bytes: &[u8]) -> io::Result<()> {
    part(bytes).map(|_is_open| ())
}

/// Writes a part of a result that goes on. Returns `false` if the reader has closed the pipe.
pub fn part(bytes: &[u8]) -> io::Result<bool> {
    let written = progress::interrupt(|| {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush())
    });
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true),
    }
}

/// Writes a line to standard output.
pub fn line(text: &str) -> io::Result<()> {
    out(format!("{text}\n").as_bytes())
}

/// Where notes go instead of standard error.
static NOTE_SINK: OnceLock<fn(&str)> = OnceLock::new();

/// Sends all later notes to a node's log.
pub fn send_notes_to(log: fn(&str)) {
    NOTE_SINK.get_or_init(|| log);
}

/// Writes a note for people to standard error, or to a node's log.
pub fn note(text: &str) {
    NOTE_SINK.get().copied().unwrap_or(write_note)(text);
}

fn write_note(text: &str) {
    // If standard error is closed, the note is lost.
    drop(progress::interrupt(|| {
        writeln!(io::stderr().lock(), "pspd: {text}")
    }));
}

/// Asks a person at a terminal to type a name before its data is destroyed. Programs are not asked.
///
/// # Errors
/// The typed text is not the name.
pub fn confirm(what: &str, name: &str) -> Result<(), Problem> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    let question = format!("pspd: this destroys {what} for good. Type `{name}` to continue: ");
    drop(io::stderr().lock().write_all(question.as_bytes()));
    let mut typed = String::new();
    let read = io::stdin().lock().take(1024).read_line(&mut typed);
    if read.is_ok() && typed.trim() == name {
        return Ok(());
    }
    Err(Problem::new(
        Exit::Refused,
        "the typed name is different: nothing was destroyed",
    ))
}

/// Asks a person at a terminal a question of yes or no. `None` without a terminal.
pub fn ask(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return None;
    }
    progress::hide();
    drop(write!(io::stderr().lock(), "pspd: {question} [y/N] "));
    let mut typed = String::new();
    let read = io::stdin().lock().take(1024).read_line(&mut typed);
    Some(read.is_ok() && matches!(typed.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Prints why a command failed, and what to do about it.
pub fn error(problem: &Problem) {
    write_note(&format!("error: {}", chain(problem)));
    if let Some(hint) = problem.advice() {
        write_note(&format!("hint: {hint}"));
    }
}
