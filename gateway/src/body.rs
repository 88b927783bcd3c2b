//! Reads request bodies with limits of size and time, and decodes their content codings. Also sends the bodies of
//! answers.
//!
//! Guarantees:
//!
//! - The size limit applies to the decoded body, and is checked while decoding. So a decompression bomb never takes
//!   more memory than the limit.
//! - Memory is admitted before it is used.
//! - At most two codings are stacked.
//! - Long work yields to other tasks.
//! - A body that ends early, or does not match its coding, is an error and never a shorter body.

use std::io::Write;
use std::pin::pin;

use axum::body::{Body, HttpBody};
use bytes::{Buf, Bytes, BytesMut};
use http::header::{self, HeaderMap, HeaderValue};
use http_body_util::BodyExt;
use interface::{RunPermit, wait_released};
use tokio::time::{Instant, timeout_at};
use zstd::stream::raw::{DParameter, Decoder as ZstdDecoder, InBuffer, Operation, OutBuffer};

use crate::config::LimitsConfig;
use crate::error::{ApiError, Code};
use crate::limits::{Reservation, TenantAdmission};
use crate::negotiate::Coding;
use crate::throttle::{self, Throttle};

/// Most content codings of one body.
const MAX_CODINGS: usize = 2;
/// How many bytes a coding may add to a body that it cannot compress.
const MAX_CODING_OVERHEAD: usize = 1024 * 1024;
/// How many bytes of gzip are decoded at a time. They become 256 KiB at most, which takes less than a millisecond.
const SLICE: usize = 256;
/// How many bytes of decoded zstd are produced at a time.
const PIECE: usize = 16 * 1024;
/// A body that grows more than this many times while it is decoded counts as a decompression bomb. Documents grow less,
/// bombs a thousandfold or more. (Apache POI has the same limit, `ZipSecureFile.setMinInflateRatio`.) Bodies below
/// [`ALWAYS_ALLOWED`] are exempt, and [`MAX_TOTAL_RATIO`] permits a long repetition within an ordinary body.
const MAX_RATIO: usize = 100;
/// At any point, a body may also have grown to this many times its whole encoded size.
const MAX_TOTAL_RATIO: usize = 25;
/// Decoded bodies up to this size never count as bombs.
const ALWAYS_ALLOWED: usize = 1024 * 1024;
/// The largest window that a zstd body may ask for: 8 MiB (RFC 9659).
const ZSTD_WINDOW_LOG: u32 = 23;

/// A received body and its memory reservation.
#[derive(Debug, Default)]
pub struct ReceivedBody {
    /// The bytes, decoded.
    pub bytes: Bytes,
    /// The reservation. Keep it for as long as the bytes are used.
    pub reservation: Reservation,
}

/// Reads a body of at most `limit` decoded bytes.
///
/// # Errors
/// 400, 408, 413, 415 or 503, as in the table of [`Code`].
pub async fn read(
    share: TenantAdmission<'_>,
    limits: &LimitsConfig,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    permit: &dyn RunPermit,
) -> Result<ReceivedBody, ApiError> {
    let codings = codings(headers)?;
    let raw_limit = if codings.is_empty() {
        limit
    } else {
        limit.saturating_add(MAX_CODING_OVERHEAD)
    };
    let mut received = collect(share, limits, body, raw_limit, permit).await?;
    if received.bytes.is_empty() {
        return Ok(received);
    }
    // The last coding in the header was applied last, so it is decoded first.
    for (left, coding) in codings.iter().enumerate().rev() {
        let limit = if left == 0 {
            limit
        } else {
            limit.saturating_add(MAX_CODING_OVERHEAD)
        };
        received = decode(share, &received, *coding, limit).await?;
    }
    Ok(received)
}

/// The codings in `Content-Encoding`, in the order in which they were applied.
fn codings(headers: &HeaderMap) -> Result<Vec<Coding>, ApiError> {
    let unsupported = || {
        let ours = HeaderValue::from_static("gzip, zstd");
        ApiError::from(Code::UnsupportedCoding).header(header::ACCEPT_ENCODING, ours)
    };
    let mut codings = Vec::new();
    for value in headers.get_all(header::CONTENT_ENCODING) {
        let value = value.to_str().map_err(|_not_ascii| unsupported())?;
        for name in value
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            match Coding::named(name).ok_or_else(unsupported)? {
                Coding::Identity => {}
                coding if codings.len() < MAX_CODINGS => codings.push(coding),
                Coding::Gzip | Coding::Zstd => return Err(unsupported()),
            }
        }
    }
    Ok(codings)
}

/// Receives a body as it was sent, at most `limit` bytes.
async fn collect(
    share: TenantAdmission<'_>,
    limits: &LimitsConfig,
    body: Body,
    limit: usize,
    permit: &dyn RunPermit,
) -> Result<ReceivedBody, ApiError> {
    let declared = body.size_hint().lower();
    if usize::try_from(declared).map_or(true, |length| length > limit) {
        return Err(Code::BodyTooLarge.into());
    }
    let end = Instant::now() + limits.body_timeout;
    let mut body = pin!(body);
    let (mut hold, mut pace) = (Reservation::default(), Throttle::default());
    // Many bodies have a single frame, which then need not be copied.
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    loop {
        let until = end.min(Instant::now() + limits.body_idle_timeout);
        // With its permit, a slow upload would block all other requests of its tenant.
        let frame = wait_released(permit, timeout_at(until, body.frame())).await;
        let Some(frame) = frame.map_err(|_late| ApiError::from(Code::RequestTimeout))? else {
            break;
        };
        let frame = frame.map_err(|_cut| ApiError::from(Code::BodyIncomplete))?;
        // Trailers are ignored.
        let Ok(data) = frame.into_data() else {
            continue;
        };
        let length = first
            .len()
            .saturating_add(rest.len())
            .saturating_add(data.len());
        if length > limit {
            return Err(Code::BodyTooLarge.into());
        }
        share.grow(&mut hold, length)?;
        if first.is_empty() && rest.is_empty() {
            first = data.clone();
        } else {
            if rest.is_empty() {
                // Reserving the announced size costs nothing: the system provides the memory only when it is filled.
                rest.reserve(usize::try_from(declared).unwrap_or(0).max(length));
                rest.extend_from_slice(&std::mem::take(&mut first));
            }
            rest.extend_from_slice(&data);
        }
        pace.record(data.len());
        pace.ready().await;
    }
    let bytes = if rest.is_empty() {
        first
    } else {
        rest.freeze()
    };
    Ok(ReceivedBody {
        bytes,
        reservation: hold,
    })
}

/// Reverses one content coding.
async fn decode(
    share: TenantAdmission<'_>,
    encoded: &ReceivedBody,
    coding: Coding,
    limit: usize,
) -> Result<ReceivedBody, ApiError> {
    let mut decoder = Decoder::new(coding)?;
    let mut out = Vec::new();
    let (mut hold, mut pace) = (Reservation::default(), Throttle::default());
    let mut left = &encoded.bytes[..];
    loop {
        let before = (left.len(), out.len());
        left = decoder.step(left, &mut out)?;
        if before == (left.len(), out.len()) {
            break;
        }
        if out.len() > limit {
            return Err(Code::BodyTooLarge.into());
        }
        let taken = encoded.bytes.len() - left.len();
        let most = taken.saturating_mul(MAX_RATIO);
        let most = most.max(encoded.bytes.len().saturating_mul(MAX_TOTAL_RATIO));
        if out.len() > ALWAYS_ALLOWED.max(most) {
            let text =
                "The body grows more than a hundredfold when it is decoded: send it uncompressed";
            return Err(ApiError::new(Code::BodyTooLarge, text));
        }
        share.grow(&mut hold, out.capacity())?;
        let made = out.len() - before.1;
        pace.record(made);
        pace.ready().await;
        if made > PIECE {
            tokio::task::yield_now().await;
        } else {
            tokio::task::consume_budget().await;
        }
    }
    decoder.finish(&mut out)?;
    if out.len() > limit {
        return Err(Code::BodyTooLarge.into());
    }
    share.grow(&mut hold, out.capacity())?;
    Ok(ReceivedBody {
        bytes: out.into(),
        reservation: hold,
    })
}

enum Decoder {
    Gzip(Box<flate2::write::MultiGzDecoder<Vec<u8>>>),
    Zstd {
        decoder: ZstdDecoder<'static>,
        /// Whether the last frame is complete.
        whole: bool,
    },
}

impl Decoder {
    fn new(coding: Coding) -> Result<Self, ApiError> {
        if coding == Coding::Gzip {
            let decoder = flate2::write::MultiGzDecoder::new(Vec::new());
            return Ok(Self::Gzip(Box::new(decoder)));
        }
        let internal = |_no_memory| ApiError::from(Code::Internal);
        let mut decoder = ZstdDecoder::new().map_err(internal)?;
        decoder
            .set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG))
            .map_err(internal)?;
        Ok(Self::Zstd {
            decoder,
            whole: false,
        })
    }

    /// Decodes a piece and returns the rest of the input. If no input was taken and nothing was produced, decoding has
    /// ended.
    fn step<'a>(&mut self, input: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], ApiError> {
        match self {
            Self::Gzip(decoder) => {
                let (slice, left) = input.split_at(input.len().min(SLICE));
                decoder.write_all(slice).map_err(broken)?;
                out.append(decoder.get_mut());
                Ok(left)
            }
            Self::Zstd { decoder, whole } => {
                let (mut from, mut buffer) = (InBuffer::around(input), [0_u8; PIECE]);
                let mut to = OutBuffer::around(&mut buffer[..]);
                let hint = decoder.run(&mut from, &mut to).map_err(broken)?;
                let made = to.as_slice();
                out.extend_from_slice(made);
                let taken = from.pos();
                if taken > 0 || !made.is_empty() {
                    *whole = hint == 0;
                }
                Ok(&input[taken..])
            }
        }
    }

    fn finish(self, out: &mut Vec<u8>) -> Result<(), ApiError> {
        match self {
            Self::Gzip(decoder) => {
                out.append(&mut decoder.finish().map_err(broken)?);
                Ok(())
            }
            Self::Zstd { whole: true, .. } => Ok(()),
            Self::Zstd { whole: false, .. } => Err(Code::InvalidCoding.into()),
        }
    }
}

fn broken(_error: std::io::Error) -> ApiError {
    Code::InvalidCoding.into()
}

/// The body of an answer, sent at the pace of [`Throttle`]. Its memory reservation ends when it is sent or dropped.
pub(crate) struct AnswerBody {
    parts: std::collections::VecDeque<Bytes>,
    /// Bytes that are not sent yet.
    left: u64,
    pace: Throttle,
    _hold: Reservation,
}

impl AnswerBody {
    pub(crate) fn new(parts: Vec<Bytes>, hold: Reservation) -> Self {
        let left = parts.iter().map(|part| part.len() as u64).sum();
        Self {
            parts: parts
                .into_iter()
                .filter(|part| part.has_remaining())
                .collect(),
            left,
            pace: Throttle::default(),
            _hold: hold,
        }
    }
}

impl HttpBody for AnswerBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        std::task::ready!(self.pace.poll_ready(context));
        let Some(part) = self.parts.front_mut() else {
            return std::task::Poll::Ready(None);
        };
        let slice = part.split_to(part.len().min(throttle::SLICE));
        if part.is_empty() {
            self.parts.pop_front();
        }
        self.left = self.left.saturating_sub(slice.len() as u64);
        self.pace.record(slice.len());
        std::task::Poll::Ready(Some(Ok(http_body::Frame::data(slice))))
    }

    fn is_end_stream(&self) -> bool {
        self.parts.is_empty()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        http_body::SizeHint::with_exact(self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_sent_completely_in_slices_and_knows_its_length() {
        let text: Bytes = (0..=250_u8).cycle().take(3_000_000).collect();
        let parts = vec![
            text.slice(..10),
            Bytes::new(),
            text.slice(10..2_900_000),
            text.slice(2_900_000..),
        ];
        let mut body = AnswerBody::new(parts, Reservation::default());
        assert_eq!(body.size_hint().exact(), Some(3_000_000));
        let (began, mut whole) = (Instant::now(), Vec::new());
        while let Some(frame) = body.frame().await {
            let slice = frame.unwrap().into_data().unwrap();
            assert!(!slice.is_empty() && slice.len() <= throttle::SLICE);
            whole.extend_from_slice(&slice);
            let left = 3_000_000 - whole.len() as u64;
            assert_eq!(body.size_hint().exact(), Some(left));
        }
        assert!(body.is_end_stream() && text == whole);
        assert!(
            !began.elapsed().is_zero(),
            "it rested after the first mebibyte"
        );
    }
}
