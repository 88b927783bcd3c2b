//! The target of a group: the nodes that should have its replicas, and the one that should lead it.
//!
//! The planner sets targets (`rebalance::plan`), and each group's leader moves its group towards its own. A group
//! without a target stays where it is. Each target has a key of its own, so setting one does not rewrite the rest.

use bincode::{Decode, Encode};

use super::{Applied, MetaOutcome, MetaState};
use crate::codec;
use crate::id::{GroupId, NodeId};
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Where a group should be.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GroupTarget {
    /// Its voters, in ascending order.
    pub voters: Vec<NodeId>,
    /// The voter that should lead.
    pub leader: NodeId,
}

impl GroupTarget {
    /// The target of a group, from the meta group's state. It may name nodes that have left the cluster since.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, group: GroupId) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Target(group))
    }
}

impl MetaState {
    /// Sets all of these targets, or none.
    pub(super) fn set_targets(
        &self,
        state: &mut impl StateWrite,
        targets: &[(GroupId, GroupTarget)],
    ) -> Applied {
        let fits = |(group, target): &(GroupId, GroupTarget)| {
            self.replicas.contains_key(group)
                && target.voters.contains(&target.leader)
                && target
                    .voters
                    .iter()
                    .all(|node| self.nodes.contains_key(node))
        };
        if !targets.iter().all(fits) {
            return Err("a target names a group or a node that the cluster does not have");
        }
        for (group, target) in targets {
            state.put(Key::Target(*group), codec::encode(target));
        }
        Ok(MetaOutcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Format;
    use crate::meta::testing::{apply, cluster};
    use crate::meta::{self, MetaCommand, MetaEntry};
    use crate::time::UnixMillis;

    fn set(voters: &[u64], leader: u64) -> MetaCommand {
        let target = GroupTarget {
            voters: voters.iter().copied().map(NodeId).collect(),
            leader: NodeId(leader),
        };
        MetaCommand::SetTargets(vec![(GroupId::Meta, target)])
    }

    #[test]
    fn a_target_is_set_without_rewriting_the_cluster_map() {
        let mut state = cluster();
        let before = state.get(&Key::Meta).unwrap();
        let entry = MetaEntry {
            apply_version: Format::TARGETS.apply_version(),
            log_time: UnixMillis(99),
            commands: vec![set(&[1, 2], 2)],
        };
        assert_eq!(
            meta::apply(&mut state, &entry).unwrap(),
            [MetaOutcome::Done]
        );
        let target = GroupTarget::load(&state, GroupId::Meta).unwrap();
        assert_eq!(target.map(|target| target.leader), Some(NodeId(2)));
        assert_eq!(state.get(&Key::Meta).unwrap(), before);
    }

    #[test]
    fn a_target_with_an_unknown_node_or_a_leader_without_a_vote_is_refused() {
        let mut state = cluster();
        for command in [set(&[1, 3], 1), set(&[1], 2), set(&[], 1)] {
            let outcome = apply(&mut state, Format::TARGETS, command);
            assert!(matches!(outcome, MetaOutcome::Refused(_)), "{outcome:?}");
        }
        assert_eq!(GroupTarget::load(&state, GroupId::Meta).unwrap(), None);
    }

    #[test]
    fn the_command_has_these_bytes() {
        assert_eq!(
            codec::encode(&set(&[1, 2], 2))[..],
            [6, 12, 1, 0, 2, 1, 2, 2]
        );
    }
}
