//! The result of an import.

use bytes::Bytes;

use crate::error::DocumentError;
use crate::field::Field;
use crate::sections::Sections;
use crate::size_limit::check_import_size;

/// A body for the store.
pub struct Imported {
    /// A PSP document. For other forms it has every part of a login, so a `PUT` leaves nothing of an earlier one.
    pub body: Bytes,
    /// What was changed or cannot be used.
    pub warnings: Vec<String>,
    /// For a body that replaces the whole login, the storage that it has. `None` for a PSP document.
    pub storage: Option<Storage>,
    /// Whether the body is empty or `[]`, and so a PSP document without fields.
    pub is_empty: bool,
}

impl Imported {
    /// A whole login that needs no warning.
    pub(super) fn of_login(body: Vec<u8>, storage: Storage) -> Result<Self, DocumentError> {
        check_import_size(body.len())?;
        Ok(Self {
            body: body.into(),
            warnings: Vec::new(),
            storage: Some(storage),
            is_empty: false,
        })
    }

    /// The warning for a body that [is empty](Self::is_empty), by whether its write has created the session.
    #[must_use]
    pub const fn empty_warning(has_created: bool) -> &'static str {
        if has_created {
            "the body is empty or `[]`, so the session was created with nothing in it"
        } else {
            "the body is empty or `[]`, so nothing was changed; to remove all cookies and storage, send `[]` with \
             `?format=playwright`"
        }
    }
}

/// Which kinds of storage a login has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the kinds are independent")]
pub struct Storage {
    /// Cookies.
    pub has_cookies: bool,
    /// Origins, with their localStorage.
    pub has_origins: bool,
    /// IndexedDB.
    pub has_databases: bool,
}

impl Storage {
    /// The storage of a stored document.
    #[must_use]
    pub fn of(sections: &Sections) -> Self {
        Self::with(|field| sections.text(field))
    }

    pub(super) fn with<'a>(text: impl Fn(Field) -> Option<&'a [u8]>) -> Self {
        let has = |field| text(field).is_some_and(|list| list != b"[]");
        Self {
            has_cookies: has(Field::Cookies),
            has_origins: has(Field::Origins),
            has_databases: has(Field::IndexedDb),
        }
    }
}
