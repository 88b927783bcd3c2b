//! The recent changes of each group, and the watchers that wait for more.
//!
//! `apply` feeds it, so nothing here may wait. The history and the queues are limited: what does not fit is dropped,
//! and the watcher learns that. Bodies stay sealed, as the state machine has them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::iter::from_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::codec;
use model::id::{GroupId, SessionKey, Version};
use model::shard::{Event, EventKind};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

/// Most changes in a group's history, which a resuming watcher searches.
const MAX_HISTORY: usize = 4096;
/// About how many bytes a change takes beside its body.
const EVENT_BYTES: usize = 256;

/// Most bytes that wait for one watcher.
const WATCHER_BYTES: usize = 1 << 20;
/// Most bytes that wait for all watchers of a node.
const NODE_BYTES: usize = 64 << 20;

#[derive(Default)]
struct Queue {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    /// Changes may be missing: the watcher must compare its version with the stored one.
    replaced: bool,
}

/// One watcher's queue.
struct Subscriber {
    queue: Mutex<Queue>,
    wake: Notify,
    /// Most changes that wait for the watcher.
    limit: usize,
    /// Bytes that wait for all watchers of the node.
    waiting: Arc<AtomicUsize>,
}

impl Subscriber {
    fn push(&self, event: &Arc<Event>) {
        let bytes = weight(event);
        let mut queue = self.queue.lock();
        // The newest change is enough: its version shows the watcher that others are missing.
        if queue.events.len() >= self.limit || queue.bytes + bytes > WATCHER_BYTES {
            self.clear(&mut queue);
        }
        let waiting = self.waiting.load(Ordering::Relaxed);
        if bytes > WATCHER_BYTES || waiting + bytes > NODE_BYTES {
            self.clear(&mut queue);
            queue.replaced = true;
        } else {
            queue.events.push_back(Arc::clone(event));
            queue.bytes += bytes;
            self.waiting.fetch_add(bytes, Ordering::Relaxed);
        }
        drop(queue);
        self.wake.notify_one();
    }

    fn clear(&self, queue: &mut Queue) {
        queue.events.clear();
        self.waiting.fetch_sub(queue.bytes, Ordering::Relaxed);
        queue.bytes = 0;
    }

    fn pop(&self, queue: &mut Queue) -> Option<Arc<Event>> {
        let event = queue.events.pop_front()?;
        let bytes = weight(&event);
        queue.bytes -= bytes;
        self.waiting.fetch_sub(bytes, Ordering::Relaxed);
        Some(event)
    }

    /// Notes that the group's state was replaced, or that the shard was split.
    fn replace(&self) {
        self.queue.lock().replaced = true;
        self.wake.notify_one();
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let bytes = self.queue.get_mut().bytes;
        self.waiting.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// What a watcher receives.
pub(super) enum Notification {
    Event(Arc<Event>),
    /// The group's state was replaced, so changes may be missing. Has those that waited.
    Replaced(Vec<Arc<Event>>),
}

/// The recent changes of one group, their size in bytes, and the watchers of its sessions.
#[derive(Default)]
struct GroupHub {
    history: VecDeque<Arc<Event>>,
    bytes: usize,
    subscribers: BTreeMap<SessionKey, Vec<Arc<Subscriber>>>,
}

/// About how many bytes a change takes in memory.
fn weight(event: &Event) -> usize {
    let EventKind::Updated(live, body) = &event.kind else {
        return EVENT_BYTES;
    };

    EVENT_BYTES
        + live.summary.0.len()
        + live.remembered.weight()
        + live.sharing_weight()
        + body.weight()
}

/// The changes and watchers of all groups on this node.
pub(crate) struct Hub {
    groups: RwLock<HashMap<GroupId, Arc<Mutex<GroupHub>>>>,
    /// Most bytes of recent changes that are kept for each group.
    history_bytes: usize,
    /// Most changes that wait for one watcher.
    queue_limit: usize,
    /// Bytes that wait for all watchers of the node.
    waiting: Arc<AtomicUsize>,
}

impl Hub {
    pub(crate) fn new(history_bytes: usize, queue_limit: usize) -> Self {
        Self {
            groups: RwLock::default(),
            history_bytes,
            queue_limit: queue_limit.max(1),
            waiting: Arc::default(),
        }
    }

    fn group(&self, group: GroupId) -> Arc<Mutex<GroupHub>> {
        if let Some(hub) = self.groups.read().get(&group) {
            return Arc::clone(hub);
        }
        Arc::clone(self.groups.write().entry(group).or_default())
    }

    /// See [`raft_api::shard::EventSink::committed`].
    pub(crate) fn committed(&self, group: GroupId, events: Vec<Event>) {
        let hub = self.group(group);
        let mut hub = hub.lock();
        for mut event in events {
            // Watchers need neither the remembered request ids nor the sealed parts of the sharing state.
            if let EventKind::Updated(live, body) = &mut event.kind {
                live.remembered.clear();
                if let Some(sharing) = live.sharing.as_deref_mut() {
                    (sharing.sites, sharing.answers, sharing.activity) = (None, None, None);
                }
                // Blobs may be slices of the log entry, and a lock's holder one of the old record. No limit counts those.
                if live.sharing().lock.is_some()
                    || hub
                        .subscribers
                        .contains_key(&SessionKey::new(event.tenant, event.session))
                {
                    (*live, *body) = codec::decode(&codec::encode(&(&*live, &*body)))
                        .expect("what was encoded decodes");
                }
            }
            let event = Arc::new(event);
            for subscriber in hub
                .subscribers
                .get(&SessionKey::new(event.tenant, event.session))
                .into_iter()
                .flatten()
            {
                subscriber.push(&event);
            }
            hub.bytes += weight(&event);
            hub.history.push_back(event);
        }
        while hub.bytes > self.history_bytes || hub.history.len() > MAX_HISTORY {
            let Some(oldest) = hub.history.pop_front() else {
                break;
            };
            hub.bytes -= weight(&oldest);
        }
    }

    /// See [`raft_api::shard::EventSink::snapshot_installed`].
    pub(crate) fn replaced(&self, group: GroupId) {
        let hub = self.group(group);
        let mut hub = hub.lock();
        hub.history.clear();
        hub.bytes = 0;
        for subscriber in hub.subscribers.values().flatten() {
            subscriber.replace();
        }
    }

    /// Subscribes to the changes of a session.
    pub(super) fn subscribe(&self, group: GroupId, key: SessionKey) -> Subscription {
        let subscriber = Arc::new(Subscriber {
            queue: Mutex::default(),
            wake: Notify::new(),
            limit: self.queue_limit,
            waiting: Arc::clone(&self.waiting),
        });
        let hub = self.group(group);
        hub.lock()
            .subscribers
            .entry(key)
            .or_default()
            .push(Arc::clone(&subscriber));
        Subscription {
            hub,
            session_key: key,
            subscriber,
        }
    }

    /// The changes of a session after a version, oldest first. `None` if the history lacks one of them up to `last`.
    pub(super) fn since(
        &self,
        group: GroupId,
        key: SessionKey,
        from: Version,
        last: Version,
    ) -> Option<VecDeque<Arc<Event>>> {
        let hub = self.group(group);
        let events: VecDeque<Arc<Event>> = hub
            .lock()
            .history
            .iter()
            .filter(|event| {
                SessionKey::new(event.tenant, event.session) == key && event.version > from
            })
            .cloned()
            .collect();
        let mut known = from;
        for event in &events {
            if event.version == known.next() {
                known = event.version;
            } else if event.version != known {
                return None;
            }
        }
        (known >= last).then_some(events)
    }
}

/// A watcher's subscription, which ends when it is dropped.
pub(super) struct Subscription {
    hub: Arc<Mutex<GroupHub>>,
    session_key: SessionKey,
    subscriber: Arc<Subscriber>,
}

impl Subscription {
    /// Takes the changes that wait.
    pub(super) fn drain(&self) -> Vec<Arc<Event>> {
        let mut queue = self.subscriber.queue.lock();
        from_fn(|| self.subscriber.pop(&mut queue)).collect()
    }

    /// Waits for the next change. Cancel safe: nothing is lost if it is dropped while it waits.
    pub(super) async fn next(&self) -> Notification {
        loop {
            {
                let mut queue = self.subscriber.queue.lock();
                if std::mem::take(&mut queue.replaced) {
                    return Notification::Replaced(
                        from_fn(|| self.subscriber.pop(&mut queue)).collect(),
                    );
                }
                if let Some(event) = self.subscriber.pop(&mut queue) {
                    return Notification::Event(event);
                }
            }
            self.subscriber.wake.notified().await;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut hub = self.hub.lock();
        if let Some(list) = hub.subscribers.get_mut(&self.session_key) {
            list.retain(|other| !Arc::ptr_eq(other, &self.subscriber));
            if list.is_empty() {
                hub.subscribers.remove(&self.session_key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use model::calendar::MonthSet;
    use model::codec::Blob;
    use model::id::{RegionId, SessionId, ShardId, TenantId};
    use model::shard::{Live, RememberedRequests};
    use model::time::UnixMillis;

    use super::*;

    const SESSION: SessionKey = SessionKey::new(TenantId(1), SessionId::from_bytes([1; 16]));

    fn group() -> GroupId {
        GroupId::Shard(RegionId::new(1).unwrap(), ShardId(0))
    }

    fn event(revision: u64) -> Event {
        Event {
            tenant: SESSION.tenant,
            session: SESSION.session,
            version: version(revision),
            kind: EventKind::Expired,
        }
    }

    fn version(revision: u64) -> Version {
        Version { epoch: 1, revision }
    }

    async fn revision(subscription: &Subscription) -> u64 {
        match subscription.next().await {
            Notification::Event(event) => event.version.revision,
            Notification::Replaced(_) => 0,
        }
    }

    #[tokio::test]
    async fn a_full_queue_keeps_the_newest_change_and_a_replaced_group_is_reported() {
        let hub = Hub::new(1 << 20, 2);
        let subscription = hub.subscribe(group(), SESSION);
        hub.committed(group(), vec![event(1), event(2), event(3)]);
        assert_eq!(revision(&subscription).await, 3);
        hub.committed(group(), vec![event(4)]);
        hub.replaced(group());
        hub.committed(group(), vec![event(9)]);
        let Notification::Replaced(waiting) = subscription.next().await else {
            panic!("the replacement is not reported")
        };
        assert_eq!(
            Vec::from_iter(waiting.iter().map(|event| event.version.revision)),
            [4, 9]
        );
        hub.committed(group(), vec![event(10)]);
        assert_eq!(revision(&subscription).await, 10);
        drop(subscription);
        assert!(hub.group(group()).lock().subscribers.is_empty());
    }

    /// An event with a body of this many bytes.
    fn written(revision: u64, bytes: usize) -> Event {
        let body = model::shard::Body::Inline(Blob(vec![0; bytes].into()));
        let live = Live {
            home: RegionId::new(1).unwrap(),
            version: version(revision),
            created: UnixMillis(0),
            updated: UnixMillis(0),
            expires: None,
            summary: Blob::default(),
            index_tokens: Vec::new(),
            plain_bytes: 0,
            chunks: 0,
            revisions: 0,
            versions: Default::default(),
            equal_versions: Default::default(),
            sharing: Default::default(),
            moving: None,
            highest_epoch: 1,
            active_months: MonthSet::default(),
            remembered: RememberedRequests::default(),
            feed_position: None,
            lost_branches: Vec::new(),
        };
        let kind = EventKind::Updated(Box::new(live), body);
        Event {
            kind,
            ..event(revision)
        }
    }

    #[tokio::test]
    async fn watchers_that_do_not_read_hold_a_bounded_number_of_bytes() {
        const LARGE: usize = 200_000;
        let hub = Hub::new(0, 64);
        let watchers: Vec<_> = (0..200).map(|_| hub.subscribe(group(), SESSION)).collect();
        let waiting = || hub.waiting.load(Ordering::Relaxed);
        hub.committed(group(), vec![written(1, LARGE)]);
        assert_eq!(revision(&watchers[0]).await, 1);
        hub.committed(group(), (2..80).map(|it| written(it, LARGE)).collect());
        assert!(waiting() <= NODE_BYTES && waiting() > NODE_BYTES / 2);
        // Each watcher learns at least that there is something newer.
        for watcher in &watchers {
            assert!(watcher.next().now_or_never().is_some());
        }
        drop(watchers);
        assert_eq!(waiting(), 0);
    }

    #[test]
    fn history_is_given_only_when_whole_and_is_bounded() {
        let hub = Hub::new(EVENT_BYTES * 3, 8);
        hub.committed(group(), (1..=5).map(event).collect());
        let since = |from: u64| {
            hub.since(group(), SESSION, version(from), version(5))
                .map(|events| events.len())
        };
        assert_eq!(since(5), Some(0));
        assert_eq!(since(2), Some(3));
        assert_eq!(since(1), None);
        assert_eq!(hub.group(group()).lock().history.len(), 3);
    }
}
