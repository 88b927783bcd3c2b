//! Tenants in several record groups of the same regions, and the reports of their calls.

use futures::future::join_all;
use model::backup::{ExportRequest, Frame};
use model::calendar::Day;
use model::format::Format;
use model::id::GroupId;
use model::meta::records::{RecordCommand, RecordMove};
use model::meta::{MetaCommand, MetaState};
use model::shard::{CallCounts, LedgerPart, Report};
use model::tenant::KeyId;

use super::*;

impl Clients {
    /// Clients of a tenant that is made after so many others. Returns all of these tenants, too.
    async fn after_others(regions: FakeRegions, count: u32) -> (Self, Vec<TenantId>) {
        let make =
            async |number| make_tenant(&regions, &format!("t{number}"), NO_COPIES, &[]).await;
        let mut tenants = join_all((0..count).map(make)).await;
        let users = Self::without_sessions(regions).await;
        tenants.push(users.tenant);
        users.until_spread().await;
        (users, tenants)
    }

    /// Begins what a cluster with thousands of tenants begins by itself.
    pub(super) async fn spread(&self, capacity: u32) {
        let meta = self.regions.service(US).parts.core.node.meta().unwrap();
        let spread = MetaCommand::Records(RecordCommand::Spread { capacity });
        meta.change(spread).await.unwrap();
    }

    fn is_spread(&self) -> bool {
        let service = self.regions.service(US);
        let is_spread = service.parts.core.node.read_meta(|view| {
            Ok(!MetaState::load(view)?.is_spreading_records()
                && RecordMove::page(view, TenantId(0), 1)?.is_empty())
        });
        is_spread.unwrap()
    }

    pub(super) async fn until_spread(&self) {
        until("all have moved", async || self.is_spread().then_some(())).await;
    }

    fn record_group(&self) -> Option<GroupId> {
        let service = self.regions.service(US);
        service
            .parts
            .core
            .regions
            .record_group(self.tenant)
            .unwrap()
    }

    /// The number of the tenant's ledger records in a group's export, if that has the ledger.
    async fn exported(&self, group: GroupId) -> Option<u64> {
        let request = ExportRequest {
            ledgers: Some(BTreeMap::new()),
            ..ExportRequest::default()
        };
        let service = self.regions.service(AP);
        let mut export = service.export(group, request).await.unwrap();
        while let Some(piece) = export.next_piece().await.unwrap() {
            let mut piece = bytes::Bytes::from(piece);
            while let Some(frame) = Frame::read(&mut piece).unwrap() {
                if let Frame::Ledger(tenant, LedgerPart::Summary(summary)) = frame
                    && tenant == self.tenant
                {
                    return Some(summary.position.head.records);
                }
            }
        }
        None
    }

    async fn calls_of(&self, tenant: TenantId, at: UnixMillis) -> u64 {
        let (tenancy, day) = (self.regions.tenancy(EU), Day::of(at));
        let days = tenancy.daily_calls(tenant, day, day).await.unwrap();
        days.iter().map(|(_, counted)| counted.total).sum()
    }
}

fn reports(tenants: &[TenantId], at: UnixMillis, total: u64) -> Vec<Report> {
    let report = |tenant: &TenantId| Report {
        tenant: *tenant,
        reporter: 1,
        minute: u32::try_from(at.0 / 60_000).unwrap(),
        counted: CallCounts {
            good: total,
            total,
            ..CallCounts::default()
        },
    };
    tenants.iter().map(report).collect()
}

#[tokio::test(start_paused = true)]
async fn no_request_fails_and_each_call_counts_once_while_tenants_spread() {
    let (users, tenants) = Clients::after_others(FakeRegions::new([1.0; 3]), 40).await;
    let (now, end) = (users.regions.clock.now(), Instant::now() + LIMIT);
    users.add_key(EU, 1).await;
    let mut saved = vec![users.until_saved(AP, "name-0").await];
    users.spread(16).await;
    let save = async {
        while !users.is_spread() {
            let name = format!("name-{}", saved.len());
            saved.push(users.save(AP, &name).await.unwrap().session);
            assert!(users.accepts(AP, 1) && Instant::now() < end);
        }
    };
    let report = async {
        let mut total = 0;
        while !users.is_spread() {
            total += 1;
            let mut left = reports(&tenants, now, total);
            while !left.is_empty() {
                left = users.regions.tenancy(US).report(left).await;
                assert!(Instant::now() < end);
            }
        }
        total
    };
    let ((), total) = tokio::join!(save, report);
    assert_eq!(users.record_group(), Some(GroupId::Records(257)));
    for tenant in tenants {
        assert_eq!(users.calls_of(tenant, now).await, total);
    }
    users.regions.kill(EU);
    for (number, session) in saved.into_iter().enumerate() {
        assert_eq!(
            users.until_saved(US, &format!("name-{number}")).await,
            session
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_finds_all_of_a_ledger_at_any_moment_of_its_move() {
    let (users, _) = Clients::after_others(FakeRegions::new([1.0; 3]), 1).await;
    users.until_saved(EU, "shop").await;
    assert_eq!(users.billed(EU).await, 1);
    let back_up = async |millis| {
        until_passed(Duration::from_millis(millis)).await;
        let old = users.exported(GroupId::Records(0)).await;
        let new = users.exported(GroupId::Records(256)).await;
        assert_eq!([old.or(new), new.or(old)], [Some(1); 2], "{millis}");
    };
    tokio::join!(
        users.spread(3),
        join_all((0..3000).step_by(50).map(back_up))
    );
    assert!(users.is_spread());
}

#[tokio::test(start_paused = true)]
async fn a_region_that_returns_accepts_no_key_that_was_revoked_before_its_tenant_moved() {
    let (users, _) = Clients::after_others(FakeRegions::new([1.0; 3]), 1).await;
    users.add_key(EU, 1).await;
    users.regions.kill(AP);
    users.add_key(US, 2).await;
    let tenancy = users.regions.tenancy(US);
    tenancy
        .revoke_key(users.tenant, KeyId([1; 8]))
        .await
        .unwrap();
    users.spread(3).await;
    users.until_spread().await;
    assert_eq!(users.record_group(), Some(GroupId::Records(256)));
    users.regions.restart_first(EU).await;
    users.regions.restart_first(US).await;
    users.regions.start(AP).await;
    until("the new key works", async || {
        assert!(!users.accepts(AP, 1));
        users.accepts(AP, 2).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_many_tenants_take_one_log_entry_once_the_upgrade_is_completed() {
    for (format, entries) in [(Format::RECORD_GROUPS, 40), (Format::NEWEST, 1)] {
        let (users, tenants) = Clients::after_others(FakeRegions::writing(format), 39).await;
        until_passed(Duration::from_secs(2)).await;
        let links = users.regions.service(EU).parts.core.node.links().unwrap();
        let applied = links
            .directory
            .local_replica(GroupId::Records(0))
            .unwrap()
            .applied();
        let (before, now) = (*applied.borrow(), users.regions.clock.now());
        assert_eq!(
            users
                .regions
                .tenancy(US)
                .report(reports(&tenants, now, 7))
                .await,
            []
        );
        assert_eq!(*applied.borrow() - before, entries);
        assert_eq!(users.calls_of(users.tenant, now).await, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_that_is_down_costs_one_timeout_and_only_its_own_reports_fail() {
    let (users, mut tenants) = Clients::after_others(FakeRegions::new([1.0; 3]), 1).await;
    let pinned = make_tenant(&users.regions, "pinned", NO_COPIES, &[AP]).await;
    users.regions.kill(AP);
    tenants.extend([pinned; 2000]);
    let (now, began) = (users.regions.clock.now(), Instant::now());
    let failed = users
        .regions
        .tenancy(EU)
        .report(reports(&tenants, now, 7))
        .await;
    assert_eq!(failed.len(), 2000);
    assert!(began.elapsed() < REQUEST);
    assert_eq!(users.calls_of(users.tenant, now).await, 7);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_reports_the_calls_of_50_000_tenants_in_one_round() {
    let region = crate::testing::FakeRegion::new(1, 1, 3, &crate::ServiceConfig::default());
    let tenants: Vec<_> = (2..50_002).map(TenantId).collect();
    let (tenancy, now) = (region.tenancy(1), region.clock.now());
    assert_eq!(tenancy.report(reports(&tenants, now, 7)).await, []);
    for tenant in tenants.into_iter().rev().step_by(97) {
        let days = tenancy
            .daily_calls(tenant, Day::of(now), Day::of(now))
            .await;
        assert_eq!(days.unwrap()[0].1.total, 7);
    }
}
