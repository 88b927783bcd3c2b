//! Requests and answers that several parts use, and that travel between nodes.

use std::time::Duration;

use bincode::{Decode, Encode};
use document::Summary;
use document::sharing::{Health, Unusable};
use interface::WriteOp;
use model::id::{RegionId, SessionId, TenantId, Version};
use model::name::SessionName;
use model::scope::KeyScope;
use model::shard::{FormerSession, NameBinding};
use model::tagged::Added;
use model::time::UnixMillis;

/// A request for one shard's part of a page.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PartRequest {
    pub(crate) tenant: TenantId,
    /// The part begins after this session.
    pub(crate) after: Option<SessionId>,
    /// Matching sessions to skip.
    pub(crate) skip: usize,
    /// Most rows to return.
    pub(crate) limit: usize,
    /// Never set before format 15.
    pub(crate) sites: Added<SiteFilter>,
    pub(crate) tag: Option<String>,
    pub(crate) name: Option<String>,
    /// The requester can see only sessions with this tag.
    pub(crate) scope: Option<KeyScope>,
    /// Most records to read.
    pub(crate) scan: usize,
    pub(crate) timeout: Duration,
}

/// Selects the sessions in which one site meets all conditions that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SiteFilter {
    pub(crate) site: Option<String>,
    pub(crate) health: Option<Health>,
}

/// One shard's part of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Part {
    pub(crate) rows: Vec<Row>,
    /// Matching sessions that were skipped.
    pub(crate) skipped: usize,
    /// Records that were read.
    pub(crate) scanned: usize,
    /// The last session whose record was read.
    pub(crate) last: Option<SessionId>,
    /// Whether the shard has more sessions after that one.
    pub(crate) more: bool,
}

/// A session in a part.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Row {
    pub(crate) session: SessionId,
    pub(crate) version: Version,
    pub(crate) created: UnixMillis,
    pub(crate) updated: UnixMillis,
    /// Empty before format 15, because no session has a site table until then.
    pub(crate) health: Added<Vec<(String, Health)>>,
    pub(crate) expires: Option<UnixMillis>,
    /// Never set before format 15.
    pub(crate) last_used: Added<Option<UnixMillis>>,
    pub(crate) expired: bool,
    /// Never set before format 15.
    pub(crate) unusable: Added<Option<Unusable>>,
    /// Length of the document before compression.
    pub(crate) bytes: u64,
    pub(crate) summary: Summary,
}

/// A session, and the region that it moves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MoveRequest {
    pub(crate) tenant: TenantId,
    pub(crate) session: SessionId,
    pub(crate) to: RegionId,
}

/// A request for the binding of a name. The answer is the [`NameRecord`] after the request.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct BindingRequest {
    pub(crate) tenant: TenantId,
    pub(crate) name: SessionName,
    pub(crate) swap: Option<Swap>,
}

/// What the ledger region has of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NameRecord {
    pub(crate) binding: Option<NameBinding>,
    /// Empty before format 15.
    pub(crate) former: Vec<FormerSession>,
}

/// Replaces a binding, if it is the expected one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Swap {
    pub(crate) expected: Option<NameBinding>,
    pub(crate) new: NameBinding,
}

/// Length of the client's body in bytes.
pub(crate) const fn body_bytes(op: &WriteOp) -> usize {
    match op {
        WriteOp::Create(body)
        | WriteOp::CreateV1(body)
        | WriteOp::Put(body)
        | WriteOp::Patch(body) => body.0.len(),
        WriteOp::Clean | WriteOp::Delete | WriteOp::Share(_) | WriteOp::Rollback(_) => 0,
    }
}
