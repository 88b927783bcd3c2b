//! The end of what a program has written to standard error, as the cause of its failure.
//!
//! The program handles secrets. So the lines of a shell's trace are left out, and words that look like keys are masked.

use std::io::Read as _;
use std::process::ChildStderr;

/// Bytes that are kept, and that are read at a time.
const KEPT_BYTES: usize = 64 * 1024;
/// Most lines and characters of a cause.
const CAUSE_LINES: usize = 2;
const CAUSE_CHARACTERS: usize = 400;

/// See the module.
pub(crate) struct ErrorOutput {
    pipe: Option<ChildStderr>,
    end: Vec<u8>,
}

impl ErrorOutput {
    pub(crate) fn new(pipe: Option<ChildStderr>) -> Self {
        Self {
            pipe: pipe.filter(|pipe| rustix::io::ioctl_fionbio(pipe, true).is_ok()),
            end: Vec::new(),
        }
    }

    /// Empties the pipe, so that the program does not block. Never waits.
    pub(crate) fn read(&mut self) {
        if let Some(pipe) = &mut self.pipe {
            // An empty pipe is an error here.
            drop(pipe.take(KEPT_BYTES as u64).read_to_end(&mut self.end));
        }
        self.end.drain(..self.end.len().saturating_sub(KEPT_BYTES));
    }

    /// A colon and the last lines. Empty if there are none.
    pub(crate) fn cause(&mut self) -> String {
        self.read();
        let text = String::from_utf8_lossy(&self.end);
        let lines: Vec<&str> = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('+'))
            .collect();
        if lines.is_empty() {
            return String::new();
        }
        let last = lines[lines.len().saturating_sub(CAUSE_LINES)..].join(" ");
        let masked: String = last.split_inclusive(ends_word).map(mask).collect();
        format!(": {masked:.CAUSE_CHARACTERS$}")
    }
}

fn ends_word(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && !"+/_-".contains(letter)
}

fn mask(part: &str) -> String {
    let word = part.trim_end_matches(ends_word);
    let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
    if word.len() >= 32 || word.len() >= 6 && has_digit {
        part.replace(word, "***")
    } else {
        part.to_owned()
    }
}
