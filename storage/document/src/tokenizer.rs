//! A pull parser that checks the encoding, grammar and depth of a JSON text in one pass.
//!
//! The caller requests the type that it expects next ([`Reader::enter_object`], [`Reader::next_key`], [`Reader::text`],
//! ..) or captures a whole value ([`Reader::capture`]). Nothing is copied, and no tree is built. While reading, the
//! reader notes whether a value has whitespace between its tokens, and whether `JSON.stringify` would print it
//! differently ([`RawFlags`]). So most values need not be read again.
//!
//! It accepts exactly JSON (RFC 8259) in UTF-8 with at most [`MAX_DEPTH`] levels, after an optional byte order mark.
//! Lone surrogate escapes and duplicate keys are valid. It does not recurse. Its memory is a few bytes for each level,
//! and eight bytes for each key of the open objects. Errors name the place and never show the content.

use primitives::limits::{MAX_DEPTH, MAX_DOCUMENT_BYTES};

use super::error::DocumentError;
use super::keys::{KeyPosition, array_index, has_duplicate};
use super::number::{is_canonical, number_length};
use super::path::{Step, push_step};
use super::scan::{is_space, plain_prefix, quoted_prefix, space_prefix};
use super::text::{Text, read_escape};
use super::token::{Container, Frame, Kind, Raw, RawFlags, ReaderPosition};

/// A pull parser over one JSON text.
pub(crate) struct Reader<'a> {
    input: &'a [u8],
    /// Offset of the next byte.
    at: usize,
    /// The open containers, outermost first.
    frames: Vec<Frame>,
    /// The keys of the open objects.
    keys: Vec<KeyPosition>,
    /// The properties of the value that is being captured, so far.
    marks: RawFlags,
    /// The name of the field that `input` is the value of, for errors. Empty for a whole body.
    root: &'static str,
    /// Whether the input was accepted before, so that its encoding is valid.
    stored: bool,
}

impl<'a> Reader<'a> {
    /// A reader for a client's bytes.
    ///
    /// # Errors
    /// When there are too many bytes, or they are not UTF-8.
    pub(crate) fn new(input: &'a [u8]) -> Result<Self, DocumentError> {
        if input.len() > MAX_DOCUMENT_BYTES {
            return Err(DocumentError::TooLarge {
                limit: MAX_DOCUMENT_BYTES,
            });
        }
        if simdutf8::basic::from_utf8(input).is_err() {
            let offset = std::str::from_utf8(input)
                .err()
                .map_or(0, |error| error.valid_up_to());
            return Err(DocumentError::InvalidUtf8 { offset });
        }
        let at = if input.starts_with(BYTE_ORDER_MARK) {
            BYTE_ORDER_MARK.len()
        } else {
            0
        };
        Ok(Self::over(input, at, ""))
    }

    /// A reader for text that was accepted before or was made by the server. `root` is the name of its field.
    pub(crate) fn for_checked_text(input: &'a [u8], root: &'static str) -> Self {
        Self {
            stored: true,
            ..Self::over(input, 0, root)
        }
    }

    fn over(input: &'a [u8], at: usize, root: &'static str) -> Self {
        Self {
            input,
            at,
            frames: Vec::with_capacity(8),
            keys: Vec::with_capacity(32),
            marks: RawFlags::default(),
            root,
            stored: false,
        }
    }

    /// The type of the next value.
    pub(crate) fn kind(&mut self) -> Result<Kind, DocumentError> {
        match self.next_byte() {
            Some(b'{') => Ok(Kind::Object),
            Some(b'[') => Ok(Kind::Array),
            Some(b'"') => Ok(Kind::Text),
            Some(b'-' | b'0'..=b'9') => Ok(Kind::Number),
            Some(b't' | b'f') => Ok(Kind::Boolean),
            Some(b'n') => Ok(Kind::Null),
            Some(_) => Err(self.malformed("a value was expected")),
            None => Err(self.malformed(ENDED)),
        }
    }

    /// Whether only whitespace is left.
    pub(crate) fn is_at_end(&mut self) -> bool {
        self.next_byte().is_none()
    }

    /// Enters the next value, which must be an object.
    pub(crate) fn enter_object(&mut self) -> Result<(), DocumentError> {
        self.expect_kind(Kind::Object, "an object")?;
        self.enter(Container::Object)
    }

    /// Enters the next value, which must be an array.
    pub(crate) fn enter_array(&mut self) -> Result<(), DocumentError> {
        self.expect_kind(Kind::Array, "an array")?;
        self.enter(Container::Array)
    }

    /// The next key of the innermost object. `None` at its end; the reader then has left it.
    pub(crate) fn next_key(&mut self) -> Result<Option<Text<'a>>, DocumentError> {
        if !self.next_member(b'}', "a comma or the end of the object was expected")? {
            self.leave_object();
            return Ok(None);
        }
        if self.next_byte() != Some(b'"') {
            return Err(self.malformed("a key in quotes was expected"));
        }
        let start = self.at.saturating_add(1);
        let key = self.scan_string()?;
        self.note_key(start, key);
        if self.next_byte() != Some(b':') {
            return Err(self.malformed("a colon was expected"));
        }
        self.advance(1);
        Ok(Some(key))
    }

    /// Whether the innermost array has another element. If not, the reader leaves it.
    pub(crate) fn next_item(&mut self) -> Result<bool, DocumentError> {
        let more = self.next_member(b']', "a comma or the end of the array was expected")?;
        if more {
            self.count_member();
        } else {
            self.frames.pop();
        }
        Ok(more)
    }

    /// The next value, which must be a string.
    pub(crate) fn text(&mut self) -> Result<Text<'a>, DocumentError> {
        if self.next_byte() != Some(b'"') {
            self.expect_kind(Kind::Text, "a string")?;
        }
        self.scan_string()
    }

    /// The next value as sent, which must be a number.
    pub(crate) fn number(&mut self) -> Result<&'a [u8], DocumentError> {
        self.expect_kind(Kind::Number, "a number")?;
        self.scan_number()
    }

    /// `true`, `false` or `null` as sent.
    pub(crate) fn word(&mut self) -> Result<&'a [u8], DocumentError> {
        self.next_byte();
        let rest = self.rest();
        match [&b"true"[..], b"false", b"null"]
            .into_iter()
            .find(|word| rest.starts_with(word))
        {
            Some(word) => {
                self.advance(word.len());
                Ok(rest.get(..word.len()).unwrap_or_default())
            }
            None => Err(self.malformed("a value was expected")),
        }
    }

    /// The next value, which must be `true` or `false`.
    pub(crate) fn boolean(&mut self) -> Result<bool, DocumentError> {
        self.expect_kind(Kind::Boolean, "a boolean")?;
        Ok(self.word()? == b"true")
    }

    /// Runs `read` on the next value, unless it is `null`.
    #[inline]
    pub(crate) fn nullable<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DocumentError>,
    ) -> Result<Option<T>, DocumentError> {
        if self.next_byte() == Some(b'n') {
            self.word().map(|_null| None)
        } else {
            read(self).map(Some)
        }
    }

    /// Skips the next value of any type.
    pub(crate) fn skip(&mut self) -> Result<(), DocumentError> {
        let outer = self.frames.len();
        loop {
            match self.kind()? {
                Kind::Object => self.enter(Container::Object)?,
                Kind::Array => self.enter(Container::Array)?,
                Kind::Text => self.scan_string().map(|_| ())?,
                Kind::Number => self.scan_number().map(|_| ())?,
                Kind::Boolean | Kind::Null => self.word().map(|_| ())?,
            }
            // A value has ended, or a container has begun. Find the next value in it.
            loop {
                if self.frames.len() == outer {
                    return Ok(());
                }
                let more = if self.in_array() {
                    self.next_item()?
                } else {
                    self.next_key()?.is_some()
                };
                if more {
                    break;
                }
            }
        }
    }

    /// Runs `read` on the next value. Returns the value as sent, and the result of `read`.
    pub(crate) fn capture_with<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DocumentError>,
    ) -> Result<(Raw<'a>, T), DocumentError> {
        self.next_byte();
        let outer = std::mem::take(&mut self.marks);
        let start = self.at;
        let made = read(self)?;
        let marks = self.marks;
        self.marks = RawFlags {
            has_whitespace: outer.has_whitespace | marks.has_whitespace,
            is_non_canonical: outer.is_non_canonical | marks.is_non_canonical,
        };
        let text = self.input.get(start..self.at).unwrap_or_default();
        Ok((Raw { text, flags: marks }, made))
    }

    /// The next value as sent.
    pub(crate) fn capture(&mut self) -> Result<Raw<'a>, DocumentError> {
        self.capture_with(Self::skip).map(|(raw, ())| raw)
    }

    /// Skips the next value if it has this text, which is a checked list. Returns it as sent.
    pub(crate) fn skip_known(&mut self, list: &[u8]) -> Option<&'a [u8]> {
        let sent = self.rest().get(..list.len()).filter(|sent| *sent == list)?;
        self.advance(sent.len());
        Some(sent)
    }

    /// Checks that only whitespace follows.
    pub(crate) fn end(&mut self) -> Result<(), DocumentError> {
        if self.is_at_end() {
            Ok(())
        } else {
            Err(self.malformed("nothing was expected after the value"))
        }
    }

    /// The position of the innermost object's current key.
    pub(crate) fn key_position(&self) -> Option<KeyPosition> {
        self.frames.last().map(|frame| frame.key)
    }

    /// Whether the innermost container is an array; `false` outside of all containers.
    pub(crate) fn in_array(&self) -> bool {
        self.frames
            .last()
            .is_some_and(|frame| frame.container == Container::Array)
    }

    /// The number of open containers.
    pub(crate) const fn depth(&self) -> usize {
        self.frames.len()
    }

    /// The properties of the bytes read so far.
    pub(crate) const fn flags(&self) -> RawFlags {
        self.marks
    }

    /// The reader's position.
    pub(crate) const fn position(&self) -> ReaderPosition {
        ReaderPosition {
            at: self.at,
            frames: self.frames.len(),
            keys: self.keys.len(),
            marks: self.marks,
        }
    }

    /// Returns to an earlier position. No container of that position may have been left since.
    pub(crate) fn rewind(&mut self, place: ReaderPosition) {
        self.at = place.at;
        self.frames.truncate(place.frames);
        self.keys.truncate(place.keys);
        self.marks = place.marks;
    }

    /// The error for a wrong type of the next or the last value.
    pub(crate) fn wrong_type(&self, expected: &'static str) -> DocumentError {
        DocumentError::WrongType {
            path: self.path(),
            expected,
        }
    }

    /// The path of the current value.
    pub(crate) fn path(&self) -> String {
        let mut path = self.root.to_owned();
        for frame in self.frames.iter().filter(|frame| frame.count > 0) {
            let position = frame.count.saturating_sub(1);
            let step = if frame.container == Container::Array {
                Step::Item(position)
            } else {
                Step::Key(frame.key.text(self.input), position)
            };
            push_step(&mut path, step);
        }
        path
    }

    fn expect_kind(&mut self, kind: Kind, expected: &'static str) -> Result<(), DocumentError> {
        if self.kind()? == kind {
            Ok(())
        } else {
            Err(self.wrong_type(expected))
        }
    }

    fn enter(&mut self, container: Container) -> Result<(), DocumentError> {
        let outer = usize::from(!self.root.is_empty());
        if self.frames.len().saturating_add(outer) >= MAX_DEPTH {
            return Err(DocumentError::TooDeep {
                offset: self.at,
                path: self.path(),
                limit: MAX_DEPTH,
            });
        }
        self.advance(1);
        self.frames.push(Frame::new(container, self.keys.len()));
        Ok(())
    }

    fn count_member(&mut self) {
        if let Some(frame) = self.frames.last_mut() {
            frame.count = frame.count.saturating_add(1);
        }
    }

    /// Skips the comma before the next member, or the `end` of the container.
    #[inline]
    fn next_member(&mut self, end: u8, expected: &'static str) -> Result<bool, DocumentError> {
        let first = self.frames.last().is_some_and(|frame| frame.count == 0);
        match self.next_byte() {
            Some(byte) if byte == end => {
                self.advance(1);
                Ok(false)
            }
            Some(b',') if !first => {
                self.advance(1);
                Ok(true)
            }
            Some(_) if first => Ok(true),
            Some(_) => Err(self.malformed(expected)),
            None => Err(self.malformed(ENDED)),
        }
    }

    fn note_key(&mut self, start: usize, key: Text<'a>) {
        let mark = KeyPosition::new(start, key);
        self.keys.push(mark);
        let index = array_index(key);
        let Some(frame) = self.frames.last_mut() else {
            return;
        };
        frame.count = frame.count.saturating_add(1);
        frame.key = mark;
        match index.map(u64::from) {
            Some(index) => {
                self.marks.is_non_canonical |= frame.named || index < frame.next_index;
                frame.next_index = index.saturating_add(1);
            }
            None => frame.named = true,
        }
    }

    fn leave_object(&mut self) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        if !self.marks.is_non_canonical
            && let Some(marks) = self.keys.get_mut(frame.keys_before..)
            && marks.len() > 1
        {
            self.marks.is_non_canonical = has_duplicate(self.input, marks);
        }
        self.keys.truncate(frame.keys_before);
    }

    #[inline]
    fn scan_string(&mut self) -> Result<Text<'a>, DocumentError> {
        self.advance(1);
        let (start, rest) = (self.at, self.rest());
        let length = plain_prefix(rest);
        self.advance(length);
        if let Some((plain, [b'"', ..])) = rest.split_at_checked(length) {
            self.advance(1);
            return Ok(Text::new(plain, false));
        }
        self.scan_escapes(start)
    }

    /// Reads the rest of the string whose content begins at `start`.
    fn scan_escapes(&mut self, start: usize) -> Result<Text<'a>, DocumentError> {
        let mut escaped = false;
        loop {
            let rest = self.rest();
            let (plain, after) = rest
                .split_at_checked(plain_prefix(rest))
                .unwrap_or((rest, &[]));
            self.advance(plain.len());
            match after.first() {
                Some(b'"') => break,
                Some(b'\\') => {
                    let Some(escape) = read_escape(after) else {
                        return Err(self.malformed("an escape was expected after the backslash"));
                    };
                    escaped = true;
                    self.marks.is_non_canonical |= !escape.canonical;
                    self.advance(escape.length);
                    self.advance(quoted_prefix(self.rest()));
                }
                Some(_) => return Err(self.malformed("a control character must be escaped")),
                None => return Err(self.malformed("the string does not end")),
            }
        }
        let raw = self.input.get(start..self.at).unwrap_or_default();
        self.advance(1);
        Ok(Text::new(raw, escaped))
    }

    fn scan_number(&mut self) -> Result<&'a [u8], DocumentError> {
        let rest = self.rest();
        let Some(number) = number_length(rest).and_then(|length| rest.get(..length)) else {
            return Err(self.malformed("a number was expected"));
        };
        self.marks.is_non_canonical = self.marks.is_non_canonical || !is_canonical(number);
        self.advance(number.len());
        Ok(number)
    }

    /// Skips whitespace and returns the byte after it.
    #[inline]
    fn next_byte(&mut self) -> Option<u8> {
        let next = *self.input.get(self.at)?;
        if is_space(next) {
            self.skip_space()
        } else {
            Some(next)
        }
    }

    #[cold]
    fn skip_space(&mut self) -> Option<u8> {
        self.marks.has_whitespace = true;
        self.advance(space_prefix(self.rest()));
        self.input.get(self.at).copied()
    }

    fn rest(&self) -> &'a [u8] {
        self.input.get(self.at..).unwrap_or_default()
    }

    const fn advance(&mut self, bytes: usize) {
        // An offset in a slice never wraps.
        self.at = self.at.wrapping_add(bytes);
    }

    #[cold]
    fn malformed(&self, what: &'static str) -> DocumentError {
        if self.stored {
            return DocumentError::Stored { what };
        }
        DocumentError::malformed(self.input, self.at, self.path(), what)
    }
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const ENDED: &str = "the text ends too early";
