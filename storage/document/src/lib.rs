//! The PSP document: parsing a body, storing and changing the document, and serving it.
//!
//! | file | content |
//! |---|---|
//! | `scan`, `text`, `number`, `keys` | bytes, strings, numbers and keys by the rules of JSON and JavaScript |
//! | `tokenizer`, `token` | a pull parser that checks everything in one pass and copies nothing |
//! | `canonical`, `checksum` | the text that `JSON.stringify` prints, and its SHA-256 |
//! | `field` | the fields of a document and their types |
//! | `parse`, `compact` | a body, cut into its fields |
//! | `sections` | the stored sections of a document, and their bytes |
//! | `object`, `members` | the members of an object: of any size, and of one that is converted |
//! | `change`, `merge` | `POST`, `PUT` and `PATCH`; merging objects |
//! | `save`, `sites` | a write that replaces, renews or mixes a login, and the sites that it loses |
//! | [`site`] | the site of each entry, the digests of sites, and their exchange between documents |
//! | `clean`, `stats`, `summary`, `summary_codec` | removal of expired cookies, statistics, entries of lists |
//! | `serve`, `v1` | the document in an answer; API version 1 |
//! | [`forms`] | detection and conversion of the forms in which tools keep a login |
//! | [`playwright`] | conversion from and to Playwright's storage state |
//! | [`sharing`] | generations, merges by site, refreshes and health |
//! | `size_limit` | the limits of what a conversion writes |
//! | `error`, `body_errors`, `path` | errors, which name the place and never show a value |
//!
//! A body goes through `parse` once. Its sections keep the bytes as sent (numbers, escapes, order, unknown fields). So
//! clients get back what others stored, and the checksum is the one that JavaScript computes from the answer.

#![warn(
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm
)]

mod body_errors;
mod canonical;
mod change;
mod checksum;
mod clean;
mod compact;
mod error;
mod field;
pub mod forms;
mod keys;
mod members;
mod merge;
mod number;
mod object;
mod parse;
mod path;
pub mod playwright;
mod save;
mod scan;
mod sections;
mod serve;
pub mod sharing;
pub mod site;
mod sites;
mod size_limit;
mod stats;
mod summary;
mod summary_codec;
mod text;
mod token;
mod tokenizer;
mod v1;

pub use change::{PreparedDocument, create, patch, put};
pub use checksum::Checksum;
pub use clean::{CleanReport, clean};
pub use error::DocumentError;
pub use save::{LoginRule, Save, Saved, patch_login, with_whole_login};
pub use sections::Sections;
pub use serve::{Served, serve, serve_v1};
pub use sites::lost_sites_warning;
pub use size_limit::MAX_CONVERTED_BYTES;
pub use stats::stats;
pub use summary::{ListEntry, Summary, fold_case, write_list_entry};
pub use v1::create_v1;
