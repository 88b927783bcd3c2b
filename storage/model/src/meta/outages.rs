//! Copies of the regions' outages, for invoices that close while a region is lost or after its removal. Since format 15.

use super::{Applied, MetaOutcome};
use crate::calendar::Month;
use crate::codec;
use crate::shard::Outage;
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Most outages that are kept of a month, of all regions together.
const MAX_OUTAGES: usize = 4000;

/// The outages that touch a month.
///
/// # Errors
/// When the state cannot be read.
pub fn load(state: &impl StateRead, month: Month) -> Result<Vec<Outage>, StateError> {
    Ok(state::load(state, &Key::Outage(month.start()))?.unwrap_or_default())
}

pub(super) fn add(
    state: &mut impl StateWrite,
    month: Month,
    outages: &[Outage],
) -> Result<Applied, StateError> {
    let mut all = load(state, month)?;
    all.extend_from_slice(outages);
    all.sort_by_key(|outage| (outage.from, outage.region));
    all.dedup();
    all.truncate(MAX_OUTAGES);
    state.put(Key::Outage(month.start()), codec::encode(&all));
    Ok(Ok(MetaOutcome::Done))
}
