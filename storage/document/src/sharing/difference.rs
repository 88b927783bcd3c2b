//! How a save differs from the stored state of one site, or of one group as a whole.

use std::collections::BTreeMap;

use super::entry::{Entry, Login};
use super::renewal::Remainder;

/// A site, and what the save has of it.
pub(super) struct Member<'a> {
    pub(super) entry: &'a mut Entry,
    pub(super) offered: Login,
}

/// The hashes of all members on one side of a save.
#[derive(Clone, Copy, Default)]
pub(super) struct Side {
    pub(super) content: Option<u64>,
    pub(super) credentials: Option<u64>,
    /// Known only for sites with details. For the stored side, a site must also be in a refresh.
    pub(super) refresh_tokens: Option<u64>,
}

impl Side {
    fn add(&mut self, login: &Login) {
        // The rotation keeps apart two members that exchange their values.
        let combine = |sum: Option<u64>, hash: Option<u64>| match (sum, hash) {
            (Some(sum), Some(hash)) => Some(sum.rotate_left(7).wrapping_add(hash)),
            _ => sum.or(hash),
        };
        self.content = combine(self.content, login.content);
        self.credentials = combine(self.credentials, login.credentials);
    }

    /// Identifies the login: by its credentials, or by all content if it has none.
    pub(super) fn identity(self) -> Option<u64> {
        self.credentials.or(self.content)
    }
}

/// How a save differs from the stored members.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Difference {
    pub(super) stored: Side,
    pub(super) offered: Side,
    pub(super) changes_content: bool,
    /// Whether a member, or its credentials, would be removed.
    pub(super) removes: bool,
    /// Whether the members stay without a new credential, although the save could improve their health.
    pub(super) gains_nothing: bool,
    /// The failing hosts for which the save has no clear new login.
    pub(super) still_failing: BTreeMap<String, Remainder>,
}

impl Difference {
    pub(super) fn of(members: &[Member<'_>]) -> Self {
        let mut difference = Self::default();
        for Member { entry, offered } in members {
            difference.stored.add(&entry.login);
            difference.offered.add(offered);
            difference.changes_content |= entry.login.content != offered.content;
            difference.removes |= (entry.is_stored() && offered.content.is_none())
                || (entry.login.credentials.is_some() && offered.credentials.is_none());
        }
        difference
    }

    /// Whether the save has the stored refresh token, whatever else has changed beside it.
    pub(super) fn keeps_refresh_token(&self) -> bool {
        self.stored.refresh_tokens.is_some()
            && self.stored.refresh_tokens == self.offered.refresh_tokens
    }

    pub(super) fn changes_login(&self) -> bool {
        self.stored.identity() != self.offered.identity()
    }
}
