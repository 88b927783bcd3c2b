//! Wraps the keys of sessions again: by their tenants' newest keys, and never directly by a master key.
//!
//! Up to version 0.3.0, a region could store the key of a session that moved between two other regions directly under a
//! master key. Such a session must not depend on a master key that an operator removes. So the leader of a shard
//! searches for such keys after each change of the master key, and after its election. Until that is done, the shard
//! counts as having something left under an older master key
//! ([`MasterKeyStatus::leftovers`](model::status::MasterKeyStatus::leftovers)).

use std::collections::BTreeMap;
use std::sync::Arc;

use model::codec::Blob;
use model::id::{GroupId, SessionId, SessionKey, TenantId};
use model::shard::{self, Command, RewrappedKey, TenantKeys};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{KeyRotation, PAGE_SIZE, STEP_TIMEOUT};
use crate::encryption::keys::KeyRing;
use crate::encryption::seal::SealError;
use crate::encryption::wrap::is_stored_form;
use crate::error::TryError;
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// How often a tenant's sessions are searched for keys to wrap before other tenants are next.
const ROUNDS: usize = 4;
/// The job size of a search. It is the largest, so that searches run on threads of low priority (`worker_threads.rs`).
const LARGE_WORK: usize = usize::MAX;

/// The shards that this node leads. Each has the master key that was in use when a search last found no session key
/// directly under a master key.
#[derive(Default)]
pub(crate) struct CheckedShards(Mutex<BTreeMap<GroupId, Option<u32>>>);

impl CheckedShards {
    /// Sets the shards that this node leads now. Returns whether there is a new one.
    fn follow(&self, led: &[Arc<dyn ShardGroup>]) -> bool {
        let mut known = self.0.lock();
        known.retain(|group, _| led.iter().any(|it| it.id() == *group));
        let before = known.len();
        for group in led {
            known.entry(group.id()).or_default();
        }
        known.len() > before
    }

    fn is_checked(&self, group: GroupId, master_key: u32) -> bool {
        self.0.lock().get(&group) == Some(&Some(master_key))
    }

    /// Notes the end of a search, unless this node no longer leads the shard.
    pub(crate) fn checked(&self, group: GroupId, master_key: u32) {
        if let Some(last) = self.0.lock().get_mut(&group) {
            *last = Some(master_key);
        }
    }
}

/// What a search of a tenant's sessions in a shard has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionKeys {
    /// Keys that are not under the tenant's newest key.
    pub(crate) older: usize,
    /// Those of them that are directly under a master key and can be opened, now or once this node's file has that key.
    pub(crate) under_master_key: usize,
    /// Keys that were directly under a master key and no longer are.
    pub(crate) moved: usize,
}

impl KeyRotation {
    /// Whether this node has become the leader of a shard since the last call.
    pub(super) fn leads_new_shard(&self) -> bool {
        let led = self.node.led_ledgers().unwrap_or_default();
        self.checked_shards.follow(&led)
    }

    /// Whether sessions of a shard that this node leads may have keys directly under a master key. In a cluster of one
    /// region, there are none.
    pub(super) fn is_unchecked(&self, group: GroupId) -> bool {
        let master_key = self.node.keys.current();
        self.node.has_other_regions() && !self.checked_shards.is_checked(group, master_key)
    }

    /// Wraps the keys of a tenant's sessions by its newest key. Returns what the last search found.
    pub(super) async fn rewrap_sessions(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<SessionKeys, TryError> {
        let mut found = SessionKeys::default();
        for _ in 0..ROUNDS {
            let mut from = Some(SessionId::from_bytes([0; 16]));
            let mut round = SessionKeys {
                moved: found.moved,
                ..SessionKeys::default()
            };
            let mut is_changed = false;
            while let Some(begin) = from {
                let (view, keys) = (View::of(group)?, Arc::clone(&self.node.keys));
                let page = move || page_of(&view, &keys, SessionKey::new(tenant, begin));
                let page = self.node.worker_threads.run(LARGE_WORK, page).await??;
                from = page.next;
                round.older += page.found.older;
                round.under_master_key += page.found.under_master_key;
                round.moved += page.found.moved;
                if !page.anew.is_empty() {
                    is_changed = true;
                    let rewrap = Command::RewrapKeys(page.anew);
                    group.propose(rewrap, Instant::now() + STEP_TIMEOUT).await?;
                }
            }
            found = round;
            if !is_changed {
                break;
            }
        }
        Ok(found)
    }
}

/// One page of a tenant's sessions.
struct Page {
    /// Where the next page begins.
    next: Option<SessionId>,
    found: SessionKeys,
    /// The keys that were wrapped again.
    anew: Vec<RewrappedKey>,
}

/// Searches one page of a tenant's sessions, and wraps again the keys that are not under the tenant's newest key.
fn page_of(view: &View, ring: &KeyRing, from: SessionKey) -> Result<Page, TryError> {
    let tenant = from.tenant;
    let keys = TenantKeys::load(view, tenant)?;
    let page = shard::wrapped_keys(view, from, PAGE_SIZE)?;
    let is_full = page.len() == PAGE_SIZE;
    let mut next = None;
    let (mut found, mut anew) = (SessionKeys::default(), Vec::new());
    for (_, session, old) in page {
        next = session.next().filter(|_| is_full);
        let new = ring.rewrap_session_key(&keys, SessionKey { tenant, session }, &old);
        if new == Ok(None) {
            continue;
        }
        found.older += 1;
        let is_under_master_key = !is_stored_form(&old);
        // A key that does not open stays as it is. It is found and repaired when it is read.
        match new {
            Ok(Some(new)) => {
                found.under_master_key += usize::from(is_under_master_key);
                found.moved += usize::from(is_under_master_key);
                anew.push(RewrappedKey {
                    tenant,
                    session,
                    old: Blob(old),
                    new: Blob(new),
                });
            }
            Err(error @ SealError::NoMasterKey(_)) if is_under_master_key => {
                tracing::warn!(%error, "a session's key needs a master key that this node lacks");
                found.under_master_key += 1;
            }
            _ => {}
        }
    }
    Ok(Page { next, found, anew })
}
