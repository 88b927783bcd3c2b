//! Geo-replication: copies of sessions in other regions, and their use when a region is lost.
//!
//! | file | content |
//! |---|---|
//! | `feed.rs` | the changes of this shard, in order |
//! | `follow.rs` | the copies of sessions that live in other regions |
//! | `surplus.rs` | regions that are not to have a copy of a session |
//! | `copy_content.rs` | replaces the stored bodies of a session by those of its home region |
//! | `feed_progress.rs` | how far the changes of other regions' shards are received |
//! | `failover.rs` | takeover of a lost region's sessions, and the region's return |
//! | `conflict.rs` | versions of lost branches, until a client or an operator chooses |
//! | `lost_content.rs` | gives a session the content of a lost branch |
//!
//! A session that has copies has a position in its shard's *feed*: the number of its last change. Each change moves the
//! session to the end. So the feed has every such session once, however often it was written, and a region that could
//! not be reached continues where it stopped (as with the by-sequence index of CouchDB). The leader sends each other
//! region the changes after the position up to which that region has everything ([`FeedProgress`]).
//!
//! Invariants:
//! - C-1: A session that lives here and has copies is in the feed once, under the number in its record. So are its
//!   tombstone and the pointer that it leaves when it moves.
//! - C-2: A copy is replaced only by the same or a later version and sequence, and a session that lives here only by a
//!   later epoch.
//! - C-3: Another region has all changes up to [`FeedProgress::received_upto`], as they were then or later.
//! - C-4: A tombstone is kept for a week. A region that could not be reached for longer gets the whole feed again in a
//!   new *round*, and removes the copies that were not in it.
//! - F-1: A version never identifies two contents: each takeover and each choice uses a new epoch.
//! - F-2: A version that was acknowledged and is no longer part of a session's history is a [`Conflict`], until a
//!   client or an operator chooses.
//! - F-3: A session knows which branches of its history were lost ([`LostBranch`]). A client that has seen one gets an
//!   error, and never older content.

mod conflict;
mod copy_content;
mod failover;
mod feed;
mod feed_progress;
mod follow;
mod lost_content;
mod replacement;
mod surplus;

pub use conflict::{Conflict, conflicts, conflicts_of, sessions_with_conflicts};
pub use failover::{FailoverStep, LostBranch, TakeoverState};
pub use feed::{FeedPosition, ReplicationCounts, feed_entries, feed_update, withheld_update};
pub use feed_progress::{FeedProgress, followed_shards};
pub use follow::{FeedBatch, FeedUpdate, SessionReplica};
pub use replacement::{Holding, ReplacedState, Replacement};
pub use surplus::{SurplusCopy, notice_update};

pub(super) use conflict::{
    abandon_staged, conflicts_kept_until, has_conflicts, remove_conflicts, remove_key_if_unneeded,
    remove_key_unless_pending,
};
pub(super) use failover::{add_lost_branch, has_unmerged_branch, is_any_region_away};
pub(super) use feed::{
    append_to_feed, edit_counts, enter_feed, leave_feed, refresh_position, update_counts,
};
pub(super) use follow::{keep_as_replica, keep_if_on_lost_branch, remove_replica, replace_by_live};

use bincode::{Decode, Encode};

use crate::id::{RegionId, SessionKey, ShardId, TenantId};
use crate::placement::Split;
use crate::shard::{Event, HandoverStep, Outcome, sweep};
use crate::state::{StateError, StateWrite};
use crate::tenant::replication::ReplicationKind;
use crate::time::UnixMillis;

/// A step of replication between this shard and shards of other regions.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ReplicationStep {
    /// Stores changes of another region's shard.
    ApplyBatch(Box<FeedBatch>),
    /// Changes whether sessions of this shard have copies.
    SetReplication {
        /// The sessions.
        sessions: Vec<SessionKey>,
        /// What the sessions have from now on.
        replication_kind: ReplicationKind,
        /// Whether sessions that already have it are sent again, because another region needs copies.
        resend: bool,
    },
    /// Notes that all of a tenant's sessions were sent to the regions with this fingerprint
    /// ([`crate::tenant::Residency::fingerprint`]).
    SentToRegions(TenantId, u32),
    /// Removes those of these copies that were received in a round before this one.
    RemoveReplicas(Vec<SessionKey>, u32),
    /// Notes that the copies that were not in this round of the shard's feed are removed.
    RoundCleared((RegionId, ShardId), u32),
    /// Notes that writes of these tenants were acknowledged without the successor.
    Degraded(Vec<TenantId>),
    /// A step after the loss of a region.
    Failover(Box<FailoverStep>),
    /// Like [`crate::shard::Command::Sweep`], while another region may have taken over this shard's sessions.
    SweepIsolated,
    /// Restores a session from a backup over what the shard has. Since format 15.
    Replace(Box<Replacement>),
    /// Gives the children of these splits in another region the [`FeedProgress`] of their parents, unless they have
    /// one. It comes before any batch that was made after the splits. Since format 15.
    InheritProgress(RegionId, Vec<Split>),
    /// Brings older versions from a region that was lost to their session's home. Since format 16.
    Handover(SessionKey, HandoverStep),
    /// Removes copies that this region need not keep. Since format 16.
    RemoveSurplus(Vec<SurplusCopy>),
}

impl ReplicationStep {
    /// The approximate size in bytes.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::ApplyBatch(batch) => batch.weight(),
            Self::RemoveSurplus(copies) => copies.len().saturating_mul(48),
            Self::Handover(_, step) => step.weight(),
            Self::SetReplication { sessions: key, .. } | Self::RemoveReplicas(key, _) => {
                key.len().saturating_mul(24)
            }
            Self::RoundCleared(..)
            | Self::InheritProgress(..)
            | Self::SentToRegions(..)
            | Self::Degraded(_)
            | Self::SweepIsolated => 0,
            Self::Failover(step) => step.weight(),
            Self::Replace(replacement) => replacement.backup.weight(),
        }
    }

    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        let changed = match self {
            Self::ApplyBatch(batch) => return batch.apply(state, now, events),
            Self::SetReplication {
                sessions,
                replication_kind: backing,
                resend: again,
            } => feed::set_replication(state, sessions, *backing, *again)?,
            Self::Handover(key, step) => return step.apply(state, *key, now),
            Self::SentToRegions(tenant, regions) => feed::note_sent_to(state, *tenant, *regions)?,
            Self::RemoveReplicas(sessions, round) => {
                follow::remove_replicas(state, sessions, *round)?
            }
            Self::RemoveSurplus(copies) => surplus::remove(state, copies)?,
            Self::Degraded(tenants) => feed::count_degraded(state, tenants, now)?,
            Self::RoundCleared(shard, round) => {
                feed_progress::round_cleared(state, shard.0, shard.1, *round)?
            }
            Self::InheritProgress(region, splits) => {
                feed_progress::inherit(state, *region, splits)?
            }
            Self::Failover(step) => return step.apply(state, now, events),
            Self::Replace(replacement) => return replacement.apply(state, now, events),
            Self::SweepIsolated => return sweep::apply(state, now, true, events),
        };
        Ok(Outcome::Done { changed })
    }
}
