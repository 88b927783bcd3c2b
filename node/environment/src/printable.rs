//! Makes a text from outside the process safe to show on a terminal.

/// Replaces control characters, so that a text from a client or a server cannot control the terminal.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}
