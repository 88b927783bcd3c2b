//! [`NamedSessions`]: the part of the store's interface that addresses sessions by name.
//!
//! One name is one session of a tenant, in all regions. `docs/design/names.md` explains how.

use std::time::Duration;

use async_trait::async_trait;

use super::{Failure, ReadReply, ReadRequest, RunPermit, WriteReply, WriteRequest};
use model::id::{SessionId, SessionKey, TenantId, Version};
use model::name::SessionName;
use model::shard::IdempotencyTag;
use model::tenant::service::Access;

/// A write to the session that has a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedWrite {
    /// The name.
    pub name: SessionName,
    /// The write. Its `session` only gives the region and the slot of a session that must be created.
    pub request: WriteRequest,
    /// Whether a `Put` creates the session if no session has the name. `if_match` does not prevent that.
    pub may_create: bool,
    /// Whether the client has sent this write before, with an unknown outcome (`Prefer: handling=strict`).
    pub is_repeat: bool,
    /// More versions for `request.if_match`. Each counts only if the name belongs to its session.
    pub if_match: Vec<(SessionId, Version)>,
    /// If set, the caller can only see this session.
    pub only: Option<SessionId>,
}

/// A read of the session that has a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedRead {
    /// The name.
    pub name: SessionName,
    /// The read. Its `session` and `at_least` are ignored.
    pub request: ReadRequest,
    /// The versions in the client's `PSP-Consistency` token.
    pub seen: Vec<(SessionId, Version)>,
    /// More versions for `request.known_versions`. Each counts only if the name belongs to its session.
    pub known: Vec<(SessionId, Version)>,
    /// If set, the caller can only see this session.
    pub only: Option<SessionId>,
}

/// The session that has a name, or had it last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastSession {
    /// The session.
    pub session: SessionId,
    /// Whether an earlier request with the same idempotency key has found it.
    pub replayed: bool,
}

/// Sessions by name. Every method fails with [`Failure::Upgrading`] until the cluster writes
/// [`Format::SESSION_NAMES`](model::format::Format::SESSION_NAMES). While the region of the tenant's ledger is lost,
/// only names that this node has used before work.
#[async_trait]
pub trait NamedSessions: Send + Sync {
    /// Applies a write once, as [`Sessions::write`](super::Sessions::write) does. The version is [`Version::FIRST`] if
    /// the write created the session.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn write_named(
        &self,
        write: NamedWrite,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure>;

    /// Reads a session. Also returns its id.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn read_named(
        &self,
        read: NamedRead,
        permit: &dyn RunPermit,
    ) -> Result<(SessionId, ReadReply), Failure>;

    /// The session that has a name. If none has it, the deleted session that had it last.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::NotFound`](super::Refused::NotFound) if there is neither.
    async fn resolve(
        &self,
        tenant: TenantId,
        name: &SessionName,
        timeout: Duration,
    ) -> Result<SessionId, Failure>;

    /// The same for an erasure or an undeletion. It also finds a session whose region does not answer. With an
    /// idempotency key, it finds the session that [`Self::remember_erasure`] has stored, also after its erasure.
    ///
    /// # Errors
    /// As for [`Self::resolve`]; [`Refused::KeyReused`](super::Refused::KeyReused).
    async fn resolve_last(
        &self,
        tenant: TenantId,
        name: &SessionName,
        idempotency: Option<IdempotencyTag>,
        timeout: Duration,
    ) -> Result<LastSession, Failure>;

    /// The deleted session that had a name before its present one. `None` if there is none, or if it was erased.
    ///
    /// # Errors
    /// See [`Failure`]. A region that does not answer is one, because it may have that session.
    async fn deleted_predecessor(
        &self,
        tenant: TenantId,
        name: &SessionName,
        timeout: Duration,
    ) -> Result<Option<SessionId>, Failure>;

    /// Stores that the erasure by name with this idempotency key is for this session. Returns the session of the key's
    /// first use.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::KeyReused`](super::Refused::KeyReused).
    async fn remember_erasure(
        &self,
        key: SessionKey,
        name: &SessionName,
        idempotency: IdempotencyTag,
        timeout: Duration,
    ) -> Result<SessionId, Failure>;

    /// Gives a name to a session that has none. The call can be repeated. The caller must have checked that the client
    /// may change the session.
    ///
    /// # Errors
    /// See [`Failure`]; [`Refused::NameTaken`](super::Refused::NameTaken) and
    /// [`Refused::AlreadyNamed`](super::Refused::AlreadyNamed).
    async fn give_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        access: &Access,
        timeout: Duration,
    ) -> Result<(), Failure>;
}
