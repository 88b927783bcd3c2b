//! Finds sessions that live outside their birth region.
//!
//! A session's id names its birth region, which has the session or a pointer to its home. This node caches such
//! pointers. The cache is bounded; a dropped pointer is learned again. Guarantees: a pointer gives way only to a later
//! epoch. "Not found" counts only from the birth region, or from a home that the birth region has just named. If the
//! asked region does not answer for [`SEARCH_DELAY`], all others are asked, and the latest epoch wins.
//! So they are for a session whose birth region has left the cluster.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use interface::{NameState, Refused};
use model::id::{GroupId, RegionId, SessionId, SessionKey};
use model::lru::Lru;
use model::shard::{Live, Location, Record, SessionTransfer};
use model::state::StateError;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::location_query::LocationQuery;
use crate::regions::promotions::Promotions;
use crate::regions::states::Regions;
use crate::routing::links::{Links, group_in_region};
use crate::routing::router::Router;

/// Timeout for asking all regions at once. An erasure is answered after it, even if a region does not have it yet.
pub(crate) const ALL_REGIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a session's region may take to answer before the other regions are asked.
const SEARCH_DELAY: Duration = Duration::from_millis(300);
/// How long the other regions have to answer.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Cached homes, at most.
const MAX_HOMES: usize = 100_000;

/// The homes that this node has learned, with their epochs.
#[derive(Default)]
pub(crate) struct HomeCache(Mutex<Lru<SessionId, (RegionId, u32), MAX_HOMES>>);

impl HomeCache {
    /// The cached home of a session.
    pub(crate) fn of(&self, session: SessionId) -> Option<RegionId> {
        self.0.lock().get(&session).map(|(home, _)| *home)
    }

    /// Learns that a session lives in a region since an epoch. Returns whether that is new.
    pub(crate) fn learn(&self, session: SessionId, home: RegionId, epoch: u32) -> bool {
        let mut known = self.0.lock();
        if known.get(&session).is_some_and(|(_, old)| *old >= epoch) {
            return false;
        }
        known.insert(session, (home, epoch));
        true
    }

    /// Drops a session's cached home. Returns whether there was one.
    fn drop_home(&self, session: SessionId) -> bool {
        self.0.lock().remove(&session).is_some()
    }
}

/// The state of one request's search for its session.
#[derive(Default)]
pub(crate) struct LookupState {
    /// A cached home was wrong, and was dropped.
    has_dropped_home: bool,
    /// The current try goes to a cached home. Another request may drop that home in the meantime.
    is_cached_home: bool,
    /// When the last complete search began.
    searched: Option<Instant>,
}

/// The session's record, if it lives in this shard. An error says where else to ask. `record` must come from `view`.
pub(crate) fn find_live(
    view: &View,
    key: SessionKey,
    record: Option<Record>,
) -> Result<Option<Live>, TryError> {
    if let Some(Record::Live(live)) = record {
        return Ok(Some(live));
    }
    if SessionTransfer::load(view, key)?.is_some() {
        return Err(TryError::NotReady(NotReadyReason::Moving));
    }
    match record {
        Some(Record::Moved(away)) => Err(TryError::Moved(away.home, away.epoch)),
        Some(Record::Replica(copied)) => {
            Err(TryError::Moved(copied.pointer.home, copied.pointer.epoch))
        }
        _ => Ok(None),
    }
}

/// Finds the region and the group in which a session lives.
pub(crate) struct Homes {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    pub(crate) promotions: Arc<Promotions>,
    pub(crate) home_cache: HomeCache,
}

impl Homes {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        router: &Arc<Router>,
        regions: &Arc<Regions>,
        promotions: &Arc<Promotions>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            promotions: Arc::clone(promotions),
            home_cache: HomeCache::default(),
        }
    }

    /// The group that holds a session, as far as this node knows. If the session was born elsewhere, a replica on this
    /// node may show that it lives here. Then no other region is asked, even right after a start.
    pub(crate) fn group_for(
        &self,
        links: &Links,
        SessionKey { tenant, session }: SessionKey,
    ) -> Result<GroupId, TryError> {
        if session.birth_region() != self.node.region
            && self.home_cache.of(session).is_none()
            && let Ok(here) = group_in_region(links, session, self.node.region)
            && let Some(local) = links.directory.local_replica(here)
        {
            let record = match Record::load(&View::of(&local)?, tenant, session) {
                // A split in this region must not hold up the sessions of others.
                Err(StateError::OtherShard) => None,
                record => record?,
            };
            if let Some(Record::Live(live)) = record {
                self.home_cache
                    .learn(session, self.node.region, live.version.epoch);
            }
        }
        self.group_of(links, session)
    }

    /// [`Self::group_for`], also if the region in which this node would look has left the cluster.
    pub(crate) async fn find_group(
        &self,
        links: &Links,
        key: SessionKey,
    ) -> Result<GroupId, TryError> {
        match self.group_for(links, key) {
            Err(_) if self.is_home_gone(key.session) => {
                let (home, epoch) = Box::pin(self.locate(key)).await?.ok_or(Refused::NotFound)?;
                self.home_cache.learn(key.session, home, epoch);
                group_in_region(links, key.session, home)
            }
            // The id may be of a region that has joined since this node last heard of the meta group.
            Err(_)
                if key.session.is_well_formed()
                    && self.node.has_other_regions()
                    && self
                        .node
                        .meta()?
                        .staleness()
                        .is_none_or(|age| age > model::meta::LEASE_DURATION) =>
            {
                Err(TryError::NotReady(NotReadyReason::Stale))
            }
            found => found,
        }
    }

    /// [`Self::find_group`], also if the region is lost. For requests that do not use [`Self::or_search`].
    pub(crate) async fn find_serving_group(
        &self,
        links: &Links,
        key: SessionKey,
    ) -> Result<GroupId, TryError> {
        let group = self.find_group(links, key).await?;
        if let Some(home) = self.promotions.replaced_region(group, key.tenant)
            && Box::pin(self.search(key, home, &mut LookupState::default())).await
        {
            return self.group_of(links, key.session);
        }
        Ok(group)
    }

    /// Whether the region in which this node would look for a session has left the cluster.
    pub(crate) fn is_home_gone(&self, session: SessionId) -> bool {
        self.regions.is_gone(
            self.home_cache
                .of(session)
                .unwrap_or_else(|| session.birth_region()),
        )
    }

    /// The region in which a session lives or was deleted, and its epoch there, without the help of its birth region. A move
    /// leaves a pointer for a week, so it cannot hide a session from this.
    pub(crate) async fn locate(
        &self,
        key: SessionKey,
    ) -> Result<Option<(RegionId, u32)>, TryError> {
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let groups = self
            .regions
            .groups_for_session(&self.node.links()?, key)?
            .into_iter();
        let mut answers: FuturesUnordered<_> = groups
            .map(|group| async move {
                (
                    group.region(),
                    self.router.query(group, LocationQuery(key), until).await,
                )
            })
            .collect();
        let (mut latest, mut silent) = (None, None);
        while let Some((Some(region), answer)) = answers.next().await {
            match answer {
                Ok(Location::Here(epoch, _)) if !self.regions.is_lost(region) => {
                    return Ok(Some((region, epoch)));
                }
                Ok(Location::Here(epoch, _)) => latest = latest.max(Some((epoch, None, region))),
                Ok(Location::Moved(away)) => {
                    latest = latest.max(Some((away.epoch, None, away.home)));
                }
                Ok(Location::Deleted(version)) => {
                    latest = latest.max(Some((
                        version.map_or(u32::MAX, |version| version.epoch),
                        version,
                        region,
                    )));
                }
                Ok(Location::Unknown) => {}
                Err(error) => silent = Some(error),
            }
        }
        match latest.filter(|(.., home)| !self.regions.is_gone(*home)) {
            Some((epoch, _, home)) => Ok(Some((home, epoch))),
            None => silent.map_or(Ok(None), Err),
        }
    }

    /// Whether the region in which this node would look for a session is declared lost.
    pub(crate) fn is_home_lost(&self, session: SessionId) -> bool {
        let home = || {
            self.home_cache
                .of(session)
                .unwrap_or_else(|| session.birth_region())
        };
        self.node.has_other_regions() && self.regions.is_lost(home())
    }

    /// Notes whether the next try goes to a cached home. Call this before each try.
    pub(crate) fn begin_try(&self, session: SessionId, lookup: &mut LookupState) {
        lookup.is_cached_home =
            self.node.has_other_regions() && self.home_cache.of(session).is_some();
    }

    /// Whether a failed try redirects the request to another region. If so, the next try may begin at once.
    pub(crate) fn is_redirected(
        &self,
        session: SessionId,
        error: &TryError,
        lookup: &mut LookupState,
    ) -> bool {
        match error {
            TryError::Moved(home, epoch) => self.home_cache.learn(session, *home, *epoch),
            // The birth region cannot confirm the deletion, and the leader has checked its epoch.
            TryError::Refused(Refused::OutdatedBinding(NameState::Ended))
                if self.regions.is_lost(session.birth_region()) =>
            {
                false
            }
            TryError::Refused(
                Refused::NotFound | Refused::OutdatedBinding(NameState::Ended | NameState::Missing),
            ) if !lookup.has_dropped_home => {
                lookup.has_dropped_home = true;
                self.home_cache.drop_home(session) || lookup.is_cached_home
            }
            _ => false,
        }
    }

    /// Runs a try at the session's home. If that is another region and does not answer, asks all others whether the
    /// session has moved. If it has, the try ends with the error `lost`.
    pub(crate) async fn or_search<T>(
        &self,
        key: SessionKey,
        group: GroupId,
        lookup: &mut LookupState,
        lost: TryError,
        tried: impl Future<Output = Result<T, TryError>>,
    ) -> Result<T, TryError> {
        let GroupId::Shard(home, _) = group else {
            return tried.await;
        };
        // An edge outlives its region, and so does a node that has lost its region's majority.
        if home == self.node.region && !self.node.is_edge() && !self.regions.is_lost(home) {
            return tried.await;
        }
        if self.regions.is_stranded(key.tenant, home)? {
            self.search(key, home, lookup).await;
            // Another request may have learned the new home first.
            let has_left = self
                .home_cache
                .of(key.session)
                .is_some_and(|known| known != home);
            return Err(TryError::NotReady(if has_left {
                NotReadyReason::Unreachable
            } else {
                NotReadyReason::HomeLost
            }));
        }
        let mut tried = pin!(tried);
        let end = tokio::select! {
            biased;
            end = &mut tried => end,
            () = self.search_when_silent(key, home, lookup) => Err(lost),
        };
        if matches!(end, Err(TryError::NotReady(_) | TryError::Unknown)) {
            self.search(key, home, lookup).await;
        }
        end
    }

    /// Returns only when the session was found in another region.
    async fn search_when_silent(&self, key: SessionKey, home: RegionId, lookup: &mut LookupState) {
        // Do not wait for a region that is known to be lost.
        let mut pause = match self.regions.is_lost(home) {
            true => Duration::ZERO,
            false => SEARCH_DELAY,
        };
        loop {
            sleep(std::mem::replace(&mut pause, SEARCH_DELAY)).await;
            if self.search(key, home, lookup).await {
                return;
            }
        }
    }

    /// Asks all regions but `silent` where a session lives. Returns whether a new home was found. `silent` itself does
    /// not count as one: it may just be slow. If it is lost, its successor takes the session over.
    pub(crate) async fn search(
        &self,
        SessionKey { tenant, session }: SessionKey,
        silent: RegionId,
        lookup: &mut LookupState,
    ) -> bool {
        let lately = |at: Instant| at.elapsed() < SEARCH_DELAY;
        if lookup.searched.is_some_and(lately) {
            return false;
        }
        let begun = Instant::now();
        let Ok(links) = self.node.links() else {
            return false;
        };
        let Ok(residency) = self.regions.residency(&links, tenant) else {
            return false;
        };
        let reaches = |region| residency.as_ref().is_none_or(|it| it.may_have_data(region));
        let others = links.directory.regions().into_iter();
        let others = others.filter(|(region, _)| {
            *region != silent
                && reaches(*region)
                && !self
                    .regions
                    .is_away(model::placement::directory_group(*region))
        });
        let asked = others.map(|(region, _)| {
            let group = group_in_region(&links, session, region);
            async move {
                let key = SessionKey { tenant, session };
                match self
                    .promotions
                    .locate(group?, key, Instant::now() + SEARCH_TIMEOUT)
                    .await?
                {
                    Location::Here(epoch, _) => Ok(Some((region, epoch))),
                    Location::Moved(away) => Ok(Some((away.home, away.epoch))),
                    _ => Ok(None),
                }
            }
        });
        let answers: Vec<Result<_, TryError>> = join_all(asked).await;
        // Not earlier: the end of a try cancels its search, and the next one must then begin at once.
        lookup.searched = Some(begun);
        let found = answers.into_iter().flatten().flatten();
        let latest = found.max_by_key(|(_, epoch)| *epoch);
        let is_new =
            latest.is_some_and(|(home, epoch)| self.home_cache.learn(session, home, epoch));
        // Concurrent requests all leave a lost region, though only one of them learns the new home.
        (is_new || self.regions.is_lost(silent))
            && self
                .home_cache
                .of(session)
                .is_some_and(|home| home != silent)
    }

    /// The group that has a session, in this region or another one, as far as this node knows.
    pub(crate) fn group_of(&self, links: &Links, session: SessionId) -> Result<GroupId, TryError> {
        let home = self.home_cache.of(session);
        group_in_region(
            links,
            session,
            home.unwrap_or_else(|| session.birth_region()),
        )
    }

    /// What each region knows of a session, or why it has not answered.
    pub(crate) async fn locations(
        &self,
        key: SessionKey,
    ) -> Result<Vec<Result<Location, TryError>>, TryError> {
        let groups = self.regions.groups_for_session(&self.node.links()?, key)?;
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let query = |group: &GroupId| self.router.query(*group, LocationQuery(key), until);
        Ok(join_all(groups.iter().map(query)).await)
    }

    /// See [`interface::Sessions::is_known`].
    pub(crate) async fn knows(&self, key: SessionKey) -> Result<bool, TryError> {
        let queried = self.locations(key).await?;
        let unknown = |queried| matches!(queried, Ok(Location::Unknown));
        // A region that does not answer may know the session.
        Ok(!queried.into_iter().all(unknown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_gives_way_to_a_later_epoch_only() {
        let region = |number| RegionId::new(number).unwrap();
        let (homes, session) = (HomeCache::default(), SessionId::from_bytes([1; 16]));
        assert_eq!(homes.of(session), None);
        assert!(homes.learn(session, region(2), 4));
        assert!(!homes.learn(session, region(3), 4));
        assert!(!homes.learn(session, region(3), 3));
        assert_eq!(homes.of(session), Some(region(2)));
        assert!(homes.learn(session, region(3), 5));
        assert_eq!(homes.of(session), Some(region(3)));
        assert!(homes.drop_home(session) && !homes.drop_home(session));
    }
}
