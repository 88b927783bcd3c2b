//! Content codings of answers: chooses one that the client accepts (`Accept-Encoding`), and compresses.
//!
//! Guarantees:
//!
//! - The answer has a coding that the client accepts, or `identity` if it accepts none that is supported.
//! - Small bodies are not compressed.
//! - Bodies above [`INLINE_BYTES`] are compressed on a blocking thread.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{self, Write};

use bytes::Bytes;
use http::{HeaderMap, header};
use libdeflater::{CompressionLvl, Compressor};
use zstd::zstd_safe::{CCtx, CParameter, ResetDirective, get_error_name};

/// Bodies below this size, in bytes, are not compressed: it would cost more than it saves.
pub const MIN_BYTES: usize = 1024;
/// Bodies above this size, in bytes, are compressed on a blocking thread.
pub const INLINE_BYTES: usize = 32 * 1024;
/// A fast level, because the answer waits for the compression.
const ZSTD_LEVEL: i32 = 1;
/// On logins, libdeflate's level 1 packs as tightly as level 2 of zlib-rs, in 0.5 to 0.85 of the time.
const GZIP_LEVEL: CompressionLvl = match CompressionLvl::new(1) {
    Ok(level) => level,
    Err(_) => panic!("libdeflate has level 1"),
};

/// A supported content coding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Coding {
    /// Not compressed.
    #[default]
    Identity,
    /// RFC 1952.
    Gzip,
    /// RFC 8878, with a window of at most 8 MiB (RFC 9659).
    Zstd,
}

impl Coding {
    /// The name for `Content-Encoding`, which `identity` does not need.
    #[must_use]
    pub const fn name(self) -> Option<&'static str> {
        match self {
            Self::Identity => None,
            Self::Gzip => Some("gzip"),
            Self::Zstd => Some("zstd"),
        }
    }

    /// The suffix for entity tags.
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Identity => "",
            Self::Gzip => "-gzip",
            Self::Zstd => "-zstd",
        }
    }

    /// The coding with this name. Upper and lower case are the same.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        if is("identity") {
            Some(Self::Identity)
        } else if is("gzip") || is("x-gzip") {
            Some(Self::Gzip)
        } else if is("zstd") {
            Some(Self::Zstd)
        } else {
            None
        }
    }
}

/// The coding for the answer to a request with these headers.
pub(crate) fn accepted(headers: &HeaderMap) -> Coding {
    let values = headers.get_all(header::ACCEPT_ENCODING).into_iter();
    let mut texts = values.filter_map(|value| value.to_str().ok());
    let Some(first) = texts.next() else {
        return Coding::Identity;
    };
    let all = texts.fold(Cow::from(first), |all, text| format!("{all},{text}").into());
    choose(Some(&all))
}

/// The coding for an answer: the one with the highest weight. Of equal ones, zstd comes before gzip, and gzip before
/// none. Without the header, it is none. Malformed parts of the header are ignored.
#[must_use]
pub fn choose(accept_encoding: Option<&str>) -> Coding {
    let Some(header) = accept_encoding else {
        return Coding::Identity;
    };
    let (mut zstd, mut gzip, mut identity, mut others) = (None, None, None, None);
    for part in header.split(',') {
        let (name, parameters) = part.split_once(';').unwrap_or((part, ""));
        let Some(weight) = weight(parameters) else {
            continue;
        };
        let name = name.trim();
        let place = match Coding::named(name) {
            Some(Coding::Zstd) => &mut zstd,
            Some(Coding::Gzip) => &mut gzip,
            Some(Coding::Identity) => &mut identity,
            None if name == "*" => &mut others,
            None => continue,
        };
        *place = (*place).max(Some(weight));
    }
    let zstd = zstd.or(others).unwrap_or(0);
    let gzip = gzip.or(others).unwrap_or(0);
    // `identity` has weight 0 unless the header names it. So it is used only if nothing else is accepted.
    let identity = identity.unwrap_or(0);
    if zstd > 0 && zstd >= gzip && zstd >= identity {
        Coding::Zstd
    } else if gzip > 0 && gzip >= identity {
        Coding::Gzip
    } else {
        Coding::Identity
    }
}

/// The weight in thousandths. It is 1,000 if none is given, and `None` if it is malformed.
fn weight(parameters: &str) -> Option<u32> {
    let text = parameters.trim();
    if text.is_empty() {
        return Some(1000);
    }
    let (name, value) = text.split_once('=')?;
    if !name.trim().eq_ignore_ascii_case("q") {
        return None;
    }
    let value = value.trim();
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    if fraction.len() > 3 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let thousandths: u32 = format!("{fraction:0<3}").parse().ok()?;
    match whole {
        "0" => Some(thousandths),
        "1" if thousandths == 0 => Some(1000),
        _ => None,
    }
}

thread_local! {
    // Building an encoder costs more than compressing a usual login.
    static GZIP: RefCell<Compressor> = RefCell::new(Compressor::new(GZIP_LEVEL));
    static ZSTD: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

/// Encodes the concatenated parts.
///
/// # Errors
/// If there is no memory for the encoder.
pub fn encode(parts: &[Bytes], coding: Coding) -> io::Result<Bytes> {
    let encoded = match coding {
        Coding::Identity => parts.concat(),
        Coding::Gzip => GZIP.with_borrow_mut(|encoder| gzip(encoder, parts))?,
        Coding::Zstd => ZSTD.with_borrow_mut(|context| zstd(context, parts))?,
    };
    Ok(encoded.into())
}

fn gzip(encoder: &mut Compressor, parts: &[Bytes]) -> io::Result<Vec<u8>> {
    let plain = match parts {
        [part] => Cow::from(&part[..]),
        _ => parts.concat().into(),
    };
    let mut out = vec![0; encoder.gzip_compress_bound(plain.len())];
    let length = encoder.gzip_compress(&plain, &mut out);
    out.truncate(length.map_err(io::Error::other)?);
    out.shrink_to_fit();
    Ok(out)
}

fn zstd(context: &mut CCtx<'static>, parts: &[Bytes]) -> io::Result<Vec<u8>> {
    let length = parts.iter().map(Bytes::len).sum::<usize>();
    let reset = context.reset(ResetDirective::SessionOnly);
    reset.map_err(|code| io::Error::other(get_error_name(code)))?;
    let room = Vec::with_capacity(length / 2);
    let mut encoder = zstd::stream::write::Encoder::with_context(room, context);
    encoder.set_parameter(CParameter::CompressionLevel(ZSTD_LEVEL))?;
    encoder.set_pledged_src_size(u64::try_from(length).ok())?;
    encoder.include_contentsize(true)?;
    parts.iter().try_for_each(|part| encoder.write_all(part))?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_highest_weight_wins_and_zstd_is_preferred() {
        let rows = [
            (None, Coding::Identity),
            (Some(""), Coding::Identity),
            (Some("gzip"), Coding::Gzip),
            (Some("gzip, zstd"), Coding::Zstd),
            (Some("GZIP;q=1.0, zstd;q=0.9"), Coding::Gzip),
            (Some("gzip;q=0"), Coding::Identity),
            (Some("*"), Coding::Zstd),
            (Some("*;q=0.5, zstd;q=0"), Coding::Gzip),
            (Some("identity, gzip;q=0.5"), Coding::Identity),
            (Some("identity;q=0.2, gzip;q=0.5"), Coding::Gzip),
            (Some("identity;q=0"), Coding::Identity),
            (Some("br, deflate"), Coding::Identity),
            (Some("gzip;q=abc, zstd;q=0.001"), Coding::Zstd),
            (Some("gzip;q=1.5"), Coding::Identity),
            (Some("gzip, deflate, br, zstd"), Coding::Zstd),
        ];
        for (header, coding) in rows {
            assert_eq!(choose(header), coding, "{header:?}");
        }
    }

    proptest! {
        #[test]
        fn an_encoder_keeps_nothing_of_earlier_answers(
            answers in prop::collection::vec(prop::collection::vec((any::<u8>(), 0..40_000_usize), 0..3), 1..3),
        ) {
            for sizes in answers {
                let noise = |(seed, length): (u8, usize)| {
                    let mut bytes = vec![0; length];
                    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
                    Bytes::from(bytes)
                };
                let parts: Vec<_> = sizes.into_iter().map(noise).collect();
                let (mut plain, packed) = (Vec::new(), encode(&parts, Coding::Gzip)?);
                io::copy(&mut flate2::read::MultiGzDecoder::new(&packed[..]), &mut plain)?;
                prop_assert!(plain == parts.concat());
                prop_assert!(zstd::decode_all(&encode(&parts, Coding::Zstd)?[..])? == plain);
            }
        }

        #[test]
        fn any_header_has_an_answer(text in "\\PC{0,80}") {
            let _coding = choose(Some(&text));
        }
    }
}
