//! The loss of regions in virtual time: the services of three regions, a tenant's clients, and an operator.
//!
//! | file | what |
//! |---|---|
//! | `acknowledged.rs` | what clients see of writes that are not acknowledged |
//! | `leases.rs` | leases alone, on clocks that run too fast or too slow |
//! | `cut_off.rs` | a region is cut off at any moment |
//! | `successor.rs` | what a successor has, and a region that returns |
//! | `first_use.rs` | sessions are served before the takeover is complete |
//! | `versions.rs` | good versions after a takeover, and the whole history after the return |
//! | `isolated_keys.rs` | for how long an isolated region accepts API keys |
//! | `quorum.rs` | all regions are isolated |
//! | `operator.rs` | a region is evacuated, filled again, and declared lost |
//! | `moves.rs` | sessions with copies move |
//! | `locks.rs` | locks and their waiters across a move and a takeover |
//! | `activity.rs` | the uses of sessions across a move and a takeover |
//! | `names.rs` | sessions by name |
//! | `claims.rs` | names that were claimed in a region that is lost |
//! | `permits.rs` | requests release their run permits while they wait for other regions |
//! | `pins.rs` | a region is lost while a tenant's regions change |
//! | `plans.rs` | tenants with the copies of their plans, also new ones during a loss |
//! | `copy_counts.rs` | two copies in five regions |
//! | `reads.rs` | old pointers, damaged copies, regions that do not answer |
//! | `record_spread.rs` | several record groups of the same regions, and batches of call reports |
//! | `refusals.rs` | what a node can tell a refused client: regions that are away, and why a key has ended |
//! | `spending_caps.rs` | a spending cap holds over all regions |
//! | `session_limits.rs` | a limit of live sessions counts older ones in all regions |
//! | `sharing_copies.rs` | a change that makes no version reaches the successor |
//! | `splits.rs` | shards split on either side of a stream, also just before a loss |
//! | `sink.rs` | invoices and marks for a usage sink, and the work for them |
//! | `webhooks.rs` | tenants' endpoints: invoices and marks, new keys, turns |
//! | `outages.rs` | a region that is down costs calls, and gives a credit by its share of the month |
//! | `reports.rs` | lists, usage and the SLA while a region is lost |
//! | `lists.rs` | sessions move while they are listed |
//! | `continuity.rs` | a region is taken over while it has no power or is paused, and returns without links |
//! | `giving_way.rs` | one shard of a region has no majority |
//! | `expiry.rs` | a session with copies expires |
//! | `master_keys.rs` | a region lacks a master key |

mod acknowledged;
mod activity;
mod claims;
mod continuity;
mod copy_counts;
mod cut_off;
mod expiry;
mod first_use;
mod giving_way;
mod isolated_keys;
mod leases;
mod lists;
mod locks;
mod master_keys;
mod moves;
mod names;
mod operator;
mod outages;
mod permits;
mod pins;
mod plans;
mod quorum;
mod reads;
mod record_spread;
mod records;
mod refusals;
mod removal;
mod reports;
mod session_limits;
mod sharing_copies;
mod sink;
mod spending_caps;
mod splits;
mod successor;
mod versions;
mod webhooks;

use std::collections::BTreeMap;
use std::time::Duration;

use interface::{
    Consistency, Failure, NoPermit, ReadReply, ReadRequest, Sessions as _, WriteOp, WriteReply,
    WriteRequest,
};
use model::codec::Blob;
use model::id::{RegionId, SessionId, ShardId, Slot, TenantId};
use model::meta::TenantChange;
use model::placement::{region_for_idempotency_key, slot_for_idempotency_key};
use model::shard::IdempotencyTag;
use model::status::{RegionAction, RegionRequest};
use model::tenant::replication::{FailoverMode, ReplicationMode, SilentSuccessor};
use model::tenant::service::Tenancy as _;
use model::tenant::{Policy, ReplicationSettings};
use model::time::{Clock as _, UnixMillis};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::encryption::secret::random;
use crate::testing::requests::{read_current, write_request};
use crate::testing::{AP, EU, FakeRegions, US};

/// Sessions that are written while a region is lost.
const SESSIONS: usize = 20;
/// How long the gateway gives a request.
const REQUEST: Duration = Duration::from_secs(10);
/// The longest time that a test waits for anything.
const LIMIT: Duration = Duration::from_secs(60);

/// Asks every 20 ms until there is an answer, within [`LIMIT`].
async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let end = Instant::now() + LIMIT;
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(Instant::now() < end, "not within {LIMIT:?}: {what}");
    }
}

/// Lets virtual time pass.
async fn until_passed(time: Duration) {
    sleep(time).await;
}

/// Whether the server could not carry out the request, and did not refuse it.
const fn is_server_error<T>(end: &Result<T, Failure>) -> bool {
    matches!(end, Err(failure) if !matches!(failure, Failure::Refused(_)))
}

/// Replication settings with this mode and kind of failover. While the successor does not answer, writes go on without
/// it.
const fn replication(mode: ReplicationMode, failover: FailoverMode) -> ReplicationSettings {
    ReplicationSettings {
        mode,
        when_silent: SilentSuccessor::Degrade,
        count: model::tagged::Added(None),
        failover,
    }
}

const NO_COPIES: ReplicationSettings = replication(ReplicationMode::None, FailoverMode::Manual);
const GEO_MANUAL: ReplicationSettings = replication(ReplicationMode::Geo, FailoverMode::Manual);
const GEO_AUTOMATIC: ReplicationSettings =
    replication(ReplicationMode::Geo, FailoverMode::Automatic);
const SYNC_AUTOMATIC: ReplicationSettings =
    replication(ReplicationMode::GeoSync, FailoverMode::Automatic);
/// Writes wait until the successor has them, however long that takes.
const STRICT: ReplicationSettings = ReplicationSettings {
    mode: ReplicationMode::GeoSync,
    when_silent: SilentSuccessor::Stop,
    count: model::tagged::Added(None),
    failover: FailoverMode::Automatic,
};

fn document_named(name: &str) -> Blob {
    Blob(format!(r#"{{"name":"{name}"}}"#).into())
}

/// Creates a tenant with these replication settings. It may use these regions, or all if none is named.
async fn make_tenant(
    regions: &FakeRegions,
    name: &str,
    copies: ReplicationSettings,
    allowed: &[RegionId],
) -> TenantId {
    let (name, plan) = (name.to_owned(), "payg".to_owned());
    let tenancy = regions.tenancy(EU);
    let made = tenancy.make_tenant(name.clone(), name, plan, allowed.to_vec());
    let tenant = made.await.unwrap().id;
    let copies = TenantChange::Replication(copies);
    tenancy.change_tenant(tenant, copies).await.unwrap();
    tenant
}

/// A tenant's clients in all regions, and the cluster's operator.
struct Clients {
    regions: FakeRegions,
    tenant: TenantId,
}

impl Clients {
    /// Clients of a new tenant with these replication settings, which may use these regions, or all if none is named.
    /// [`SESSIONS`] sessions live in `eu`, and each was written once.
    async fn new(copies: ReplicationSettings, allowed: &[RegionId]) -> (Self, Vec<SessionId>) {
        Self::with_clocks([1.0; 3], copies, allowed).await
    }

    /// The same with regions whose clocks run at these speeds where leases are counted.
    async fn with_clocks(
        rates: [f64; 3],
        copies: ReplicationSettings,
        allowed: &[RegionId],
    ) -> (Self, Vec<SessionId>) {
        Self::in_regions(FakeRegions::new(rates), copies, allowed).await
    }

    async fn in_regions(
        regions: FakeRegions,
        copies: ReplicationSettings,
        allowed: &[RegionId],
    ) -> (Self, Vec<SessionId>) {
        let tenant = make_tenant(&regions, "payg", copies, allowed).await;
        let users = Self { regions, tenant };
        let mut ids = Vec::new();
        for _ in 0..SESSIONS {
            ids.push(users.create(EU).await);
        }
        for id in &ids {
            users.write(EU, *id, 1).await.unwrap();
        }
        (users, ids)
    }

    /// Clients of a new tenant without copies.
    async fn without_sessions(regions: FakeRegions) -> Self {
        let tenant = make_tenant(&regions, "payg", ReplicationSettings::default(), &[]).await;
        Self { regions, tenant }
    }

    /// Cuts the links of a region to both others.
    fn cut_off(&self, region: RegionId) {
        for other in [EU, US, AP].into_iter().filter(|other| *other != region) {
            self.regions.cut(region, other);
        }
    }

    fn reconnect(&self, region: RegionId) {
        for other in [EU, US, AP].into_iter().filter(|other| *other != region) {
            self.regions.heal(region, other);
        }
    }

    async fn set(&self, change: TenantChange) {
        let tenancy = self.regions.tenancy(EU);
        tenancy.change_tenant(self.tenant, change).await.unwrap();
    }

    fn next_month(&self) {
        self.regions.clock.advance(Duration::from_hours(31 * 24));
    }

    fn request(&self, session: SessionId, op: WriteOp) -> WriteRequest {
        WriteRequest {
            not_after: self.regions.clock.now().plus(REQUEST),
            want_document: true,
            ..write_request(&*self.regions.clock, self.tenant, session, op)
        }
    }

    async fn send(&self, from: RegionId, request: WriteRequest) -> Result<WriteReply, Failure> {
        self.regions.service(from).write(request, &NoPermit).await
    }

    /// Sets a session's name to a number, through the gateway of a region.
    async fn write(&self, from: RegionId, session: SessionId, number: u64) -> Result<(), Failure> {
        let request = self.request(session, WriteOp::Patch(document_named(&number.to_string())));
        self.send(from, request).await.map(drop)
    }

    /// Repeats [`Self::write`] until it succeeds.
    async fn until_written(&self, from: RegionId, session: SessionId, number: u64) {
        let write = async || self.write(from, session, number).await.ok();
        until(&format!("{number} is written through {from:?}"), write).await;
    }

    async fn delete(&self, from: RegionId, session: SessionId) {
        let request = self.request(session, WriteOp::Delete);
        self.send(from, request).await.unwrap();
    }

    async fn relocate(&self, from: RegionId, session: SessionId, to: RegionId) {
        let service = self.regions.service(from);
        let moved = service.relocate(self.tenant, session, to, REQUEST).await;
        moved.unwrap();
    }

    /// Names a session `brief` and gives it an expiry, which it returns.
    async fn expire_after(&self, session: SessionId, time: Duration) -> UnixMillis {
        let expires = self.regions.clock.now().plus(time);
        let date = model::date::format_date(expires);
        let text = format!(r#"{{"name": "brief", "timestamps": {{"expires": "{date}"}}}}"#);
        let request = self.request(session, WriteOp::Patch(Blob(text.into())));
        self.send(EU, request).await.unwrap();
        expires
    }

    fn read_request(&self, session: SessionId, consistency: Consistency) -> ReadRequest {
        ReadRequest {
            timeout: REQUEST,
            ..read_current(self.tenant, session, consistency)
        }
    }

    async fn read(
        &self,
        from: RegionId,
        session: SessionId,
        consistency: Consistency,
    ) -> Result<String, Failure> {
        let request = self.read_request(session, consistency);
        match self.regions.service(from).read(request, &NoPermit).await? {
            ReadReply::Found { stored, .. } => Ok(stored.sections.summary().name.clone()),
            ReadReply::Unchanged { .. } => panic!("no version was known"),
        }
    }

    /// A session's name, by a linearizable read.
    async fn name(&self, from: RegionId, session: SessionId) -> Option<String> {
        let read = self.read(from, session, Consistency::Linearizable);
        read.await.ok()
    }

    /// A session's name, by a local read: from the region's copy, if it has one.
    async fn local_name(&self, from: RegionId, session: SessionId) -> Option<String> {
        let read = self.read(from, session, Consistency::Local);
        read.await.ok()
    }

    /// Waits until a region has a copy of a session with this name. Only an answer that is too fast to come from
    /// another region counts.
    async fn until_copied(&self, to: RegionId, session: SessionId, name: &str) {
        until("a copy is there", async || {
            let asked = Instant::now();
            let read = self.local_name(to, session).await;
            let is_near = asked.elapsed() < Duration::from_millis(40);
            (is_near && read.as_deref() == Some(name)).then_some(())
        })
        .await;
    }

    /// An id for a new session, by the rules of the gateway.
    async fn id(&self, from: RegionId, tag: Option<&IdempotencyTag>) -> SessionId {
        let service = self.regions.service(from);
        let tenant = service.tenancy().tenant(self.tenant).await;
        let tenant = tenant.unwrap().unwrap();
        let allows = |region: RegionId| tenant.residency.allows(region);
        let born = tag.and_then(|tag| {
            let mut regions = service.regions();
            regions.retain(|region| allows(*region));
            service.successor(region_for_idempotency_key(&tag.key, &regions)?, self.tenant)
        });
        let slot = match tag {
            Some(tag) => slot_for_idempotency_key(&tag.key),
            None => Slot::wrapping(u16::from_be_bytes(random())),
        };
        let region = born.unwrap_or_else(|| service.nearest(&allows));
        SessionId::new(region, slot, random())
    }

    async fn create(&self, from: RegionId) -> SessionId {
        let id = self.id(from, None).await;
        let request = self.request(id, WriteOp::Create(Blob::default()));
        self.send(from, request).await.unwrap().session
    }

    async fn create_in_slot(&self, slot: u16) -> SessionId {
        let id = SessionId::new(EU, Slot::wrapping(slot), random());
        let request = self.request(id, WriteOp::Create(Blob::default()));
        self.send(EU, request).await.unwrap().session
    }

    /// Creates twelve sessions with idempotency keys, so that some are born in each region. The same keys return the
    /// same sessions, through any region.
    async fn create_with_keys(&self, from: RegionId, word: &str) -> Vec<SessionId> {
        let hash = |text: String| *blake3::hash(text.as_bytes()).as_bytes();
        let mut made = Vec::new();
        for number in 0..12 {
            let tag = IdempotencyTag {
                key: hash(format!("{word}-{number}")),
                fingerprint: hash(word.to_owned()),
            };
            let id = self.id(from, Some(&tag)).await;
            let request = WriteRequest {
                idempotency: Some(tag),
                ..self.request(id, WriteOp::Create(document_named(word)))
            };
            let reply = self.send(from, request).await.unwrap();
            let name = match reply.stored {
                Some(stored) => Some(stored.sections.summary().name.clone()),
                // The session lives in another region by now: the gateway reads it there.
                None => self.name(from, reply.session).await,
            };
            assert_eq!(name.as_deref(), Some(word));
            made.push(reply.session);
        }
        made
    }

    /// Sends an operator's request for a region to the node of the region `through`.
    async fn act(&self, through: RegionId, region: &str, act: RegionAction) -> Result<(), Failure> {
        let region = region.to_owned();
        let service = self.regions.service(through);
        service
            .change_region(RegionRequest {
                region,
                act,
                shards: None,
                nodes: None,
            })
            .await
    }

    /// The number of sessions that live in a region, by their birth region.
    async fn sessions_living_in(&self, region: RegionId) -> BTreeMap<String, u64> {
        let homes = self.regions.service(region).homes().await;
        homes.unwrap().sessions
    }

    async fn until_region_state(&self, region: RegionId, wanted: &str) {
        until(wanted, async || {
            (self.regions.region_state(region) == wanted).then_some(())
        })
        .await;
    }
}
