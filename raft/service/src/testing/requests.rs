//! Requests with the values that most tests need, and short ways to send them to a node.

use std::sync::Arc;
use std::time::Duration;

use interface::{
    Consistency, Failure, ListRequest, NamedRead, NamedSessions as _, NamedWrite, NoPermit,
    ReadReply, ReadRequest, Sessions as _, WriteOp, WriteReply, WriteRequest,
};
use model::id::{RegionId, RequestId, SessionId, SessionKey, TenantId};
use model::tenant::service::NewKey;
use model::tenant::{KeyHash, KeyId, Role};
use model::time::Clock;

use super::{FakeRegion, FakeRegions};
use crate::TenantStore;
use crate::encryption::secret::random;

/// An unconditional write with a new request id and 20 seconds of time. It asks for no document.
pub(crate) fn write_request(
    clock: &dyn Clock,
    tenant: TenantId,
    session: SessionId,
    op: WriteOp,
) -> WriteRequest {
    let key = SessionKey::new(tenant, session);
    let not_after = clock.now().plus(Duration::from_secs(20));
    WriteRequest::new(key, RequestId(random()), not_after, op)
}

/// An unconditional write by name, which may create the session.
pub(crate) fn named_write(name: &str, request: WriteRequest) -> NamedWrite {
    NamedWrite {
        name: name.parse().unwrap(),
        request,
        may_create: true,
        is_repeat: false,
        if_match: Vec::new(),
        only: None,
    }
}

/// A read of the current version, with five seconds of time.
pub(crate) fn read_current(
    tenant: TenantId,
    session: SessionId,
    consistency: Consistency,
) -> ReadRequest {
    ReadRequest {
        consistency,
        ..ReadRequest::new(tenant, session, Duration::from_secs(5))
    }
}

/// The first page of all sessions of a tenant.
pub(crate) fn first_page(tenant: TenantId, limit: usize, timeout: Duration) -> ListRequest {
    ListRequest::new(tenant, limit, timeout)
}

/// A key with the role `member`, and without a scope or an end.
pub(crate) fn new_key(tenant: TenantId) -> NewKey {
    NewKey::new(
        tenant,
        KeyId(random()),
        KeyHash(random()),
        "a key".to_owned(),
        Role::Member,
    )
}

impl FakeRegion {
    pub(crate) fn tenancy(&self, node: u64) -> Arc<TenantStore> {
        Arc::clone(self.service(node).tenancy())
    }

    pub(crate) async fn write(
        &self,
        node: u64,
        request: WriteRequest,
    ) -> Result<WriteReply, Failure> {
        self.service(node).write(request, &NoPermit).await
    }

    pub(crate) async fn read(&self, node: u64, request: ReadRequest) -> Result<ReadReply, Failure> {
        self.service(node).read(request, &NoPermit).await
    }

    pub(crate) async fn write_named(
        &self,
        node: u64,
        write: NamedWrite,
    ) -> Result<WriteReply, Failure> {
        self.service(node).write_named(write, &NoPermit).await
    }

    pub(crate) async fn read_named(
        &self,
        node: u64,
        read: NamedRead,
    ) -> Result<(SessionId, ReadReply), Failure> {
        self.service(node).read_named(read, &NoPermit).await
    }
}

impl FakeRegions {
    pub(crate) fn tenancy(&self, region: RegionId) -> Arc<TenantStore> {
        Arc::clone(self.service(region).tenancy())
    }
}
