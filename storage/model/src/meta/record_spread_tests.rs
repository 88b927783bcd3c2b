//! Tests how tenants spread over record groups.

use std::collections::BTreeMap;

use super::records::{RecordCommand, RecordMove, RecordPlace};
use super::*;
use crate::id::TenantId;
use crate::testing::MemoryState;

fn region(number: u16) -> RegionId {
    RegionId::new(number).unwrap()
}

struct Cluster(MemoryState);

impl Cluster {
    /// Three regions. The operator and the cluster's own tenant are two of the tenants.
    fn with_tenants(count: u32) -> Self {
        let mut cluster = Self(testing::cluster());
        for (number, node) in [(2, 3), (3, 4)] {
            cluster.apply(MetaCommand::AddRegion {
                region: region(number),
                record: RegionRecord::new(format!("r{number}"), 1),
                nodes: vec![(NodeId(node), NodeAddress::default())],
            });
        }
        cluster.finish_moves();
        cluster.grow_to(count, &[]);
        cluster
    }

    fn apply(&mut self, command: MetaCommand) {
        let outcome = testing::apply(&mut self.0, Format::NEWEST, command);
        assert!(!matches!(outcome, MetaOutcome::Refused(_)), "{outcome:?}");
    }

    fn meta(&self) -> MetaState {
        MetaState::load(&self.0).unwrap()
    }

    fn grow_to(&mut self, count: u32, regions: &[RegionId]) {
        for number in self.meta().next_tenant.max(2)..count {
            self.apply(MetaCommand::Tenants(TenantCommand::Create {
                request: RequestId([1; 16]),
                name: format!("t{number}"),
                title: "title".to_owned(),
                plan: "free".to_owned(),
                regions: regions.to_vec(),
            }));
        }
    }

    fn pin(&mut self, tenant: u32, regions: &[RegionId]) {
        self.apply(MetaCommand::Tenants(TenantCommand::Change {
            tenant: TenantId(tenant),
            change: TenantChange::Regions(regions.to_vec()),
        }));
    }

    fn spread(&mut self, capacity: u32) {
        self.apply(MetaCommand::Records(RecordCommand::Spread { capacity }));
    }

    fn next_spread(&self) -> Option<RecordCommand> {
        self.meta().next_spread(&self.0).unwrap()
    }

    /// Returns their number.
    fn finish_moves(&mut self) -> usize {
        let moves = RecordMove::page(&self.0, TenantId(0), 1000).unwrap();
        for moving in &moves {
            let finish = RecordCommand::Finish(moving.clone(), BTreeMap::new());
            self.apply(MetaCommand::Records(finish));
        }
        moves.len()
    }

    /// The number of tenants in each group.
    fn sizes(&self) -> Vec<usize> {
        let meta = self.meta();
        let group_of = |tenant| RecordPlace::load(&self.0, tenant).unwrap().unwrap().group;
        let places: Vec<_> = (0..meta.next_tenant).map(TenantId).map(group_of).collect();
        let size = |group| places.iter().filter(|own| **own == group).count();
        meta.records.regions.keys().copied().map(size).collect()
    }
}

#[test]
fn a_cluster_that_grows_gets_a_further_group_early_and_moves_nothing() {
    let mut cluster = Cluster::with_tenants(2048);
    assert_eq!(cluster.next_spread(), None);
    cluster.grow_to(2049, &[]);
    for _ in 0..9 {
        cluster.apply(MetaCommand::Records(cluster.next_spread().unwrap()));
    }
    assert_eq!(cluster.next_spread(), None);
    cluster.grow_to(3583, &[]);
    assert_eq!(cluster.sizes(), [3583]);
    cluster.grow_to(3584, &[]);
    assert_eq!(cluster.sizes(), [3584, 0]);
    cluster.grow_to(4100, &[]);
    assert_eq!(cluster.sizes(), [4096, 4]);
    assert_eq!(cluster.finish_moves(), 0);
}

#[test]
fn tenants_leave_an_overfull_group_sixteen_at_a_time_and_delay_no_split() {
    let mut cluster = Cluster::with_tenants(50);
    for moves in [16, 14, 0] {
        cluster.spread(20);
        cluster.spread(20);
        assert_eq!(cluster.next_spread(), None);
        assert_eq!(cluster.meta().split_obstacle(&cluster.0).unwrap(), None);
        assert_eq!(cluster.finish_moves(), moves);
    }
    assert_eq!(cluster.sizes(), [20, 20, 10]);
}

#[test]
fn pinned_tenants_spread_within_their_regions_and_a_new_pin_frees_room() {
    let (mut cluster, pin) = (Cluster::with_tenants(5), [region(1)]);
    cluster.grow_to(10, &pin);
    cluster.spread(4);
    assert_eq!(cluster.finish_moves(), 2);
    assert_eq!(cluster.sizes(), [4, 4, 1, 1]);
    assert_eq!(cluster.meta().regions_of(GroupId::Records(257)), pin);
    assert_eq!(
        cluster.meta().groups_of_all_regions(),
        [0, 256].map(GroupId::Records)
    );
    cluster.pin(5, &pin);
    assert_eq!(cluster.finish_moves(), 0);
    cluster.pin(2, &pin);
    assert_eq!(cluster.finish_moves(), 1);
    cluster.grow_to(11, &[]);
    assert_eq!(cluster.sizes(), [4, 4, 1, 2]);
}

#[test]
fn no_group_is_made_and_no_tenant_moves_while_a_region_is_lost() {
    let mut cluster = Cluster::with_tenants(10);
    cluster.apply(MetaCommand::Region(RegionCommand::DeclareLost {
        region: region(3),
        renewals: None,
    }));
    cluster.spread(4);
    cluster.grow_to(20, &[]);
    assert_eq!((cluster.next_spread(), cluster.finish_moves()), (None, 0));
    assert_eq!(cluster.sizes(), [20]);
}

#[test]
fn tenants_do_not_spread_before_the_upgrade_is_completed() {
    let spread = MetaCommand::Records(RecordCommand::Spread { capacity: 4 });
    let outcome = testing::apply(&mut testing::cluster(), Format::RECORD_GROUPS, spread);
    assert!(matches!(outcome, MetaOutcome::Refused(_)));
}
