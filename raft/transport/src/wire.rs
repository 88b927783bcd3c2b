//! Frames: the encoding of calls, replies and greetings.
//!
//! A frame is a header of 24 bytes, with big-endian numbers, and a body:
//!
//! | offset | size | what |
//! |---|---|---|
//! | 0 | 4 | length of the body |
//! | 4 | 1 | [`VERSION`] |
//! | 5 | 1 | [`FrameType`] |
//! | 6 | 2 | kind: of the call, or of the stream that is opened |
//! | 8 | 8 | request id; a reply has the id of its call |
//! | 16 | 4 | raw group id |
//! | 20 | 2 | status of a reply, 0 is success |
//! | 22 | 2 | zero |
//!
//! For any bytes, [`Decoder`] returns frames or an error, and never panics. It holds at most one incomplete body, which
//! is no larger than its stream allows. A body that arrived in one piece is a slice of the read buffer. Otherwise it is
//! copied once.
//!
//! This file depends neither on QUIC nor on our other crates, so that the fuzz target can be built from it alone. A
//! change of the layout is a new protocol version, which the connection's ALPN names.

use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// The version of the frame layout. Both protocols between nodes (ALPN `psp-edge-node/1` and `psp-edge-node/2`) use it.
pub const VERSION: u8 = 1;

/// Length of the header in bytes.
pub const HEADER_BYTES: usize = 24;

/// A [`Batch`] of this many bytes takes no more frames: it is passed to the connection at once.
pub(crate) const BATCH_BYTES: usize = 256 << 10;

/// Bodies up to this size are copied behind their header, so that many small frames share one buffer.
const INLINE_BYTES: usize = 8 << 10;

/// A received body that is smaller than this fraction (one in eight) of the read buffer is copied out of it. Otherwise
/// a small body that is kept for long would keep the large buffer in memory.
const MIN_SLICE_FRACTION: usize = 8;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameType {
    /// A request that expects one [`FrameType::Reply`] with its id.
    Call = 1,
    /// The answer to a call.
    Reply = 2,
    /// The first frame of a connection, from the dialer.
    Hello = 3,
    /// The acceptor's answer to [`FrameType::Hello`].
    Welcome = 4,
    /// The first frame of a stream that carries a lane or raw bytes.
    Open = 5,
}

impl FrameType {
    const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Call),
            2 => Some(Self::Reply),
            3 => Some(Self::Hello),
            4 => Some(Self::Welcome),
            5 => Some(Self::Open),
            _ => None,
        }
    }
}

/// The header of a frame, without the length of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The type of the frame.
    pub frame: FrameType,
    /// The kind of the call or stream.
    pub kind: u16,
    /// The number of the request, unique within its stream.
    pub id: u64,
    /// The raw id of the group.
    pub group: u32,
    /// The status of a reply. Zero is success.
    pub status: u16,
}

impl Header {
    /// A header in which only type and kind are set.
    #[must_use]
    pub const fn bare(frame: FrameType, kind: u16) -> Self {
        Self {
            frame,
            kind,
            id: 0,
            group: 0,
            status: 0,
        }
    }

    /// The header of the reply to the request `id`. A `status` of zero is success.
    #[must_use]
    pub const fn reply(id: u64, status: u16) -> Self {
        Self {
            id,
            status,
            ..Self::bare(FrameType::Reply, 0)
        }
    }

    /// Encodes this header for a body of `length` bytes.
    #[must_use]
    pub fn encode(&self, length: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut rest = &mut bytes[..];
        rest.put_u32(length);
        rest.put_u8(VERSION);
        rest.put_u8(self.frame as u8);
        rest.put_u16(self.kind);
        rest.put_u64(self.id);
        rest.put_u32(self.group);
        rest.put_u16(self.status);
        bytes
    }

    fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<(Self, u32), WireError> {
        let mut rest = &bytes[..];
        let length = rest.get_u32();
        let version = rest.get_u8();
        if version != VERSION {
            return Err(WireError::Version(version));
        }
        let frame = rest.get_u8();
        let frame = FrameType::from_byte(frame).ok_or(WireError::Type(frame))?;
        let header = Self {
            frame,
            kind: rest.get_u16(),
            id: rest.get_u64(),
            group: rest.get_u32(),
            status: rest.get_u16(),
        };
        if rest.get_u16() != 0 {
            return Err(WireError::Reserved);
        }
        Ok((header, length))
    }
}

/// A frame: header and body.
#[derive(Clone, PartialEq, Eq)]
pub struct Frame {
    /// The header.
    pub header: Header,
    /// The body. This module does not interpret it.
    pub body: Bytes,
}

impl fmt::Debug for Frame {
    /// Shows only the length of the body, because its content must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frame")
            .field("header", &self.header)
            .field("length", &self.body.len())
            .finish()
    }
}

/// The bytes are not a valid frame. The connection that sent them is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The frame has another version of the layout.
    #[error("frame version {0} is not known")]
    Version(u8),
    /// The type does not exist in this version.
    #[error("frame type {0} is not known")]
    Type(u8),
    /// The reserved bytes are not zero.
    #[error("reserved bytes of a frame are not zero")]
    Reserved,
    /// The body exceeds the limit of its stream.
    #[error("a frame body of {length} bytes is above the limit of {limit}")]
    TooLarge {
        /// Announced length in bytes.
        length: usize,
        /// What the stream allows, in bytes.
        limit: usize,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
    /// A frame of this type is not allowed at this point.
    #[error("a frame of this type is not expected here")]
    Unexpected,
}

/// Splits a stream of bytes into frames.
///
/// Pass what was read to [`Decoder::push`]. Then call [`Decoder::next_frame`] until it returns `None`.
#[derive(Debug)]
pub struct Decoder {
    max_body: usize,
    /// Bytes that are not decoded yet.
    chunk: Bytes,
    /// The length of `chunk` when it was pushed.
    chunk_bytes: usize,
    /// The beginning of an incomplete header.
    head: BytesMut,
    /// A header, the full length of its body, and the part of the body that has arrived.
    partial: Option<(Header, usize, BytesMut)>,
}

impl Decoder {
    /// A decoder that refuses bodies of more than `max_body` bytes.
    #[must_use]
    pub fn new(max_body: usize) -> Self {
        Self {
            max_body,
            chunk: Bytes::new(),
            chunk_bytes: 0,
            head: BytesMut::new(),
            partial: None,
        }
    }

    /// Adds the next bytes of the stream.
    pub fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            let mut joined = BytesMut::with_capacity(self.chunk.len() + chunk.len());
            joined.extend_from_slice(&self.chunk);
            joined.extend_from_slice(&chunk);
            self.chunk = joined.freeze();
        }
        self.chunk_bytes = self.chunk.len();
    }

    /// The next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the bytes are not a valid frame. The rest of the stream cannot be decoded then.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        if let Some((header, length, mut body)) = self.partial.take() {
            let missing = length - body.len();
            let taken = self.chunk.split_to(missing.min(self.chunk.len()));
            body.extend_from_slice(&taken);
            if body.len() < length {
                self.partial = Some((header, length, body));
                return Ok(None);
            }
            return Ok(Some(Frame {
                header,
                body: body.freeze(),
            }));
        }
        let Some((header, length)) = self.header()? else {
            return Ok(None);
        };
        if self.chunk.len() >= length {
            let slice = self.chunk.split_to(length);
            let body = if length * MIN_SLICE_FRACTION < self.chunk_bytes {
                Bytes::copy_from_slice(&slice)
            } else {
                slice
            };
            return Ok(Some(Frame { header, body }));
        }
        let mut body = BytesMut::with_capacity(length);
        body.extend_from_slice(&self.chunk);
        self.chunk.clear();
        self.partial = Some((header, length, body));
        Ok(None)
    }

    fn header(&mut self) -> Result<Option<(Header, usize)>, WireError> {
        let missing = HEADER_BYTES - self.head.len();
        let mut bytes = [0; HEADER_BYTES];
        if self.chunk.len() < missing {
            self.head.extend_from_slice(&self.chunk);
            self.chunk.clear();
            return Ok(None);
        }
        let (kept, read) = bytes.split_at_mut(self.head.len());
        kept.copy_from_slice(&self.head);
        self.chunk.copy_to_slice(read);
        self.head.clear();
        let (header, length) = Header::decode(&bytes)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > self.max_body {
            return Err(WireError::TooLarge {
                length,
                limit: self.max_body,
            });
        }
        Ok(Some((header, length)))
    }

    /// The full length of the incomplete body, in bytes, if there is one.
    #[must_use]
    pub fn expected(&self) -> Option<usize> {
        self.partial.as_ref().map(|(_, length, _)| *length)
    }

    /// Whether the stream may end here, because no frame is incomplete.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.chunk.is_empty() && self.head.is_empty() && self.partial.is_none()
    }

    /// The bytes after the last frame, for a stream that continues without frames.
    #[must_use]
    pub fn into_rest(self) -> Bytes {
        self.chunk
    }
}

/// Frames to be written. Small ones share a buffer, and large bodies are not copied.
#[derive(Debug, Default)]
pub struct Batch {
    /// Headers and small bodies since the last element of `chunks`.
    small: BytesMut,
    chunks: Vec<Bytes>,
    bytes: usize,
    frames: usize,
}

impl Batch {
    /// Adds a frame.
    ///
    /// # Panics
    ///
    /// Panics if the body has 4 GiB or more. The limits of all lanes are far below that.
    pub fn push(&mut self, header: &Header, body: Bytes) {
        let length = u32::try_from(body.len()).expect("a lane's limit is far below 4 GiB");
        self.small.extend_from_slice(&header.encode(length));
        self.bytes += HEADER_BYTES + body.len();
        self.frames += 1;
        if body.len() <= INLINE_BYTES {
            self.small.extend_from_slice(&body);
        } else {
            self.chunks.push(self.small.split().freeze());
            self.chunks.push(body);
        }
    }

    /// The size of all frames in the batch, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of frames in the batch.
    #[must_use]
    pub const fn frames(&self) -> usize {
        self.frames
    }

    /// Takes the buffers, in order, and leaves the batch empty.
    pub fn take(&mut self) -> Vec<Bytes> {
        if !self.small.is_empty() {
            self.chunks.push(self.small.split().freeze());
        }
        self.bytes = 0;
        self.frames = 0;
        std::mem::take(&mut self.chunks)
    }
}
