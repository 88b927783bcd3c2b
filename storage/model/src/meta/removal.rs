//! Completes or cancels the removal of a node. A removed node cannot return: its id is refused for good.

use super::{MetaOutcome, MetaState, NodePhase};
use crate::format::Format;
use crate::id::NodeId;

impl MetaState {
    /// Removes a node that has no replica left. Since [`Format::CANCELLED_REMOVALS`], the node must be leaving: the
    /// leader may have proposed the removal before an operator cancelled it.
    pub(super) fn remove(
        &mut self,
        node: NodeId,
        format: Format,
    ) -> Result<MetaOutcome, &'static str> {
        let mut replicas = self.replicas.values();
        if replicas.any(|replicas| replicas.contains(&node)) {
            return Err("the node still has replicas");
        }
        let phase = self.node(node)?.phase;
        if format >= Format::CANCELLED_REMOVALS && phase != NodePhase::Leaving {
            return Err("the node is not leaving the cluster");
        }
        self.nodes.remove(&node);
        self.removed.insert(node);
        Ok(MetaOutcome::Done)
    }

    /// Makes a node active again that is leaving or draining.
    pub(super) fn cancel_leave(&mut self, node: NodeId) -> Result<MetaOutcome, &'static str> {
        if self.removed.contains(&node) {
            return Err("the node has left the cluster: it can only join anew");
        }
        self.node(node)?.phase = NodePhase::Active;
        Ok(MetaOutcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::codec;
    use crate::meta::MetaCommand;
    use crate::meta::testing::{apply, cluster};
    use crate::state::{Key, StateWrite as _};
    use crate::testing::MemoryState;

    #[test]
    fn a_removal_can_be_cancelled_until_the_node_is_removed() {
        let (mut state, node) = (cluster(), NodeId(2));
        let phase = |state: &MemoryState| {
            let mut meta = MetaState::load(state).unwrap();
            meta.node(node).unwrap().phase
        };
        let newest = Format::CANCELLED_REMOVALS;
        apply(&mut state, newest, MetaCommand::Leave { node });
        assert_eq!(phase(&state), NodePhase::Leaving);
        let outcome = apply(&mut state, newest, MetaCommand::CancelLeave { node });
        assert_eq!(
            (outcome, phase(&state)),
            (MetaOutcome::Done, NodePhase::Active)
        );
        let mut meta = MetaState::load(&state).unwrap();
        meta.nodes.remove(&node);
        meta.removed.insert(node);
        assert!(meta.cancel_leave(node).is_err());
        assert_eq!(meta.cancel_leave(NodeId(3)), Err("no such node"));
    }

    #[test]
    fn a_removal_that_was_proposed_before_its_cancellation_is_refused() {
        for (format, stays) in [(Format(8), false), (Format::CANCELLED_REMOVALS, true)] {
            let (mut state, node) = (cluster(), NodeId(2));
            let mut meta = MetaState::load(&state).unwrap();
            meta.replicas.clear();
            state.put(Key::Meta, codec::encode(&meta));
            apply(&mut state, format, MetaCommand::Leave { node });
            apply(&mut state, format, MetaCommand::CancelLeave { node });
            apply(&mut state, format, MetaCommand::Remove { node });
            let meta = MetaState::load(&state).unwrap();
            assert_eq!(meta.nodes.contains_key(&node), stays, "format {format}");
        }
    }

    #[test]
    fn before_format_nine_a_removal_cannot_be_cancelled() {
        let (mut state, node) = (cluster(), NodeId(2));
        let before = Format(Format::CANCELLED_REMOVALS.0 - 1);
        apply(&mut state, before, MetaCommand::Leave { node });
        let outcome = apply(&mut state, before, MetaCommand::CancelLeave { node });
        assert!(matches!(outcome, MetaOutcome::Refused(_)), "{outcome:?}");
        let mut meta = MetaState::load(&state).unwrap();
        assert_eq!(meta.node(node).unwrap().phase, NodePhase::Leaving);
    }

    #[test]
    fn the_command_has_these_bytes() {
        let bytes = codec::encode(&MetaCommand::CancelLeave { node: NodeId(2) });
        assert_eq!(bytes, Bytes::from_static(&[6, 11, 2]));
    }
}
