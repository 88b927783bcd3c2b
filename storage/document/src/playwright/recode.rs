//! Converts the values of IndexedDB between the two generations of Playwright's encoding.
//!
//! They differ only in containers. Up to 1.65, a container is `{"o": [{"k", "v"}], "id": 1}` and a reference names an
//! `id`. From 1.66 on, it is `["o", k, v]` and a reference counts the containers in the order in which they begin.
//! Arrays (`a`) and sets (`s`) have elements; objects (`o`) and maps (`m`) have pairs.

use std::collections::BTreeMap;

use super::super::error::DocumentError;
use super::super::members::{push_key, separate};
use super::super::number::number_length;
use super::super::object::narrow;
use super::super::size_limit::check_export_size;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::encoded::decode;

/// A generation of Playwright's encoding of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// Up to Playwright 1.65: containers are objects.
    Objects,
    /// From Playwright 1.66 on: containers are arrays.
    Arrays,
}

impl Encoding {
    /// The encoding of a version such as `1.66`, `1.60.0` or `1.66.0-beta-1`. `None` if the text is no version.
    #[must_use]
    pub fn of_version(version: &str) -> Option<Self> {
        let version = version.trim().trim_start_matches(['v', 'V']);
        let mut numbers = version
            .split(['.', '-'])
            .map(|number| number.parse::<u32>().ok());
        let version = (numbers.next()??, numbers.next()??);
        Some(if version >= (1, 66) {
            Self::Arrays
        } else {
            Self::Objects
        })
    }
}

/// The keys from a database down to its records.
const TO_RECORDS: &[&str] = &["stores", "records"];

/// Appends a database in Playwright's form, with its encoded keys and values in `encoding`.
pub(super) fn recode_database(
    database: &[u8],
    encoding: Encoding,
    out: &mut Vec<u8>,
) -> Result<(), DocumentError> {
    copy(
        &mut Reader::for_checked_text(database, ""),
        TO_RECORDS,
        encoding,
        out,
    )
}

/// Copies the next value, and converts the records that `path` leads to.
fn copy(
    reader: &mut Reader<'_>,
    path: &[&str],
    encoding: Encoding,
    out: &mut Vec<u8>,
) -> Result<(), DocumentError> {
    match reader.kind()? {
        Kind::Array => {
            reader.enter_array()?;
            out.push(b'[');
            while reader.next_item()? {
                separate(out);
                copy(reader, path, encoding, out)?;
            }
            out.push(b']');
        }
        Kind::Object => {
            reader.enter_object()?;
            out.push(b'{');
            while let Some(key) = reader.next_key()? {
                separate(out);
                push_key(out, key);
                match path.split_first() {
                    Some((next, below)) if key.is(next) => copy(reader, below, encoding, out)?,
                    None if key.is("keyEncoded") || key.is("valueEncoded") => {
                        let value = reader.capture()?.text;
                        out.extend_from_slice(recode(value, encoding)?.as_deref().unwrap_or(value));
                        check_export_size(out.len())?;
                    }
                    Some(_) | None => out.extend_from_slice(reader.capture()?.text),
                }
            }
            out.push(b'}');
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {
            out.extend_from_slice(reader.capture()?.text);
        }
    }
    Ok(())
}

/// A form of an encoded value that is the same for both encodings: the plain one, or else [`Encoding::Arrays`]. `None` if
/// that is the value itself, or the value cannot be converted.
pub(crate) fn comparable(value: &[u8]) -> Option<Vec<u8>> {
    let recoded = |encoding| recode(value, encoding).ok().flatten();
    decode(recoded(Encoding::Objects).as_deref().unwrap_or(value))
        .or_else(|| recoded(Encoding::Arrays))
}

/// The value in `encoding`; `None` if it is not in the other one.
fn recode(value: &[u8], encoding: Encoding) -> Result<Option<Vec<u8>>, DocumentError> {
    let mut reader = Reader::for_checked_text(value, "");
    let mut work = Work::default();
    let written = match (encoding, reader.kind()?) {
        (Encoding::Objects, Kind::Array) => work.write_objects(&mut reader),
        (Encoding::Arrays, Kind::Object) => work.write_arrays(&mut reader),
        _ => return Ok(None),
    };
    match written {
        Ok(()) => Ok(Some(work.finish(value))),
        Err(error) if error.is_too_large() => Err(error),
        Err(_not_encoded) => Ok(None),
    }
}

/// Reads the number of an `id` or a reference, and returns its offset.
fn read_id(reader: &mut Reader<'_>) -> Result<u32, DocumentError> {
    let length = reader.number()?.len();
    Ok(narrow(reader.position().at.saturating_sub(length)))
}

/// The letter of a container, and whether it has pairs.
fn container(tag: Text<'_>) -> Option<(char, bool)> {
    match tag.raw() {
        b"a" => Some(('a', false)),
        b"s" => Some(('s', false)),
        b"o" => Some(('o', true)),
        b"m" => Some(('m', true)),
        _ => None,
    }
}

/// The conversion of one value. The recursion is limited by the depth of documents.
#[derive(Default)]
struct Work {
    out: Vec<u8>,
    /// The number of containers that `write_objects` has begun.
    count: u64,
    /// What `write_arrays` leaves to `finish`, with its offset in `out`. An `id` may follow its container's content,
    /// and a key its value.
    marks: Vec<(u32, Mark)>,
}

/// An `id` is given by the offset of its number in the value.
#[derive(Clone, Copy)]
enum Mark {
    /// A container begins, which may have an `id`.
    Container(Option<u32>),
    /// A reference to this `id`.
    Reference(u32),
    /// The value continues after the mark with this index.
    Jump(u32),
}

impl Work {
    fn begin_container(&mut self) -> u64 {
        self.count = self.count.saturating_add(1);
        self.count
    }

    /// Adds a mark at the end of `out`, and returns its index.
    fn mark(&mut self, mark: Mark) -> u32 {
        let index = narrow(self.marks.len());
        self.marks.push((narrow(self.out.len()), mark));
        index
    }

    fn replace_mark(&mut self, index: u32, new: Mark) {
        if let Some((_, mark)) = self.marks.get_mut(index as usize) {
            *mark = new;
        }
    }

    fn write_objects(&mut self, reader: &mut Reader<'_>) -> Result<(), DocumentError> {
        if reader.kind()? != Kind::Array {
            self.out.extend_from_slice(reader.capture()?.text);
            return Ok(());
        }
        reader.enter_array()?;
        let tag = if reader.next_item()? {
            container(reader.text()?)
        } else {
            None
        };
        let (letter, has_pairs) = tag.ok_or_else(|| reader.wrong_type("a container"))?;
        let id = self.begin_container();
        self.out.extend(format!("{{\"{letter}\":[").bytes());
        while reader.next_item()? {
            separate(&mut self.out);
            if has_pairs {
                self.out.extend_from_slice(b"{\"k\":");
                self.write_objects(reader)?;
                if !reader.next_item()? {
                    return Err(reader.wrong_type("a pair"));
                }
                self.out.extend_from_slice(b",\"v\":");
                self.write_objects(reader)?;
                self.out.push(b'}');
            } else {
                self.write_objects(reader)?;
            }
            check_export_size(self.out.len())?;
        }
        self.out.extend(format!("],\"id\":{id}}}").bytes());
        Ok(())
    }

    fn write_arrays(&mut self, reader: &mut Reader<'_>) -> Result<(), DocumentError> {
        if reader.kind()? != Kind::Object {
            self.out.extend_from_slice(reader.capture()?.text);
            return Ok(());
        }
        let (raw, is_written) =
            reader.capture_with(|reader| self.write_container_or_reference(reader))?;
        if !is_written {
            self.out.extend_from_slice(raw.text);
        }
        Ok(())
    }

    /// Reads an object. Writes nothing and returns `false` if it is the same in both encodings, as a date is.
    fn write_container_or_reference(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<bool, DocumentError> {
        let (mut begin, mut id, mut is_written) = (None, None, false);
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            if let Some((letter, has_pairs)) = container(key).filter(|_| !is_written) {
                (begin, is_written) = (Some(self.mark(Mark::Container(None))), true);
                self.out.extend(format!("[\"{letter}\"").bytes());
                reader.enter_array()?;
                while reader.next_item()? {
                    self.out.push(b',');
                    if has_pairs {
                        self.write_pair(reader)?;
                    } else {
                        self.write_arrays(reader)?;
                    }
                }
                self.out.push(b']');
            } else if key.is("ref") && !is_written {
                is_written = true;
                self.mark(Mark::Reference(read_id(reader)?));
            } else if key.is("id") {
                id = Some(read_id(reader)?);
            } else {
                reader.skip()?;
            }
        }
        if let Some(begin) = begin {
            self.replace_mark(begin, Mark::Container(id));
        }
        Ok(is_written)
    }

    fn write_pair(&mut self, reader: &mut Reader<'_>) -> Result<(), DocumentError> {
        let (mut has_key, mut has_value, mut early_value) = (false, false, None);
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            if key.is("k") && !has_key {
                has_key = true;
                self.write_arrays(reader)?;
                self.out.push(b',');
                if let Some((before, after)) = early_value {
                    // The key is given out first, then the value, then what follows the key. No byte moves.
                    let end = self.mark(Mark::Jump(before));
                    self.replace_mark(before, Mark::Jump(after));
                    self.replace_mark(after, Mark::Jump(end));
                }
            } else if key.is("v") && !has_value {
                has_value = true;
                if has_key {
                    self.write_arrays(reader)?;
                } else {
                    let before = self.mark(Mark::Jump(u32::MAX));
                    self.write_arrays(reader)?;
                    early_value = Some((before, self.mark(Mark::Jump(u32::MAX))));
                }
            } else {
                reader.skip()?;
            }
        }
        if !has_key {
            return Err(reader.wrong_type("a pair"));
        }
        // Playwright up to 1.65 writes no `v` for a function.
        if !has_value {
            self.out.extend_from_slice(UNDEFINED);
        }
        Ok(())
    }

    /// Passes each mark to `each` in the order of the result, with the text before it. Returns the text after the last.
    fn walk(&self, mut each: impl FnMut(&[u8], Mark)) -> &[u8] {
        let (mut next, mut done) = (0, 0);
        while let Some(&(at, mark)) = self.marks.get(next) {
            each(self.out.get(done..at as usize).unwrap_or_default(), mark);
            let last = if let Mark::Jump(to) = mark {
                to as usize
            } else {
                next
            };
            done = self.marks.get(last).map_or(at, |(at, _)| *at) as usize;
            next = last.saturating_add(1);
        }
        self.out.get(done..).unwrap_or_default()
    }

    /// The converted value, with its references. `sent` is the value that was read.
    fn finish(self, sent: &[u8]) -> Vec<u8> {
        if self.marks.is_empty() {
            return self.out;
        }
        let id_at = |offset: u32| {
            let rest = sent.get(offset as usize..)?;
            rest.get(..number_length(rest)?)
        };
        let (mut numbers, mut count) = (BTreeMap::new(), 0_u64);
        self.walk(|_, mark| {
            if let Mark::Container(id) = mark {
                count = count.saturating_add(1);
                numbers.extend(id.and_then(id_at).map(|id| (id, count)));
            }
        });
        let mut value = Vec::with_capacity(self.out.len());
        let rest = self.walk(|text, mark| {
            value.extend_from_slice(text);
            if let Mark::Reference(id) = mark {
                match id_at(id).and_then(|id| numbers.get(id)) {
                    Some(number) => value.extend(format!("{{\"ref\":{number}}}").bytes()),
                    None => value.extend_from_slice(UNDEFINED),
                }
            }
        });
        value.extend_from_slice(rest);
        value
    }
}

/// JavaScript's `undefined` in both encodings.
const UNDEFINED: &[u8] = br#"{"v":"undefined"}"#;

#[cfg(test)]
mod tests {
    use super::{Encoding, recode};

    fn recoded(value: &str, encoding: Encoding) -> Option<String> {
        recode(value.as_bytes(), encoding)
            .unwrap()
            .map(|value| String::from_utf8(value).unwrap())
    }

    #[test]
    fn containers_and_references_convert_in_both_directions() {
        let objects = r#"{"o":[{"k":"m","v":{"m":[{"k":{"a":[],"id":3},"v":{"bi":"7"}}],"id":2}},{"k":"s","v":{"s":[{"ref":3},{"d":"x"}],"id":4}},{"k":"self","v":{"ref":1}}],"id":1}"#;
        let arrays =
            r#"["o","m",["m",["a"],{"bi":"7"}],"s",["s",{"ref":3},{"d":"x"}],"self",{"ref":1}]"#;
        assert_eq!(recoded(objects, Encoding::Arrays).as_deref(), Some(arrays));
        assert_eq!(recoded(arrays, Encoding::Objects).as_deref(), Some(objects));
    }

    #[test]
    fn references_are_renumbered_and_the_order_of_keys_does_not_matter() {
        let objects = r#"{"id":7,"o":[{"v":{"id":9,"a":[{"ref":7}]},"k":"x"},{"k":"y","v":{"ref":9}},{"k":"z"}]}"#;
        let arrays = r#"["o","x",["a",{"ref":1}],"y",{"ref":2},"z",{"v":"undefined"}]"#;
        assert_eq!(recoded(objects, Encoding::Arrays).as_deref(), Some(arrays));
    }

    #[test]
    fn a_value_in_neither_encoding_is_not_converted() {
        for value in ["[]", "[1]", r#"["x"]"#, r#"["o","k"]"#, "5"] {
            assert_eq!(recoded(value, Encoding::Objects), None, "{value}");
        }
    }

    #[test]
    fn the_version_chooses_the_encoding() {
        for (version, encoding) in [
            ("1.9", Some(Encoding::Objects)),
            ("1.65.2", Some(Encoding::Objects)),
            ("1.66", Some(Encoding::Arrays)),
            ("v1.100.0-beta-1", Some(Encoding::Arrays)),
            ("2.0", Some(Encoding::Arrays)),
            ("66", None),
            ("latest", None),
        ] {
            assert_eq!(Encoding::of_version(version), encoding, "{version}");
        }
    }
}
