//! Errors in documents.
//!
//! Every error names the place and what is wrong there, and never shows a value of the document. Paths have only field
//! names of the protocol and positions.

/// Why a document, or a change of one, was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// The bytes are not JSON.
    #[error("malformed JSON at line {line}, column {column} (byte {offset}){}: {what}", inside(.path))]
    Malformed {
        /// The offset of the error in bytes.
        offset: usize,
        /// The line of the error, from 1.
        line: usize,
        /// The column of the error in characters, from 1.
        column: usize,
        /// The innermost field that has the error; empty at the top level.
        path: String,
        /// What was expected or found, without quoting the document.
        what: &'static str,
    },
    /// The body is JSON but no session.
    #[error("{what}")]
    NotASession {
        /// What the body seems to be, and what is accepted.
        what: String,
    },
    /// The bytes are not UTF-8.
    #[error("the body is not UTF-8: the first wrong byte is at offset {offset}")]
    InvalidUtf8 {
        /// The offset of the first wrong byte.
        offset: usize,
    },
    /// Arrays and objects are nested too deeply.
    #[error("JSON nested deeper than {limit} levels at byte {offset}{}", inside(.path))]
    TooDeep {
        /// The offset of the error in bytes.
        offset: usize,
        /// The outer fields that have the error.
        path: String,
        /// The deepest accepted nesting.
        limit: usize,
    },
    /// A known field has a value of another type.
    #[error("wrong type: {} must be {expected}", named(.path))]
    WrongType {
        /// The field, as in `cookies[3].expires`; empty for the whole body.
        path: String,
        /// The accepted type, as in "a number".
        expected: &'static str,
    },
    /// A field for a point in time has no valid one.
    #[error("{} is not a date; use ISO 8601, as in 2030-01-31T12:00:00.000Z", named(.path))]
    InvalidDate {
        /// The field.
        path: String,
    },
    /// The body, or the document that a change would make, is too large.
    #[error("the document would be larger than {limit} bytes")]
    TooLarge {
        /// The largest accepted size in bytes.
        limit: usize,
    },
    /// The session would be too large in the form that the client has asked for.
    #[error(
        "in this form the session would be larger than {limit} bytes; read it from /api/v2 without `format`"
    )]
    ExportTooLarge {
        /// The size of the largest export in bytes.
        limit: usize,
    },
    /// An object has too many fields to be converted from or to the form of a tool.
    #[error(
        "a cookie, an origin or another object has more than {limit} fields; such a login can be saved and read only \
         with `format=psp`"
    )]
    TooManyFields {
        /// The most fields of an object.
        limit: usize,
    },
    /// Stored bytes do not decode: they are damaged or have a newer format. A client's request never causes it.
    #[error("stored document cannot be read: {what}")]
    Stored {
        /// What is wrong.
        what: &'static str,
    },
}

impl DocumentError {
    /// The error for bytes that are not JSON from `offset` on.
    pub(crate) fn malformed(input: &[u8], offset: usize, path: String, what: &'static str) -> Self {
        let before = input.get(..offset).unwrap_or_default();
        let mut lines = before.split(|byte| *byte == b'\n');
        let characters = |line: &[u8]| line.iter().filter(|byte| (**byte & 0xC0) != 0x80).count();
        Self::Malformed {
            offset,
            line: lines.clone().count(),
            column: lines.next_back().map_or(0, characters).saturating_add(1),
            path,
            what,
        }
    }

    /// Whether the client's request is wrong. Otherwise stored data is damaged.
    #[must_use]
    pub const fn is_client_error(&self) -> bool {
        !matches!(self, Self::Stored { .. })
    }

    /// Whether a limit of size refuses the document or its conversion.
    #[must_use]
    pub const fn is_too_large(&self) -> bool {
        matches!(
            self,
            Self::TooLarge { .. } | Self::ExportTooLarge { .. } | Self::TooManyFields { .. }
        )
    }

    /// The wrong field, as in `cookies[3].expires`, if the error is in a field.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Malformed { path, .. }
            | Self::TooDeep { path, .. }
            | Self::WrongType { path, .. }
            | Self::InvalidDate { path } => (!path.is_empty()).then_some(path),
            Self::NotASession { .. }
            | Self::InvalidUtf8 { .. }
            | Self::TooLarge { .. }
            | Self::ExportTooLarge { .. }
            | Self::TooManyFields { .. }
            | Self::Stored { .. } => None,
        }
    }
}

fn named(path: &str) -> String {
    if path.is_empty() {
        "the body".to_owned()
    } else {
        format!("`{path}`")
    }
}

fn inside(path: &str) -> String {
    if path.is_empty() {
        String::new()
    } else {
        format!(", in `{path}`")
    }
}

#[cfg(test)]
mod tests {
    use super::DocumentError;

    #[test]
    fn an_error_reads_as_a_sentence() {
        let wrong = DocumentError::WrongType {
            path: "cookies[3].expires".into(),
            expected: "a number",
        };
        assert_eq!(
            wrong.to_string(),
            "wrong type: `cookies[3].expires` must be a number"
        );
        let whole = DocumentError::WrongType {
            path: String::new(),
            expected: "an object",
        };
        assert_eq!(whole.to_string(), "wrong type: the body must be an object");
        let malformed = DocumentError::Malformed {
            offset: 7,
            line: 1,
            column: 8,
            path: "cookies".into(),
            what: "a value was expected",
        };
        assert_eq!(
            malformed.to_string(),
            "malformed JSON at line 1, column 8 (byte 7), in `cookies`: a value was expected"
        );
    }
}
