//! A watch that the replica on this node feeds.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use interface::{Refused, WatchEvent};
use model::id::Version;
use model::shard::split::SplitState;
use model::shard::{Body, Event, EventKind, Live, Record, ShardHead};
use tokio::time::Instant;

use super::hub::{Notification, Subscription};
use super::{ACKNOWLEDGE_TIMEOUT, Next, SPLIT_TIMEOUT, Watched, pause_after};
use crate::encryption::content::{self, ContentError};
use crate::encryption::keys::SealingKey;
use crate::error::TryError;
use crate::node::view::{View, job_size};
use crate::regions::homes::find_live;
use crate::routing::deadline::time_left;
use crate::routing::retry::retry_pause;
use crate::routing::shards::Shard;
use crate::sessions::cache::DecryptedDocument;
use crate::sessions::shard_writer::propose::stored_session;
use raft_api::shard::ShardGroup;

/// How often a watch without changes checks whether the replica is still here.
const REPLICA_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state of a watch that the local replica feeds.
pub(super) struct Local {
    /// The session's shard, with the slots that it had when the watch last knew all changes.
    shard: Shard,
    subscription: Subscription,
    /// Changes from before the subscription, to be sent first.
    backlog: VecDeque<Arc<Event>>,
    /// The current document is to be sent, because the changes before it are not known.
    reload: bool,
    /// The version whose expiry was sent.
    expired: Option<Version>,
    /// The session's key, once a change had to be decrypted.
    key: Option<SealingKey>,
}

impl Local {
    /// Begins after the version `from`. Without it, the first change to send is the next one.
    pub(super) async fn begin(
        watched: &mut Watched,
        replica: Arc<dyn ShardGroup>,
        from: Option<Version>,
        deadline: Instant,
    ) -> Result<Self, TryError> {
        let group = replica.id();
        let watches = Arc::clone(&watched.watches);
        // Before the state is read, so that the queue has all later changes.
        let subscription = watches.hub.subscribe(group, watched.session_key());
        let timeout = time_left(deadline)?.min(watches.node.config.barrier_timeout);
        replica.barrier(timeout).await?;
        let view = View::of(&replica)?;
        let record = Record::load(&view, watched.tenant, watched.session)?;
        let live = find_live(&view, watched.session_key(), record)?.ok_or(Refused::NotFound)?;
        let now = ShardHead::load(&view)?.log_time;
        if let Some(at) = live.expires.filter(|at| *at <= now) {
            return Err(Refused::Expired { at }.into());
        }
        watches
            .replication
            .until_acknowledged(&replica, watched.session_key(), deadline)
            .await?;
        let current = live.version;
        let mut local = Self {
            shard: Shard {
                group,
                slots: SplitState::load(&view)?.slots,
            },
            subscription,
            backlog: VecDeque::new(),
            reload: false,
            expired: None,
            key: None,
        };
        match from {
            None => watched.last_version = current,
            Some(from) if from == current => watched.last_version = from,
            Some(from) => match watches
                .hub
                .since(group, watched.session_key(), from, current)
            {
                Some(events) if from < current => local.backlog = events,
                _ => local.reload = true,
            },
        }
        Ok(local)
    }

    /// The next change to send. Cancel safe: if it is dropped while it waits, nothing is lost, or a resync follows.
    pub(super) async fn next(&mut self, watched: &mut Watched) -> Next {
        let mut split_at = None;
        loop {
            let links = watched.watches.node.links();
            let replica = links.and_then(|links| {
                let local = links.directory.local_replica(self.shard.group);
                local.ok_or(TryError::NotLeader(None))
            });
            let replica = match replica {
                Ok(replica) => replica,
                Err(TryError::NotLeader(_)) => return Next::AskOthers,
                Err(error) => {
                    pause_after(&error).await;
                    continue;
                }
            };
            let notice = if self.reload {
                match self.follow_split(watched, &replica) {
                    Ok(true) => continue,
                    Ok(false) => self.current_document(watched, &replica).await,
                    Err(error) => Err(error),
                }
            } else {
                let event = match self.backlog.pop_front() {
                    Some(event) => event,
                    None => {
                        match tokio::time::timeout(REPLICA_CHECK_INTERVAL, self.subscription.next())
                            .await
                        {
                            Err(_elapsed) => continue,
                            Ok(Notification::Event(event)) => event,
                            Ok(Notification::Replaced(waiting)) => {
                                (self.backlog, self.reload) = (waiting.into(), true);
                                continue;
                            }
                        }
                    }
                };
                let change = self.event_to_change(watched, &replica, &event).await;
                if matches!(change, Err(TryError::OTHER_SHARD)) {
                    self.backlog.push_front(event);
                }
                change
            };
            match notice {
                Ok(Some(next)) => return next,
                Ok(None) => {}
                // Another replica may have the session undamaged.
                Err(TryError::Damaged) => return Next::AskOthers,
                Err(TryError::OTHER_SHARD) => {
                    if split_at.get_or_insert_with(Instant::now).elapsed() >= SPLIT_TIMEOUT {
                        return Next::AskOthers;
                    }
                    self.reload = true;
                    tokio::time::sleep(retry_pause()).await;
                }
                Err(error) => {
                    // The current document will replace the change that could not be read.
                    self.reload = true;
                    pause_after(&error).await;
                }
            }
        }
    }

    /// Returns whether the shard was split. The watch then follows the session's half, and needs no current document if it
    /// has each change.
    fn follow_split(
        &mut self,
        watched: &Watched,
        replica: &Arc<dyn ShardGroup>,
    ) -> Result<bool, TryError> {
        let (present, key, watches) = (
            Shard::of_replica(replica)?,
            watched.session_key(),
            &watched.watches,
        );
        if present == self.shard {
            return Ok(false);
        }
        self.backlog.extend(self.subscription.drain());
        if present
            .slots
            .is_some_and(|slots| !slots.contains(key.session.slot()))
        {
            let links = watches.node.links()?;
            let child = links.present_group(present.group, key.session.slot())?;
            if child == present.group || links.directory.local_replica(child).is_none() {
                return Err(TryError::OTHER_SHARD);
            }
            // A child has slots, so the next call compares its state with the backlog.
            (self.shard, self.subscription) = (child.into(), watches.hub.subscribe(child, key));
            return Ok(true);
        }
        let view = View::of(replica)?;
        let now = ShardHead::load(&view)?.log_time;
        let known = self
            .backlog
            .iter()
            .map(|event| event.version)
            .fold(watched.last_version, Version::max);
        if let Some(Record::Live(live)) = Record::load(&view, key.tenant, key.session)?
            && live.expires.is_none_or(|at| now < at)
            && let Some(later) = watches.hub.since(present.group, key, known, live.version)
        {
            self.backlog.extend(later);
            self.reload = false;
        }
        self.shard = present;
        Ok(true)
    }

    /// The change to send for an event. `None` if the watcher already has it, or if the current document is sent
    /// instead.
    async fn event_to_change(
        &mut self,
        watched: &mut Watched,
        replica: &Arc<dyn ShardGroup>,
        event: &Event,
    ) -> Result<Option<Next>, TryError> {
        let version = event.version;
        let is_news = match &event.kind {
            EventKind::Deleted | EventKind::Updated(..) => version > watched.last_version,
            EventKind::Expired => version >= watched.last_version,
            EventKind::Moved | EventKind::Shared => false,
        };
        if is_news {
            until_acknowledged(watched, replica).await?;
        }
        match &event.kind {
            EventKind::Deleted if version > watched.last_version => {
                Ok(Some(Next::Last(WatchEvent::Deleted { version })))
            }
            EventKind::Expired
                if version >= watched.last_version && self.expired != Some(version) =>
            {
                self.expired = Some(version);
                Ok(Some(Next::Change(WatchEvent::Expired { version })))
            }
            EventKind::Updated(live, body) if version > watched.last_version => {
                let resync = version != watched.last_version.next();
                match self.open(watched, replica, live, body).await {
                    Ok(plain) => Ok(Some(updated(watched, live, &plain, resync))),
                    Err(OpenError::Superseded) => {
                        self.reload = true;
                        Ok(None)
                    }
                    Err(OpenError::Try(error)) => Err(error),
                }
            }
            EventKind::Moved => Ok(Some(Next::AskOthers)),
            EventKind::Deleted
            | EventKind::Expired
            | EventKind::Updated(..)
            | EventKind::Shared => Ok(None),
        }
    }

    /// Sends the current document, if the watcher lacks it.
    async fn current_document(
        &mut self,
        watched: &mut Watched,
        replica: &Arc<dyn ShardGroup>,
    ) -> Result<Option<Next>, TryError> {
        let watches = Arc::clone(&watched.watches);
        replica.barrier(watches.node.config.barrier_timeout).await?;
        let view = View::of(replica)?;
        until_acknowledged(watched, replica).await?;
        let record = Record::load(&view, watched.tenant, watched.session)?;
        let live = match record {
            Some(Record::Live(live)) => live,
            Some(Record::Moved(_) | Record::Replica(_)) => return Ok(Some(Next::AskOthers)),
            Some(Record::Tombstone(tombstone)) => {
                let version = tombstone.version;
                return Ok(Some(Next::Last(WatchEvent::Deleted { version })));
            }
            Some(Record::Erased(_)) | None => {
                let version = watched.last_version.next();
                return Ok(Some(Next::Last(WatchEvent::Deleted { version })));
            }
        };
        self.backlog.clear();
        let now = ShardHead::load(&view)?.log_time;
        let is_over = live.expires.is_some_and(|at| at <= now);
        if live.version == watched.last_version {
            self.reload = false;
            let version = live.version;
            if is_over && self.expired != Some(version) {
                self.expired = Some(version);
                return Ok(Some(Next::Change(WatchEvent::Expired { version })));
            }
            return Ok(None);
        }
        let plain = watches
            .documents
            .open(&view, watched.session_key(), &live)
            .await?;
        // If the session has expired, the next round sends that.
        self.reload = is_over;
        Ok(Some(updated(watched, &live, &plain, true)))
    }

    /// Decrypts the document of a change, or takes it from the cache.
    async fn open(
        &mut self,
        watched: &Watched,
        replica: &Arc<dyn ShardGroup>,
        live: &Live,
        body: &Body,
    ) -> Result<Arc<DecryptedDocument>, OpenError> {
        let (watches, session_key) = (&watched.watches, watched.session_key());
        if let Some(plain) = watches.documents.cache.get(&session_key, live.version) {
            return Ok(plain);
        }
        let view = View::of(replica).map_err(OpenError::Try)?;
        let key = match &self.key {
            Some(key) => key.clone(),
            None => content::load_key(&view, &watches.node.keys, session_key)?,
        };
        self.key = Some(key.clone());
        let body = body.clone();
        let job = move || -> Result<DecryptedDocument, ContentError> {
            let sections = content::open_body(&view, &key, session_key, &body)?;
            Ok(DecryptedDocument { key, sections })
        };
        let opened = watches
            .node
            .worker_threads
            .run(job_size(live.plain_bytes), job)
            .await;
        let plain = Arc::new(opened.map_err(OpenError::Try)??);
        watches
            .documents
            .cache
            .insert(session_key, live.version, &plain);
        Ok(plain)
    }
}

/// Waits until the session may be shown as this replica has it now. A view that was taken before shows nothing newer.
async fn until_acknowledged(
    watched: &Watched,
    replica: &Arc<dyn ShardGroup>,
) -> Result<(), TryError> {
    let deadline = Instant::now() + ACKNOWLEDGE_TIMEOUT;
    let acknowledged =
        watched
            .watches
            .replication
            .until_acknowledged(replica, watched.session_key(), deadline);
    acknowledged.await
}

enum OpenError {
    /// The chunks or the key are gone, because the session was changed again or deleted.
    Superseded,
    Try(TryError),
}

impl From<ContentError> for OpenError {
    fn from(error: ContentError) -> Self {
        match error {
            ContentError::Missing(_) => Self::Superseded,
            ContentError::State(_) | ContentError::Seal(_) | ContentError::Unreadable => {
                Self::Try(error.into())
            }
        }
    }
}

/// The change that delivers a document. `resync`: the watcher may lack changes before it.
fn updated(watched: &mut Watched, live: &Live, plain: &DecryptedDocument, resync: bool) -> Next {
    watched.last_version = live.version;
    if resync {
        watched.watches.node.metrics.resyncs.increment(1);
    }
    Next::Change(WatchEvent::Updated {
        stored: Box::new(stored_session(watched.session, live, plain)),
        resync,
    })
}
