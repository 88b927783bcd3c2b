//! Compresses content before it is sealed: with zstd where that helps, and small content with a dictionary.
//!
//! A session of a few KiB repeats little of its own text. Half of it are names and structure that all storage states
//! have in common. `dictionary.txt` has these. It was written by hand from what browsers and common scripts leave
//! behind (cookie attributes, names of trackers and frameworks, beginnings of tokens). The most frequent text comes
//! last, where references are shortest. Stored content needs the dictionary forever, so it never changes; a better one
//! gets another [`Coding`].

use std::cell::RefCell;

use bincode::{Decode, Encode};
use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::CParameter;

/// Content below this many bytes is not compressed.
const MIN_COMPRESSED_BYTES: usize = 128;
/// Content up to this size is compressed with the dictionary. Larger content repeats enough of its own text. A login of
/// 4 KiB becomes 2.8 instead of 2.4 times smaller.
const MAX_WITH_DICTIONARY_BYTES: usize = 32 * 1024;
/// The fastest level that compresses JSON well enough. Level -1 saves 2 % of a write of 4 KiB, for 19 % more bytes. At
/// 64 KiB, the levels -5, -1 and 3 each cost 7 to 11 % more. Level 3 makes large logins no smaller; level 6 saves 4 to
/// 7 % of their bytes, in four to six times the time.
const ZSTD_LEVEL: i32 = 1;
/// With the dictionary, each of zstd's two hash tables has 2^12 entries (16 KiB). The level's larger tables leave the
/// processor's cache between writes, and save less than 1 % of the bytes. Readers do not depend on this.
const DICTIONARY_HASH_LOG: u32 = 12;
/// The longest content before compression that is accepted: the largest document, and room for its frame.
const MAX_PLAIN_BYTES: usize = model::limits::MAX_DOCUMENT_BYTES + 4 * 1024 * 1024;

const DICTIONARY: &[u8] = include_bytes!("dictionary.txt");
/// The header of a zstd dictionary with entropy tables, in hex. Without them, zstd spends a third of its time on a small
/// login in building its own. `ZDICT_finalizeDictionary` made it from 400 generated logins of 4 KiB. It never changes.
const ENTROPY_TABLES: &str = "\
    37a430ece56220003510b841a403fcffffffffffffff3fdfc8d6f66eb277c9d676495252fea4a205d978e01ff8073f80\
    b7115152525252869d6badfe430853010010100d0dca14aa9e7c000460c00d179fa421ce66a34920a33808a218c62884\
    1043860000112290190000000014f6e26828cc711c474208a2200563008e2003000000010000000400000008000000";

/// How content is compressed. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Coding {
    /// Not compressed.
    Plain,
    /// zstd.
    Zstd,
    /// zstd with the dictionary.
    ZstdWithDictionary,
    /// zstd with the dictionary and its entropy tables. Since format 15.
    ZstdWithTables,
}

impl Coding {
    /// The number of this coding in an envelope.
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::Plain => 0,
            Self::Zstd => 1,
            Self::ZstdWithDictionary => 2,
            Self::ZstdWithTables => 3,
        }
    }

    /// The coding with this number.
    pub(crate) const fn of(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Plain),
            1 => Some(Self::Zstd),
            2 => Some(Self::ZstdWithDictionary),
            3 => Some(Self::ZstdWithTables),
            _ => None,
        }
    }

    /// The dictionary that this coding needs. Empty if it needs none.
    fn dictionary(self) -> Vec<u8> {
        match self {
            Self::Plain | Self::Zstd => Vec::new(),
            Self::ZstdWithDictionary => DICTIONARY.to_vec(),
            Self::ZstdWithTables => {
                let tables = hex::decode(ENTROPY_TABLES).expect("the tables are in hex");
                [&tables, DICTIONARY].concat()
            }
        }
    }
}

/// Content, compressed if that helps.
#[derive(Clone, Debug)]
pub(crate) struct Packed {
    pub(crate) bytes: Bytes,
    pub(crate) coding: Coding,
    /// Length before compression.
    pub(crate) plain_bytes: usize,
}

/// A thread's state for one coding, made on first use.
#[derive(Default)]
struct Codecs {
    compressor: Option<Compressor<'static>>,
    decompressor: Option<Decompressor<'static>>,
}

thread_local! {
    /// By the number of their coding.
    static CODECS: RefCell<[Codecs; 4]> = RefCell::default();
}

/// zstd indexes the dictionary at the first use, and keeps that index.
fn compressor(coding: Coding) -> Option<Compressor<'static>> {
    let mut compressor = Compressor::with_dictionary(ZSTD_LEVEL, &coding.dictionary()).ok()?;
    if coding != Coding::Zstd {
        let table_size = CParameter::HashLog(DICTIONARY_HASH_LOG);
        compressor.set_parameter(table_size).ok()?;
        // The envelope names the coding.
        compressor.include_dictid(false).ok()?;
    }
    Some(compressor)
}

fn compress(plain: &[u8], coding: Coding) -> Option<Vec<u8>> {
    CODECS.with_borrow_mut(|codecs| {
        let slot = &mut codecs[usize::from(coding.number())].compressor;
        if slot.is_none() {
            *slot = compressor(coding);
        }
        slot.as_mut()?.compress(plain).ok()
    })
}

fn decompress(packed: &[u8], coding: Coding, length: usize) -> Option<Vec<u8>> {
    CODECS.with_borrow_mut(|codecs| {
        let slot = &mut codecs[usize::from(coding.number())].decompressor;
        if slot.is_none() {
            *slot = Decompressor::with_dictionary(&coding.dictionary()).ok();
        }
        slot.as_mut()?.decompress(packed, length).ok()
    })
}

/// Leaves content uncompressed.
pub(crate) const fn plain(bytes: Bytes) -> Packed {
    Packed {
        plain_bytes: bytes.len(),
        bytes,
        coding: Coding::Plain,
    }
}

/// Compresses content if that saves at least a sixteenth of it. `small`: the coding for small content, which the
/// cluster's format must know.
pub(crate) fn pack(content: impl Into<Bytes>, small: Coding) -> Packed {
    let content: Bytes = content.into();
    let plain_bytes = content.len();
    let coding = match plain_bytes {
        0..MIN_COMPRESSED_BYTES => return plain(content),
        MIN_COMPRESSED_BYTES..=MAX_WITH_DICTIONARY_BYTES => small,
        _ => Coding::Zstd,
    };
    let packed = compress(&content, coding);
    match packed.filter(|packed| packed.len() < plain_bytes - plain_bytes / 16) {
        Some(packed) => Packed {
            bytes: Bytes::from(packed),
            coding,
            plain_bytes,
        },
        None => plain(content),
    }
}

/// Reverses [`pack`]. `None` if the content is damaged or has another length than it says.
pub(crate) fn unpack(packed: Packed) -> Option<Bytes> {
    let length = packed.plain_bytes;
    if length > MAX_PLAIN_BYTES {
        return None;
    }
    let plain = match packed.coding {
        Coding::Plain => packed.bytes,
        coding => decompress(&packed.bytes, coding, length)?.into(),
    };
    (plain.len() == length).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookies(count: usize) -> Vec<u8> {
        let one = |number: usize| {
            format!(
                r#"{{"name":"_ga","value":"GA1.1.{}","domain":".example.com","path":"/","expires":1790000000.{number},"httpOnly":false,"secure":true,"sameSite":"Lax"}}"#,
                number * 7919
            )
        };
        let all: Vec<String> = (0..count).map(one).collect();
        format!(r#"{{"cookies":[{}]}}"#, all.join(",")).into_bytes()
    }

    #[test]
    fn the_dictionary_is_the_one_that_stored_content_needs() {
        let hash = blake3::hash(DICTIONARY).to_hex();
        assert_eq!(
            &hash[..16],
            "dd72b161ab8b1f57",
            "a changed one is another coding"
        );
        let hash = blake3::hash(&Coding::ZstdWithTables.dictionary()).to_hex();
        assert_eq!(&hash[..16], "9026d5e0b824ef68");
    }

    #[test]
    fn content_comes_back_whatever_its_length_and_the_dictionary_makes_small_content_smaller() {
        let codings = [Coding::ZstdWithDictionary, Coding::ZstdWithTables];
        let counts = [0, 1, 2, 10, 100, 2000].into_iter();
        for (count, small) in counts.flat_map(|count| codings.map(|small| (count, small))) {
            let content = cookies(count);
            let packed = pack(content.clone(), small);
            let expected = match content.len() {
                0..MIN_COMPRESSED_BYTES => Coding::Plain,
                MIN_COMPRESSED_BYTES..=MAX_WITH_DICTIONARY_BYTES => small,
                _ => Coding::Zstd,
            };
            assert_eq!(packed.coding, expected, "{count}");
            if count == 1 {
                let alone = zstd::bulk::compress(&content, ZSTD_LEVEL).unwrap().len();
                assert!(packed.bytes.len() * 2 < alone, "{alone}");
            }
            assert_eq!(unpack(packed).unwrap(), content, "{count}");
        }
    }

    #[test]
    fn the_tables_take_bytes_that_they_were_not_made_from() {
        let content: Vec<u8> = (0..=u8::MAX)
            .flat_map(|byte| vec![byte; byte.into()])
            .collect();
        let packed = pack(content.clone(), Coding::ZstdWithTables);
        assert_eq!(packed.coding, Coding::ZstdWithTables);
        assert_eq!(unpack(packed).unwrap(), content);
    }

    #[test]
    fn a_coding_is_its_number() {
        let all = [
            Coding::Plain,
            Coding::Zstd,
            Coding::ZstdWithDictionary,
            Coding::ZstdWithTables,
        ];
        for (number, coding) in (0..).zip(all) {
            assert_eq!(coding.number(), number, "in an envelope");
            assert_eq!(Coding::of(number), Some(coding));
            let encoded = model::codec::encode(&coding);
            assert_eq!(encoded.last(), Some(&number), "in a manifest");
        }
        assert_eq!(Coding::of(4), None);
    }

    #[test]
    fn a_length_or_a_coding_that_lies_is_refused() {
        let packed = pack(cookies(5), Coding::ZstdWithTables);
        let longer = Packed {
            plain_bytes: packed.plain_bytes + 1,
            ..packed.clone()
        };
        let shorter = Packed {
            plain_bytes: packed.plain_bytes - 1,
            ..packed.clone()
        };
        let alone = Packed {
            coding: Coding::Zstd,
            ..packed
        };
        for lie in [longer, shorter, alone] {
            assert_eq!(unpack(lie), None);
        }
    }
}
