//! Binds all names again after `pspd recover`: a name's binding may have been in a shard that is lost, or behind. Until
//! then, requests by name get 503, because a save would make a second session. With several regions they are served
//! meanwhile, because a lost region can hold the binding up until the operator removes it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use interface::Failure;
use model::id::SessionKey;
use model::shard::{NameBinding, Record};
use model::state::{Key, StateError, StateRead as _};

use super::Names;
use super::assign::{unbound, unchanged};
use crate::Service;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::regions::backfill::{RecordPage, read_page};
use crate::routing::deadline::deadline_in;
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::Swap;

/// Timeout for one barrier, or for the names of one page of sessions.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The next session as a page of its own, which is empty if its record cannot be read. The session's key leads to it.
fn readable_record(view: &View, from: SessionKey) -> Result<RecordPage, StateError> {
    let Some((Key::WrappedKey(tenant, session), _)) = view
        .scan(&Key::WrappedKey(from.tenant, from.session), 1)?
        .pop()
    else {
        return Ok((Vec::new(), None));
    };
    let record = Record::load(view, tenant, session).unwrap_or_else(|why| {
        tracing::warn!(%why, %session, "a session's name is not bound again");
        None
    });
    let key = SessionKey::new(tenant, session);
    Ok((
        Vec::from_iter(record.map(|record| (key, record))),
        key.next(),
    ))
}

impl Service {
    /// Refuses requests by name until [`Self::bind_all_names`] has succeeded.
    pub fn hold_names(&self) {
        self.parts
            .names
            .is_recovering
            .store(true, Ordering::Release);
    }

    /// Binds the name of each session in this node's shards. After [`Self::hold_names`], it must have every shard.
    ///
    /// # Errors
    /// While a group has no leader. It can be repeated.
    pub fn bind_all_names(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let names = &self.parts.names;
            let (region, links) = (names.node.region, names.node.links().map_err(unchanged)?);
            for shard in Shard::all(&links.table(region).map_err(unchanged)?, region) {
                if names.check_recovered().is_ok()
                    && links.directory.local_replica(shard.group).is_none()
                {
                    continue;
                }
                let (view, mut next) = (
                    names.view_of(shard).await.map_err(unchanged)?,
                    Some(SessionKey::FIRST),
                );
                while let Some(from) = next {
                    let records;
                    (records, next) = read_page(&view, from, None)
                        .or_else(|_damaged| readable_record(&view, from))
                        .map_err(|error| unchanged(error.into()))?;
                    let mut each = Vec::new();
                    for (key, record) in records {
                        if let Record::Live(live) = record {
                            each.push(names.bind_unless_unusable(key, live.version.epoch));
                        }
                    }
                    try_join_all(each).await?;
                }
            }
            names.is_recovering.store(false, Ordering::Release);
            Ok(())
        })
    }
}

impl Names {
    pub(super) fn check_recovered(&self) -> Result<(), Failure> {
        if self.is_recovering.load(Ordering::Acquire) {
            return Err(TryError::NotReady(NotReadyReason::Starting).into_failure(false));
        }
        Ok(())
    }

    async fn view_of(&self, shard: Shard) -> Result<View, TryError> {
        let local = self.node.links()?.directory.local_replica(shard.group);
        let local = local.ok_or(TryError::NotReady(NotReadyReason::Starting))?;
        local.barrier(STEP_TIMEOUT).await?;
        let view = View::of(&local)?;
        shard.check(&view)?;
        Ok(view)
    }

    /// A session that is damaged, or whose tenant is erased, must not keep all others waiting.
    async fn bind_unless_unusable(&self, key: SessionKey, epoch: u32) -> Result<(), Failure> {
        match Box::pin(self.bind_again(key, epoch)).await {
            Err(why @ (Failure::Refused(_) | Failure::Damaged)) => {
                tracing::warn!(%why, session = %key.session, "a session's name is not bound again");
                Ok(())
            }
            end => end,
        }
    }

    async fn bind_again(&self, key: SessionKey, epoch: u32) -> Result<(), Failure> {
        let until = deadline_in(STEP_TIMEOUT);
        let Some(name) = self.current_name(key, until).await? else {
            return Ok(());
        };
        // A binding of an epoch that the session has lost would wait for that epoch for ever.
        let expected = self.record(key.tenant, &name, None, until).await?.binding;
        if expected.is_some_and(|stored| stored.session == key.session && stored.epoch > epoch) {
            let new = NameBinding {
                epoch,
                ..unbound(key.session)
            };
            self.record(key.tenant, &name, Some(Swap { expected, new }), until)
                .await?;
        }
        self.reconcile_name(key, until).await.map(drop)
    }
}
