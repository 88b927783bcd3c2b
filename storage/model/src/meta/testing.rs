//! A meta group of two nodes, for the tests of its commands.

use crate::format::Format;
use crate::id::{NodeId, RegionId};
use crate::meta::{self, MetaCommand, MetaEntry, MetaOutcome, NodeAddress, RegionRecord};
use crate::testing::MemoryState;
use crate::time::UnixMillis;

pub(super) fn apply(state: &mut MemoryState, format: Format, command: MetaCommand) -> MetaOutcome {
    let entry = MetaEntry {
        apply_version: format.apply_version(),
        log_time: UnixMillis(1),
        commands: vec![command],
    };
    meta::apply(state, &entry).unwrap().remove(0)
}

pub(super) fn cluster() -> MemoryState {
    let mut state = MemoryState::default();
    let nodes = [1, 2].map(|node| (NodeId(node), NodeAddress::default()));
    let bootstrap = MetaCommand::Bootstrap {
        cluster: [1; 16],
        region: RegionId::new(1).unwrap(),
        record: RegionRecord::new("one", 1),
        nodes: nodes.into(),
    };
    apply(&mut state, Format::OLDEST, bootstrap);
    state
}
