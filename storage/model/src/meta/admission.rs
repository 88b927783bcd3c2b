//! Join tokens, and the admission of nodes with them. A token admits one node, or as many as it was made for.

use super::{Applied, MetaOutcome, MetaState, NodePhase, NodeRecord};
use crate::codec;
use crate::format::Format;
use crate::id::{NodeId, RequestId};
use crate::state::{self, Key, StateError, StateWrite};
use crate::time::UnixMillis;

/// How many admissions are remembered. A retried admission gets the same node id.
const MAX_ADMISSIONS: usize = 64;
/// The reason for refusing a node without a valid join token. `raft` compares it, also with answers of other releases,
/// so it never changes.
pub const INVALID_TOKEN: &str = "the join token is not valid";
/// Most join tokens that are valid at a time.
const MAX_TOKENS: usize = 64;

impl MetaState {
    pub(super) fn add_token(
        &mut self,
        state: &mut impl StateWrite,
        hash: [u8; 32],
        until: UnixMillis,
        uses: u32,
    ) -> Applied {
        let now = self.log_time;
        for (expired, _) in self.tokens.iter().filter(|(_, end)| **end <= now) {
            set_uses(state, *expired, 0);
        }
        self.tokens.retain(|_, end| *end > now);
        let is_change = state.format() >= Format::REVOKED_TOKENS && self.tokens.contains_key(&hash);
        if self.tokens.len() >= MAX_TOKENS && !is_change {
            return Err(
                "64 join tokens are valid, the most at a time: wait until one expires or is used",
            );
        }
        self.tokens.insert(hash, until);
        set_uses(state, hash, uses);
        Ok(MetaOutcome::Done)
    }

    /// Admits a node. A repeated request gets the same id, and does not use the token again.
    pub(super) fn admit(
        &mut self,
        state: &mut impl StateWrite,
        request: RequestId,
        token: &[u8; 32],
        record: NodeRecord,
        replaces: Option<NodeId>,
    ) -> Result<Applied, StateError> {
        if let Some((_, node)) = self.admissions.iter().find(|(id, _)| *id == request) {
            return Ok(Ok(MetaOutcome::Admitted(*node)));
        }
        let uses: Option<u32> = state::load(state, &Key::TokenUses(*token))?;
        let node = match self.insert_node(token, record, replaces) {
            Ok(node) => node,
            Err(reason) => return Ok(Err(reason)),
        };
        match uses {
            Some(uses) => set_uses(state, *token, uses.saturating_sub(1)),
            None => self.tokens.retain(|hash, _| hash != token),
        }
        self.admissions.push((request, node));
        if self.admissions.len() > MAX_ADMISSIONS {
            self.admissions.remove(0);
        }
        Ok(Ok(MetaOutcome::Admitted(node)))
    }

    fn insert_node(
        &mut self,
        token: &[u8; 32],
        record: NodeRecord,
        replaces: Option<NodeId>,
    ) -> Result<NodeId, &'static str> {
        if !self.regions.contains_key(&record.region) {
            return Err("no such region");
        }
        let end = self.tokens.get(token).copied().ok_or(INVALID_TOKEN)?;
        if end <= self.log_time {
            return Err("the join token has expired, or was revoked");
        }
        if let Some(old) = replaces {
            self.node(old)?.phase = NodePhase::Leaving;
        }
        let node = NodeId(self.next_node);
        self.next_node = self.next_node.saturating_add(1);
        let region = record.region;
        self.nodes.insert(node, record);
        self.found_region(region);
        Ok(node)
    }
}

/// Stores how many more nodes a token admits, if that is more than one.
fn set_uses(state: &mut impl StateWrite, token: [u8; 32], uses: u32) {
    if uses > 1 {
        state.put(Key::TokenUses(token), codec::encode(&uses));
    } else if state.format() >= Format::TARGETS {
        state.delete(Key::TokenUses(token));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::RegionId;
    use crate::meta::testing::{apply, cluster};
    use crate::meta::{MetaCommand, NodeAddress, NodeRole};
    use crate::state::StateRead as _;
    use crate::testing::MemoryState;

    const TOKEN: [u8; 32] = [7; 32];

    fn shared(uses: u32, until: u64) -> MetaCommand {
        let (hash, until) = (TOKEN, UnixMillis(until));
        MetaCommand::AddSharedToken { hash, until, uses }
    }

    fn admit(state: &mut MemoryState, request: u8) -> MetaOutcome {
        let command = MetaCommand::Admit {
            request: RequestId([request; 16]),
            token: TOKEN,
            region: RegionId::new(1).unwrap(),
            address: NodeAddress::default(),
            replaces: None,
            role: NodeRole::Store,
        };
        apply(state, Format::TARGETS, command)
    }

    #[test]
    fn a_token_admits_as_many_nodes_as_it_was_made_for_and_a_retry_is_no_use() {
        let mut state = cluster();
        apply(&mut state, Format::TARGETS, shared(3, 10));
        for (request, node) in [(1, 3), (1, 3), (2, 4), (3, 5), (3, 5)] {
            assert_eq!(
                admit(&mut state, request),
                MetaOutcome::Admitted(NodeId(node))
            );
        }
        assert_eq!(
            admit(&mut state, 4),
            MetaOutcome::Refused(INVALID_TOKEN.to_owned())
        );
        assert_eq!(state.get(&Key::TokenUses(TOKEN)).unwrap(), None);
    }

    #[test]
    fn an_expired_token_admits_no_node_and_leaves_no_row() {
        let mut state = cluster();
        apply(&mut state, Format::TARGETS, shared(3, 1));
        assert!(matches!(admit(&mut state, 1), MetaOutcome::Refused(_)));
        let (hash, until) = ([8; 32], UnixMillis(10));
        apply(
            &mut state,
            Format::TARGETS,
            MetaCommand::AddToken { hash, until },
        );
        assert_eq!(state.get(&Key::TokenUses(TOKEN)).unwrap(), None);
    }

    #[test]
    fn a_token_is_revoked_also_while_the_most_are_valid() {
        let mut state = cluster();
        let mut add = |byte, until| {
            let (hash, until) = ([byte; 32], UnixMillis(until));
            apply(
                &mut state,
                Format::REVOKED_TOKENS,
                MetaCommand::AddToken { hash, until },
            )
        };
        for byte in 0..64 {
            assert_eq!(add(byte, 10), MetaOutcome::Done);
        }
        assert!(matches!(add(64, 10), MetaOutcome::Refused(_)));
        assert_eq!(add(TOKEN[0], 0), MetaOutcome::Done);
        assert!(matches!(admit(&mut state, 1), MetaOutcome::Refused(_)));
    }

    #[test]
    fn the_command_has_these_bytes() {
        let bytes = [&[6, 15][..], &TOKEN, &[10, 3]].concat();
        assert_eq!(codec::encode(&shared(3, 10)), bytes);
    }
}
