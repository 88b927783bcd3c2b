//! The forms in which tools keep a login, and their conversion from and to documents.
//!
//! | file | content |
//! |---|---|
//! | `sniff` | recognizes the body of a PSP client without parsing it |
//! | `import`, `imported` | finds the form of a body, and converts it to the body of a document |
//! | `kind` | tells the JSON objects of other tools from a PSP document |
//! | `list` | collects a body's cookies, and refuses it if none can be used |
//! | `jar`, `steel`, `har` | tough-cookie and Crawlee; the storage of Steel; the cookies at the end of a HAR |
//! | `header`, `table` | `Cookie` and `Set-Cookie`; the table of developer tools |
//! | `stores` | the values that only Chrome, Firefox, tough-cookie, curl, wget or Python write |
//! | `unicode`, `netscape` | UTF-16; the lines of `cookies.txt` |
//! | `cookie`, `expiry` | a cookie and its expiry, in the spellings of all tools |
//! | `browser`, `address` | what a browser demands of a cookie; the parts of a URL |
//! | `export`, `selenium` | converts a document to the form of a tool; host-only cookies for WebDriver |
//! | `warnings`, `omissions` | what a conversion removed or changed; what a loaded login lacks |
//!
//! A document keeps a cookie's meaning as it was sent. The export changes or leaves out what a browser would refuse,
//! because one such cookie makes Chromium refuse all. Both directions report this in warnings, which never show a
//! value.

mod address;
mod browser;
mod cookie;
mod expiry;
mod export;
mod har;
mod header;
mod import;
mod imported;
mod jar;
mod kind;
mod list;
mod netscape;
mod omissions;
mod selenium;
mod sniff;
mod steel;
mod stores;
mod table;
mod unicode;
mod warnings;

pub use address::Address;
pub(crate) use address::{MAX_HOST, canonical_host, canonical_path};
pub(crate) use cookie::Cookie;
pub use export::{
    Exported, Output, cookie_header, export, export_usual_state, has_doubtful_cookies,
    is_whole_in_its_state, selenium_cookies, stored_cookie_warnings,
};
pub use import::{Form, check_login, import, import_for, import_usual_state};
pub use imported::{Imported, Storage};
pub use omissions::{CookiesEnd, has_only_expired_cookies};
pub use sniff::is_plain_psp;

use super::error::DocumentError;

/// The error for a body that is in no form, or not in the one that the client named.
fn refused(what: impl Into<String>) -> DocumentError {
    DocumentError::NotASession { what: what.into() }
}
