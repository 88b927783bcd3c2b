//! Chooses the birth region and the slot of a new session. The session's id contains both, so every gateway finds the
//! session without a lookup.

use model::id::{RegionId, SessionId, Slot};
use model::name::SessionName;
use model::placement::{region_for_idempotency_key, slot_for_idempotency_key};
use model::shard::IdempotencyTag;
use model::tenant::slot_of;

use crate::call::Call;

/// Creates the id of a new session.
pub(super) fn new_session_id(call: &Call, idempotency: Option<IdempotencyTag>) -> SessionId {
    new_id(call, idempotency, Slot::wrapping(rand::random()))
}

/// Creates the id of a free name's placeholder. All placeholders of a name have one slot, and so in each region one
/// leader, which remembers the failure that a holder has reported.
pub(super) fn new_placeholder_id(call: &Call, name: &SessionName) -> SessionId {
    let mut hash = blake3::Hasher::new_derive_key("psp-edge gateway 2027 slot of a name");
    hash.update(&call.caller.tenant.0.to_be_bytes());
    hash.update(name.as_str().as_bytes());
    new_id(
        call,
        None,
        slot_for_idempotency_key(hash.finalize().as_bytes()),
    )
}

fn new_id(call: &Call, idempotency: Option<IdempotencyTag>, default_slot: Slot) -> SessionId {
    let (sessions, access) = (&call.app.sessions, &call.caller.access);
    let residency = access.residency.as_ref();
    let allows = |region: RegionId| residency.is_none_or(|it| it.allows(region));
    let (region, slot) = match (access.limits.live_sessions, idempotency) {
        // All sessions of a tenant with a limit of live sessions are in one slot, where they are counted.
        (Some(_), _) => (
            residency.map(|it| it.ledger_region),
            slot_of(call.caller.tenant),
        ),
        // The idempotency key decides, so that a retry through any gateway finds the first attempt. If that region is
        // lost, its successor takes its place.
        (None, Some(tag)) => {
            let mut regions = sessions.settled_regions();
            regions.retain(|region| allows(*region));
            let region = region_for_idempotency_key(&tag.key, &regions);
            let region = region.and_then(|region| sessions.successor(region, call.caller.tenant));
            (region, slot_for_idempotency_key(&tag.key))
        }
        (None, None) => (None, default_slot),
    };
    let region = region.unwrap_or_else(|| sessions.nearest(&allows));
    SessionId::new(region, slot, rand::random())
}
