//! openraft's network: sends appends, votes and snapshots of this node's replicas over the transport.
//!
//! **Order.** Appends to one follower of a group are sent in order, up to [`MAX_IN_FLIGHT`] of them before the first is
//! answered. Small appends share the stream of the data lane. An append above [`BULK_BYTES`] is sent alone over the
//! bulk connection, which does not keep the order: later appends wait for its answer. Heartbeats and votes use the
//! control lane.
//!
//! **Errors** are never turned into answers. What was not sent is `Unreachable`, and openraft waits before it tries
//! again. What was sent without an answer, or was refused by a full queue, is `Network`. This module retries nothing,
//! because openraft does.
//!
//! **Commit index.** openraft sends a new commit index twice: at once in an append without entries, and with the next
//! entries. The append without entries is held back for [`COMMIT_DELAY`], so that under load the index is sent only
//! once. If another node waits for it ([`Progress::request_commit_index`]), it is sent at once.
//!
//! A follower applies and shows what its leader calls committed. So the leader records the commit index before it sends
//! it ([`Progress::mark_visible`]).
//!
//! **Lease.** For each answered append, [`AckTimes`] records when it was sent. The leader's lease counts from there.
//!
//! **Resting learners.** openraft has one heartbeat rate for all members. A heartbeat for a resting learner is not sent,
//! and openraft is told that it has succeeded. That advances no log index, and is not recorded for the lease.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use model::id::{GroupId, NodeId};
use openraft::error::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::time::{Instant, sleep_until};

use crate::acks::AckTimes;
use crate::message::TransferProof;
use crate::progress::Progress;
use crate::snapshot::{self, Snapshot, SnapshotData, SnapshotOffer};
use crate::transport::{Call, CallError, Kind, Lane, Peer, ReplyFuture, StreamOpen, Transport};
use crate::types::{AppendRequest, AppendResult, LeaderId, RpcError, TypeConfig, Vote};
use crate::{kinds, message};

/// Maximum number of appends to one follower of one group that are sent and not answered.
const MAX_IN_FLIGHT: usize = 32;
/// An append with more than this many bytes would delay the others on its stream.
const BULK_BYTES: usize = 64 << 10;
/// Timeout of an append. The disk of a follower may be slow, or its process paused.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of an append above [`BULK_BYTES`].
const BULK_TIMEOUT: Duration = Duration::from_secs(20);

/// How long an append without entries, which only carries the commit index, waits for one with entries, which carries
/// it too. 20 ms save 0.2 packets for each write, but no processor time.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Makes the clients that call the other replicas of one group.
#[derive(Clone)]
pub(crate) struct Network {
    transport: Transport,
    group: GroupId,
    progress: Arc<Progress>,
    acks: Arc<AckTimes>,
}

impl Network {
    pub(crate) fn new(transport: Transport, group: GroupId, progress: Arc<Progress>) -> Self {
        Self {
            transport,
            group,
            progress,
            acks: Arc::default(),
        }
    }

    /// The send times of appends that the other replicas have answered.
    pub(crate) fn acks(&self) -> Arc<AckTimes> {
        Arc::clone(&self.acks)
    }

    fn link(&self, target: u64, lane: Lane) -> ReplicaClient {
        ReplicaClient {
            peer: self.transport.peer(NodeId(target)),
            group: self.group,
            progress: Arc::clone(&self.progress),
            acks: Arc::clone(&self.acks),
            lane,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, (): &()) -> ReplicaClient {
        self.link(target, Lane::Data)
    }

    async fn new_heartbeat_client(&mut self, target: u64, (): &()) -> ReplicaClient {
        self.link(target, Lane::Control)
    }
}

/// The client of one other replica.
pub(crate) struct ReplicaClient {
    peer: Peer,
    group: GroupId,
    progress: Arc<Progress>,
    acks: Arc<AckTimes>,
    /// The lane of appends. Votes always use the control lane.
    lane: Lane,
}

impl ReplicaClient {
    fn call(&self, lane: Lane, kind: Kind, body: Bytes, timeout: Duration) -> Call {
        Call {
            lane,
            kind,
            group: self.group,
            body,
            timeout,
        }
    }

    /// Sends an append after all earlier ones.
    fn send(
        &self,
        request: &AppendRequest,
        bulk: bool,
        option: &RPCOption,
    ) -> Result<Sent, RpcError> {
        if let Some(committed) = request.leader_commit {
            self.progress.mark_visible(committed.index);
        }
        let body = message::encode_append(request);
        let (lane, timeout) = match self.lane {
            // A late heartbeat is useless, so openraft's short timeout stays.
            Lane::Control => (Lane::Control, option.hard_ttl()),
            Lane::Data | Lane::Bulk if bulk => (Lane::Bulk, BULK_TIMEOUT),
            Lane::Data | Lane::Bulk => (Lane::Data, APPEND_TIMEOUT),
        };
        let call = match self.progress.traced.wrap(&request.entries, &body) {
            Some(traced) => self.call(lane, kinds::TRACED_APPEND, traced, timeout),
            None => self.call(lane, kinds::APPEND, body, timeout),
        };
        let at = Instant::now();
        let reply = self
            .peer
            .send_call(call)
            .map_err(|error| rpc_error(&error))?;
        Ok(Sent {
            reply,
            bulk,
            leader: request.vote.leader_id,
            at,
        })
    }

    /// The answer to an append. Cancel-safe.
    async fn result(&self, sent: &mut Sent) -> Result<AppendResult, RpcError> {
        let body = (&mut sent.reply).await.map_err(|error| rpc_error(&error))?;
        let result = message::decode_appended(body).map_err(|error| bad(&error))?;
        // A follower whose log differs has accepted the leader all the same.
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.acks.record(sent.leader, self.peer.node().0, sent.at);
        }
        Ok(result)
    }

    /// Sends a vote, a pre-vote or a transfer of leadership, and returns the answer.
    async fn ask(&self, kind: Kind, body: Bytes, option: &RPCOption) -> Result<Bytes, CallError> {
        let call = self.call(Lane::Control, kind, body, option.hard_ttl());
        self.peer.call(call).await
    }

    /// Asks for a vote or a pre-vote. A node that cannot read the proof of a transfer is asked again without it.
    async fn ask_for_vote(
        &self,
        kind: Kind,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let ask = |proof| self.ask(kind, message::encode_vote_request(request, proof), option);
        let answer = match ask(TransferProof::Vote).await {
            Err(CallError::Remote(remote)) if remote.code == kinds::BAD_MESSAGE => {
                ask(TransferProof::Flag).await
            }
            answer => answer,
        };
        let answer = answer.map_err(|error| rpc_error(&error))?;
        message::decode_vote_response(answer).map_err(|error| bad(&error))
    }
}

/// An append that was sent and is not answered.
struct Sent {
    reply: ReplyFuture,
    /// Whether it was sent over the bulk connection.
    bulk: bool,
    /// The leadership in which it was sent.
    leader: LeaderId,
    /// When it was sent.
    at: Instant,
}

/// Sends a stream of appends to one follower.
struct Pipeline<'a, S> {
    link: &'a ReplicaClient,
    option: RPCOption,
    /// openraft's appends. `None` after the last one.
    input: Option<S>,
    /// The appends without an answer, the oldest first.
    sent: VecDeque<Sent>,
    /// A large append that waits until all earlier ones are answered.
    waiting: Option<AppendRequest>,
    /// An append without entries that is held back, and until when.
    held: Option<(AppendRequest, Instant)>,
    /// Whether an append was sent. The first one of a stream is never held back.
    begun: bool,
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pipeline<'_, S> {
    /// Returns the answer to the oldest append, and sends more appends meanwhile. `None` at the end of the stream.
    /// Cancel-safe.
    async fn next(&mut self) -> Option<Result<AppendResult, RpcError>> {
        loop {
            // A large append uses another connection. Nothing else is in flight meanwhile, so that the order is kept.
            if self.sent.is_empty()
                && let Some(request) = self.waiting.take()
                && let Err(error) = self.send(&request)
            {
                return Some(Err(error));
            }
            if self.input.is_none()
                && self.waiting.is_none()
                && let Some((request, _)) = self.held.take()
                && let Err(error) = self.send(&request)
            {
                return Some(Err(error));
            }
            if self.sent.is_empty() && self.input.is_none() {
                return None;
            }
            let blocked = self.waiting.is_some() || self.sent.back().is_some_and(|sent| sent.bulk);
            let room = !blocked && self.sent.len() < MAX_IN_FLIGHT && self.input.is_some();
            tokio::select! {
                biased;
                result = front(self.link, &mut self.sent) => {
                    self.sent.pop_front();
                    return Some(result);
                }
                request = next_of(&mut self.input), if room => match request {
                    None => self.input = None,
                    Some(request) if self.is_needless(&request) => return Some(Ok(Ok(request.prev_log_id))),
                    Some(request) if self.may_wait(&request) => {
                        let until = self.held.take().map(|(_, until)| until);
                        self.held = Some((request, until.unwrap_or_else(|| Instant::now() + COMMIT_DELAY)));
                    }
                    Some(request) if self.is_large(&request) && !self.sent.is_empty() => {
                        self.waiting = Some(request);
                    }
                    Some(request) => {
                        if let Err(error) = self.send(&request) {
                            return Some(Err(error));
                        }
                    }
                },
                () = due(self.held.as_ref(), &self.link.progress), if room => {
                    if let Some((request, _)) = self.held.take()
                        && let Err(error) = self.send(&request) {
                            return Some(Err(error));
                    }
                }
            }
        }
    }

    /// Whether an append is a heartbeat for a resting learner.
    fn is_needless(&self, request: &AppendRequest) -> bool {
        let (link, leader) = (self.link, request.vote.leader_id);
        link.lane == Lane::Control && link.acks.is_resting(leader, link.peer.node().0)
    }

    /// Whether an append may be held back, because it only carries the commit index.
    fn may_wait(&self, request: &AppendRequest) -> bool {
        self.begun && self.link.lane == Lane::Data && request.entries.is_empty()
    }

    /// Whether an append is sent over the bulk connection.
    fn is_large(&self, request: &AppendRequest) -> bool {
        self.link.lane == Lane::Data
            && request.entries.iter().map(weight).sum::<usize>() > BULK_BYTES
    }

    fn send(&mut self, request: &AppendRequest) -> Result<(), RpcError> {
        // This append carries the commit index, so the one that is held back is no longer needed.
        self.held = None;
        self.begun = true;
        let large = self.is_large(request);
        let sent = self.link.send(request, large, &self.option)?;
        self.sent.push_back(sent);
        Ok(())
    }
}

/// The approximate size of an entry in an append, in bytes. Its log id and length take 28 of them.
fn weight(entry: &crate::types::Entry) -> usize {
    match &entry.payload {
        crate::types::Payload::Normal(data) => data.0.len() + 28,
        crate::types::Payload::Blank | crate::types::Payload::Membership(_) => 128,
    }
}

/// Waits until the append that is held back must be sent. Waits for ever if there is none.
async fn due(held: Option<&(AppendRequest, Instant)>, progress: &Progress) {
    match held {
        Some((_, until)) => tokio::select! {
            biased;
            () = progress.commit_index_requested() => {}
            () = sleep_until(*until) => {}
        },
        None => std::future::pending().await,
    }
}

/// Waits for the answer to the oldest append. Waits for ever if there is none, so that `select` takes another branch.
async fn front(link: &ReplicaClient, sent: &mut VecDeque<Sent>) -> Result<AppendResult, RpcError> {
    match sent.front_mut() {
        Some(first) => link.result(first).await,
        None => std::future::pending().await,
    }
}

async fn next_of<S: Stream<Item = AppendRequest> + Unpin>(
    input: &mut Option<S>,
) -> Option<AppendRequest> {
    match input {
        Some(input) => input.next().await,
        None => None,
    }
}

impl RaftNetworkV2<TypeConfig> for ReplicaClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RpcError> {
        let mut sent = self.send(&request, false, &option)?;
        self.result(&mut sent).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + openraft::OptionalSend + Unpin + 'static,
    {
        let pipeline = Pipeline {
            link: self,
            option,
            input: Some(input),
            sent: VecDeque::new(),
            waiting: None,
            held: None,
            begun: false,
        };
        let results = stream::unfold(Some(pipeline), |pipeline| async move {
            let mut pipeline = pipeline?;
            let result = pipeline.next().await?;
            // After an error or a conflict, the answers to later appends mean nothing.
            let more = matches!(result, Ok(Ok(_)));
            Some((result, more.then_some(pipeline)))
        });
        Box::pin(std::future::ready(Ok(results.boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.ask_for_vote(kinds::VOTE, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.ask_for_vote(kinds::PRE_VOTE, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let transfer = self.transfer(vote, snapshot.snapshot);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = transfer => {
                let vote = result.map_err(StreamingError::from)?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let body = message::encode_transfer(&request);
        self.ask(kinds::TRANSFER, body, &option)
            .await
            .map_err(|error| rpc_error(&error))?;
        Ok(Ok(()))
    }
}

impl ReplicaClient {
    /// Sends a snapshot. Returns the vote of the follower after it has installed the snapshot.
    async fn transfer(&self, vote: Vote, data: SnapshotData) -> Result<Vote, RpcError> {
        let failed = |error: std::io::Error| {
            tracing::warn!(group = %self.group, peer = %self.peer.node(), %error, "sending a snapshot failed");
            // After `Unreachable`, openraft waits before it tries again.
            RpcError::Unreachable(Unreachable::new(&error))
        };
        let data = data.take().await.map_err(failed)?;
        let open = StreamOpen {
            kind: kinds::SNAPSHOT,
            group: self.group,
            header: SnapshotOffer::new(vote, &data).map_err(failed)?.encode(),
        };
        let stream = self
            .peer
            .open_stream(open)
            .await
            .map_err(|error| rpc_error(&error))?;
        snapshot::send(&data, stream).await.map_err(failed)
    }
}

fn network(error: &(impl std::error::Error + 'static)) -> RpcError {
    RpcError::Network(NetworkError::new(error))
}

fn bad(error: &message::BadMessage) -> RpcError {
    network(error)
}

/// A call that was not sent would fail again soon, so it is `Unreachable`. A call that was sent may have arrived, so it
/// is `Network`.
fn rpc_error(error: &CallError) -> RpcError {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) | CallError::TooLarge => {
            RpcError::Unreachable(Unreachable::new(error))
        }
        CallError::Remote(remote) if remote.code == kinds::NO_SPACE => {
            RpcError::Unreachable(Unreachable::new(error))
        }
        CallError::Timeout | CallError::Closed | CallError::TooBusy | CallError::Remote(_) => {
            network(error)
        }
    }
}
