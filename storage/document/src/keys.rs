//! Finds the keys of an object that JavaScript would move or merge.
//!
//! JavaScript keeps an object's keys in their order, with two exceptions. Keys that look like array indexes (canonical
//! decimals up to 2^32 - 2) come first, in ascending order. A duplicate key keeps its first position and its last
//! value. The tokenizer must only know whether either happens, which is very rare.

use std::cmp::Ordering;

use super::scan::plain_prefix;
use super::text::{Text, code_points, read_escape};

/// The position and fingerprint of a key: eight bytes for each key of the open objects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPosition {
    /// Offset of the first byte after the opening quote.
    start: u32,
    fingerprint: u32,
}

/// Up to this many keys, duplicates are found by comparing all pairs; above, by sorting.
const FEW_KEYS: usize = 16;

impl KeyPosition {
    #[inline]
    pub(crate) fn new(start: usize, key: Text<'_>) -> Self {
        Self {
            start: u32::try_from(start).unwrap_or(u32::MAX),
            fingerprint: if key.is_escaped() {
                fingerprint(&key.content())
            } else {
                fingerprint(key.raw())
            },
        }
    }

    /// The offset of the first byte after the opening quote.
    pub(crate) const fn offset(self) -> usize {
        self.start as usize
    }

    /// The key at this position. `input` is the text in which it was found.
    pub(crate) fn text(self, input: &[u8]) -> Text<'_> {
        string_at(input, self.offset())
    }

    /// An order in which keys with the same content are equal. It reads two keys only as far as they agree, so one long
    /// key does not slow down the comparisons with many short ones.
    pub(crate) fn compare(self, input: &[u8], other: Self, other_input: &[u8]) -> Ordering {
        self.fingerprint.cmp(&other.fingerprint).then_with(|| {
            let one = input.get(self.offset()..).unwrap_or_default();
            let other = other_input.get(other.offset()..).unwrap_or_default();
            code_points(one).cmp(code_points(other))
        })
    }
}

/// Whether an object has duplicate keys. It changes the order of `marks`.
pub(crate) fn has_duplicate(input: &[u8], marks: &mut [KeyPosition]) -> bool {
    let same = |one: &KeyPosition, other: &KeyPosition| {
        one.fingerprint == other.fingerprint && one.compare(input, *other, input).is_eq()
    };
    if marks.len() <= FEW_KEYS {
        // Most objects have a bit of their own for each key, and then no pair is compared.
        let bits = marks.iter().fold(0_u128, |bits, mark| {
            bits | 1_u128.rotate_left(mark.fingerprint)
        });
        if bits.count_ones() as usize == marks.len() {
            return false;
        }
        let mut rest = &*marks;
        while let [first, others @ ..] = rest {
            if others.iter().any(|other| same(first, other)) {
                return true;
            }
            rest = others;
        }
        return false;
    }
    marks.sort_unstable_by(|one, other| one.compare(input, *other, input));
    marks.array_windows().any(|[one, next]| same(one, next))
}

/// The array index that JavaScript sees in a key, if any.
#[inline]
pub(crate) fn array_index(key: Text<'_>) -> Option<u32> {
    // Only a digit, or an escape that may be one, can begin an index.
    match key.raw() {
        [b'0'..=b'9' | b'\\', ..] => parse_index(key),
        _ => None,
    }
}

fn parse_index(key: Text<'_>) -> Option<u32> {
    let content = key.content();
    let canonical = match &*content {
        [b'0'] => true,
        [b'1'..=b'9', rest @ ..] => rest.len() <= 9 && rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if !canonical {
        return None;
    }
    let index = std::str::from_utf8(&content).ok()?.parse().ok()?;
    (index != u32::MAX).then_some(index)
}

/// The string whose content begins at `start`, in a text that a reader has accepted.
fn string_at(input: &[u8], start: usize) -> Text<'_> {
    let rest = input.get(start..).unwrap_or_default();
    let mut length: usize = 0;
    let mut escaped = false;
    while let Some(after) = rest.get(length..) {
        length = length.saturating_add(plain_prefix(after));
        match rest.get(length..).and_then(read_escape) {
            Some(escape) => {
                escaped = true;
                length = length.saturating_add(escape.length);
            }
            None => break,
        }
    }
    Text::new(rest.get(..length).unwrap_or_default(), escaped)
}

/// A hash of a key's length and of its first and last eight bytes.
#[inline]
fn fingerprint(raw: &[u8]) -> u32 {
    let word = if let (Some(first), Some(last)) = (raw.first_chunk(), raw.last_chunk()) {
        u64::from_le_bytes(*first) ^ u64::from_le_bytes(*last).rotate_left(29)
    } else if let (Some(first), Some(last)) = (raw.first_chunk(), raw.last_chunk()) {
        u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last))
    } else {
        raw.iter()
            .fold(0, |word, byte| (word << 8) | u64::from(*byte))
    };
    let mixed = (word ^ (raw.len() as u64)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    u32::try_from(mixed >> 32).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{KeyPosition, array_index, has_duplicate};
    use crate::text::Text;

    fn duplicate(keys: &[String]) -> bool {
        let mut input = Vec::new();
        let mut marks = Vec::new();
        for key in keys {
            input.push(b'"');
            let text = Text::new(key.as_bytes(), key.contains('\\'));
            marks.push(KeyPosition::new(input.len(), text));
            input.extend_from_slice(key.as_bytes());
            input.push(b'"');
        }
        has_duplicate(&input, &mut marks)
    }

    #[test]
    fn equal_keys_are_found_among_few_and_among_many() {
        for count in [1, 2, 15, 16, 17, 1000] {
            let mut keys: Vec<String> = (0..count)
                .map(|n| format!("a long common start {n}"))
                .collect();
            assert!(!duplicate(&keys), "{count}");
            keys.extend_from_within(count / 2..=count / 2);
            assert!(duplicate(&keys), "{count}");
        }
        assert!(duplicate(&["name".into(), r"n\u0061me".into()]));
        assert!(duplicate(&["é😀".into(), r"\u00e9\ud83d\ude00".into()]));
        assert!(!duplicate(&[r"\ud800".into(), r"\ud801".into()]));
        assert!(!duplicate(&["name".into(), r"n\u0062me".into()]));
    }

    #[test]
    fn an_index_is_a_canonical_decimal_below_the_largest_array() {
        for (key, index) in [
            ("0", Some(0)),
            ("10", Some(10)),
            ("4294967294", Some(4_294_967_294)),
            ("4294967295", None),
            ("9999999999", None),
            ("00", None),
            ("01", None),
            ("-1", None),
            ("1.0", None),
            ("", None),
            ("a", None),
            ("1a", None),
        ] {
            assert_eq!(
                array_index(Text::new(key.as_bytes(), false)),
                index,
                "{key}"
            );
        }
        assert_eq!(array_index(Text::new(br"\u0031", true)), Some(1));
    }
}
