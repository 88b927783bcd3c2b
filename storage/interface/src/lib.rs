//! [`Sessions`]: the interface between the gateway and the replicated store.
//!
//! The gateway uses it, `service` implements it, and `node` connects the two. A call ends with an answer, with a final
//! refusal ([`Refused`]), or with a failure that says whether anything may have changed ([`Failure`]).

#![warn(
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm
)]

mod access_log;
mod activity;
mod browsers;
mod history;
mod list;
mod names;
mod permit;
mod read;
mod search;
mod sharing;
mod watch;
mod write_op;
mod write_options;

pub use access_log::{AccessLogPage, AccessLogStore};
pub use activity::{ActivityLog, KeyActivity, UseKind};
pub use browsers::BrowserStore;
pub use history::{History, HistoryEntry, MAX_NOTED_SITES, Rollback, RollbackTarget, VersionNote};
pub use list::{Cursor, ListReply, ListRequest, ListedSession};
pub use model::service::{ExpiredSession, Failure, GatewayInfo, NameState, Receipt, Refused};
pub use names::{LastSession, NamedRead, NamedSessions, NamedWrite};
pub use permit::{LOCAL_WORK_TIME, NoPermit, Released, RunPermit, release_after, wait_released};
pub use read::{Consistency, ReadReply, ReadRequest};
pub use search::{
    ChangedSessions, IndexPosition, JournalPosition, JournalPositions, SearchCursor, SearchReply,
    SearchRequest,
};
pub use sharing::{LockFailure, LockStatus, ShareOp, SharingReport};
pub use watch::{Watch, WatchEvent, WatchStream};
pub use write_op::WriteOp;
pub use write_options::{WriteOptions, WriteReport};

use std::time::Duration;

use async_trait::async_trait;
use bincode::{Decode, Encode};
use document::{CleanReport, Sections};
use model::id::{RegionId, RequestId, SessionId, SessionKey, TenantId, Version};
use model::name::SessionName;
use model::scope::KeyScope;
use model::shard::{IdempotencyTag, Revision};
use model::tagged::Added;
use model::tenant::{Actor, Policy};
use model::time::UnixMillis;

/// A write, as the gateway passes it to the store and as the store sends it to the leader's node.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct WriteRequest {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session. For a creation, the id that the gateway made.
    pub session: SessionId,
    /// The same for every retry.
    pub request: RequestId,
    /// Until when the client waits, by the gateway's wall clock; at most `limits::MAX_NOT_AFTER` ahead.
    pub not_after: UnixMillis,
    /// The kind of write.
    pub op: WriteOp,
    /// `If-Match`: the session must have one of these versions.
    pub if_match: Option<Vec<Version>>,
    /// The client's idempotency key, hashed.
    pub idempotency: Option<IdempotencyTag>,
    /// Whether the answer must have the document.
    pub want_document: bool,
    /// The settings of the tenant that `apply` needs.
    pub policy: Policy,
    /// What a leader of release 0.9.0 or earlier does not know. It gets the request without them.
    pub options: Added<WriteOptions>,
    /// If set, the caller can only see these sessions.
    pub scope: Option<KeyScope>,
}

impl WriteRequest {
    /// An unconditional write with the default policy. It asks for no document.
    #[must_use]
    pub fn new(key: SessionKey, request: RequestId, not_after: UnixMillis, op: WriteOp) -> Self {
        Self {
            tenant: key.tenant,
            session: key.session,
            request,
            not_after,
            op,
            if_match: None,
            idempotency: None,
            want_document: false,
            policy: Policy::default(),
            options: Added::default(),
            scope: None,
        }
    }
}

/// A session with its document in the form in which answers are made.
#[derive(Clone, Debug)]
pub struct StoredSession {
    /// The session.
    pub session: SessionId,
    /// Its version.
    pub version: Version,
    /// Log time of its creation.
    pub created: UnixMillis,
    /// Log time of its last change.
    pub updated: UnixMillis,
    /// When it expires, if ever.
    pub expires: Option<UnixMillis>,
    /// The document in sections.
    pub sections: Sections,
    /// Whether a stored answer to a refresh request is newer than the document.
    pub lacks_answer: bool,
}

/// The result of a write.
#[derive(Clone, Debug)]
pub struct WriteReply {
    /// The session. An idempotency key may name another one than the request.
    pub session: SessionId,
    /// The version that the request made. For a deletion, the deleted version.
    pub version: Version,
    /// The document, if the request wants it. For a repeated request, it may be newer than `version`.
    pub stored: Option<StoredSession>,
    /// The result of a [`WriteOp::Clean`].
    pub clean: Option<CleanReport>,
    /// Whether an earlier attempt, or an earlier request with the same idempotency key, made the change.
    pub replayed: bool,
    /// What else the client should know, if [`WriteOptions::wants_report`] is set.
    pub report: WriteReport,
}

/// A choice that ends a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictChoice {
    /// The version on the lost branch.
    pub version: Version,
    /// Whether the session takes the content of the lost branch, in a new epoch. Otherwise it keeps its content.
    pub take_lost: bool,
    /// If set, the choice is refused unless the session has one of these versions now.
    pub if_match: Option<Vec<Version>>,
}

/// The result of restoring a deleted session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undeleted {
    /// The session's version now.
    pub version: Version,
    /// Whether the session was live already, so that nothing was restored.
    pub was_live: bool,
    /// Whether it came back without its name, which another session has taken, or may have.
    pub has_lost_name: bool,
}

/// A conflict: a version of a session on a branch that was lost with a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ConflictSummary {
    /// The last version on that branch. It can be read like an older version.
    pub version: Version,
    /// When the conflict was found.
    pub found: UnixMillis,
    /// When the version was written; `None` if the session was deleted there.
    pub written: Option<UnixMillis>,
    /// Length of its document before compression, in bytes.
    pub bytes: u64,
}

/// The names of the regions that are away, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionOutages {
    /// Regions that are declared lost, and have not finished their return.
    pub lost: Vec<String>,
    /// Other regions in which the node reaches no majority of the nodes that store sessions.
    pub unreachable: Vec<String>,
}

/// The replicated store, as the gateway sees it. A method that takes the request's [`RunPermit`] releases it while it
/// waits for another region.
#[async_trait]
pub trait Sessions: Send + Sync + 'static {
    /// The region of this node.
    fn own_region(&self) -> RegionId;

    /// The region without which a tenant's own records cannot be used, if there is one.
    fn records_need(&self, _tenant: TenantId) -> Option<RegionId> {
        Some(self.own_region())
    }

    /// The regions that neither join nor leave the cluster, in order.
    fn settled_regions(&self) -> Vec<RegionId> {
        self.regions()
    }

    /// All regions, in order.
    fn regions(&self) -> Vec<RegionId> {
        vec![self.own_region()]
    }

    /// The nearest region, as far as this node knows, that is well and that `among` accepts. The node's own region if
    /// there is none.
    fn nearest(&self, _among: &dyn Fn(RegionId) -> bool) -> RegionId {
        self.own_region()
    }

    /// The region that serves a tenant's sessions of `region`: its successor if it is lost, otherwise the region
    /// itself. `None` if there is no such region.
    fn successor(&self, region: RegionId, _tenant: TenantId) -> Option<RegionId> {
        Some(region)
    }

    /// The regions that are away, of those that `among` accepts. None in a cluster of one region. It never waits.
    fn outages(&self, _among: &dyn Fn(RegionId) -> bool) -> RegionOutages {
        RegionOutages::default()
    }

    /// The lost regions that a tenant's lists leave out, although they may have sessions without a copy elsewhere.
    ///
    /// # Errors
    /// See [`Failure`].
    fn partly_listed(&self, _tenant: TenantId) -> Result<Vec<RegionId>, Failure> {
        Ok(Vec::new())
    }

    /// The gateways of all regions, as this node sees them.
    fn gateways(&self) -> Vec<GatewayInfo> {
        Vec::new()
    }

    /// The URL of the gateway on the node that leads a session's shard, as far as known. `None` if a client gains
    /// nothing by it: this node leads or is an edge, the session lives in another region, or both nodes have one URL.
    /// It never waits.
    fn leader_url(&self, _session: SessionId) -> Option<String> {
        None
    }

    /// The same sessions by name. `None` if the store knows no names.
    fn by_name(&self) -> Option<&dyn NamedSessions> {
        None
    }

    /// The uses of sessions and API keys. `None` if the store does not count them.
    fn activity(&self) -> Option<&dyn ActivityLog> {
        None
    }

    /// Whether a linearizable read by an unrestricted key, by this name if one is given, would find this version and have
    /// nothing to record or to warn of. `false` if this node cannot tell quickly: [`Self::read`] decides then.
    async fn is_current(
        &self,
        _key: SessionKey,
        _name: Option<&SessionName>,
        _version: Version,
    ) -> bool {
        false
    }

    /// Applies a write once, and answers when a quorum has it on disk. It retries with the same request id until
    /// `not_after`.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn write(
        &self,
        request: WriteRequest,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure>;

    /// Reads a session.
    ///
    /// # Errors
    /// See [`Failure`]; a read changes nothing, so never [`Failure::Unknown`].
    async fn read(
        &self,
        request: ReadRequest,
        permit: &dyn RunPermit,
    ) -> Result<ReadReply, Failure>;

    /// The stored older versions of a session, the oldest first. The caller must have checked that the client may read
    /// the session.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn revisions(
        &self,
        _tenant: TenantId,
        _session: SessionId,
        _timeout: Duration,
    ) -> Result<Vec<(Version, Revision)>, Failure> {
        Ok(Vec::new())
    }

    /// The current and the older versions with their notes. The caller checks as for [`Self::revisions`].
    ///
    /// # Errors
    /// See [`Failure`]; [`Failure::Upgrading`] before format 15.
    async fn history(&self, _key: SessionKey, _timeout: Duration) -> Result<History, Failure> {
        Err(Failure::Upgrading)
    }

    /// Moves a session to another region. Its content stays the same, in a new epoch.
    ///
    /// # Errors
    /// See [`Failure`]. After [`Failure::Unknown`] the session lives in one of the two regions, and the call can be
    /// repeated.
    async fn relocate(
        &self,
        _tenant: TenantId,
        _session: SessionId,
        _to: RegionId,
        _timeout: Duration,
    ) -> Result<Version, Failure> {
        Err(Refused::Invalid("there is no other region".to_owned()).into())
    }

    /// Whether any region knows the session, also as deleted or erased. A region that does not answer counts as one
    /// that may know it.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn is_known(&self, _tenant: TenantId, _session: SessionId) -> Result<bool, Failure> {
        Ok(true)
    }

    /// Erases a session for good: its key is removed from every log, disk and region. Its id is refused from then on.
    ///
    /// # Errors
    /// See [`Failure`]. The call can be repeated.
    async fn erase(
        &self,
        _tenant: TenantId,
        _session: SessionId,
        _timeout: Duration,
    ) -> Result<Receipt, Failure> {
        Err(Refused::Invalid("nothing can be erased here".to_owned()).into())
    }

    /// Checks the condition of an erasure of a session that is not live: it must have had one of these versions last. The
    /// condition holds if no version of the session is known any more.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::VersionMismatch`] if it had another one.
    async fn check_deleted(&self, _key: SessionKey, _versions: &[Version]) -> Result<(), Failure> {
        Ok(())
    }

    /// The state of a session's erasure; `None` if it was not erased.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn erasure(
        &self,
        _tenant: TenantId,
        _session: SessionId,
    ) -> Result<Option<Receipt>, Failure> {
        Ok(None)
    }

    /// Restores a session that was deleted less than `limits::TOMBSTONE_TTL` ago, with its content, in a new epoch.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::NotFound`] when it is unknown, or erased.
    async fn undelete(
        &self,
        _tenant: TenantId,
        _session: SessionId,
        _policy: Policy,
        _by: Option<&Actor>,
        _timeout: Duration,
    ) -> Result<Undeleted, Failure> {
        Err(Refused::NotFound.into())
    }

    /// The conflicts of a session, the oldest first.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn conflicts(
        &self,
        _tenant: TenantId,
        _session: SessionId,
        _timeout: Duration,
    ) -> Result<Vec<ConflictSummary>, Failure> {
        Ok(Vec::new())
    }

    /// A tenant's sessions with conflicts and the number of these, in order, at most `limits::MAX_LIST`.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn sessions_with_conflicts(
        &self,
        _tenant: TenantId,
        _timeout: Duration,
    ) -> Result<Vec<(SessionId, u32)>, Failure> {
        Ok(Vec::new())
    }

    /// Ends a conflict.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::NoRevision`] when there is none with this version.
    async fn resolve_conflict(
        &self,
        _session_key: SessionKey,
        _choice: ConflictChoice,
        _policy: Policy,
        _timeout: Duration,
    ) -> Result<(), Failure> {
        Err(Refused::NoRevision.into())
    }

    /// Lists a page of a tenant's sessions. It shows every write that was acknowledged before.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn list(
        &self,
        request: ListRequest,
        permit: &dyn RunPermit,
    ) -> Result<ListReply, Failure>;

    /// Finds a page of a tenant's sessions, with work that does not grow with the tenant.
    ///
    /// # Errors
    /// See [`Failure`]; [`Failure::Upgrading`] before format 15.
    async fn search(&self, _request: SearchRequest) -> Result<SearchReply, Failure> {
        Err(Failure::Upgrading)
    }

    /// The sessions within `filter` that have changed after `positions`, which it advances. The changes of a shard that
    /// does not answer come with a later call.
    ///
    /// # Errors
    /// As [`Self::search`].
    async fn changed(
        &self,
        _filter: &ListRequest,
        _positions: &mut JournalPositions,
    ) -> Result<ChangedSessions, Failure> {
        Err(Failure::Upgrading)
    }

    /// Delivers the changes of a session after the version `from`, or from now on with `None`. The stream ends when the
    /// session is deleted or the node stops.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn watch(
        &self,
        tenant: TenantId,
        session: SessionId,
        from: Option<Version>,
    ) -> Result<Watch, Failure>;

    /// The groups that have no leader as far as this node knows, for `/readyz`.
    fn leaderless(&self) -> Vec<model::id::GroupId>;
}
