//! The occasions on which the cluster has given up data that a backup may still have. Since format 16.
//!
//! A loss stays recorded until a restore has repaired it or an operator has accepted it. The record does not say which
//! sessions are gone, or whether any is.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{MetaCommand, MetaOutcome, MetaState};
use crate::format::Format;
use crate::id::RegionId;

/// Most recorded losses. A further one displaces the oldest.
const MAX_LOSSES: usize = 16;

/// A possible loss of data that no restore has repaired yet.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema)]
pub struct DataLoss {
    /// Identifies it within its cluster. A later loss has a higher id.
    pub id: u64,
    /// What happened, as in "region us was given up".
    pub cause: String,
}

/// A change of the recorded losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum DataLossCommand {
    /// Records that groups continue without the majority of their replicas.
    Recovered,
    /// Removes the loss with this id, if it is recorded.
    Resolve(u64),
}

impl DataLoss {
    /// The command by which a recovery records its loss, unless the cluster's format lacks it.
    #[must_use]
    pub fn of_recovery(format: Format) -> Option<MetaCommand> {
        (format >= Format::RECORDED_LOSSES)
            .then_some(MetaCommand::DataLoss(DataLossCommand::Recovered))
    }
}

impl MetaState {
    pub(super) fn change_data_losses(&mut self, command: DataLossCommand) -> MetaOutcome {
        match command {
            DataLossCommand::Recovered => {
                self.record_data_loss("`pspd recover` gave up nodes".to_owned());
            }
            DataLossCommand::Resolve(id) => self.data_losses.retain(|loss| loss.id != id),
        }
        MetaOutcome::Done
    }

    /// Records a loss if a region is about to be removed without having handed over its sessions.
    pub(super) fn record_loss_of_region(&mut self, region: RegionId, format: Format) {
        if format >= Format::RECORDED_LOSSES
            && self.is_lost(region)
            && !self.is_joining(region)
            && let Some(record) = self.regions.get(&region)
        {
            self.record_data_loss(format!("region {} was given up", record.name));
        }
    }

    fn record_data_loss(&mut self, cause: String) {
        // A counter could repeat, because a recovery may take the meta group back to an earlier state.
        let last = self.data_losses.last().map_or(0, |loss| loss.id);
        let id = self.log_time.0.max(last.saturating_add(1));
        if self.data_losses.len() >= MAX_LOSSES {
            self.data_losses.remove(0);
        }
        self.data_losses.push(DataLoss { id, cause });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::meta::Loss;
    use crate::meta::testing::{apply, cluster};

    #[test]
    fn each_recovery_is_recorded_until_it_is_resolved() {
        assert_eq!(DataLoss::of_recovery(Format(15)), None);
        let (mut state, format) = (cluster(), Format::RECORDED_LOSSES);
        for _ in 0..=MAX_LOSSES {
            apply(&mut state, format, DataLoss::of_recovery(format).unwrap());
        }
        let resolve = MetaCommand::DataLoss(DataLossCommand::Resolve(17));
        apply(&mut state, format, resolve);
        let losses = MetaState::load(&state).unwrap().data_losses.0;
        assert!(losses.iter().map(|loss| loss.id).eq(2..17), "{losses:?}");
    }

    #[test]
    fn only_the_removal_of_a_lost_region_is_a_loss_and_its_bytes_stay() {
        let (mut meta, region) = (
            MetaState::load(&cluster()).unwrap(),
            RegionId::new(1).unwrap(),
        );
        meta.record_loss_of_region(region, Format::RECORDED_LOSSES);
        meta.region_states.entry(region).or_default().lost = Some(Loss::default());
        meta.record_loss_of_region(region, Format(15));
        assert!(meta.data_losses.is_empty());
        meta.record_loss_of_region(region, Format::RECORDED_LOSSES);
        assert_eq!(
            codec::encode(&meta.data_losses).as_ref(),
            b"\x06\xff\x01\x01\x17region one was given up"
        );
    }
}
