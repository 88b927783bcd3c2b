//! Finds the end of a run of bytes quickly: sixteen bytes at a time, in safe code.
//!
//! These are the inner loops of everything that reads a document. They do not know JSON's grammar.

use wide::u8x16;

/// One bit for each quote, for each backslash, and for each control character.
#[inline]
fn special_bytes(block: [u8; 16]) -> [u32; 3] {
    let block = u8x16::from_array(block);
    let equal = |other: u8x16| block.simd_eq(other).to_bitmask();
    [
        equal(u8x16::splat(b'"')),
        equal(u8x16::splat(b'\\')),
        equal(block & u8x16::splat(0x1f)),
    ]
}

/// The number of bytes before the first quote, backslash or control character.
#[inline]
pub(crate) fn plain_prefix(input: &[u8]) -> usize {
    let (blocks, tail) = input.as_chunks();
    let mut done: usize = 0;
    for block in blocks {
        let [quotes, backslashes, controls] = special_bytes(*block);
        let special = quotes | backslashes | controls;
        if special != 0 {
            return done.wrapping_add(special.trailing_zeros() as usize);
        }
        done = done.wrapping_add(16);
    }
    let plain = tail
        .iter()
        .take_while(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20))
        .count();
    done.saturating_add(plain)
}

/// The length of a prefix of plain bytes and escaped quotes, as JSON within a string has them. It is the longest one,
/// unless that ends in the last sixteen bytes.
pub(crate) fn quoted_prefix(input: &[u8]) -> usize {
    let (mut done, mut carry) = (0_usize, 0);
    for block in input.as_chunks().0 {
        let [quotes, backslashes, controls] = special_bytes(*block);
        let escaped = backslashes << 1 | carry;
        let at = (controls | (quotes ^ escaped)).trailing_zeros();
        if at < 16 {
            return done
                .wrapping_add(at as usize)
                .wrapping_sub((escaped >> at & 1) as usize);
        }
        (done, carry) = (done.wrapping_add(16), escaped >> 16);
    }
    done.wrapping_sub(carry as usize)
}

/// The number of bytes of JSON whitespace at the start.
pub(crate) fn space_prefix(input: &[u8]) -> usize {
    input.iter().take_while(|byte| is_space(**byte)).count()
}

/// The number of ASCII digits at the start.
pub(crate) fn digit_prefix(input: &[u8]) -> usize {
    input
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .count()
}

/// Whether a byte is JSON whitespace.
pub(crate) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b'\r' | b'\t')
}

#[test]
#[expect(clippy::indexing_slicing, reason = "a panic fails the test")]
fn a_quoted_prefix_ends_where_a_reader_of_single_bytes_would_end_it() {
    let pieces = ["a", "\"", "\\", "\\\"", "\n", "é"];
    for (lead, choice) in (0..20).flat_map(|lead| (0..1296).map(move |choice| (lead, choice))) {
        let middle = [1, 6, 36, 216]
            .map(|unit| pieces[choice / unit % 6])
            .concat();
        let text = format!("{}{middle}a\"{}", "a".repeat(lead), " ".repeat(16));
        let mut rest = text.as_bytes();
        while let [b'\\', b'"', after @ ..] | [b'a' | 0x80.., after @ ..] = rest {
            rest = after;
        }
        assert_eq!(
            quoted_prefix(text.as_bytes()),
            text.len() - rest.len(),
            "{text}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{plain_prefix, space_prefix};

    #[test]
    fn special_bytes_are_found_at_every_position() {
        for place in 0..24 {
            for byte in 0..=u8::MAX {
                let mut text = [b'a'; 24];
                text.iter_mut()
                    .skip(place)
                    .take(1)
                    .for_each(|at| *at = byte);
                let special = byte < 0x20 || byte == b'"' || byte == b'\\';
                let expected = if special { place } else { 24 };
                assert_eq!(plain_prefix(&text), expected, "byte {byte:#x} at {place}");
            }
        }
    }

    #[test]
    fn the_first_of_two_special_bytes_is_found() {
        for first in 0..16 {
            for second in first..16 {
                for (one, other) in [(b'"', 0x1f), (0x00, b'"'), (b'\\', 0x80), (0x01, 0xff)] {
                    let mut text = [b' '; 16];
                    text.iter_mut()
                        .skip(second)
                        .take(1)
                        .for_each(|at| *at = other);
                    text.iter_mut().skip(first).take(1).for_each(|at| *at = one);
                    assert_eq!(plain_prefix(&text), first);
                }
            }
        }
    }

    #[test]
    fn whitespace_is_json_whitespace_and_nothing_else() {
        assert_eq!(space_prefix(b" \t\r\n\x0b"), 4);
        assert_eq!(space_prefix("\u{a0}".as_bytes()), 0);
    }
}
