//! A region's last contact with the meta group. Its directory stores it, so that a restart does not extend the time for
//! which an isolated region accepts API keys. Since format 16.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use crate::time::UnixMillis;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MajorityContact {
    /// The directory's log time at the last contact.
    at: UnixMillis,
    /// The log time of the meta group's last entry at that contact.
    meta_time: UnixMillis,
    /// When an operator lifted the limit on the age of API keys. The next contact restores the limit.
    pub lifted: Option<UnixMillis>,
    /// The values of `lifted` that the audit log lacks. An isolated region cannot reach that log.
    pub unaudited: BTreeSet<UnixMillis>,
}

crate::tagged_fields!(MajorityContact { 1: at, 2: meta_time, 3: lifted, 4: unaudited } optional {});

/// A change of a region's [`MajorityContact`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ContactStep {
    /// The directory's leader has just passed a read barrier of the meta group.
    Confirm {
        /// The log time of the meta group's last entry.
        meta_time: UnixMillis,
        /// [`MajorityContact::lifted`] before the barrier. A later one stays.
        lifted: Option<UnixMillis>,
    },
    /// An operator lifts the limit.
    Lift,
    /// The audit log has this one of [`MajorityContact::unaudited`].
    Audited(UnixMillis),
}

impl MajorityContact {
    /// The last time at which a replica of the meta group with this log time is known to have been current.
    #[must_use]
    pub fn current_at(&self, meta_time: UnixMillis) -> UnixMillis {
        if meta_time < self.meta_time {
            meta_time
        } else {
            meta_time.max(self.at)
        }
    }

    pub(super) fn apply(&mut self, step: ContactStep, now: UnixMillis) {
        match step {
            ContactStep::Confirm { meta_time, lifted } => {
                (self.at, self.meta_time) = (now, meta_time);
                self.lifted.take_if(|since| Some(*since) == lifted);
            }
            ContactStep::Lift => {
                self.unaudited.insert(*self.lifted.get_or_insert(now));
            }
            ContactStep::Audited(since) => {
                self.unaudited.remove(&since);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    const CONFIRM: ContactStep = ContactStep::Confirm {
        meta_time: UnixMillis(5),
        lifted: None,
    };

    #[test]
    fn a_contact_counts_only_for_replicas_that_have_what_it_saw() {
        let mut contact = MajorityContact::default();
        contact.apply(CONFIRM, UnixMillis(9));
        let current = [4, 5, 12].map(|time| contact.current_at(UnixMillis(time)).0);
        assert_eq!(current, [4, 9, 12]);
    }

    #[test]
    fn an_earlier_contact_does_not_restore_the_limit_and_the_stored_bytes_stay() {
        let mut contact = MajorityContact::default();
        contact.apply(ContactStep::Lift, UnixMillis(7));
        contact.apply(ContactStep::Lift, UnixMillis(8));
        contact.apply(CONFIRM, UnixMillis(9));
        assert_eq!(contact.lifted, Some(UnixMillis(7)));
        let steps = (
            CONFIRM,
            ContactStep::Lift,
            ContactStep::Audited(UnixMillis(7)),
        );
        assert_eq!(hex::encode(codec::encode(&steps)), "06000500010207");
        assert_eq!(
            hex::encode(codec::encode(&contact)),
            "060109020503010704010700"
        );
    }
}
