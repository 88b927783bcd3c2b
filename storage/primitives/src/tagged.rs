//! Tagged fields for stored types, so that a later format can add a field without a second type or codec.
//!
//! A value is the tag and the bincode of each field, in the order of their declaration, and then the tag 0. An optional
//! field with its default value is left out: adding one changes no bytes that exist. An unknown tag is refused, because
//! a replica that skipped it would differ from the others.
//!
//! A released type without tags gets a further field as [`Added`].

use std::ops::{Deref, DerefMut};

use bincode::de::read::Reader as _;
use bincode::de::{BorrowDecode, BorrowDecoder, Decode, Decoder};
use bincode::enc::{Encode, Encoder};
use bincode::error::{DecodeError, EncodeError};

/// Precedes the value of an [`Added`] field. No `Option`, `bool` or integer of several bytes begins with it.
const ADDED: u8 = 0xFF;

/// Implements bincode's traits for a struct with tagged fields. Tags ascend from 1 and are never used again. A field that
/// is added to a released type is `optional`, and comes last.
#[macro_export]
macro_rules! tagged_fields {
    ($name:ident { $($tag:literal: $field:ident),* } optional { $($optional_tag:literal: $optional:ident),* }) => {
        const _: () = assert!($crate::tagged::ascend(&[0, $($tag,)* $($optional_tag,)*]), "tags must ascend from 1");

        impl bincode::Encode for $name {
            fn encode<E: bincode::enc::Encoder>(&self, encoder: &mut E) -> Result<(), bincode::error::EncodeError> {
                // A field without a tag does not compile.
                let Self { $($field,)* $($optional,)* } = self;
                $(bincode::Encode::encode(&($tag as u16, $field), encoder)?;)*
                $(if !$crate::tagged::is_default($optional) {
                    bincode::Encode::encode(&($optional_tag as u16, $optional), encoder)?;
                })*
                bincode::Encode::encode(&0_u16, encoder)
            }
        }

        impl<C> bincode::Decode<C> for $name {
            fn decode<D: bincode::de::Decoder<Context = C>>(decoder: &mut D) -> Result<Self, bincode::error::DecodeError> {
                let mut fields = $crate::tagged::Fields::new(decoder)?;
                let value = Self {
                    $($field: fields.required($tag)?,)*
                    $($optional: fields.optional($optional_tag)?.unwrap_or_default(),)*
                };
                fields.end().map(|()| value)
            }
        }

        bincode::impl_borrow_decode!($name);
    };
}

/// Whether each tag is higher than the one before it.
#[must_use]
pub const fn ascend(tags: &[u16]) -> bool {
    match tags {
        [first, rest @ ..] => !matches!(rest, [second, ..] if *second <= *first) && ascend(rest),
        [] => true,
    }
}

/// Whether an optional field is left out.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads the fields of one value, for [`tagged_fields`].
#[derive(Debug)]
pub struct Fields<'a, D> {
    decoder: &'a mut D,
    next_tag: u16,
}

impl<'a, D: Decoder> Fields<'a, D> {
    /// Reads the first tag.
    #[inline]
    pub fn new(decoder: &'a mut D) -> Result<Self, DecodeError> {
        let next_tag = u16::decode(decoder)?;
        Ok(Self { decoder, next_tag })
    }

    /// Reads the field with this tag, if it is the next one.
    #[inline]
    pub fn optional<T: Decode<D::Context>>(&mut self, tag: u16) -> Result<Option<T>, DecodeError> {
        if self.next_tag != tag {
            return Ok(None);
        }
        let value = T::decode(self.decoder)?;
        self.next_tag = u16::decode(self.decoder)?;
        Ok(Some(value))
    }

    /// Reads the field with this tag, which must be the next one.
    #[inline]
    pub fn required<T: Decode<D::Context>>(&mut self, tag: u16) -> Result<T, DecodeError> {
        let missing = || DecodeError::OtherString(format!("field {tag} is missing"));
        self.optional(tag)?.ok_or_else(missing)
    }

    /// Checks that no field is left.
    #[inline]
    pub fn end(self) -> Result<(), DecodeError> {
        match self.next_tag {
            0 => Ok(()),
            tag => Err(DecodeError::OtherString(format!(
                "field {tag} is not known"
            ))),
        }
    }
}

/// A field that is added to a released type without tags. With its default value it has no bytes, so the released bytes
/// stay. An older program refuses any other value. The next field must be an `Option`, a `bool`, or an integer of
/// several bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Added<T>(pub T);

impl<T> Deref for Added<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Added<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Encode + Default + PartialEq> Encode for Added<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if is_default(&self.0) {
            return Ok(());
        }
        ADDED.encode(encoder)?;
        self.0.encode(encoder)
    }
}

impl<C, T: Decode<C> + Default> Decode<C> for Added<T> {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        if !matches!(decoder.reader().peek_read(1), Some([ADDED])) {
            return Ok(Self::default());
        }
        decoder.reader().consume(1);
        T::decode(decoder).map(Self)
    }
}

impl<'de, C, T: Decode<C> + Default> BorrowDecode<'de, C> for Added<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        Decode::decode(decoder)
    }
}

#[cfg(test)]
mod tests {
    use super::Added;
    use crate::codec::{decode, encode};

    #[test]
    fn an_added_field_has_no_bytes_until_it_is_used_and_an_older_program_refuses_it_then() {
        for (added, bytes) in [(0_u8, &[6, 7, 1][..]), (5, &[6, 7, 0xFF, 5, 1])] {
            let value = (7_u8, Added(added), true);
            assert_eq!(encode(&value).as_ref(), bytes);
            assert_eq!(decode::<(u8, Added<u8>, bool)>(bytes).unwrap(), value);
            assert_eq!(decode::<(u8, bool)>(bytes).is_ok(), added == 0);
        }
    }

    #[derive(Debug, PartialEq)]
    struct Before {
        id: u8,
    }
    tagged_fields!(Before { 1: id } optional {});

    #[derive(Debug, PartialEq)]
    struct After {
        id: u8,
        name: String,
        count: u32,
    }
    tagged_fields!(After { 1: id } optional { 2: name, 3: count });

    #[test]
    fn a_later_field_changes_no_bytes_until_it_is_used() {
        let after = |count| After {
            id: 7,
            name: String::new(),
            count,
        };
        let old = encode(&(Before { id: 7 }, 9_u8));
        assert_eq!(old.as_ref(), [6, 1, 7, 0, 9]);
        assert_eq!(decode::<(After, u8)>(&old).unwrap(), (after(0), 9));
        assert_eq!(encode(&(after(0), 9_u8)), old);
        let new = encode(&after(5));
        assert_eq!(new.as_ref(), [6, 1, 7, 3, 5, 0]);
        assert_eq!(decode::<After>(&new).unwrap(), after(5));
    }

    #[test]
    fn unknown_missing_repeated_and_cut_fields_are_refused() {
        assert!(!super::ascend(&[0, 2, 2]) && !super::ascend(&[0, 0]));
        for bytes in [
            &[6, 1, 7, 4, 5, 0][..],
            &[6, 3, 5, 0],
            &[6, 1, 7, 3, 5, 3, 5, 0],
            &[6, 1, 7],
        ] {
            assert!(decode::<After>(bytes).is_err(), "{bytes:?}");
        }
    }
}
