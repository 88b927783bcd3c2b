//! The line that shows what a command is doing, once it has taken a second.
//!
//! It is drawn only if standard error is a terminal, and is erased before other output and at the end. A thread of its
//! own draws it, so it also moves while the command blocks.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::printable::printable;

/// How long a command runs before the line appears.
const DELAY: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
/// Moves to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

/// The state of the line. A process has one standard error, so there is one.
static LINE: Mutex<Line> = Mutex::new(Line {
    text: String::new(),
    is_drawn: false,
});

struct Line {
    /// What the command is doing. Nothing is drawn while it is empty.
    text: String,
    is_drawn: bool,
}

impl Line {
    fn draw(&mut self, elapsed: Duration) {
        if self.text.is_empty() {
            return;
        }
        let (text, seconds) = (&self.text, elapsed.as_secs());
        // The terminal's wrapping is off meanwhile: a second line could not be erased.
        write(&format!("{ERASE}\x1b[?7lpspd: {seconds} s, {text}\x1b[?7h"));
        self.is_drawn = true;
    }

    fn erase(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            write(ERASE);
        }
    }
}

fn write(text: &str) {
    // If standard error is closed, nothing is shown.
    drop(io::stderr().lock().write_all(text.as_bytes()));
}

/// Shows the line until it is dropped.
#[derive(Debug)]
pub struct Progress(Option<(SyncSender<()>, JoinHandle<()>)>);

impl Progress {
    /// Starts the clock for the command with this name.
    pub fn start(name: &str) -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        if !io::stderr().is_terminal() || is_dumb {
            return Self(None);
        }
        say(&format!("working on `{name}`"));
        let (stop, stopped) = mpsc::sync_channel(0);
        let start = Instant::now();
        let thread = thread::Builder::new().spawn(move || {
            let mut wait = DELAY;
            while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                LINE.lock().draw(start.elapsed());
                wait = REDRAW_INTERVAL;
            }
        });
        Self(thread.ok().map(|thread| (stop, thread)))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
            LINE.lock().erase();
        }
    }
}

/// Says what the command is doing now.
pub fn say(text: &str) {
    LINE.lock().text = printable(text);
}

/// Hides the line until the next [`say`]: while a person types, or a command waits as it should.
pub fn hide() {
    let mut line = LINE.lock();
    line.text.clear();
    line.erase();
}

/// Erases the line, and keeps it away while other output is written.
pub fn interrupt<T>(output: impl FnOnce() -> T) -> T {
    let mut line = LINE.lock();
    line.erase();
    output()
}
