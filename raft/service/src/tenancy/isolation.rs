//! Limits the time for which an isolated region accepts API keys. Its directory still has a leader, but it misses
//! revocations and suspensions.
//!
//! Guarantees, in a cluster with several regions that writes format 16:
//! - A node accepts no key later than `auth_max_age` after its last contact with the meta group, even if it restarts.
//! - After that, it trusts its directory again only once that has caught up with the record groups.
//! - An operator can lift the limit until the next contact. The audit log gets a record of that once it can be reached.

use std::sync::atomic::Ordering;
use std::time::Duration;

use model::date::format_date;
use model::format::Format;
use model::id::TenantId;
use model::meta::MetaState;
use model::placement::directory_group;
use model::shard::{
    AuditEvent, BillingStep, Command, ContactStep, Heartbeat, HeartbeatStep, MajorityContact,
};
use model::time::UnixMillis;
use tokio::time::Instant;

use super::identify::Authenticator;
use super::key_follower::STEP_TIMEOUT;
use super::keys::ApiKeys;
use crate::error::TryError;
use crate::routing::deadline::deadline_in;

/// How often the contact is stored within `auth_max_age`. A restart may shorten that time by one such interval.
const CONTACTS_PER_MAX_AGE: u32 = 15;

impl Authenticator {
    fn limits_isolation(&self) -> Result<bool, TryError> {
        Ok(self.node.has_other_regions() && self.node.writes_format(Format::WIDE_QUORUMS)?)
    }

    fn contact(&self) -> Result<MajorityContact, TryError> {
        Ok(self.node.read_directory(Heartbeat::load)?.contact.0)
    }

    /// The age of this node's replica of the meta group, by what is on its disk.
    fn stored_age(&self, contact: &MajorityContact) -> Result<Duration, TryError> {
        let meta_time = self.node.read_meta(MetaState::load)?.log_time;
        Ok(self.node.clock.now().since(contact.current_at(meta_time)))
    }

    /// Whether this node must accept no key, because it has had no contact with the meta group for too long.
    pub(super) fn is_cut_off(&self) -> Result<bool, TryError> {
        let (age, max_age) = (self.meta_age(), self.node.config.auth_max_age);
        if age.is_some_and(|age| age <= max_age) || !self.limits_isolation()? {
            return Ok(false);
        }
        let contact = self.contact()?;
        let age = match age {
            Some(age) => age,
            // The time since the start bounds the effect of a wall clock that was set back.
            None => self.stored_age(&contact)?.max(self.started.elapsed()),
        };
        Ok(age > max_age && contact.lifted.is_none())
    }

    /// Whether this node may lack revocations or suspensions that are older than `auth_max_age`.
    pub(super) fn may_lack_revocations(&self) -> Result<bool, TryError> {
        let is_behind = self.is_behind.load(Ordering::Relaxed);
        Ok(self.is_cut_off()? || is_behind && self.contact()?.lifted.is_none())
    }
}

impl ApiKeys {
    /// Has all nodes of this region accept the keys that they know, until the next contact with the meta group.
    pub(crate) async fn lift_max_age(&self) -> Result<(), TryError> {
        if self.authenticator.limits_isolation()? {
            self.change_contact(ContactStep::Lift).await?;
            self.node
                .directory()?
                .barrier(STEP_TIMEOUT)
                .await
                .map_err(|_lifted| TryError::Unknown)?;
            tracing::warn!(
                "an operator has lifted keys.auth_max_age: until this region reaches the others, it accepts keys that were revoked there and tenants that were suspended there"
            );
        }
        Ok(())
    }

    /// Notes that this node is cut off, or that it has contact. `stored` is when it last stored a contact.
    pub(super) async fn watch_isolation(
        &self,
        stored: &mut Option<Instant>,
    ) -> Result<(), TryError> {
        let is_behind = &self.authenticator.is_behind;
        if self.authenticator.is_cut_off()? {
            if !is_behind.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "no contact with the meta group within keys.auth_max_age: this node refuses the API keys of tenants until it has contact, or `pspd region serve` is run"
                );
            }
            return Ok(());
        }
        if !self.authenticator.hears_other_regions() {
            return Ok(());
        }
        if is_behind.load(Ordering::Relaxed) {
            // The group of a pinned tenant may be in a lost region, and must not stop all other tenants.
            if self.follow_all().await.is_err() {
                let groups = self
                    .node
                    .read_meta(MetaState::load)?
                    .groups_of_all_regions();
                self.follow_each(groups).await?;
            }
            is_behind.store(false, Ordering::Relaxed);
        }
        if self.node.directory()?.is_leader() && self.authenticator.limits_isolation()? {
            self.store_contact(stored).await?;
        }
        Ok(())
    }

    async fn store_contact(&self, stored: &mut Option<Instant>) -> Result<(), TryError> {
        let contact = self.authenticator.contact()?;
        let interval = self.node.config.auth_max_age / CONTACTS_PER_MAX_AGE;
        // The renewals of leases keep the stored age low, so a cluster with leases needs no entries here.
        let is_due = stored.is_none_or(|at| at.elapsed() >= interval)
            && self.authenticator.stored_age(&contact)? >= interval;
        if is_due || contact.lifted.is_some() {
            self.node.meta()?.barrier(STEP_TIMEOUT).await?;
            let confirm = ContactStep::Confirm {
                meta_time: self.node.read_meta(MetaState::load)?.log_time,
                lifted: contact.lifted,
            };
            self.change_contact(confirm).await?;
            *stored = Some(Instant::now());
        }
        for since in contact.unaudited {
            self.audit_lift(since).await?;
        }
        Ok(())
    }

    async fn audit_lift(&self, since: UnixMillis) -> Result<(), TryError> {
        let (region, map) = (self.node.region, self.node.read_meta(MetaState::load)?);
        let name = map
            .regions
            .get(&region)
            .map_or("", |record| record.name.as_str());
        let event = AuditEvent {
            // Each leader of the directory must use the same id.
            id: ((u128::from(region.get()) << 64) | u128::from(since.0)).to_be_bytes(),
            actor: "the admin listener".to_owned(),
            action: "region.serve".to_owned(),
            target: format!("{name}: keys.auth_max_age lifted at {}", format_date(since)),
        };
        let ledger = self
            .regions
            .ledger_of(&self.node.links()?, TenantId::OPERATOR)?;
        let audit = Command::Audit(TenantId::OPERATOR, event);
        self.change_key_at(ledger, &audit, deadline_in(STEP_TIMEOUT))
            .await?;
        self.change_contact(ContactStep::Audited(since)).await
    }

    async fn change_contact(&self, step: ContactStep) -> Result<(), TryError> {
        let command = Command::Billing(BillingStep::Heartbeat(HeartbeatStep::Contact(step)));
        self.change_key_at(
            directory_group(self.node.region),
            &command,
            deadline_in(STEP_TIMEOUT),
        )
        .await
    }
}
