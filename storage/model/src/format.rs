//! The formats of a cluster's data. A format covers the bytes of log entries and stored values, and the rules of
//! `apply`.
//!
//! | format | first program | changes |
//! |---|---|---|
//! | 6 | pspd 0.1.0 (commit c92b1db) | the first released format |
//! | 7 | pspd 0.2.0 | each group stores its format ([`Key::Format`]) |
//! | 8 | pspd 0.3.0 | limits of stored bytes and of audit logs, sealed names, counts of API keys, rules for edges |
//! | 9 | pspd 0.4.0 | kept nodes, renewal of sessions that a write left expired, epochs for lost branches |
//! | 10 | pspd 0.5.0 | removal of failed writes' chunks ([`Command::DropChunks`](crate::shard::Command::DropChunks)) |
//! | 11 | pspd 0.6.0 | names of sessions ([`Command::Name`](crate::shard::Command::Name)) |
//! | 12 | pspd 0.7.0 | targets of groups, draining nodes, join tokens for several nodes |
//! | 13 | pspd 0.8.0 | periods of plans, stored invoices, exact spending caps |
//! | 14 | pspd 0.9.0 | ledgers in backups, events for the usage sink, outages, keys as seats, late session limits |
//! | 15 | pspd 0.10.0 | regions' numbers of replicas, outages in invoices, former sessions of names, writes of equal content, tags of creating keys, locks and site tables, lists of versions, ranks for trimming, entropy tables, splits of shards |
//! | 16 | pspd 0.11.0 | webhook endpoints that are disabled or ask for a pause, more voters across regions, history and locks in failovers, recorded losses, copies in plans, further record groups, batches of call reports, probation of regions, their last contact with the meta group, turns, rotating and steady cookies, checks and evidence of hosts, webhooks for Slack and e-mail, accounts, pending codes, the role `billing`, hosted browsers |
//! | 17 | pspd 0.12.0 | kept turns, headers of checks, proxies of logins, idle limits and failures of hosted browsers, ceilings, early payments, seat-days, titles of plans, allowances for coordination, owners' retention, lapses of logins, named operators, access logs, address ranges of keys, reserved regions, dropping deleted sessions, paused checks, at most five replicas for new regions, unchanged saves without a body, the role `agent`, allowed hosts, logs of page tools |
//!
//! The constants of [`Format`] describe the changes since format 8.
//!
//! Each log entry names the format by which it is applied. A group's format only grows: an entry with an older format
//! is applied by the group's format. The meta group's format is the cluster's, and leaders write entries in it. A node
//! with an old copy of the meta group may write entries in an older format; all replicas still apply them alike.
//!
//! **A change of a stored type, of a log entry or of `apply` belongs to the next release's format.** Until that release,
//! the format is a draft: raise [`DRAFT`] with each such change. Keep the behavior of older formats, and choose by
//! [`Format`] in `apply`. A format that a released program can write never changes again.

use std::fmt;

use crate::codec;
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// The format's number in a log entry is smaller by this: entries begin with 1 for format 6.
const BEFORE_ENTRIES: u16 = 5;

/// The number of the draft of [`Format::NEWEST`]. A release sets it to `None`.
pub const DRAFT: Option<u16> = None;

/// The draft that release 0.10.0 names for its format, in folders, backups and greetings.
const DRAFT_OF_FORMAT_15: u16 = 13;

/// The number of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Format(pub u16);

impl Format {
    /// The oldest format that this program reads and writes.
    pub const OLDEST: Self = Self(6);
    /// The newest format that this program reads and writes.
    pub const NEWEST: Self = Self(17);
    /// The first format that counts the bytes of older versions and deleted sessions ([`Key::RetainedBytes`]), and in
    /// which plans may limit stored bytes.
    pub const RETAINED_BYTES: Self = Self(8);
    /// The first format in which a long audit log loses its oldest records ([`Key::AuditTruncated`]).
    pub const BOUNDED_AUDIT_LOGS: Self = Self(8);
    /// The first format in which every node refuses to edges what only nodes that store sessions may do.
    pub const EDGE_LIMITS: Self = Self(8);
    /// The first format that counts API keys for single sessions separately ([`Key::ApiKeyCounts`]).
    pub const SESSION_KEY_COUNTS: Self = Self(8);
    /// The first format in which names of pinned tenants are sealed, and therefore longer than others
    /// ([`is_sealed`](crate::tenant::is_sealed)).
    pub const SEALED_NAMES: Self = Self(8);
    /// The first format in which a node that is leaving can be kept
    /// ([`MetaCommand::CancelLeave`](crate::meta::MetaCommand::CancelLeave)), and in which only a leaving node is
    /// removed.
    pub const CANCELLED_REMOVALS: Self = Self(9);
    /// The first format in which a takeover leaves at least 64 epochs of each session to the lost branch instead of
    /// two, and more after each further loss. Only sessions restored from a backup are affected.
    pub const LOST_BRANCH_EPOCHS: Self = Self(9);
    /// The first format in which a session that a write, an undeletion or a choice leaves expired can be renewed for
    /// [`PURGE_AFTER`](crate::limits::PURGE_AFTER) from that change on, and undeleted after its purge.
    pub const RENEWAL_AFTER_WRITE: Self = Self(9);
    /// The first format in which a leader removes the chunks of a failed write at once. From then on, every node can
    /// also list sessions of several regions in order of their ids.
    pub const DROP_CHUNKS: Self = Self(10);
    /// The first format in which sessions can have names ([`SessionName`](crate::name::SessionName)).
    pub const SESSION_NAMES: Self = Self(11);
    /// The first format in which groups have targets ([`Key::Target`]), nodes can be drained, a join token can admit
    /// several nodes ([`Key::TokenUses`]), and a node deletes a replica that has moved away.
    pub const TARGETS: Self = Self(12);
    /// The first format in which tenants have periods of plans, closed invoices are stored, and shards enforce spending
    /// caps ([`Command::Billing`](crate::shard::Command::Billing)). Also from then on, several changes of a tenant are
    /// one command, new prices begin with the next month, and a restore leaves existing plans as they are.
    pub const PLAN_PERIODS: Self = Self(13);
    /// The first format in which ledgers can be restored and have an outbox ([`Key::Outbox`]), regions record their
    /// outages and count their own calls, API keys can be seats, and a limit of live sessions counts all shards.
    pub const LEDGER_EVENTS: Self = Self(14);
    /// The first format that stores the number of replicas of each region ([`Key::RegionSettings`]).
    pub const REGION_SETTINGS: Self = Self(15);
    /// The first format in which a closed invoice has the time of its month's outages.
    pub const OUTAGE_TIME: Self = Self(15);
    /// The first format in which a name remembers its former sessions ([`Key::FormerSessions`]) and the idempotency keys
    /// of erasures, the claim of a refused save can be ended, and a session that gives up its name is not billed.
    pub const NAME_HISTORY: Self = Self(15);
    /// The first format in which a birth region learns of each deletion of a session that was undeleted elsewhere.
    pub const REPEATED_DELETIONS: Self = Self(15);
    /// The first format in which a write of equal content stores no body
    /// ([`Command::Touch`](crate::shard::Command::Touch)).
    pub const EQUAL_VERSIONS: Self = Self(15);
    /// The first format in which a session's summary says that an API key for a tag has created it.
    pub const CREATOR_TAGS: Self = Self(15);
    /// The first format in which an API key can be limited to a prefix of names, or be unable to delete.
    pub const KEY_LIMITS: Self = Self(15);
    /// The first format that stores which API keys have used a session, and when each key was used last.
    pub const ACTIVITY: Self = Self(15);
    /// The first format in which sessions have locks, site tables and answers
    /// ([`SharingState`](crate::shard::SharingState)).
    pub const SHARING: Self = Self(15);
    /// The first format in which tenants have webhook endpoints ([`Key::Webhooks`]).
    pub const WEBHOOKS: Self = Self(15);
    /// The first format in which a record lists its older versions, bodies are in slots ([`Key::BodySlot`]), versions
    /// have notes, and good and daily versions are kept.
    pub const VERSION_LISTS: Self = Self(15);
    /// The first format with [`SessionEvent`](crate::shard::SessionEvent)s and alerts.
    pub const SESSION_EVENTS: Self = Self(15);
    /// The first format in which a tenant's own records are in a group that spans its regions.
    pub const RECORD_GROUPS: Self = Self(15);
    /// Backups have audit logs, run by a schedule, and can be restored over sessions.
    pub const BACKUP_SERVICE: Self = Self(15);
    /// The end of a join token can be changed also while the most tokens are valid.
    pub const REVOKED_TOKENS: Self = Self(15);
    /// A node that joins takes several certificate authorities.
    pub const SEVERAL_AUTHORITIES: Self = Self(15);
    /// Calls and appends between nodes may carry the context of a trace.
    pub const TRACES: Self = Self(15);
    /// Shards can be split.
    pub const SPLITS: Self = Self(15);
    /// A webhook endpoint can ask for a pause, or say that it is gone.
    pub const WEBHOOK_HOLDS: Self = Self(16);
    /// Groups that span regions have up to three voters in each of three regions. Regions record their recent
    /// losses, and their last contact with the meta group.
    pub const WIDE_QUORUMS: Self = Self(16);
    /// A failover keeps a session's history, and with `geo-sync` its lock.
    pub const WHOLE_FAILOVER: Self = Self(16);
    /// The cluster records when it has given up data, and a restore does not undo a refresh.
    pub const RECORDED_LOSSES: Self = Self(16);
    /// Plans have copies and failover, which tenants without a setting of their own follow.
    pub const PLAN_COPIES: Self = Self(16);
    /// A lock can be a turn, and a release can report a failure. Sites have rotating and steady cookies, a save can be a
    /// rotation, and the lock's holder can end an interruption. Hosts have checks, and reports have evidence.
    pub const TURNS: Self = Self(16);
    /// A read can say that it is a client's load, whose response the gateway caches.
    pub const CACHED_LOADS: Self = Self(16);
    /// A set of regions can have several record groups, and one command reports the calls of many tenants.
    pub const SPREAD_RECORDS: Self = Self(16);
    /// A webhook endpoint can take its events as messages for people.
    pub const NOTICES: Self = Self(16);
    /// Tenants have accounts, directories have pending codes, and there is a role for billing.
    pub const ACCOUNTS: Self = Self(16);
    /// Ledgers have leases of browsers, their minutes, and schedules of checks. Plans have terms for browsers.
    pub const BROWSERS: Self = Self(16);
    /// A turn can be kept until another client asks for the lock.
    pub const KEPT_TURNS: Self = Self(17);
    /// A login's check can name the headers that a gate needs.
    pub const CHECK_HEADERS: Self = Self(17);
    /// A login can have a proxy, a tenant has an idle limit for hosted browsers, and a lease records its browser's failure.
    pub const BROWSER_SETTINGS: Self = Self(17);
    /// Accounts have ceilings, early payments, tasks and more of what Stripe knows. Plans have titles, seat-days and an
    /// allowance for coordination. Owners choose a retention.
    pub const CEILINGS: Self = Self(17);
    /// A site table keeps the last times in which each site needed a login.
    pub const LAPSES: Self = Self(17);
    /// Operators have names, tenants have access logs, keys have address ranges, and regions can be reserved.
    pub const ACCESS_CONTROLS: Self = Self(17);
    /// An operator can drop the content of deleted sessions, and a restore pauses scheduled checks.
    pub const EMERGENCY_STEPS: Self = Self(17);
    /// A leader can skip a save of which it gets only the version, and no body.
    pub const SAVES_BY_VERSION: Self = Self(17);
    /// A new region gets at most five replicas.
    pub const FIRST_REPLICAS: Self = Self(17);
    /// A key can have the role `agent`. A login can have allowed hosts, and a log of page tools.
    pub const AGENTS: Self = Self(17);

    /// The draft that this program names with this format; `None` if the format is released.
    ///
    /// Format 15 is final, but keeps the draft that its release names. So that release still opens what this program
    /// writes in format 15, and an upgrade can be rolled back.
    #[must_use]
    pub fn draft(self) -> Option<u16> {
        match self {
            Self(15) => Some(DRAFT_OF_FORMAT_15),
            Self::NEWEST => DRAFT,
            _ => None,
        }
    }

    /// The format's number in log entries, in their field `apply_version`.
    #[must_use]
    pub const fn apply_version(self) -> u16 {
        self.0.saturating_sub(BEFORE_ENTRIES)
    }

    /// The format with this number in a log entry.
    #[must_use]
    pub const fn of_apply_version(behavior: u16) -> Self {
        Self(behavior.saturating_add(BEFORE_ENTRIES))
    }

    /// The format of a group's state.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        let stored: Option<u16> = state::load(state, &Key::Format)?;
        Ok(stored.map_or(Self::OLDEST, Self))
    }

    /// Stores this as the format of a group's state.
    pub fn store(self, state: &mut impl StateWrite) {
        state.put(Key::Format, codec::encode(&self.0));
    }
}

impl Default for Format {
    /// The format of a state that stores none.
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_the_first_released_program_name_format_six() {
        assert_eq!(Format::of_apply_version(1), Format(6));
        assert_eq!(Format(6).apply_version(), 1);
        assert_eq!(Format::NEWEST.apply_version(), 12);
    }
}
