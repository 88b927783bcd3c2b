//! Merges two objects: JSON merge patch (RFC 7396), and the shallow rule of `PUT`.
//!
//! It works on text and copies unchanged values as sent. Each text is read once, however deeply it is nested, so the
//! cost grows only with the length of the texts. Recursion is limited by the depth of documents.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::error::DocumentError;
use super::members::{push_key, without_duplicates};
use super::text::Text;
use super::token::Kind;
use super::tokenizer::Reader;

/// The rule for merging members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeRule {
    /// A value that is not null replaces the old one. Null changes nothing.
    Replace,
    /// RFC 7396: objects are merged, and null removes a member.
    Merge,
}

/// A value, with its members if it is an object that may be merged.
struct Value<'a> {
    text: &'a [u8],
    members: Members<'a>,
}

/// An object's members.
#[derive(Default)]
struct Members<'a> {
    all: Vec<(Text<'a>, Value<'a>)>,
    /// The positions of the members that are objects, by key. Only the changing object has them. They are computed
    /// once, because many texts may be read by them.
    objects: BTreeMap<Cow<'a, [u8]>, usize>,
}

/// Which nested objects' members are read, too.
#[derive(Clone, Copy)]
enum NestedObjects<'b, 'a> {
    None,
    All,
    /// Those that will be merged with these members.
    Like(&'b Members<'a>),
}

impl NestedObjects<'_, '_> {
    /// The setting for the value of `key`.
    fn of(self, key: Text<'_>) -> Self {
        let Self::Like(members) = self else {
            return self;
        };
        let at = members.objects.get(&*key.content());
        let value = at.and_then(|at| members.all.get(*at));
        value.map_or(Self::None, |(_, value)| Self::Like(&value.members))
    }
}

/// The members of an object's text. Empty for a value of another type.
fn read<'a>(object: &'a [u8], deeper: NestedObjects<'_, '_>) -> Result<Members<'a>, DocumentError> {
    let mut reader = Reader::for_checked_text(object, "");
    if object.is_empty() || reader.kind()? != Kind::Object {
        return Ok(Members::default());
    }
    read_members(&mut reader, deeper)
}

fn read_members<'a>(
    reader: &mut Reader<'a>,
    deeper: NestedObjects<'_, '_>,
) -> Result<Members<'a>, DocumentError> {
    let mut all = Vec::new();
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        let deeper = deeper.of(key);
        let goes_on = !matches!(deeper, NestedObjects::None) && reader.kind()? == Kind::Object;
        let (raw, members_of) = reader.capture_with(|reader| {
            if goes_on {
                return read_members(reader, deeper);
            }
            reader.skip()?;
            Ok(Members::default())
        })?;
        let value = Value {
            text: raw.text,
            members: members_of,
        };
        all.push((key, value));
    }
    // The reader has noted whether there can be duplicate keys.
    if reader.flags().is_non_canonical {
        all = without_duplicates(all);
    }
    let mut objects = BTreeMap::new();
    if matches!(deeper, NestedObjects::All) {
        let places = all.iter().enumerate();
        let places = places.filter(|(_, (_, value))| value.text.starts_with(b"{"));
        objects.extend(places.map(|(at, (key, _))| (key.content(), at)));
    }
    Ok(Members { all, objects })
}

/// The object `under` after the changes in `over`. It has no whitespace if both have none. Both are objects or empty.
///
/// # Errors
/// When a text is not JSON.
pub(crate) fn merge_objects(
    under: &[u8],
    over: &[u8],
    rule: MergeRule,
) -> Result<Vec<u8>, DocumentError> {
    let mut out = Vec::with_capacity(under.len().saturating_add(over.len()));
    let deeper = match rule {
        MergeRule::Replace => NestedObjects::None,
        MergeRule::Merge => NestedObjects::All,
    };
    let over = read(over, deeper)?;
    let deeper = match rule {
        MergeRule::Replace => NestedObjects::None,
        MergeRule::Merge => NestedObjects::Like(&over),
    };
    push_laid_over(&mut out, &read(under, deeper)?, &over, rule);
    Ok(out)
}

/// Appends the object `under` after the changes in `over`.
fn push_laid_over(out: &mut Vec<u8>, under: &Members<'_>, over: &Members<'_>, rule: MergeRule) {
    let mut changes = BTreeMap::new();
    for (key, value) in &over.all {
        changes.insert(key.content(), value);
    }
    let mut separator = b'{';
    let mut push = |out: &mut Vec<u8>, key| {
        out.push(std::mem::replace(&mut separator, b','));
        push_key(out, key);
    };
    for (key, old) in &under.all {
        match changes.remove(&key.content()) {
            Some(new) if new.text == b"null" && rule == MergeRule::Merge => {}
            Some(new) if new.text != b"null" => {
                push(out, *key);
                push_value(out, &old.members, new, rule);
            }
            Some(_) | None => {
                push(out, *key);
                out.extend_from_slice(old.text);
            }
        }
    }
    for (key, value) in &over.all {
        if value.text != b"null" && changes.contains_key(&key.content()) {
            push(out, *key);
            push_value(out, &Members::default(), value, rule);
        }
    }
    if separator == b'{' {
        out.push(b'{');
    }
    out.push(b'}');
}

fn push_value(out: &mut Vec<u8>, old: &Members<'_>, new: &Value<'_>, rule: MergeRule) {
    if rule == MergeRule::Merge && new.text.starts_with(b"{") {
        push_laid_over(out, old, &new.members, rule);
    } else {
        out.extend_from_slice(new.text);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::{MergeRule, merge_objects};

    #[expect(
        clippy::disallowed_methods,
        reason = "no runtime is here whose clock could be paused"
    )]
    fn now() -> Instant {
        Instant::now()
    }

    fn laid(under: &str, over: &str, rule: MergeRule) -> String {
        String::from_utf8(merge_objects(under.as_bytes(), over.as_bytes(), rule).unwrap()).unwrap()
    }

    #[test]
    fn the_examples_of_rfc_7396_come_out_as_it_says() {
        for (under, over, result) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, "{}"),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (
                r#"{"a":{"b":"c"}}"#,
                r#"{"a":{"b":"d","c":null}}"#,
                r#"{"a":{"b":"d"}}"#,
            ),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
            (r#"["c"]"#, r#"{"a":"b","b":null}"#, r#"{"a":"b"}"#),
            ("", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ] {
            assert_eq!(
                laid(under, over, MergeRule::Merge),
                result,
                "{under} and {over}"
            );
        }
    }

    #[test]
    fn null_changes_nothing_in_a_replacement() {
        assert_eq!(
            laid(
                r#"{"a":{"x":1},"b":2}"#,
                r#"{"b":null,"a":{"y":null},"c":3}"#,
                MergeRule::Replace
            ),
            r#"{"a":{"y":null},"b":2,"c":3}"#
        );
    }

    #[test]
    fn equal_keys_meet_however_they_are_written() {
        assert_eq!(
            laid(
                r#"{"\u0061":1,"b":2,"a":3}"#,
                r#"{"a":4}"#,
                MergeRule::Merge
            ),
            r#"{"\u0061":4,"b":2}"#
        );
        assert_eq!(
            laid(r#"{"\u0061":1,"a":3}"#, r#"{"b":4}"#, MergeRule::Merge),
            r#"{"\u0061":3,"b":4}"#
        );
    }

    /// Comparing every member of one object with every member of the other would take minutes.
    #[test]
    fn an_object_that_is_there_many_times_is_merged_at_once() {
        const MANY: usize = 100_000;
        let old = vec!["\"a\":{}"; MANY].join(",");
        let new: Vec<String> = (0..MANY).map(|at| format!("\"k{at}\":{{}}")).collect();
        let new = format!("{{\"a\":{{{}}}}}", new.join(","));
        let begun = now();
        assert_eq!(laid(&format!("{{{old}}}"), &new, MergeRule::Merge), new);
        assert!(begun.elapsed().as_secs() < 10, "{:?}", begun.elapsed());
    }

    #[test]
    fn a_deep_object_costs_no_more_than_a_flat_one_of_its_length() {
        const FIELDS: usize = 200_000;
        let fields: Vec<String> = (0..FIELDS).map(|at| format!("\"k{at}\":{at}")).collect();
        let flat = format!("{{{}}}", fields.join(","));
        let deep = format!("{}{flat}{}", "{\"a\":".repeat(120), "}".repeat(120));
        let took = |text: &str| {
            let begun = now();
            assert_eq!(laid(text, text, MergeRule::Merge), text);
            begun.elapsed()
        };
        let flat = (0..3).map(|_| took(&flat)).min().unwrap();
        let deep = (0..3).map(|_| took(&deep)).min().unwrap();
        assert!(deep < flat * 10, "{deep:?} and {flat:?}");
    }
}
