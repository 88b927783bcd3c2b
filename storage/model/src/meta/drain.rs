//! Begins and cancels the draining of a node. A draining node stays in the cluster, also over a restart.

use super::{Applied, MetaOutcome, MetaState, NodePhase, NodeRecord, NodeRole};
use crate::id::NodeId;

const LEAVING: &str = "the node is leaving the cluster: `pspd node keep` cancels that";

impl MetaState {
    /// Drains a node. An operator's drain comes before the autoscaler's: the autoscaler cannot retire such a node.
    pub(super) fn drain(&mut self, node: NodeId, retire: bool) -> Applied {
        let record = self.node(node)?.clone();
        match record.phase {
            NodePhase::Leaving => return Err(LEAVING),
            NodePhase::Draining if retire => return Err("an operator drains the node"),
            NodePhase::Active | NodePhase::Draining | NodePhase::Retiring => {}
        }
        let can_lead = |(id, other): (&NodeId, &NodeRecord)| {
            *id != node
                && other.region == record.region
                && other.role == NodeRole::Store
                && other.phase == NodePhase::Active
        };
        if record.role == NodeRole::Store && !self.nodes.iter().any(can_lead) {
            return Err("no other node of its region could lead: let one join, or undrain one");
        }
        let phase = if retire {
            NodePhase::Retiring
        } else {
            NodePhase::Draining
        };
        self.change_node(node, |record| record.phase = phase)
    }

    /// Makes a draining node active again. An active one stays as it is.
    pub(super) fn undrain(&mut self, node: NodeId) -> Applied {
        let record = self.node(node)?;
        if record.phase == NodePhase::Leaving {
            return Err(LEAVING);
        }
        record.phase = NodePhase::Active;
        Ok(MetaOutcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::format::Format;
    use crate::meta::MetaCommand;
    use crate::meta::testing::{apply, cluster};

    const NODE: NodeId = NodeId(2);

    fn drain(node: NodeId, retire: bool) -> MetaCommand {
        MetaCommand::Drain { node, retire }
    }

    #[test]
    fn a_drain_changes_the_phase_unless_it_is_refused() {
        let mut state = cluster();
        let undrain = MetaCommand::Undrain { node: NODE };
        for (command, is_done, phase) in [
            (drain(NODE, true), true, NodePhase::Retiring),
            (drain(NODE, false), true, NodePhase::Draining),
            (drain(NODE, true), false, NodePhase::Draining),
            // The last node that could lead.
            (drain(NodeId(1), false), false, NodePhase::Draining),
            (undrain.clone(), true, NodePhase::Active),
            (MetaCommand::Leave { node: NODE }, true, NodePhase::Leaving),
            (drain(NODE, false), false, NodePhase::Leaving),
            (undrain, false, NodePhase::Leaving),
        ] {
            let outcome = apply(&mut state, Format::TARGETS, command.clone());
            assert_eq!(outcome == MetaOutcome::Done, is_done, "{command:?}");
            let mut meta = MetaState::load(&state).unwrap();
            assert_eq!(meta.node(NODE).unwrap().phase, phase, "{command:?}");
        }
    }

    #[test]
    fn an_older_format_has_no_drain() {
        let outcome = apply(&mut cluster(), Format::SESSION_NAMES, drain(NODE, false));
        assert!(matches!(outcome, MetaOutcome::Refused(_)), "{outcome:?}");
    }

    #[test]
    fn commands_and_phases_have_these_bytes() {
        assert_eq!(codec::encode(&drain(NODE, true))[..], [6, 13, 2, 1]);
        assert_eq!(
            codec::encode(&MetaCommand::Undrain { node: NODE })[..],
            [6, 14, 2]
        );
        assert_eq!(
            codec::encode(&[NodePhase::Draining, NodePhase::Retiring])[..],
            [6, 2, 3]
        );
    }
}
