//! What a session stores, by name; and one of its values.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::history::ChangedEntry;

/// A session with the names of its cookies, storage keys and databases. It has no value.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Entries {
    /// The session's id.
    pub id: String,
    /// The name by which it is addressed.
    #[schema(required)]
    pub name: Option<String>,
    /// The `name` in its document.
    pub label: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Its version, as in `1.7`.
    pub version: String,
    /// When it was created.
    #[schema(format = DateTime)]
    pub created: String,
    /// When it was written last.
    #[schema(format = DateTime)]
    pub updated: String,
    /// When it expires.
    #[schema(required, format = DateTime)]
    pub expires: Option<String>,
    /// The size of its document before compression.
    pub bytes: usize,
    /// Whether the client has encrypted the login, so that the server knows no entry.
    pub encrypted: bool,
    /// Whether it has more entries than the 5,000 that are shown.
    pub truncated: bool,
    /// The entries, sorted.
    pub entries: Vec<SiteEntry>,
}

/// An entry with its site.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct SiteEntry {
    /// The registrable domain.
    pub site: String,
    /// The entry.
    #[serde(flatten)]
    pub entry: ChangedEntry,
}

/// The value of a cookie or storage key.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RevealedValue {
    /// Its first 64 KiB.
    pub value: String,
    /// Whether it is longer.
    pub truncated: bool,
}
