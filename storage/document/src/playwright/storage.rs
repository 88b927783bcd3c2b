//! Converts the localStorage of an origin: entries are `{name, value}` in Playwright and `{key, value}` in the
//! protocol.

use super::super::error::DocumentError;
use super::super::members::{members, push_key, separate};
use super::super::object::Object;
use super::super::size_limit::check_export_size;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;

/// Appends Playwright's entries in the protocol's form. `name` and `key` are exchanged, so an entry with both gets them
/// back on export.
pub(super) fn import_storage(entries: &[u8], out: &mut Vec<u8>) -> Result<(), DocumentError> {
    let mut separator = b'[';
    let mut reader = Reader::for_checked_text(entries, "");
    reader.enter_array()?;
    while reader.next_item()? {
        out.push(std::mem::replace(&mut separator, b','));
        push_exchanged(&members(reader.capture()?.text)?, out);
    }
    close_list(out, separator);
    Ok(())
}

/// Appends the protocol's entries, in either of its forms, in Playwright's form. Entries without a name are left out.
pub(super) fn export_storage(storage: &[u8], out: &mut Vec<u8>) -> Result<(), DocumentError> {
    let mut separator = b'[';
    let mut reader = Reader::for_checked_text(storage, "");
    match reader.kind()? {
        Kind::Array => {
            reader.enter_array()?;
            while reader.next_item()? {
                let entry = members(reader.capture()?.text)?;
                let has = |name: &str| {
                    entry
                        .iter()
                        .any(|(key, value)| key.is(name) && value.starts_with(b"\""))
                };
                if !has("key") && !has("name") {
                    continue;
                }
                out.push(std::mem::replace(&mut separator, b','));
                if has("key") {
                    push_exchanged(&entry, out);
                } else {
                    push_members(&entry, out);
                }
                if !has("value") {
                    out.pop();
                    out.extend_from_slice(b",\"value\":\"\"}");
                }
                check_export_size(out.len())?;
            }
        }
        Kind::Object => {
            for (key, value) in Object::read(storage)?.iter() {
                out.push(std::mem::replace(&mut separator, b','));
                out.extend_from_slice(b"{\"name\":\"");
                out.extend_from_slice(key.raw());
                out.extend_from_slice(b"\",\"value\":");
                out.extend_from_slice(value);
                out.push(b'}');
                check_export_size(out.len())?;
            }
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {}
    }
    close_list(out, separator);
    Ok(())
}

/// Closes a list. `separator` is the character before the next element: still a bracket if there are no elements.
pub(super) fn close_list(out: &mut Vec<u8>, separator: u8) {
    if separator == b'[' {
        out.push(b'[');
    }
    out.push(b']');
}

/// Appends an object.
pub(crate) fn push_members(members: &[(Text<'_>, &[u8])], out: &mut Vec<u8>) {
    let length = |(key, value): &(Text<'_>, &[u8])| key.raw().len().saturating_add(value.len());
    // Quotes, a colon and a comma for each member, and the braces.
    let marks = members.len().saturating_mul(4).saturating_add(2);
    out.reserve(
        members
            .iter()
            .map(length)
            .fold(marks, usize::saturating_add),
    );
    out.push(b'{');
    for (key, value) in members {
        push_member(out, *key, value);
    }
    out.push(b'}');
}

/// Appends a member to an object that has its opening brace.
pub(super) fn push_member(out: &mut Vec<u8>, key: Text<'_>, value: &[u8]) {
    separate(out);
    push_key(out, key);
    out.extend_from_slice(value);
}

fn push_exchanged(entry: &[(Text<'_>, &[u8])], out: &mut Vec<u8>) {
    let exchanged: Vec<_> = entry
        .iter()
        .map(|(key, value)| {
            let key = if key.is("name") {
                Text::new(b"key", false)
            } else if key.is("key") {
                Text::new(b"name", false)
            } else {
                *key
            };
            (key, *value)
        })
        .collect();
    push_members(&exchanged, out);
}

#[cfg(test)]
mod tests {
    use super::{export_storage, import_storage};

    fn exported(storage: &str) -> String {
        let mut out = Vec::new();
        export_storage(storage.as_bytes(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn entries_round_trip_with_all_members() {
        for entries in [
            "[]",
            r#"[{"name":"a","value":"b"},{"value":"","name":""}]"#,
            r#"[{"name":"a","key":"x","value":"b","more":[1.0]}]"#,
        ] {
            let mut imported = Vec::new();
            import_storage(entries.as_bytes(), &mut imported).unwrap();
            assert_eq!(exported(std::str::from_utf8(&imported).unwrap()), entries);
        }
    }

    #[test]
    fn every_form_of_the_protocol_becomes_entries() {
        assert_eq!(
            exported(r#"{"a":"b","c":"d"}"#),
            r#"[{"name":"a","value":"b"},{"name":"c","value":"d"}]"#
        );
        assert_eq!(
            exported(
                r#"[{"key":"a","value":"b","size":1},{"name":"c","value":"d"},{"key":"e"},{"value":"f"}]"#
            ),
            r#"[{"name":"a","value":"b","size":1},{"name":"c","value":"d"},{"name":"e","value":""}]"#
        );
        assert_eq!(exported("null"), "[]");
    }
}
