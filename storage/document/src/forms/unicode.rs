//! Converts a body to UTF-8 without a byte order mark. Windows tools and spreadsheets write UTF-16.

use bytes::Bytes;

use super::super::error::DocumentError;
use super::refused;

/// The byte order mark in UTF-8.
pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The body in UTF-8. Every form begins with ASCII, so UTF-16 is also recognized without a mark. Other bytes are
/// returned unchecked.
pub(super) fn to_utf8(body: &Bytes) -> Result<Bytes, DocumentError> {
    let mut text = match **body {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => {
            return Err(refused("the body is UTF-32; save it as UTF-8"));
        }
        [0xFF, 0xFE, ..] | [1..0x80, 0, ..] => from_utf16(body, u16::from_le_bytes)?,
        [0xFE, 0xFF, ..] | [0, 1..0x80, ..] => from_utf16(body, u16::from_be_bytes)?,
        _ => body.clone(),
    };
    while text.starts_with(BYTE_ORDER_MARK) {
        text = text.slice(BYTE_ORDER_MARK.len()..);
    }
    Ok(text)
}

fn from_utf16(body: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Bytes, DocumentError> {
    let (pairs, rest) = body.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if rest.is_empty() => Ok(text.into()),
        Ok(_) | Err(_) => Err(refused(
            "the body begins as UTF-16, but has half a character; save it as UTF-8",
        )),
    }
}
