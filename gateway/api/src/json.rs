//! How the types become JSON, and how they stay readable when a later server extends them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A value as JSON. The members of its objects are sorted, as exports and events require.
///
/// # Panics
/// If the value has a map whose keys are neither texts nor numbers. No type of this crate has one.
pub fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("the keys of maps are texts or numbers")
}

/// The text of [`to_json`].
pub fn to_text(value: &impl Serialize) -> String {
    to_json(value).to_string()
}

/// An enum, or a struct that refuses unknown members, as a part of an answer. With it, a client still reads the rest of
/// an answer in which a later server has sent another value or member. Both variants are written as they were read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Open<T> {
    /// A value that this version knows. A server sends only these.
    Known(T),
    /// A value of a later version.
    Unknown(Value),
}

impl<T> From<T> for Open<T> {
    fn from(known: T) -> Self {
        Self::Known(known)
    }
}
