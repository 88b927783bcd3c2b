//! The last calls of page tools and `fetch` in a login's browser.

use bincode::{Decode, Encode};
use primitives::time::UnixMillis;

/// Most bytes of a log: about 350 calls. Each save of the login rewrites them.
pub(super) const MAX_LOG_BYTES: usize = 32 * 1024;
/// The usual stored bytes of a call beside its texts.
const CALL_BYTES: usize = 32;

/// How a call has ended.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum CallOutcome {
    /// It was carried out, whatever the site has responded.
    Ok,
    /// Its input, its host or its result was not allowed.
    Refused,
    /// The page, the site or the browser has failed. It may have had its effect.
    Failed,
}

/// One call.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct PageCall {
    /// Random. It tells two equal calls from a repeated request to log one.
    pub id: u32,
    /// When it ended.
    pub at: UnixMillis,
    /// The id of the caller's API key. `None` for the key in the configuration.
    pub key: Option<[u8; 8]>,
    /// The key's name as in its record, so it may be sealed.
    pub key_name: String,
    /// The tool's name, or `fetch`.
    pub tool: String,
    /// Empty if the call concerned no web page.
    pub host: String,
    /// Masked, and without the query.
    pub path: String,
    /// That of the site's response.
    pub status: Option<u16>,
    /// How it ended.
    pub outcome: CallOutcome,
}

impl PageCall {
    fn size(&self) -> usize {
        let texts = [&self.key_name, &self.tool, &self.host, &self.path];
        let lengths = texts.into_iter().map(String::len);
        lengths.fold(CALL_BYTES, usize::saturating_add)
    }
}

/// The last calls.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct CallLog(Vec<PageCall>);

impl CallLog {
    /// The calls, the last one first.
    pub fn newest_first(&self) -> impl Iterator<Item = &PageCall> {
        self.0.iter().rev()
    }

    /// Makes room by removing the oldest calls. A key that fills half of the log loses its own, so that it cannot push out
    /// all calls of the others.
    pub(super) fn add(&mut self, call: &PageCall) {
        if self.0.contains(call) {
            return;
        }
        self.0.push(call.clone());
        let is_own = |other: &PageCall| other.key == call.key;
        while self.bytes_of(|_| true) > MAX_LOG_BYTES {
            let has_half = self.bytes_of(is_own) > MAX_LOG_BYTES / 2;
            let oldest_own = self.0.iter().position(is_own).filter(|_| has_half);
            self.0.remove(oldest_own.unwrap_or(0));
        }
    }

    fn bytes_of(&self, counts: impl Fn(&PageCall) -> bool) -> usize {
        let counted = self.0.iter().filter(|call| counts(call));
        counted.map(PageCall::size).sum()
    }
}
