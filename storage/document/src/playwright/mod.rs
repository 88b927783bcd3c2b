//! Conversion between documents and Playwright's storage state.
//!
//! | file | content |
//! |---|---|
//! | `import` | converts a storage state to the body of a document |
//! | `export` | converts a document to a storage state |
//! | `cookies`, `storage`, `databases` | conversion of a cookie, of localStorage, of an IndexedDB database |
//! | `usual`, `usual_cookies` | the same in one pass, for states as Playwright writes them |
//! | `encoded` | converts values in Playwright's encoding to plain JSON |
//! | `recode` | converts values between the encodings before and from Playwright 1.66 |
//! | `identity` | finds the notes and databases of a cookie or an origin |
//! | `notes` | the document's field `playwright`, for data without a place in the protocol |
//!
//! A state that is imported and exported again is equal as JSON, including the order of keys. Only an expiry of a
//! cookie that Playwright would not write is changed to one that it would: -1, or seconds in `expires`. Meanwhile,
//! clients of the protocol see cookies, localStorage and databases in the protocol's form and can change them. Their
//! changes are exported. Data that they cannot see stays with its cookie, origin or record.
//!
//! - **Cookies** have the fields of the protocol. Others (`_crHasCrossSiteAncestor`) are in notes, by the cookie's
//!   name, domain, path and partition key. Notes have no cookie's value, so a removed cookie is gone.
//! - **Origins**: `localStorage` entries `{name, value}` become `{key, value}`. `opfs` and all other members of an
//!   origin are in notes, by origin.
//! - **Databases** become the document's `indexedDB`. A record that Playwright encodes gets its plain form in `value`
//!   (`key`). The encoded form in `valueEncoded` (`keyEncoded`) is exported as long as `value` is unchanged. If the
//!   protocol's form would lose data of a database, the database has the original in its own `playwright`.
//! - **Credentials** and other members of the state are in notes, as sent.
//!
//! A document from another client becomes a state that Playwright accepts: required fields are added, and what
//! Playwright would refuse (a cookie without domain, an origin without a name) is left out.

mod cookies;
mod databases;
mod encoded;
mod export;
mod identity;
mod import;
mod notes;
mod recode;
mod storage;
pub(crate) mod usual;
pub(crate) mod usual_cookies;

use bytes::Bytes;

use super::change::{PreparedDocument, create_from, remove_and_replace};
use super::error::DocumentError;
use super::field::Field;
use super::parse::{BodyOrigin, Parsed};
use super::sections::Sections;

pub use export::to_playwright;
pub(super) use export::{Extent, for_each_cookie, state_with};
pub use import::from_playwright;
pub(super) use import::is_of_state;
use import::{EmptyField, converted};
pub(super) use notes::{Members, field};
pub use recode::Encoding;
pub(super) use recode::comparable;
pub(super) use storage::push_members;

/// Creates a document from a storage state.
///
/// # Errors
/// As [`create`](super::create). The paths in errors are those of the state.
pub fn create_playwright(body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    create_from(Parsed::read(
        &converted(body, EmptyField::Omitted)?.into(),
        BodyOrigin::Made,
    )?)
}

/// Replaces the storage state in a document. Fields that a state does not have, such as name and tags, stay.
///
/// # Errors
/// As [`put`](super::put). The paths in errors are those of the state.
pub fn put_playwright(current: &Sections, body: &Bytes) -> Result<PreparedDocument, DocumentError> {
    let parsed = Parsed::read(
        &converted(body, EmptyField::Omitted)?.into(),
        BodyOrigin::Made,
    )?;
    remove_and_replace(
        current.clone(),
        &[Field::IndexedDb, Field::Playwright],
        parsed,
    )
}
