//! After a move, sends a session's new home to its old region and its birth region.
//!
//! The new shard remembers that the session has moved there until both regions know it, and for at least
//! [`ARRIVAL_RETENTION`]. So a list also finds sessions that move while it is read (`list/moved.rs`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{RegionId, SessionKey};
use model::shard::{self, Command, Erase, LostBranch, MoveStep, Record};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Moves, PAGE_SIZE, STEP_TIMEOUT, next_page};
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::links::group_in_region;
use crate::sessions::erase::REGION_TIMEOUT;
use raft_api::shard::ShardGroup;

/// How long a shard remembers that a session has moved there, at least. Must exceed the time for one page of a list.
pub(crate) const ARRIVAL_RETENTION: Duration = Duration::from_secs(70);

/// The step that follows when the other regions know that a session has ended.
const ENDED: MoveStep = MoveStep::Redirected { deleted: true };

/// Sessions whose old regions know the new home: the epoch of the move, and since when they know. Their shards remember
/// the move for [`ARRIVAL_RETENTION`].
#[derive(Default)]
pub(crate) struct Redirects(Mutex<HashMap<SessionKey, (u32, Instant)>>);

impl Redirects {
    /// Since when the old regions know that the session lives here in this epoch.
    fn since(&self, key: SessionKey, epoch: u32) -> Option<Instant> {
        let announced = self.0.lock();
        let known = announced.get(&key).filter(|(known, _)| *known == epoch);
        known.map(|(_, since)| *since)
    }

    fn insert(&self, key: SessionKey, epoch: u32) {
        self.0.lock().insert(key, (epoch, Instant::now()));
    }

    /// Drops sessions that another leader has taken care of.
    fn drop_old(&self) {
        let is_new = |since: &Instant| since.elapsed() < 2 * ARRIVAL_RETENTION;
        self.0.lock().retain(|_, (_, since)| is_new(since));
    }

    fn remove(&self, key: SessionKey) {
        self.0.lock().remove(&key);
    }
}

impl Moves {
    /// For each session that has moved to this shard or ended here, sends that to its old region and its birth region.
    pub(super) async fn send_pending_redirects(
        &self,
        group: &Arc<dyn ShardGroup>,
    ) -> Result<(), TryError> {
        self.redirects.drop_old();
        let (mut end, mut silent, mut next) = (Ok(()), BTreeSet::new(), Some(SessionKey::FIRST));
        while let Some(from) = next {
            let view = View::of(group)?;
            let landed = shard::pending_redirects(&view, from, PAGE_SIZE)?;
            next = next_page(
                landed.last().map(|it| SessionKey::new(it.0, it.1)),
                landed.len(),
            );
            for (tenant, session, from) in landed {
                end = end.and(
                    self.redirect_session(&view, SessionKey { tenant, session }, from, &mut silent)
                        .await,
                );
            }
        }
        end
    }

    async fn redirect_session(
        &self,
        view: &View,
        SessionKey { tenant, session }: SessionKey,
        from: RegionId,
        silent: &mut BTreeSet<RegionId>,
    ) -> Result<(), TryError> {
        let key = SessionKey::new(tenant, session);
        let now = match Record::load(view, tenant, session)? {
            Some(Record::Live(live)) => (Some(live.home), live.version.epoch, Vec::new()),
            Some(Record::Moved(away)) => (Some(away.home), away.epoch, Vec::new()),
            Some(Record::Replica(copied)) => {
                let away = copied.pointer;
                (Some(away.home), away.epoch, Vec::new())
            }
            Some(Record::Tombstone(ended)) => (None, ended.version.epoch, ended.lost),
            Some(Record::Erased(_)) => {
                return self.send_erasure(key, silent).await;
            }
            // The session ended or left long ago, and may live elsewhere.
            None => {
                return self.finish_redirect(key, ENDED).await;
            }
        };
        self.send_redirects(key, now.0, now.1, now.2, from, silent)
            .await
    }

    /// Sends a session's home to `from`, its old region, and to its birth region. If `home` is `None`, sends that the
    /// session was deleted. `silent`: regions that have not answered in this round.
    async fn send_redirects(
        &self,
        SessionKey { tenant, session }: SessionKey,
        home: Option<RegionId>,
        epoch: u32,
        lost: Vec<LostBranch>,
        from: RegionId,
        silent: &mut BTreeSet<RegionId>,
    ) -> Result<(), TryError> {
        let key = SessionKey::new(tenant, session);
        if home.is_some()
            && let Some(since) = self.redirects.since(key, epoch)
        {
            if since.elapsed() >= ARRIVAL_RETENTION {
                let step = MoveStep::Redirected { deleted: false };
                self.finish_redirect(key, step).await?;
                self.redirects.remove(key);
            }
            return Ok(());
        }
        let links = self.node.links()?;
        let birth = session.birth_region();
        for region in BTreeSet::from([from, birth]) {
            // Skip the session's present home: it may not have activated the session yet, and knows its state best.
            if region == self.node.region || home == Some(region) || self.regions.is_gone(region) {
                continue;
            }
            // Try an unreachable region once in each round, not once for each session.
            if silent.contains(&region) {
                return Err(TryError::NotReady(NotReadyReason::Unreachable));
            }
            let point = MoveStep::Redirect {
                home,
                epoch,
                expires: region != birth,
                lost: lost.clone(),
            };
            let there = group_in_region(&links, session, region)?;
            let command = Command::Move(tenant, session, point);
            if let Err(error) = self
                .proposer
                .propose_accepted(there, command, Instant::now() + STEP_TIMEOUT)
                .await
            {
                silent.insert(region);
                return Err(error);
            }
        }
        if home.is_some() {
            self.redirects.insert(key, epoch);
            return Ok(());
        }
        if !self.node.writes_format(Format::REPEATED_DELETIONS)? {
            return self.finish_redirect(key, ENDED).await;
        }
        self.finish_redirect(key, MoveStep::DeletionRedirected(epoch))
            .await
    }

    /// Records in this region's shard what the other regions have learned.
    async fn finish_redirect(
        &self,
        SessionKey { tenant, session }: SessionKey,
        step: MoveStep,
    ) -> Result<(), TryError> {
        let here = group_in_region(&self.node.links()?, session, self.node.region)?;
        let command = Command::Move(tenant, session, step);
        self.proposer
            .propose_accepted(here, command, Instant::now() + STEP_TIMEOUT)
            .await
    }

    /// Sends the erasure of a session to the other regions. `silent`: regions that have not answered in this round.
    async fn send_erasure(
        &self,
        key: SessionKey,
        silent: &mut BTreeSet<RegionId>,
    ) -> Result<(), TryError> {
        let session = key.session;
        let erase = Erase::Session {
            session,
            notify_regions: false,
        };
        let mut end = Ok(());
        for group in self.regions.groups_for_session(&self.node.links()?, key)? {
            let region = group.region().filter(|region| *region != self.node.region);
            let Some(region) = region else { continue };
            if silent.contains(&region) {
                end = Err(TryError::NotReady(NotReadyReason::Unreachable));
                continue;
            }
            let command = Command::Erase(key.tenant, erase);
            if let Err(error) = self
                .proposer
                .propose_accepted(group, command, Instant::now() + REGION_TIMEOUT)
                .await
            {
                silent.insert(region);
                end = Err(error);
            }
        }
        end?;
        self.finish_redirect(key, ENDED).await
    }
}
