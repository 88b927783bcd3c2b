//! What a program that has failed says of the cause on standard error.
//!
//! The program handles secrets, and any word of its output may be one. So only phrases of a fixed list are reported.

use std::io::Read as _;
use std::process::ChildStderr;

/// Bytes that are kept, and that are read at a time.
const KEPT_BYTES: usize = 64 * 1024;
/// How shells, key stores and their clients name a cause, in lower case.
const CAUSES: &str = "no such file|permission denied|access denied|accessdenied|not authorized|unauthorized|forbidden|not found|\
    notfound|does not exist|connection refused|connection reset|could not connect|no route to host|unreachable|no such host|\
    could not resolve|timed out|timeout|deadline exceeded|sealed|expired|invalid token|missing client token|credentials|\
    not logged in|certificate|decrypt|disabled|throttl|too many requests|rate limit|unavailable|internal server error|\
    no space left|read-only file system|syntax error|usage:";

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

    /// The end of a sentence about the failure. Empty if the program has written nothing.
    pub(crate) fn cause(&mut self) -> String {
        self.read();
        let text = String::from_utf8_lossy(&self.end).to_lowercase();
        let found: Vec<&str> = CAUSES
            .split('|')
            .filter(|cause| text.contains(cause))
            .collect();
        if !found.is_empty() {
            format!(
                ", and its error output has the words `{}`",
                found.join("`, `")
            )
        } else if text.trim().is_empty() {
            String::new()
        } else {
            "; run it by hand to see its error output, which may have secrets".to_owned()
        }
    }
}
