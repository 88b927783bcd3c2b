//! Tenants, their plans, members and API keys, and what they pay.
//!
//! | file | content |
//! |---|---|
//! | `limits.rs` | a tenant's limits |
//! | `plan.rs`, `fee.rs`, `retention.rs` | plans with fees, prices and retention; the plans of a new cluster |
//! | `key.rs`, `new_key.rs`, `access.rs`, `actor.rs`, `address_range.rs` | API keys and their permissions |
//! | `account/` | sign-up, payments and closing |
//! | `periods.rs`, `seats.rs` | which plan a tenant had when, with how many seats; its seats on each day |
//! | `encoding.rs` | the stored form of a tenant |
//! | `invoice/` | the invoice of a month, the room below a spending cap, and the forecast |
//! | `replication.rs` | settings for copies in other regions, and the choice of the successor |
//! | `residency.rs` | the regions that may have a tenant's data |
//! | `days.rs`, `analytics.rs` | the figures of days, and statistics about a tenant's sessions |
//! | `login_health.rs` | how long logins last at each site, and when they needed a person |
//! | `sla.rs` | availability compared with the plan's promise |
//! | `webhook_kinds.rs`, `webhook_store.rs` | the kinds of webhook events, and the interface to endpoints |
//! | `service.rs` | the interface between gateway and store for all of this |
//!
//! Tenants and plans are in the meta group (`meta::tenants`), API keys in each region's directory (`shard::keys`),
//! usage in each tenant's ledger (`shard::ledger`). A change of terms or prices never affects an earlier month.

mod access;
pub mod account;
mod actor;
mod address_range;
pub mod analytics;
mod browsers;
mod days;
mod encoding;
mod fee;
pub mod invoice;
pub mod key;
mod limits;
pub mod login_health;
mod new_key;
mod periods;
pub mod plan;
pub mod replication;
mod residency;
mod retention;
mod seats;
pub mod service;
pub mod sla;
mod webhook_kinds;
mod webhook_store;

pub use actor::Actor;
pub use address_range::{AddressRange, InvalidRange};
pub use browsers::{BrowserTerms, DEFAULT_IDLE_SECONDS, MAX_IDLE_SECONDS};
pub use days::DayUsage;
pub use fee::{Fee, Per};
pub use key::{ApiKey, KeyEnd, KeyHash, KeyId, Role};
pub use limits::Limits;
pub use periods::{MAX_PERIODS_PER_MONTH, PlanPeriod};
pub use plan::{Plan, Plans, SessionPrice, Tier};
pub use replication::{CopyRule, ReplicationKind, ReplicationSettings, ReplicationSource};
pub use residency::{Reserved, Residency};
pub use retention::{MAX_REVISIONS, Retention};
pub use seats::SeatHistory;
pub use webhook_kinds::{WebhookKind, WebhookKinds};
pub use webhook_store::WebhookStore;

use std::time::Duration;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::calendar::Month;
use crate::format::Format;
use crate::id::{RequestId, Slot, TenantId};
use crate::time::UnixMillis;

/// Longest name of a tenant or plan, in bytes.
pub const MAX_NAME: usize = 40;
/// Longest displayed text, in bytes.
pub const MAX_TITLE: usize = 200;
/// The prefix of a sealed name. Hexadecimal digits follow. Only the tenant's ledger region has the key that opens it.
pub const SEALED: &str = "sealed:";
/// The bytes that sealing adds to a name: a nonce and an authentication tag.
const SEAL_BYTES: usize = 12 + 16;
/// Longest sealed name in bytes: that of a text with [`MAX_TITLE`] bytes.
pub const MAX_SEALED: usize = SEALED.len() + 2 * (MAX_TITLE + SEAL_BYTES);
/// Maximum number of members of one tenant.
pub const MAX_MEMBERS: usize = 1000;
/// Maximum number of spending alerts of one tenant.
pub const MAX_ALERTS: usize = 16;
/// The tolerated difference between the log times of two groups. A key that is made just after its member was added may
/// seem to be older than the member.
const MAX_LOG_TIME_SKEW: Duration = Duration::from_secs(5);

/// The terms of a tenant from a month on.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Term {
    /// The first month of these terms, as in `2026-11`.
    #[serde(serialize_with = "plan::as_text", deserialize_with = "plan::from_text")]
    #[schema(value_type = String)]
    pub from: Month,
    /// The plan's name.
    pub plan: String,
    /// The number of developers that are paid for: members who may write, at least 1.
    pub developers: u32,
    /// The number of teams that are paid for.
    pub teams: u32,
}

impl Term {
    /// Its seats of one kind.
    #[must_use]
    pub const fn seats(&self, per: Per) -> u32 {
        match per {
            Per::Developer => self.developers,
            Per::Team => self.teams,
        }
    }
}

/// A member of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// The member's name or e-mail address, unique within the tenant. Sealed if the tenant is pinned to regions.
    pub name: String,
    /// The most that the member's API keys permit.
    pub role: Role,
    /// Log time at which the member was added.
    pub added: UnixMillis,
}

/// A customer of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "these settings are independent of each other"
)]
pub struct Tenant {
    /// Its number.
    pub id: TenantId,
    /// Unique: 1 to 40 of `a-z`, `0-9` and inner hyphens.
    pub name: String,
    /// The displayed name. Sealed if the tenant is pinned to regions.
    pub title: String,
    /// Log time of its creation.
    pub created: UnixMillis,
    /// The request that created it, so that a retry finds it.
    pub made_by: RequestId,
    /// Whether all of its API keys are refused.
    pub suspended: bool,
    /// When the tenant was erased, if it was. It is never served again. Its usage stays in its ledger.
    pub erased: Option<UnixMillis>,
    /// Its terms, oldest first: one for each month in which they changed.
    pub terms: Vec<Term>,
    /// Its plans within the months in which its terms changed, oldest first. Since format 13.
    pub periods: Vec<PlanPeriod>,
    /// The changes of its seats. Since format 17.
    pub seats: SeatHistory,
    /// Limits that replace those of its plan.
    pub limits: Option<Limits>,
    /// Retention that replaces that of its plan.
    pub retention: Option<Retention>,
    /// The retention that its owners have chosen, within that of the operator. Since format 17.
    pub chosen_retention: Option<Retention>,
    /// Its members.
    pub members: Vec<Member>,
    /// Micro-dollars in a month above which new sessions do not take the invoice.
    pub spending_cap: Option<i64>,
    /// Whether the spending cap also refuses the first read or write of an older session in a month. Since format 13.
    pub cap_refuses_use: bool,
    /// Micro-dollars in a month at which the tenant is alerted.
    pub alerts: Vec<i64>,
    /// The regions that may have its data.
    pub residency: Residency,
    /// The settings for copies in other regions that are in effect: its own, or those derived from its plan.
    pub replication: ReplicationSettings,
    /// Where `replication` comes from. Since format 16.
    pub replication_source: ReplicationSource,
    /// What it does without the operator. Since format 16.
    pub account: account::Account,
    /// Seconds without activity after which an agent's tabs in a hosted browser are closed, or 0. Since format 17.
    pub browser_idle_seconds: u32,
    /// Whether its access log gets records. Since format 17.
    pub access_log: bool,
    /// The number of changes of this record.
    pub version: u64,
}

impl Tenant {
    /// The terms of a month: the last ones that were agreed before its end.
    #[must_use]
    pub fn term(&self, month: Month) -> Option<&Term> {
        self.terms.iter().rfind(|term| term.from <= month)
    }

    /// The newest terms.
    #[must_use]
    pub fn current(&self) -> Option<&Term> {
        self.terms.last()
    }

    /// Its title, or its name while the title is sealed.
    #[must_use]
    pub fn shown_title(&self) -> &str {
        if is_sealed(&self.title) {
            &self.name
        } else {
            &self.title
        }
    }

    /// Its own limits, or those of its plan.
    #[must_use]
    pub fn limits(&self, plans: &Plans) -> Limits {
        let of_plan = || self.current().and_then(|term| plans.newest(&term.plan));
        self.limits
            .or_else(|| of_plan().map(|plan| self.with_next_limits(plan.limits, plans)))
            .unwrap_or(Limits::NONE)
    }

    /// The retention in effect.
    #[must_use]
    pub fn retention(&self, plans: &Plans) -> Retention {
        let bound = self.retention_bound(plans);
        self.chosen_retention
            .map_or(bound, |chosen| chosen.within(bound))
    }

    /// The retention that the operator has given to it, or that of its plan.
    #[must_use]
    pub fn retention_bound(&self, plans: &Plans) -> Retention {
        let of_plan = || self.current().and_then(|term| plans.newest(&term.plan));
        self.retention
            .or_else(|| of_plan().map(|plan| plan.retention))
            .unwrap_or_default()
    }

    /// Whether it has no settings for copies of its own.
    #[must_use]
    pub fn copies_follow_plan(&self) -> bool {
        match self.replication_source {
            ReplicationSource::Unrecorded => self.replication == ReplicationSettings::default(),
            ReplicationSource::Plan => true,
            ReplicationSource::Own => false,
        }
    }

    /// The role of an API key: the lower of its own and its member's. `None` if the member was removed, or may not have
    /// an agent. A member who was removed and added again does not get the earlier keys back.
    #[must_use]
    pub fn role_of(&self, key: &ApiKey) -> Option<Role> {
        if key.member.is_none() {
            return Some(key.role);
        }
        let member = self.member_of(key)?;
        // An agent acts on the login's sites, which a reader may not.
        let is_permitted = key.role != Role::Agent || member.role >= Role::Member;
        is_permitted.then(|| member.role.min(key.role))
    }

    /// The member to whom a key belongs, unless that member was removed after the key was made.
    #[must_use]
    pub fn member_of(&self, key: &ApiKey) -> Option<&Member> {
        let member = self.member(key.member.as_ref()?)?;
        (key.created.plus(MAX_LOG_TIME_SKEW) >= member.added).then_some(member)
    }

    /// The member with this name.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// The member with this name, else one whose name differs only in letter case or in spaces around it.
    #[must_use]
    pub fn member_like(&self, name: &str) -> Option<&Member> {
        let person = person_of(name);
        let is_alike = |member: &&Member| person_of(&member.name) == person;
        self.member(name)
            .or_else(|| self.members.iter().find(is_alike))
    }

    /// Whether names of members are sealed. Then a plain name may belong to one of them, too.
    #[must_use]
    pub fn has_sealed_members(&self) -> bool {
        self.members.iter().any(|member| is_sealed(&member.name))
    }
}

/// The slot of a tenant's ledger. If the tenant has a limit of live sessions, all its sessions are in this slot, too.
/// It depends on the tenant's number only.
#[must_use]
pub fn slot_of(tenant: TenantId) -> Slot {
    // Fibonacci hashing: neighbouring numbers get evenly spread high bits.
    let mixed = tenant.0.wrapping_mul(0x9E37_79B9) >> (u32::BITS.saturating_sub(Slot::BITS));
    Slot::wrapping(u16::try_from(mixed).unwrap_or(0))
}

/// Whether a text is valid as the name of a tenant or plan: 1 to 40 of `a-z`, `0-9` and inner hyphens.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=MAX_NAME).contains(&text.len())
        && text.bytes().all(inner)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// Whether a text can be displayed: 1 to 200 bytes without control characters.
#[must_use]
pub fn is_title(text: &str) -> bool {
    is_title_in(text, Format::OLDEST)
}

/// Whether a text is valid as a title, or as the name of a member or API key. Since [`Format::SEALED_NAMES`], sealed
/// names may be longer than other texts.
#[must_use]
pub fn is_title_in(text: &str, format: Format) -> bool {
    let may_be_long = format >= Format::SEALED_NAMES && is_sealed(text);
    let most = if may_be_long { MAX_SEALED } else { MAX_TITLE };
    (1..=most).contains(&text.len()) && !text.chars().any(char::is_control)
}

/// A member's name in the form in which two spellings of it are equal.
#[must_use]
pub fn person_of(name: &str) -> String {
    name.trim().to_lowercase()
}

/// Whether a name is sealed.
#[must_use]
pub fn is_sealed(name: &str) -> bool {
    name.starts_with(SEALED)
}

/// A text in one line, without control characters and with at most [`MAX_TITLE`] bytes.
#[must_use]
pub fn title_of(text: &str) -> String {
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    let mut line = String::new();
    for c in text.chars().map(plain) {
        if line.len().saturating_add(c.len_utf8()) > MAX_TITLE {
            break;
        }
        line.push(c);
    }
    // An empty text cannot be displayed.
    if line.is_empty() {
        "-".to_owned()
    } else {
        line
    }
}

/// The settings of a tenant that a command needs. The proposer adds them to the command, because replicas may have
/// different copies of the tenant's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Policy {
    /// The version of the tenant's record with these settings.
    pub version: u64,
    /// The maximum number of live sessions, if the tenant has a limit. Then all its sessions are in one slot.
    pub session_limit: Option<u32>,
    /// How long sessions are kept.
    pub retention: Retention,
    /// Whether other regions have copies of the sessions, and whether these need a lease.
    #[serde(default)]
    pub replication_kind: ReplicationKind,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_and_titles_are_validated() {
        for good in ["a", "acme", "acme-2", "0"] {
            assert!(is_name(good), "{good}");
        }
        let long = "a".repeat(MAX_NAME + 1);
        for bad in ["", "-a", "a-", "A", "a b", "a/b", "\u{e9}", &long] {
            assert!(!is_name(bad), "{bad}");
        }
        assert!(is_title("Acme, Inc. \u{e9}"));
        assert!(!is_title("") && !is_title("a\nb") && !is_title("\u{1b}[31m"));
    }

    #[test]
    fn any_text_becomes_a_displayable_line() {
        for text in ["", "\u{1b}[31m\r\n", &"\u{e9}".repeat(300), "plain"] {
            let line = title_of(text);
            assert!(is_title(&line), "{line:?}");
        }
        assert_eq!(title_of("a\nb"), "a b");
    }

    #[test]
    fn neighbours_have_slots_far_from_each_other() {
        let slots: BTreeSet<Slot> = (0..1000).map(|id| slot_of(TenantId(id))).collect();
        assert!(slots.len() > 950, "{}", slots.len());
        let low = slots
            .iter()
            .filter(|slot| slot.get() < Slot::COUNT / 2)
            .count();
        assert!((400..600).contains(&low), "{low}");
    }
}
