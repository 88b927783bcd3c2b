//! The clients of a run.
//!
//! | module | content |
//! |---|---|
//! | [`document`] | documents whose values name the write that made them, and planted secrets |
//! | [`client`] | a client that retries a request through any gateway under one `Idempotency-Key` |
//! | [`mix`] | many clients on many sessions, with all kinds of operations |
//! | [`writer`] | one writer for each session, without retries, for tests that count failures |
//!
//! All loads are open-loop: an operation is sent when it is due, even if earlier ones have no answer yet.

pub mod client;
pub mod document;
pub mod mix;
pub mod writer;

pub use client::{Client, ClientRequest, Names};
pub use document::Document;
pub use mix::{Mix, RunningLoad};
pub use writer::{Writer, create};

use model::id::Version;

/// The version in an entity tag such as `"1.7"`, `"1.7-zstd"` or `"1.7@ID"`.
#[must_use]
pub fn version(tag: &str) -> Option<Version> {
    let tag = tag.trim_matches('"');
    tag.split(['-', '@']).next()?.parse().ok()
}
