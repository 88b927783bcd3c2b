//! Searches among a tenant's sessions, and the sessions that have changed lately. Since format 15.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use model::id::{GroupId, RegionId, SessionId};
use model::placement::SlotRange;
use model::shard::IndexToken;

use crate::{ListRequest, ListedSession};

/// A request for a page of a search.
#[derive(Clone, Debug)]
pub struct SearchRequest {
    /// The tenant, the filters and the size of the page. Its `after` and `offset` are not used.
    pub filter: ListRequest,
    /// Finds only sessions whose name begins with this, in any letter case, or whose whole label it is.
    pub prefix: Option<String>,
    /// Finds only sessions that are [`document::sharing::Unusable`].
    pub unusable: bool,
    /// The regions that are not asked.
    pub without: Vec<RegionId>,
    /// Where the page before has ended.
    pub after: Option<SearchCursor>,
}

/// The place at which a search continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SearchCursor {
    /// The region.
    pub region: RegionId,
    /// The slots that the shard had.
    pub slots: SlotRange,
    /// The last row that was read in it, if any.
    pub after: Option<IndexPosition>,
}

/// A row of a shard's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct IndexPosition {
    /// The row's token. `None` if the shard is read in the order of its ids.
    pub token: Option<IndexToken>,
    /// The row's session.
    pub session: SessionId,
}

/// A page of a search.
#[derive(Clone, Debug, Default)]
pub struct SearchReply {
    /// The sessions, in no useful order.
    pub sessions: Vec<ListedSession>,
    /// Where the search continues, if it may find more.
    pub next: Option<SearchCursor>,
}

/// How far a caller has read one replica's journal of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct JournalPosition {
    /// The journal's random id.
    pub journal: u64,
    /// The number of changes that were read.
    pub changes: u64,
}

/// How far a caller has followed each shard. It begins empty.
pub type JournalPositions = BTreeMap<GroupId, JournalPosition>;

/// The sessions of a tenant that have changed since a caller has asked last.
#[derive(Clone, Debug, Default)]
pub struct ChangedSessions {
    /// Those that live.
    pub sessions: Vec<ListedSession>,
    /// Those that were deleted or erased. Empty for a caller with a scope.
    pub removed: Vec<SessionId>,
    /// Whether other sessions may have changed, too.
    pub resync: bool,
}
