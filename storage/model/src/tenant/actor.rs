//! The API key behind a request, as versions and the activity of a session name it.

use std::fmt;

use super::KeyId;
use crate::tagged_fields;

/// The API key that has made a request. The default stands for the key in the configuration. The names are as in the
/// key's record, so those of a pinned tenant are [sealed](super::is_sealed).
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Actor {
    /// The key's id.
    pub key: Option<KeyId>,
    /// The key's name. Empty without a key.
    pub name: String,
    /// The member to whom the key belongs.
    pub member: Option<String>,
}

tagged_fields!(Actor {} optional { 1: key, 2: name, 3: member });

impl Actor {
    /// The names, which may be sealed.
    pub fn names_mut(&mut self) -> impl Iterator<Item = &mut String> {
        std::iter::once(&mut self.name).chain(&mut self.member)
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Actor({:?})", self.key)
    }
}
