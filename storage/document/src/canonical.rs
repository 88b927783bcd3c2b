//! `JSON.stringify(JSON.parse(text))`, byte for byte as JavaScript prints it.
//!
//! The output is a stream: complete elements of the outermost array are passed on once they fill a part. An object is
//! rearranged after it was written, and only if it has array indexes or duplicate keys. It does not recurse.

use sha2::{Digest, Sha256};

use super::error::DocumentError;
use super::keys::{KeyPosition, array_index, has_duplicate};
use super::number;
use super::object::{Member, remove_duplicates, sort_by_position};
use super::token::Kind;
use super::tokenizer::Reader;

/// Least bytes of a part of the output, except the last. A hash is faster with large parts.
const PART_BYTES: usize = 4096;

/// The SHA-256 of the canonical form of an accepted JSON text. It is equal for texts with the same value in JavaScript.
///
/// # Errors
/// When the text is not JSON.
pub(crate) fn canonical_hash(json: &[u8]) -> Result<[u8; 32], DocumentError> {
    let mut hash = Sha256::new();
    stream(json, |part| hash.update(part))?;
    Ok(hash.finalize().into())
}

/// Passes the canonical form of an accepted JSON text to `sink`, in parts.
///
/// # Errors
/// When the text is not JSON.
pub(crate) fn stream(json: &[u8], mut sink: impl FnMut(&[u8])) -> Result<(), DocumentError> {
    let mut reader = Reader::for_checked_text(json, "");
    let mut writer = Writer {
        json,
        out: Vec::with_capacity(json.len().min(PART_BYTES)),
        open: Vec::new(),
        members: Vec::new(),
    };
    loop {
        match reader.kind()? {
            Kind::Object => {
                reader.enter_object()?;
                writer.enter(b'{');
            }
            Kind::Array => {
                reader.enter_array()?;
                writer.enter(b'[');
            }
            Kind::Text => reader.text()?.write_canonical(&mut writer.out),
            Kind::Number => number::write_canonical(reader.number()?, &mut writer.out),
            Kind::Boolean | Kind::Null => writer.out.extend_from_slice(reader.word()?),
        }
        loop {
            // An element of the outermost array is complete; an outermost object may still be rearranged.
            let is_full = writer.out.len() >= PART_BYTES;
            if reader.depth() == 0 || (is_full && reader.depth() == 1 && reader.in_array()) {
                sink(&writer.out);
                writer.out.clear();
            }
            if reader.depth() == 0 {
                reader.end()?;
                return Ok(());
            }
            if reader.in_array() {
                if reader.next_item()? {
                    writer.next_member();
                    break;
                }
                writer.leave_array();
            } else if let Some(key) = reader.next_key()? {
                writer.next_member();
                writer.note_key(reader.key_position());
                key.write_canonical(&mut writer.out);
                writer.out.push(b':');
                break;
            } else {
                writer.leave_object();
            }
        }
    }
}

struct Writer<'a> {
    json: &'a [u8],
    /// The canonical text that was not passed on yet.
    out: Vec<u8>,
    open: Vec<Open>,
    /// The keys of the open objects, with the position in `out` at which each member begins.
    members: Vec<(KeyPosition, u32)>,
}

/// An array or object that is being written.
struct Open {
    /// Whether it has a member or element.
    begun: bool,
    /// The position in `out` at which the first member begins.
    start: usize,
    /// The number of keys in `Writer::members` that belong to outer objects.
    members_before: usize,
}

impl Writer<'_> {
    fn enter(&mut self, bracket: u8) {
        self.out.push(bracket);
        let members_before = self.members.len();
        self.open.push(Open {
            begun: false,
            start: self.out.len(),
            members_before,
        });
    }

    /// Writes the comma before a member that is not the first.
    fn next_member(&mut self) {
        if let Some(open) = self.open.last_mut() {
            if open.begun {
                self.out.push(b',');
            }
            open.begun = true;
        }
    }

    fn note_key(&mut self, key: Option<KeyPosition>) {
        let start = u32::try_from(self.out.len())
            .expect("a document of at most 50 MiB is printed in less than 4 GiB");
        self.members.extend(key.map(|key| (key, start)));
    }

    fn leave_array(&mut self) {
        self.open.pop();
        self.out.push(b']');
    }

    fn leave_object(&mut self) {
        if let Some(open) = self.open.pop() {
            let members = self.members.get(open.members_before..).unwrap_or_default();
            if let Some(rearranged) = rearrange(self.json, &self.out, members) {
                self.out.truncate(open.start);
                self.out.extend_from_slice(&rearranged);
            }
            self.members.truncate(open.members_before);
        }
        self.out.push(b'}');
    }
}

/// The members of an object in JavaScript's order, without duplicate keys. `None` if nothing must change.
fn rearrange(json: &[u8], out: &[u8], members: &[(KeyPosition, u32)]) -> Option<Vec<u8>> {
    let indexes = members
        .iter()
        .any(|(key, _)| array_index(key.text(json)).is_some());
    let keys = || -> Vec<KeyPosition> { members.iter().map(|(key, _)| *key).collect() };
    if !indexes && !has_duplicate(json, &mut keys()) {
        return None;
    }
    let starts = members.iter().map(|(_, start)| *start as usize);
    // A comma is between two members.
    let ends = starts
        .clone()
        .skip(1)
        .map(|next| next.saturating_sub(1))
        .chain([out.len()]);
    // Here the range of a member includes its key.
    let mut ordered: Vec<Member> = members
        .iter()
        .zip(starts.zip(ends))
        .map(|((key, _), (start, end))| Member::new(*key, start..end))
        .collect();
    remove_duplicates(json, &mut ordered);
    sort_by_position(&mut ordered);
    // No index is `u32::MAX`, and this sort is stable.
    ordered.sort_by_cached_key(|member| array_index(member.key.text(json)).unwrap_or(u32::MAX));
    let length: usize = ordered.iter().map(|member| member.range().len()).sum();
    let mut rearranged = Vec::with_capacity(length.saturating_add(ordered.len()));
    for member in ordered {
        if !rearranged.is_empty() {
            rearranged.push(b',');
        }
        rearranged.extend_from_slice(member.value(out));
    }
    Some(rearranged)
}

#[cfg(test)]
mod tests {
    use super::stream;

    fn of(json: &str) -> String {
        let mut whole = Vec::new();
        stream(json.as_bytes(), |part| whole.extend_from_slice(part)).unwrap();
        String::from_utf8(whole).unwrap()
    }

    #[test]
    fn keys_have_the_order_of_javascript() {
        assert_eq!(
            of(r#"{"b":1,"2":2,"a":3,"1":4}"#),
            r#"{"1":4,"2":2,"b":1,"a":3}"#
        );
        assert_eq!(of(r#"{"b":1,"a":2,"b":[3]}"#), r#"{"b":[3],"a":2}"#);
        assert_eq!(
            of(r#"[{"b":1,"a":2,"b":[3]},{"x":{"1":{"9":0,"8":0},"0":1}}]"#),
            r#"[{"b":[3],"a":2},{"x":{"0":1,"1":{"8":0,"9":0}}}]"#
        );
        assert_eq!(
            of(r#"{"4294967295":1,"4294967294":2}"#),
            r#"{"4294967294":2,"4294967295":1}"#
        );
        assert_eq!(
            of(r#"{"a":1,"__proto__":2,"\u0061":3}"#),
            r#"{"a":3,"__proto__":2}"#
        );
        assert_eq!(of(r#"{"x":1,"\u0031":2}"#), r#"{"1":2,"x":1}"#);
    }

    #[test]
    fn a_list_of_several_parts_is_printed_whole() {
        let list = |item: &str| format!("[{}]", [item; 1000].join(","));
        assert_eq!(of(&list(r#"{"b":1.0,"2":2}"#)), list(r#"{"2":2,"b":1}"#));
    }

    #[test]
    fn whitespace_numbers_and_escapes_are_those_of_javascript() {
        assert_eq!(
            of(" { \"a\" : [ 1.0 , -0 , 1e400 , true , null ] } "),
            r#"{"a":[1,0,null,true,null]}"#
        );
        assert_eq!(of(r#"["\u0041","\/","\ud800"]"#), r#"["A","/","\ud800"]"#);
        for same in [
            "{}",
            "[]",
            "[[],{}]",
            "\"x\"",
            "1",
            "null",
            r#"{"a":{"b":{}}}"#,
        ] {
            assert_eq!(of(same), same);
        }
    }
}
