//! Watches: a session's changes in the order of their versions, from a given one.
//!
//! On a node with a replica, the changes that the replica applies feed the watch. It begins with the recent history, or
//! with the current document, marked `resync`, if the history is not complete. A change is sent once it is acknowledged
//! (`replication/`). If a watcher is slow, its queue is reduced to the newest version, and that version is marked
//! `resync`, too.
//!
//! On a node without a replica, a watch asks a node that has one, four times a second. That is enough for a region that
//! has more nodes than replicas.
//!
//! | file | what |
//! |---|---|
//! | `hub.rs` | the recent changes of each group, and the watchers that wait for more |
//! | `local.rs` | a watch that the local replica feeds |
//! | `poll.rs` | a watch without a local replica |

mod hub;
mod local;
mod poll;

pub(crate) use hub::Hub;

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use interface::{Failure, WatchEvent};
use model::id::{GroupId, SessionId, SessionKey, TenantId, Version};
use model::meta::MetaState;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::homes::{Homes, LookupState};
use crate::regions::replication::Replication;
use crate::routing::links::Links;
use crate::routing::retry::retry_after;
use crate::sessions::admission::busy_failure;
use crate::sessions::documents::Documents;
use crate::sessions::reads::Reads;
use local::Local;
use poll::Poll;

/// Concurrent polls for watches whose sessions have no replica on this node.
const MAX_POLLS: usize = 64;

/// How long an applied change may take to be acknowledged. After that, the watch reads the current document.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the start of a watch may take.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a watch waits for this node's replica of a child. Then it asks other nodes.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The watched session, and what the watcher has received.
struct Watched {
    watches: Arc<Watches>,
    tenant: TenantId,
    session: SessionId,
    /// The last version that the watcher has.
    last_version: Version,
    _permit: WatcherPermit,
}

impl Watched {
    const fn session_key(&self) -> SessionKey {
        SessionKey::new(self.tenant, self.session)
    }
}

/// Counts as one of this node's watches, whose number is limited, until it is dropped.
struct WatcherPermit {
    watches: Arc<Watches>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for WatcherPermit {
    fn drop(&mut self) {
        self.watches.node.metrics.watchers.decrement(1);
    }
}

/// Where changes come from.
enum Source {
    Local(Box<Local>),
    Poll(Poll),
}

/// The result of waiting for a change.
enum Next {
    Change(WatchEvent),
    /// The last change of the session.
    Last(WatchEvent),
    /// The local replica is gone or damaged, or the session lives in another region: the watch must ask other nodes
    /// from now on.
    AskOthers,
}

struct Watch {
    watched: Watched,
    source: Source,
    /// Whether the last change of the session was sent.
    ended: bool,
}

/// Sends the changes of sessions to their watchers.
pub(crate) struct Watches {
    node: Arc<LocalNode>,
    homes: Arc<Homes>,
    replication: Arc<Replication>,
    documents: Arc<Documents>,
    reads: Arc<Reads>,
    pub(crate) hub: Hub,
    watchers: Arc<Semaphore>,
    polls: Semaphore,
}

impl Watches {
    pub(crate) fn new(core: &Core, reads: &Arc<Reads>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            homes: Arc::clone(&core.homes),
            replication: Arc::clone(&core.replication),
            documents: Arc::clone(&core.documents),
            reads: Arc::clone(reads),
            hub: Hub::new(
                core.node.config.history_bytes,
                core.node.config.watcher_queue,
            ),
            watchers: Arc::new(Semaphore::new(
                core.node.config.max_watchers.min(Semaphore::MAX_PERMITS),
            )),
            polls: Semaphore::new(MAX_POLLS),
        }
    }

    /// See [`interface::Sessions::watch`].
    pub(crate) async fn watch(
        self: &Arc<Self>,
        tenant: TenantId,
        session: SessionId,
        from: Option<Version>,
    ) -> Result<interface::Watch, Failure> {
        let Ok(permit) = Arc::clone(&self.watchers).try_acquire_owned() else {
            self.node.metrics.refused_busy.increment(1);
            return Err(busy_failure());
        };
        self.node.metrics.watchers.increment(1);
        let place = WatcherPermit {
            watches: Arc::clone(self),
            _permit: permit,
        };
        let mut watched = Watched {
            watches: Arc::clone(self),
            tenant,
            session,
            last_version: from.unwrap_or(Version::ZERO),
            _permit: place,
        };
        let deadline = Instant::now() + START_TIMEOUT;
        let mut lookup = LookupState::default();
        let source = loop {
            self.homes.begin_try(session, &mut lookup);
            let error = match begin(&mut watched, from, deadline).await {
                Ok(source) => break source,
                Err(error) => error,
            };
            if self.homes.is_redirected(session, &error, &mut lookup) {
                continue;
            }
            let retried = retry_after(&self.node, error, deadline).await;
            retried.map_err(|error| error.into_failure(false))?;
        };
        let after = from.unwrap_or(watched.last_version);
        let watch = Watch {
            watched,
            source,
            ended: false,
        };
        Ok(interface::Watch {
            after,
            changes: Box::pin(stream::unfold(watch, next)),
        })
    }
}

/// Starts on the local replica if it is ready, and otherwise by polling other nodes.
async fn begin(
    watched: &mut Watched,
    from: Option<Version>,
    deadline: Instant,
) -> Result<Source, TryError> {
    let links = watched.watches.node.links()?;
    let group = watched
        .watches
        .homes
        .find_serving_group(&links, SessionKey::new(watched.tenant, watched.session))
        .await?;
    let may_wait = Instant::now() + START_TIMEOUT < deadline + SPLIT_TIMEOUT;
    match links.directory.local_replica(group) {
        Some(local) => match Local::begin(watched, local, from, deadline).await {
            Err(error @ TryError::OTHER_SHARD) => Err(error),
            // The local replica is not ready. Replicas on other nodes may be.
            Err(TryError::NotReady(_) | TryError::NotLeader(_)) => {
                Ok(Source::Poll(Poll::begin(watched, from, deadline).await?))
            }
            end => Ok(Source::Local(Box::new(end?))),
        },
        // A watch that polls skips versions, and never changes to a local replica.
        None if may_wait && is_opening(&watched.watches.node, &links, group) => {
            Err(TryError::OTHER_SHARD)
        }
        None => Ok(Source::Poll(Poll::begin(watched, from, deadline).await?)),
    }
}

/// Whether a group is the child of a split that is under way, and this node has a replica of the parent.
fn is_opening(node: &LocalNode, links: &Links, group: GroupId) -> bool {
    let GroupId::Shard(region, _) = group else {
        return false;
    };
    let has_parent = |map: MetaState| {
        map.split_of(group).is_some_and(|progress| {
            let parent = GroupId::Shard(region, progress.split.parent);
            links.directory.local_replica(parent).is_some()
        })
    };
    links.is_child(group) && node.read_meta(MetaState::load).is_ok_and(has_parent)
}

/// The next change, and the watch with which to continue. `None` at the end.
async fn next(mut watch: Watch) -> Option<(WatchEvent, Watch)> {
    if watch.ended {
        return None;
    }
    let closed = watch.watched.watches.node.closed.clone();
    loop {
        let turn = async {
            match &mut watch.source {
                Source::Local(local) => local.next(&mut watch.watched).await,
                Source::Poll(poll) => poll.next(&mut watch.watched).await,
            }
        };
        let next = tokio::select! {
            biased;
            () = closed.cancelled() => return None,
            next = turn => next,
        };
        match next {
            Next::Change(change) => return Some((change, watch)),
            Next::Last(change) => {
                watch.ended = true;
                return Some((change, watch));
            }
            Next::AskOthers => watch.source = Source::Poll(Poll::resume()),
        }
    }
}

/// Waits before a replica that failed is asked again. The watch stays open.
async fn pause_after(error: &TryError) {
    match error {
        TryError::NotReady(NotReadyReason::Starting) => {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        _ => tokio::time::sleep(Duration::from_millis(250)).await,
    }
}
