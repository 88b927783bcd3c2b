//! Types of the tokenizer: types of values, raw values, and open containers.

use super::keys::KeyPosition;
use super::text::Text;

/// The type of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Object,
    Array,
    Text,
    Number,
    Boolean,
    Null,
}

/// Properties of the bytes that were read since these flags were last reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RawFlags {
    /// There is whitespace outside of strings.
    pub(crate) has_whitespace: bool,
    /// `JSON.stringify(JSON.parse(text))` differs from the text in more than whitespace.
    pub(crate) is_non_canonical: bool,
}

/// A value as sent, and its properties.
#[derive(Clone, Copy)]
pub(crate) struct Raw<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) flags: RawFlags,
}

/// The type of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Container {
    Array,
    Object,
}

/// An open container and the state of reading it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    pub(crate) container: Container,
    /// Whether the object has a key that is no array index.
    pub(crate) named: bool,
    /// One more than the highest array index among the keys.
    pub(crate) next_index: u64,
    /// The number of members so far.
    pub(crate) count: u32,
    /// The number of noted keys that belong to outer objects.
    pub(crate) keys_before: usize,
    /// The position of the current key.
    pub(crate) key: KeyPosition,
}

/// A position of a reader, to which it can return.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReaderPosition {
    pub(crate) at: usize,
    pub(crate) frames: usize,
    pub(crate) keys: usize,
    pub(crate) marks: RawFlags,
}

impl Frame {
    /// A container that was just entered. The open objects around it have `keys_before` keys.
    pub(crate) fn new(container: Container, keys_before: usize) -> Self {
        Self {
            container,
            named: false,
            next_index: 0,
            count: 0,
            keys_before,
            key: KeyPosition::new(0, Text::new(b"", false)),
        }
    }
}
