//! Merges two objects: JSON merge patch (RFC 7396), and the shallow rule of `PUT`.
//!
//! It works on text and copies unchanged values as sent. Each text is read once, however deeply it is nested, and each
//! member costs the same memory. Recursion is limited by the depth of documents.

use std::ops::Range;

use super::error::DocumentError;
use super::members::{push_key, separate};
use super::object::{Depth, Member, index_members, remove_duplicates, sort_by_position};
use super::tokenizer::Reader;

/// The rule for merging members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeRule {
    /// A value that is not null replaces the old one. Null changes nothing.
    Replace,
    /// RFC 7396: objects are merged, and null removes a member.
    Merge,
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
    let merge = Merge {
        under: Tree::read(under, rule)?,
        over: Tree::read(over, rule)?,
        rule,
    };
    let mut out = Vec::with_capacity(under.len().saturating_add(over.len()));
    merge.push_object(&mut out, 0..under.len(), 0..over.len());
    Ok(out)
}

/// A text with the members of all objects that may be merged.
struct Tree<'a> {
    text: &'a [u8],
    /// In the order of the text, so each member is followed by those of its value.
    all: Vec<Member>,
}

impl<'a> Tree<'a> {
    fn read(text: &'a [u8], rule: MergeRule) -> Result<Self, DocumentError> {
        let depth = match rule {
            MergeRule::Replace => Depth::Outermost,
            MergeRule::Merge => Depth::Nested,
        };
        let mut all = Vec::new();
        if !text.is_empty() {
            index_members(&mut Reader::for_checked_text(text, ""), depth, &mut all)?;
        }
        all.shrink_to_fit();
        Ok(Self { text, all })
    }

    /// The members of the value at these offsets, each key once, sorted by key. Empty if it is no object.
    fn members(&self, value: Range<usize>) -> Vec<Member> {
        let all = self.all.as_slice();
        let first_from = |offset: usize| all.partition_point(|member| member.key.offset() < offset);
        let next_sibling = |place: &usize| {
            let (member, next) = (all.get(*place)?, place.saturating_add(1));
            let end = member.range().end;
            let is_nested = all.get(next)?.key.offset() < end;
            Some(if is_nested { first_from(end) } else { next })
        };
        let found = std::iter::successors(Some(first_from(value.start)), next_sibling)
            .map_while(|place| all.get(place).filter(|it| it.key.offset() < value.end));
        let mut members = Vec::with_capacity(found.clone().count());
        members.extend(found.copied());
        remove_duplicates(self.text, &mut members);
        members
    }
}

struct Merge<'a> {
    under: Tree<'a>,
    over: Tree<'a>,
    rule: MergeRule,
}

impl Merge<'_> {
    /// Appends the value at the offsets `under` after the changes of the object at the offsets `over`.
    fn push_object(&self, out: &mut Vec<u8>, under: Range<usize>, over: Range<usize>) {
        let (old_text, new_text) = (self.under.text, self.over.text);
        let (mut members, mut changes) = (self.under.members(under), self.over.members(over));
        sort_by_position(&mut members);
        out.push(b'{');
        for old in members {
            let place =
                changes.binary_search_by(|new| new.key.compare(new_text, old.key, old_text));
            let new = place.ok().and_then(|place| changes.get_mut(place));
            // An empty value marks a change as done.
            let new = new.map(|new| {
                let done = Member::new(new.key, 0..0);
                std::mem::replace(new, done)
            });
            let is_null = new.is_some_and(|new| new.value(new_text) == b"null");
            if is_null && self.rule == MergeRule::Merge {
                continue;
            }
            separate(out);
            push_key(out, old.key.text(old_text));
            match new.filter(|_| !is_null) {
                Some(new) => self.push_value(out, old.range(), new),
                None => out.extend_from_slice(old.value(old_text)),
            }
        }
        changes.retain(|new| !matches!(new.value(new_text), b"" | b"null"));
        sort_by_position(&mut changes);
        for new in changes {
            separate(out);
            push_key(out, new.key.text(new_text));
            self.push_value(out, 0..0, new);
        }
        out.push(b'}');
    }

    fn push_value(&self, out: &mut Vec<u8>, under: Range<usize>, new: Member) {
        let value = new.value(self.over.text);
        if self.rule == MergeRule::Merge && value.starts_with(b"{") {
            self.push_object(out, under, new.range());
        } else {
            out.extend_from_slice(value);
        }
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
        kit::aim_at_most(
            "seconds to merge a repeated object",
            begun.elapsed().as_secs_f64(),
            10.0,
        );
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
        kit::aim_at_most(
            "merging a deep object, beside ten flat ones",
            deep,
            flat * 10,
        );
    }
}
