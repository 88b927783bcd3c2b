//! Numbers in LEB128, and the other elements of the table's bytes. Readers return `None` for damaged bytes.

use primitives::id::Version;

pub(super) fn push_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number & 0x7F) as u8 | 0x80);
        number >>= 7;
    }
    out.push((number & 0x7F) as u8);
}

pub(super) fn push_version(out: &mut Vec<u8>, version: Version) {
    push_number(out, version.epoch.into());
    push_number(out, version.revision);
}

pub(super) fn push_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    push_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes 0, or 1 and eight bytes.
pub(super) fn push_word(out: &mut Vec<u8>, word: Option<u64>) {
    let Some(word) = word else { return out.push(0) };
    let [a, b, c, d, e, f, g, h] = word.to_le_bytes();
    out.extend_from_slice(&[1, a, b, c, d, e, f, g, h]);
}

/// The bytes that are not yet read.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn byte(&mut self) -> Option<u8> {
        let [byte, rest @ ..] = self.0 else {
            return None;
        };
        self.0 = rest;
        Some(*byte)
    }

    pub(super) fn flag(&mut self) -> Option<bool> {
        let byte = self.byte()?;
        (byte <= 1).then_some(byte == 1)
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        let (mut number, mut shift) = (0, 0_u32);
        while shift < u64::BITS {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(number);
            }
            shift = shift.wrapping_add(7);
        }
        None
    }

    pub(super) fn count(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    pub(super) fn version(&mut self) -> Option<Version> {
        Some(Version::new(
            self.number()?.try_into().ok()?,
            self.number()?,
        ))
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(super) fn word(&mut self) -> Option<Option<u64>> {
        if !self.flag()? {
            return Some(None);
        }
        let &[a, b, c, d, e, f, g, h, ref rest @ ..] = self.0 else {
            return None;
        };
        self.0 = rest;
        Some(Some(u64::from_le_bytes([a, b, c, d, e, f, g, h])))
    }
}
