//! Decides on a staged session whose move has lost its driver.

use bincode::{Decode, Encode};
use model::id::{GroupId, SessionKey, Slot};
use model::shard::{Command, Location, MoveStep, SessionTransfer};
use tokio::time::Instant;

use super::{Moves, STEP_TIMEOUT};
use crate::error::TryError;
use crate::regions::replication::Replication;
use crate::routing::links::group_in_region;
use crate::routing::router::query::{GroupQuery, Queried};

impl Moves {
    pub(super) async fn finish_arrival(
        &self,
        here: GroupId,
        SessionKey { tenant, session }: SessionKey,
        arrival: &SessionTransfer,
    ) -> Result<(), TryError> {
        let epoch = arrival.moving.epoch;
        if self.regions.is_gone(arrival.from) {
            // This is the last version, unless another region has continued the session.
            let found = self.homes.locate(SessionKey { tenant, session }).await?;
            let is_outdated = found.is_some_and(|found| {
                found.1 >= arrival.live.version.epoch && found != (self.node.region, epoch)
            });
            let step = if is_outdated {
                MoveStep::Discard(epoch)
            } else {
                MoveStep::Activate(epoch)
            };
            return self
                .proposer
                .propose_accepted(
                    here,
                    Command::Move(tenant, session, step),
                    Instant::now() + STEP_TIMEOUT,
                )
                .await;
        }
        let old = group_in_region(&self.node.links()?, session, arrival.from)?;
        let query = LocationAfterMoveQuery(SessionKey { tenant, session });
        let step = match self
            .router
            .query_with(
                &*self.replication,
                old,
                query,
                Instant::now() + STEP_TIMEOUT,
            )
            .await?
        {
            Location::Moved(away) if (away.epoch, away.home) == (epoch, self.node.region) => {
                MoveStep::Activate(epoch)
            }
            Location::Here(_, Some(moving)) if moving.epoch == epoch => {
                return Ok(());
            }
            _ => MoveStep::Discard(epoch),
        };
        let command = Command::Move(tenant, session, step);
        self.proposer
            .propose_accepted(here, command, Instant::now() + STEP_TIMEOUT)
            .await
    }
}

/// Where a session lives, once the successor region knows that it has left.
#[derive(Encode, Decode)]
pub(crate) struct LocationAfterMoveQuery(pub(crate) SessionKey);

impl GroupQuery for LocationAfterMoveQuery {
    const NUMBER: u8 = 19;
    const ANSWER_NUMBER: u8 = 8;
    type Answer = Location;
    type Part = Replication;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(
        &self,
        replication: &Replication,
        at: Queried<'_>,
    ) -> Result<Self::Answer, TryError> {
        replication
            .until_move_known(at.group, self.0, at.deadline)
            .await?;
        Ok(Location::of(&at.view, self.0)?)
    }
}
