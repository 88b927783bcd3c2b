//! How a directory follows the API keys of a record group. The group numbers its changes of keys, and keeps each tenant's
//! last number. So a directory that was away for any time finds the tenants whose keys it must compare.

use std::collections::BTreeMap;

use crate::codec;
use crate::id::{GroupId, TenantId};
use crate::shard::ShardHead;
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Tenants that are read at a time.
const PAGE_TENANTS: usize = 1024;

/// A record group has no feed of sessions, so it uses that counter.
pub(super) fn note_change(state: &mut impl StateWrite, tenant: TenantId) -> Result<(), StateError> {
    let mut head = ShardHead::load(state)?;
    head.changes = head.changes.saturating_add(1);
    state.put(Key::Head, codec::encode(&head));
    state.put(Key::ApiKeysChanged(tenant), codec::encode(&head.changes));
    Ok(())
}

/// The first `limit` tenants whose API keys have changed after this change, and the change up to which they are all.
///
/// # Errors
/// When the state cannot be read.
pub fn changed_api_keys(
    state: &impl StateRead,
    after: u64,
    limit: usize,
) -> Result<(Vec<TenantId>, u64), StateError> {
    let (mut last, mut changed) = (ShardHead::load(state)?.changes, BTreeMap::new());
    let mut next = (last > after).then_some(0);
    while let Some(from) = next.take() {
        for (key, value) in state.scan(&Key::ApiKeysChanged(TenantId(from)), PAGE_TENANTS)? {
            let Key::ApiKeysChanged(tenant) = key else {
                break;
            };
            next = tenant.0.checked_add(1);
            let number: u64 = codec::decode(&value)?;
            changed.extend((after < number && number <= last).then_some((number, tenant)));
            if changed.len() > limit
                && let Some((left_out, _)) = changed.pop_last()
            {
                last = left_out.saturating_sub(1);
            }
        }
    }
    Ok((changed.into_values().collect(), last))
}

/// The last change of API keys that a directory has of each record group.
///
/// # Errors
/// When the state cannot be read.
pub fn followed_api_keys(state: &impl StateRead) -> Result<BTreeMap<GroupId, u64>, StateError> {
    Ok(state::load(state, &Key::ApiKeysFollowed)?.unwrap_or_default())
}

pub(super) fn note_followed(
    state: &mut impl StateWrite,
    group: GroupId,
    change: u64,
) -> Result<(), StateError> {
    let mut followed = followed_api_keys(state)?;
    let last = followed.entry(group).or_default();
    *last = change.max(*last);
    state.put(Key::ApiKeysFollowed, codec::encode(&followed));
    Ok(())
}
