//! Takes session events into a tenant's audit log and webhook queue. The ledger remembers the last number of each shard,
//! so an event that is sent again is there once.

use std::collections::BTreeMap;

use bincode::Encode;
use sha2::{Digest, Sha256};

use super::{SessionEvent, SessionEventKind, audit_quota};
use crate::codec;
use crate::id::{GroupId, TenantId};
use crate::shard::AlertKind;
use crate::shard::webhooks::{self, Subject, WebhookEvent, WebhookKind};
use crate::state::{self, Key, StateError, StateWrite};
use crate::time::UnixMillis;

/// An id that is the same on all replicas.
pub(super) fn id_of(unique: &impl Encode) -> [u8; 16] {
    let hash: [u8; 32] = Sha256::digest(codec::encode(unique)).into();
    *hash.first_chunk().expect("the hash is longer than an id")
}

impl From<AlertKind> for WebhookKind {
    fn from(kind: AlertKind) -> Self {
        match kind {
            AlertKind::NeedsLogin => Self::NeedsLogin,
            AlertKind::EndsSoon => Self::EndsSoon,
        }
    }
}

pub(super) fn receive(
    state: &mut impl StateWrite,
    tenant: TenantId,
    from: GroupId,
    events: &[SessionEvent],
    now: UnixMillis,
) -> Result<(), StateError> {
    let row = Key::SessionInbox(tenant);
    let mut last_numbers: BTreeMap<GroupId, u64> = state::load(state, &row)?.unwrap_or_default();
    let (last, mut for_webhooks) = (last_numbers.entry(from).or_default(), Vec::new());
    for event in events {
        if event.number <= *last {
            continue;
        }
        *last = event.number;
        let id = id_of(&(tenant, from, event.number, event.session));
        audit_quota::add(state, tenant, id, event, now)?;
        let kind = if let SessionEventKind::Alert(kind) = event.kind {
            Some(kind.into())
        } else {
            event.is_deletion().then_some(WebhookKind::SessionDeleted)
        };
        for_webhooks.extend(kind.map(|kind| WebhookEvent {
            id,
            kind,
            time: event.at,
            subject: Subject::Session(event.session, event.details.clone()),
        }));
    }
    state.put(row, codec::encode(&last_numbers));
    webhooks::enqueue(state, tenant, &for_webhooks, now)
}
