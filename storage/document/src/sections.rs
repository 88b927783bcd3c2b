//! The stored sections of a document, and their encoding.
//!
//! Each section is JSON text as sent, without whitespace between tokens. Numbers, escapes, the order of keys and
//! unknown fields stay as they are. An unchanged section keeps its bytes. These fields are not stored, because they are
//! generated when the document is served: `$schema`, `protocolVersion`, `id`, `timestamps.created` and `.updated`,
//! `checksum`.
//!
//! The encoding has: a format byte, flags, expiry, checksum, length of the summary, number of sections, the number and
//! length of each section, the summary, and the sections. All integers are little-endian. Checksums of the bytes belong
//! to the layer that stores them.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use primitives::time::UnixMillis;

use super::body_errors;
use super::checksum::{self, Checksum};
use super::error::DocumentError;
use super::field::Field;
use super::site::TallyCache;
use super::summary::Summary;

const FORMAT: u8 = 2;
const HAS_EXPIRY: u8 = 1 << 7;
/// Length of the encoding before the numbers and lengths of the sections, in bytes.
const FIXED_BYTES: usize = 1 + 1 + 8 + 32 + 4 + 1;
/// Length of the number and length of one section, in bytes.
const PART_BYTES: usize = 1 + 4;

/// The numbers of the sections that are no [`Field`].
const CAPTURED: u8 = 32;
const TIMES: u8 = 33;
const REST: u8 = 34;

/// The sections of a document. They are cheap to clone, because clones share their fields and summary.
///
/// [`Default`] is the document that an empty body makes.
#[derive(Clone, PartialEq, Eq)]
pub struct Sections {
    pub(crate) fields: Arc<[Option<Part>; Field::COUNT]>,
    /// `timestamps.captured`, a JSON string.
    pub(crate) captured: Option<Bytes>,
    /// An object with the unknown members of `timestamps`; empty if there are none.
    pub(crate) times: Bytes,
    /// An object with the unknown top-level members; empty if there are none.
    pub(crate) rest: Bytes,
    /// `timestamps.expires`.
    pub(crate) expires: Option<UnixMillis>,
    pub(crate) checksum: Checksum,
    pub(crate) summary: Arc<Summary>,
    pub(crate) tallies: TallyCache,
}

/// The value of a field.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// JSON without whitespace between tokens.
    pub(crate) text: Bytes,
    /// Whether `JSON.stringify` would print it differently. Only used for the fields of the checksum.
    pub(crate) is_non_canonical: bool,
}

impl Default for Sections {
    fn default() -> Self {
        Self {
            fields: Arc::new([const { None }; Field::COUNT]),
            captured: None,
            times: Bytes::new(),
            rest: Bytes::new(),
            expires: None,
            checksum: checksum::EMPTY,
            summary: Arc::default(),
            tallies: TallyCache::default(),
        }
    }
}

impl fmt::Debug for Sections {
    /// Shows only the length, because the content is the client's data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sections")
            .field("bytes", &self.len())
            .finish_non_exhaustive()
    }
}

impl Sections {
    /// The part of the document that lists show.
    #[must_use]
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The expiry in the document (`timestamps.expires`).
    #[must_use]
    pub const fn expires(&self) -> Option<UnixMillis> {
        self.expires
    }

    /// The checksum that clients verify. Answers show it in lower-case hexadecimal.
    #[must_use]
    pub const fn checksum(&self) -> &[u8; 32] {
        &self.checksum
    }

    /// The first fields that the protocol does not define, each in backticks. They are stored as sent.
    #[must_use]
    pub fn unknown_fields(&self) -> Vec<String> {
        body_errors::unknown_field_names(&self.rest)
    }

    /// Bytes of JSON in all sections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parts()
            .fold(0, |sum, (_, text, _)| sum.saturating_add(text.len()))
    }

    /// Whether the document has only defaults.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether `other` seems to have half of this document's bytes: in equal fields, or by samples of the largest field.
    #[must_use]
    pub fn resembles(&self, other: &Self) -> bool {
        const SAMPLES: usize = 8;
        const SAMPLE_BYTES: usize = 64;
        let pairs = || {
            self.parts().filter_map(|(number, own, _)| {
                Some((own, other.parts().find(|part| part.0 == number)?.1))
            })
        };
        let equal: usize = pairs()
            .filter(|(own, other)| own == other)
            .map(|(own, _)| own.len())
            .sum();
        equal >= self.len() / 2
            || pairs()
                .max_by_key(|(own, _)| own.len())
                .is_some_and(|(own, other)| {
                    let samples = own
                        .chunks((own.len() / SAMPLES).max(1))
                        .filter_map(<[u8]>::first_chunk::<SAMPLE_BYTES>);
                    samples
                        .filter(|sample| memchr::memmem::find(other, *sample).is_some())
                        .nth(SAMPLES / 2)
                        .is_some()
                })
    }

    /// The bytes to store. Each section is copied once.
    ///
    /// # Panics
    /// Never: no section has 4 GiB.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let summary = self.summary.encode();
        let parts = self.parts().count();
        let head = FIXED_BYTES.saturating_add(parts.saturating_mul(PART_BYTES));
        let mut out = Vec::with_capacity(
            head.saturating_add(summary.len())
                .saturating_add(self.len()),
        );
        let mut flags = if self.expires.is_some() {
            HAS_EXPIRY
        } else {
            0
        };
        for (field, flag) in ODD_FLAGS {
            if self.field(field).is_some_and(|part| part.is_non_canonical) {
                flags |= flag;
            }
        }
        out.put_u8(FORMAT);
        out.put_u8(flags);
        out.put_u64_le(self.expires.map_or(0, |time| time.0));
        out.put_slice(&self.checksum);
        out.put_u32_le(length(&summary));
        out.put_u8(u8::try_from(parts).expect("there are fewer than 256 sections"));
        for (number, text, _) in self.parts() {
            out.put_u8(number);
            out.put_u32_le(length(text));
        }
        out.put_slice(&summary);
        for (_, text, _) in self.parts() {
            out.put_slice(text);
        }
        out
    }

    /// Decodes sections, which share the given bytes.
    ///
    /// # Errors
    /// [`DocumentError::Stored`] when the bytes are not those of [`Self::encode`].
    pub fn decode(bytes: &Bytes) -> Result<Self, DocumentError> {
        Self::try_decode(bytes.clone()).ok_or(DocumentError::Stored {
            what: "the bytes are not those of a document",
        })
    }

    fn try_decode(mut bytes: Bytes) -> Option<Self> {
        if bytes.try_get_u8().ok()? != FORMAT {
            return None;
        }
        let flags = bytes.try_get_u8().ok()?;
        let time = UnixMillis(bytes.try_get_u64_le().ok()?);
        let mut sections = Self {
            expires: (flags & HAS_EXPIRY != 0).then_some(time),
            checksum: *take(&mut bytes, 32)?.first_chunk()?,
            ..Self::default()
        };
        let summary = bytes.try_get_u32_le().ok()?;
        let parts = bytes.try_get_u8().ok()?;
        let mut heads = take(&mut bytes, usize::from(parts).checked_mul(PART_BYTES)?)?;
        *sections.summary_mut() = Summary::decode(&take(&mut bytes, summary as usize)?)?;
        while heads.has_remaining() {
            let number = heads.try_get_u8().ok()?;
            let text = take(&mut bytes, heads.try_get_u32_le().ok()? as usize)?;
            match number {
                CAPTURED => sections.captured = Some(text),
                TIMES => sections.times = text,
                REST => sections.rest = text,
                _ => {
                    let odd = ODD_FLAGS
                        .iter()
                        .any(|(field, flag)| *field as u8 == number && flags & flag != 0);
                    *Arc::make_mut(&mut sections.fields).get_mut(usize::from(number))? =
                        Some(Part {
                            text,
                            is_non_canonical: odd,
                        });
                }
            }
        }
        bytes.is_empty().then_some(sections)
    }

    pub(crate) fn summary_mut(&mut self) -> &mut Summary {
        Arc::make_mut(&mut self.summary)
    }

    pub(crate) fn field(&self, field: Field) -> Option<&Part> {
        self.fields.get(field as usize).and_then(Option::as_ref)
    }

    /// The text of a field.
    pub(crate) fn text(&self, field: Field) -> Option<&[u8]> {
        self.field(field).map(|part| &*part.text)
    }

    pub(crate) fn set(&mut self, field: Field, mut part: Option<Part>) {
        self.tallies.set(field, None);
        // The flag is only needed, and only stored, for the fields of the checksum.
        if let Some(part) = &mut part {
            part.is_non_canonical &= ODD_FLAGS.iter().any(|(hashed, _)| *hashed == field);
        }
        if let Some(slot) = Arc::make_mut(&mut self.fields).get_mut(field as usize) {
            *slot = part;
        }
    }

    /// Whether the fields of the checksum equal those of `other`.
    pub(crate) fn hashes_like(&self, other: &Self) -> bool {
        ODD_FLAGS
            .iter()
            .all(|(field, _)| self.field(*field) == other.field(*field))
    }

    /// Computes the checksum again.
    pub(crate) fn recompute(&mut self) -> Result<(), DocumentError> {
        let part = |field| {
            self.field(field).map(|part| checksum::Part {
                text: &part.text,
                is_non_canonical: part.is_non_canonical,
            })
        };
        self.checksum = checksum::checksum(
            part(Field::Cookies).unwrap_or(checksum::Part::EMPTY),
            part(Field::Origins).unwrap_or(checksum::Part::EMPTY),
            part(Field::IndexedDb),
        )?;
        Ok(())
    }

    fn parts(&self) -> impl Iterator<Item = (u8, &Bytes, bool)> {
        let fields = (0_u8..).zip(&*self.fields).filter_map(|(number, part)| {
            part.as_ref()
                .map(|part| (number, &part.text, part.is_non_canonical))
        });
        let others = [
            (CAPTURED, self.captured.as_ref()),
            (TIMES, Some(&self.times).filter(|times| !times.is_empty())),
            (REST, Some(&self.rest).filter(|rest| !rest.is_empty())),
        ];
        fields.chain(
            others
                .into_iter()
                .filter_map(|(number, text)| Some((number, text?, false))),
        )
    }
}

/// The fields of the checksum, with their flags.
const ODD_FLAGS: [(Field, u8); 3] = [
    (Field::Cookies, 1),
    (Field::Origins, 2),
    (Field::IndexedDb, 4),
];

fn take(bytes: &mut Bytes, count: usize) -> Option<Bytes> {
    (count <= bytes.len()).then(|| bytes.split_to(count))
}

fn length(text: &[u8]) -> u32 {
    u32::try_from(text.len()).expect("a document has at most 50 MiB")
}
