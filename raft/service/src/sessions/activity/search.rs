//! Finds the shard that has a session's activity. Unlike a read, it also finds a session that was deleted outside its
//! birth region.

use std::sync::Arc;

use interface::Refused;
use model::id::{GroupId, RegionId, SessionKey};

use super::report::Absence;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::regions::homes::Homes;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::links::{Links, group_in_region};

/// How far the search for one session has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Search {
    /// The region that the last answer has named.
    named: Option<RegionId>,
    /// The number of answers that did not know the session. After each, the tenant's next region is asked.
    misses: usize,
}

impl Search {
    pub(super) const fn follow(&mut self, absence: Absence) {
        (self.named, self.misses) = match absence {
            Absence::Moved(region) => (Some(region), self.misses),
            Absence::Unknown => (None, self.misses.saturating_add(1)),
            Absence::Gone => (None, usize::MAX),
        };
    }
}

/// Chooses the shard to ask.
pub(super) struct Locator {
    homes: Arc<Homes>,
    regions: Arc<Regions>,
    successors: Arc<Successors>,
}

impl Locator {
    pub(super) fn new(core: &Core) -> Self {
        Self {
            homes: Arc::clone(&core.homes),
            regions: Arc::clone(&core.regions),
            successors: Arc::clone(&core.successors),
        }
    }

    /// The next shard of a search. "Not found" if none is left.
    pub(super) fn group(
        &self,
        links: &Links,
        key: SessionKey,
        search: Search,
    ) -> Result<GroupId, TryError> {
        let group = match (search.named, search.misses.checked_sub(1)) {
            (Some(region), _) if !self.regions.is_gone(region) => {
                group_in_region(links, key.session, region)?
            }
            (None, None) if !self.homes.is_home_gone(key.session) => {
                self.homes.group_for(links, key)?
            }
            (_, next) => {
                let groups = self.regions.groups_for_session(links, key)?;
                *groups.get(next.unwrap_or(0)).ok_or(Refused::NotFound)?
            }
        };
        if let Some(lost) = group
            .region()
            .filter(|region| self.regions.is_lost(*region))
            && let Some(successor) = self.successors.successor_of(lost, key.tenant)?
        {
            return group_in_region(links, key.session, successor);
        }
        Ok(group)
    }
}
