//! The last field of a frame's head, when its type is known only to the sender and to the part that answers.

use bincode::de::Decoder;
use bincode::de::read::Reader as _;
use bincode::enc::Encoder;
use bincode::enc::write::Writer as _;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec;

use super::NotUnderstood;

/// A value after the number that names its type. In a frame it has the bytes of an enum's variant with that number. It has
/// no length, so nothing may follow it there.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Encoded(Bytes);

impl Encoded {
    /// Encodes a value. Numbers up to 250 have the bytes of a variant's number.
    pub(crate) fn new<T: Encode>(number: u8, value: &T) -> Self {
        Self(codec::encode(&(number, value)))
    }

    /// The number that names the type. `None` if the frame ended before it.
    pub(crate) fn number(&self) -> Option<u8> {
        self.0.get(1).copied()
    }

    /// The value, if it has this number and this type.
    pub(crate) fn value<T: Decode<()>>(&self, number: u8) -> Result<T, NotUnderstood> {
        match codec::decode::<(u8, T)>(&self.0) {
            Ok((found, value)) if found == number => Ok(value),
            _ => Err(NotUnderstood),
        }
    }
}

/// Shows nothing of the value: it may have names of people.
impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes of type {:?}", self.0.len(), self.number())
    }
}

impl Encode for Encoded {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        // The head of the frame has the codec's first byte already.
        encoder.writer().write(&self.0[1..])
    }
}

impl<Context> Decode<Context> for Encoded {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (reader, mut bytes) = (decoder.reader(), vec![codec::FORMAT]);
        // The reader does not say how much is left.
        for size in (0..usize::BITS).rev().map(|bit| 1 << bit) {
            if let Some(piece) = reader.peek_read(size) {
                bytes.extend_from_slice(piece);
                reader.consume(size);
            }
        }
        Ok(Self(bytes.into()))
    }
}

bincode::impl_borrow_decode!(Encoded);
