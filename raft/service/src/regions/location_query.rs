//! Asks a shard where a session lives.

use bincode::{Decode, Encode};
use model::id::{SessionKey, Slot};
use model::shard::Location;

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, Queried};

/// Where a session lives.
#[derive(Encode, Decode)]
pub(crate) struct LocationQuery(pub(crate) SessionKey);

impl GroupQuery for LocationQuery {
    const NUMBER: u8 = 8;
    type Answer = Location;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(Location::of(&at.view, self.0)?)
    }
}
