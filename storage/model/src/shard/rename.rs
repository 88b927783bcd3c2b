//! `Rename`: a change of a session's name that no client has asked for. Since format 15.
//!
//! It is applied like an `Update`, but it is no use of the session: it is not billed, and no spending cap refuses it.

use crate::id::{SessionKey, Version};
use crate::shard::{Content, RequestTag};
use crate::tagged_fields;
use crate::tenant::Policy;

/// Replaces a session's content by the same document with another name, or with none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rename {
    /// The session.
    pub key: SessionKey,
    /// The request.
    pub request: RequestTag,
    /// The version from which the content was made. If the session has another one, the command is refused.
    pub expected: Version,
    /// The new content.
    pub content: Content,
    /// The settings of the tenant that `apply` needs.
    pub policy: Policy,
}

tagged_fields!(Rename { 1: key, 2: request, 3: expected, 4: content, 5: policy } optional {});
