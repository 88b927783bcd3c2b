//! The host's reference to the service. Events are dropped until the service is attached.

use std::sync::OnceLock;

use model::id::{GroupId, TenantId};
use model::shard::Event;

use super::config::AttachedService;
use crate::shard::EventSink;

/// See the module.
#[derive(Default)]
pub(super) struct ServiceSlot(OnceLock<AttachedService>);

impl ServiceSlot {
    /// Only the first call counts.
    pub(super) fn attach(&self, service: AttachedService) {
        self.0.get_or_init(|| service);
    }

    pub(super) fn get(&self) -> Option<&AttachedService> {
        self.0.get()
    }
}

impl EventSink for ServiceSlot {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        if let Some(attached) = self.get() {
            attached.events.committed(group, events);
        }
    }

    fn ledgers_changed(&self, group: GroupId, tenants: &[TenantId]) {
        if let Some(attached) = self.get() {
            attached.events.ledgers_changed(group, tenants);
        }
    }

    fn snapshot_installed(&self, group: GroupId) {
        if let Some(attached) = self.get() {
            attached.events.snapshot_installed(group);
        }
    }
}
