//! The limits of what a conversion writes.
//!
//! A conversion can write much more than it reads: it adds default fields, and may repeat one value in many elements.
//! So each loop that appends to an output checks the output after every element, and no list of converted elements is
//! kept beside it. `fuzz/properties/cost.rs` has the bound of memory that follows from this.

use primitives::limits::MAX_DOCUMENT_BYTES;

use super::error::DocumentError;

/// The largest stored document and the largest export, in bytes. Both have room for what a conversion adds to a body of
/// the largest size.
pub const MAX_CONVERTED_BYTES: usize = MAX_DOCUMENT_BYTES + 1024 * 1024;

/// The most fields of an object that is converted, such as a cookie. Tools write fewer than twenty.
const MAX_FIELDS: usize = 10_000;

/// Refuses to convert an object with more `fields` than [`MAX_FIELDS`].
pub(crate) const fn check_field_count(fields: usize) -> Result<(), DocumentError> {
    let limit = MAX_FIELDS;
    if fields > limit {
        Err(DocumentError::TooManyFields { limit })
    } else {
        Ok(())
    }
}

/// Refuses a body for the store, or a part of it, that has more `bytes` than the largest document.
pub(crate) const fn check_import_size(bytes: usize) -> Result<(), DocumentError> {
    let limit = MAX_DOCUMENT_BYTES;
    if bytes > limit {
        Err(DocumentError::TooLarge { limit })
    } else {
        Ok(())
    }
}

/// Refuses an export, or a part of it, that has more `bytes` than [`MAX_CONVERTED_BYTES`].
pub(crate) const fn check_export_size(bytes: usize) -> Result<(), DocumentError> {
    let limit = MAX_CONVERTED_BYTES;
    if bytes > limit {
        Err(DocumentError::ExportTooLarge { limit })
    } else {
        Ok(())
    }
}
