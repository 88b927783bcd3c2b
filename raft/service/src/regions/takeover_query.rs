//! Asks a shard how far it has taken over from a region.

use bincode::{Decode, Encode};
use model::id::RegionId;
use model::shard::{ShardHead, TakeoverState};

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, Queried};

/// The last loss of a region for which the shard has finished its takeover, and the number of the shard's last change.
#[derive(Encode, Decode)]
pub(crate) struct TakenOverQuery(pub(crate) RegionId);

impl GroupQuery for TakenOverQuery {
    const NUMBER: u8 = 16;
    const ANSWER_NUMBER: u8 = 15;
    const SPANS_SLOTS: bool = true;
    type Answer = (TakeoverState, u64);
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let taken = TakeoverState::load(&at.view, self.0)?;
        Ok((taken, ShardHead::load(&at.view)?.changes))
    }
}
