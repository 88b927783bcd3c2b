//! The forms in which tools keep a login, and their conversion from and to documents.
//!
//! | file | content |
//! |---|---|
//! | `sniff` | recognizes the body of a PSP client without parsing it |
//! | `import` | finds the form of a body, and converts it to the body of a document |
//! | `kind` | tells the answer of a write and a storage state from a PSP document |
//! | `unicode`, `netscape` | UTF-16; the lines of `cookies.txt` |
//! | `cookie`, `expiry` | a cookie and its expiry, in the spellings of all tools |
//! | `browser`, `address` | what a browser demands of a cookie; the parts of a URL |
//! | `export` | converts a document to the form of a tool |
//! | `warnings` | what a conversion removed or changed |
//!
//! A document keeps a cookie's meaning as it was sent. The export changes or leaves out what a browser would refuse,
//! because one such cookie makes Chromium refuse all. Both directions report this in warnings, which never show a
//! value.

mod address;
mod browser;
mod cookie;
mod expiry;
mod export;
mod import;
mod kind;
mod netscape;
mod sniff;
mod unicode;
mod warnings;

pub use address::Address;
pub use export::{
    Exported, Output, cookie_header, export, has_doubtful_cookies, stored_cookie_warnings,
};
pub use import::{Form, Imported, Storage, import};
pub use sniff::is_plain_psp;

use super::error::DocumentError;

/// The error for a body that is in no form, or not in the one that the client named.
fn refused(what: impl Into<String>) -> DocumentError {
    DocumentError::NotASession { what: what.into() }
}
