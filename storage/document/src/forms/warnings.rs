//! Collects what a conversion removed or changed.
//!
//! Cookies with the same problem share one warning, which names the first of them. So the number of warnings is at most
//! the number of texts in this module's callers. A warning is ASCII, and never shows a value.

/// Most names in one warning.
const MAX_NAMES: usize = 5;
/// Most characters of a name.
const MAX_CHARS: usize = 40;

/// The warnings of one conversion, in the order of their first occurrence.
#[derive(Default)]
pub(super) struct Warnings {
    all: Vec<Warning>,
    /// While this is set, warnings show it in place of a name. It is for a cookie whose name may be a value.
    pub(super) place: Option<String>,
}

struct Warning {
    text: &'static str,
    names: Vec<String>,
    count: usize,
}

impl Warnings {
    /// Records that `text` applies to the cookie, field or database with this name.
    pub(super) fn add(&mut self, text: &'static str, name: &str) {
        let name = self.place.as_deref().unwrap_or(name);
        if !self.all.iter().any(|warning| warning.text == text) {
            let (names, count) = (Vec::new(), 0);
            self.all.push(Warning { text, names, count });
        }
        for warning in self.all.iter_mut().filter(|warning| warning.text == text) {
            if warning.names.len() < MAX_NAMES {
                let name = shown(name);
                if !warning.names.contains(&name) {
                    warning.names.push(name);
                }
            } else if !warning.names.contains(&shown(name)) {
                warning.count = warning.count.saturating_add(1);
            }
        }
    }

    /// The warnings as sentences.
    pub(super) fn finish(self) -> Vec<String> {
        let sentence = |Warning { text, names, count }| match count {
            0 => format!("{text}: {}", names.join(", ")),
            more => format!("{text}: {} and {more} more", names.join(", ")),
        };
        self.all.into_iter().map(sentence).collect()
    }
}

/// A name in backticks. It ends before `=` or `;`, because a value may follow them in a malformed name.
fn shown(name: &str) -> String {
    let visible = |char: char| if matches!(char, ' '..='~') { char } else { '?' };
    let chars = name.chars().take_while(|char| !matches!(char, '=' | ';'));
    let name: String = chars.take(MAX_CHARS).map(visible).collect();
    format!("`{name}`")
}
