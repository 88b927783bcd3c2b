//! Receives the calls and streams that other replicas of a group send to this node's replica.
//!
//! Appends from one node are passed to openraft in the order in which they arrive, without waiting for each other's
//! sync. Each other call has a task of its own. Votes are refused while the vote gate is closed (`lease.rs`), and while
//! a replica that returns to this node lacks what the deleted one had (`host/departure/`).

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{Future, FutureExt, StreamExt};
use model::id::NodeId;
use openraft::error::RaftError;
use parking_lot::Mutex;
use storage::log::Admission;
use tokio::sync::{Semaphore, mpsc};

use crate::fetch::{self, FetchRequest};
use crate::handle::Raft;
use crate::replica::Replica;
use crate::snapshot::{self, SnapshotOffer};
use crate::transport::{ByteStream, Lane, RemoteError, Reply, Request};
use crate::types::AppendRequest;
use crate::{kinds, message, metrics};

/// Maximum number of appends from one node that wait, and of those in progress. A sender has at most half as many in
/// progress.
const MAX_APPENDS: usize = 64;

/// An append with its reply, and the log space that is reserved for it.
type Append = (AppendRequest, Reply, Admission);

/// Receives the calls and streams for one replica.
pub(crate) struct ReplicaServer {
    replica: Arc<Replica>,
    /// For each sending node, the queue of its appends.
    append_queues: Mutex<BTreeMap<NodeId, mpsc::Sender<Append>>>,
    /// One snapshot at a time is received.
    receiving: Arc<Semaphore>,
    /// This replica's state is sent to one damaged replica at a time.
    sending: Arc<Semaphore>,
}

impl ReplicaServer {
    pub(crate) fn new(replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            replica,
            append_queues: Mutex::default(),
            receiving: Arc::new(Semaphore::new(1)),
            sending: Arc::new(Semaphore::new(1)),
        })
    }

    fn raft(&self) -> Raft {
        self.replica.parts.raft.clone()
    }

    /// Handles an append: entries or a heartbeat.
    pub(crate) fn append(&self, request: Request, reply: Reply) {
        let bytes = request.body.len();
        let body = if request.kind == kinds::TRACED_APPEND {
            self.replica.parts.progress.traced.unwrap(request.body)
        } else {
            Ok(request.body)
        };
        let Ok(append) = body.and_then(message::decode_append) else {
            return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
        };
        if request.lane == Lane::Control {
            // A heartbeat has no entries, so it need not keep its place among appends.
            self.replica
                .parts
                .tasks
                .spawn(handle_append(Arc::clone(&self.replica), append, reply));
            return;
        }
        let Some(admission) = self.replica.parts.log.admit(bytes) else {
            return reply.send(Err(RemoteError::code(kinds::NO_SPACE)));
        };
        let mut queues = self.append_queues.lock();
        let queue = queues.entry(request.from).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(MAX_APPENDS);
            self.replica
                .parts
                .tasks
                .spawn(process_appends(Arc::clone(&self.replica), receiver));
            sender
        });
        if let Err(full) = queue.try_send((append, reply, admission)) {
            let (_, reply, _) = match full {
                mpsc::error::TrySendError::Full(append) => append,
                mpsc::error::TrySendError::Closed(append) => append,
            };
            reply.send(Err(RemoteError::code(kinds::NOT_READY)));
        }
    }

    /// Handles a candidate's request for a vote or a pre-vote.
    pub(crate) fn vote(&self, request: Request, reply: Reply, is_pre_vote: bool) {
        let own = self.replica.vote();
        let Ok(vote) = message::decode_vote_request(request.body, own) else {
            return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
        };
        // A delayed transfer by an earlier leader does not release this replica from its promise to a later one.
        let is_released = vote
            .leadership_transfer_from
            .is_some_and(|from| from.leader_id >= own.leader_id);
        let is_gated = self.replica.parts.vote_gate.is_closed() && !is_released;
        if is_gated || self.replica.is_returning() {
            metrics::vote_withheld();
            return reply.send(Err(RemoteError::code(kinds::VOTE_GATE_CLOSED)));
        }
        let raft = self.raft();
        self.replica.parts.tasks.spawn(async move {
            let answer = if is_pre_vote {
                raft.pre_vote(vote).await
            } else {
                raft.vote(vote).await
            };
            let answer = answer.map(|answer| message::encode_vote_response(&answer));
            reply.send(answer.map_err(|error| not_ready(&error)));
        });
    }

    /// Handles the message by which a leader transfers its leadership, to this node or to another.
    pub(crate) fn transfer(&self, request: Request, reply: Reply) {
        let Ok(transfer) = message::decode_transfer(request.body) else {
            return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
        };
        let raft = self.raft();
        self.replica.parts.tasks.spawn(async move {
            reply.send(match raft.handle_transfer_leader(transfer).await {
                Ok(Ok(())) => Ok(Bytes::new()),
                Ok(Err(_)) | Err(_) => Err(RemoteError::code(kinds::NOT_READY)),
            });
        });
    }

    /// Receives and installs a snapshot from the leader.
    pub(crate) fn snapshot(self: &Arc<Self>, header: Bytes, stream: ByteStream) {
        let Ok(offer) = SnapshotOffer::decode(header) else {
            return;
        };
        let Ok(permit) = Arc::clone(&self.receiving).try_acquire_owned() else {
            // The leader tries again. The transfer in progress continues, or ends by its own timeout.
            return;
        };
        let server = Arc::clone(self);
        self.replica.parts.tasks.spawn(async move {
            let group = server.replica.parts.group;
            if let Err(error) = server.receive(offer, stream).await {
                tracing::warn!(%group, %error, "receiving a snapshot failed");
            }
            drop(permit);
        });
    }

    /// Sends this replica's state to a replica whose own state is damaged.
    pub(crate) fn fetch(self: &Arc<Self>, header: Bytes, stream: ByteStream) {
        let Ok(request) = FetchRequest::decode(header) else {
            return;
        };
        let Ok(permit) = Arc::clone(&self.sending).try_acquire_owned() else {
            // The other replica asks again, or asks another node.
            return;
        };
        let server = Arc::clone(self);
        self.replica.parts.tasks.spawn(async move {
            let group = server.replica.parts.group;
            let result =
                fetch::send_state(request, server.replica.parts.store.clone(), stream).await;
            drop(permit);
            match result {
                Ok(()) => tracing::info!(%group, "sent the state to a damaged replica"),
                Err(error) => tracing::warn!(%group, %error, "sending the state failed"),
            }
        });
    }

    async fn receive(&self, offer: SnapshotOffer, mut stream: ByteStream) -> std::io::Result<()> {
        let store = self.replica.parts.store.clone();
        let parts = &self.replica.parts;
        let is_voter = self.replica.voters().contains(&parts.me);
        let pace = (!is_voter).then_some(&*parts.copy_pace);
        let received =
            snapshot::receive_files(offer.manifest, store.clone(), &mut stream, pace).await?;
        // A failed installation would end the group, so damage on the leader's disk must be found before.
        received.clone().verify(store).await?;
        let snapshot = received.with_meta()?;
        let installed = self
            .raft()
            .install_full_snapshot(offer.vote, snapshot)
            .await;
        let installed = installed.map_err(std::io::Error::other)?;
        snapshot::confirm_installed(&installed.vote, stream).await
    }
}

fn not_ready<E: std::error::Error>(error: &RaftError<crate::types::TypeConfig, E>) -> RemoteError {
    tracing::debug!(%error, "openraft did not answer the request of another replica");
    RemoteError::code(kinds::NOT_READY)
}

async fn handle_append(replica: Arc<Replica>, append: AppendRequest, reply: Reply) {
    reply.send(match replica.parts.raft.append_entries(append).await {
        Ok(result) => Ok(message::encode_appended(&result)),
        Err(error) => Err(not_ready(&error)),
    });
}

/// Passes appends to openraft in order: the first poll of each future queues its append there.
async fn process_appends(replica: Arc<Replica>, mut appends: mpsc::Receiver<Append>) {
    let mut in_progress: FuturesUnordered<Pin<Box<dyn Future<Output = ()> + Send>>> =
        FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = in_progress.next() => {}
            append = appends.recv(), if in_progress.len() < MAX_APPENDS => {
                let Some((append, reply, admission)) = append else { break };
                let done = handle_append(Arc::clone(&replica), append, reply);
                let mut done = done.map(move |()| drop(admission)).boxed();
                if futures::poll!(&mut done).is_pending() {
                    in_progress.push(done);
                }
            }
        }
    }
    while in_progress.next().await.is_some() {}
}
