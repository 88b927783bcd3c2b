//! `pspd session import` and `export`: many logins at once, a file for each.
//!
//! The npm package's program has the same file names and journals, so each goes on with the other's folders.

mod content;
mod cost;
mod export;
mod file_names;
mod import;
mod journal;
mod transfers;

pub(super) use content::{is_logged_out, is_other_json};
pub(super) use export::export;
pub(super) use import::import;
