//! The activity of the store in memory: it counts nothing.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use interface::{ActivityLog, Failure, KeyActivity, NoPermit, ReadRequest, Sessions as _, UseKind};
use model::id::{SessionKey, TenantId};
use model::scope::KeyScope;
use model::tenant::{Actor, KeyId};
use model::time::UnixMillis;

use crate::fake::MemoryStore;

#[async_trait]
impl ActivityLog for MemoryStore {
    fn note_use(&self, _: SessionKey, _: &Arc<Actor>, _: UseKind) {}

    fn note_key_use(&self, _: TenantId, _: KeyId, _: UnixMillis) {}

    async fn activity_of(
        &self,
        key: SessionKey,
        scope: Option<KeyScope>,
        timeout: Duration,
    ) -> Result<Vec<KeyActivity>, Failure> {
        let request = ReadRequest {
            scope,
            ..ReadRequest::new(key.tenant, key.session, timeout)
        };
        self.read(request, &NoPermit).await?;
        Ok(Vec::new())
    }
}
