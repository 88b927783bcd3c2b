//! Gets the read indices of groups that other nodes lead. All reads that wait for the same leader's node share one
//! call, also those of different groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use model::id::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::coalesce::Coalesce;
use crate::kinds;
use crate::message::{BadMessage, Reader, Writer};
use crate::replica::{ReadIndexError, Replica};
use crate::transport::{Call, Transport};

/// Timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The read index of a group, and when its leader was asked for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPoint {
    pub(crate) index: u64,
    pub(crate) sent: Instant,
}

type Rounds = Coalesce<GroupId, Option<ReadPoint>>;

/// Asks leaders on other nodes for read indices.
pub(crate) struct ReadIndexClient {
    transport: Transport,
    tasks: TaskTracker,
    /// For each leader, the rounds of calls to it.
    rounds: Mutex<BTreeMap<NodeId, Rounds>>,
}

impl ReadIndexClient {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Arc<Self> {
        let rounds = Mutex::default();
        Arc::new(Self {
            transport,
            tasks,
            rounds,
        })
    }

    /// Asks `leader` for the read index of `group`. `None` if it does not lead, or does not answer.
    pub(crate) async fn read_index(&self, leader: NodeId, group: GroupId) -> Option<ReadPoint> {
        let rounds = self.rounds.lock().entry(leader).or_default().clone();
        let peer = self.transport.peer(leader);
        let round = move |groups: Vec<GroupId>| {
            let peer = peer.clone();
            async move {
                let sent = Instant::now();
                let call = Call::control(kinds::READ_INDEX, encode_groups(&groups), CALL_TIMEOUT);
                let answer = peer.call(call).await.ok();
                let known = answer
                    .and_then(|body| decode_indices(body).ok())
                    .unwrap_or_default();
                let point = |group| {
                    known.get(&group).map(|index| ReadPoint {
                        index: *index,
                        sent,
                    })
                };
                groups.into_iter().map(point).collect()
            }
        };
        rounds.request(&self.tasks, group, round).await.flatten()
    }
}

/// Answers the call of a [`ReadIndexClient`], with the read index of each of these groups that this node leads.
pub(crate) async fn handle_read_index(replicas: Vec<Arc<Replica>>) -> Bytes {
    let indices = replicas.iter().map(|replica| async {
        let index: Result<u64, ReadIndexError> = replica.read_index().await;
        (replica.parts.group, index)
    });
    let known: Vec<(GroupId, u64)> = join_all(indices)
        .await
        .into_iter()
        .filter_map(|(group, index)| Some((group, index.ok()?)))
        .collect();
    encode_indices(&known)
}

/// Encodes the numbers of the groups, each once.
pub(crate) fn encode_groups(groups: &[GroupId]) -> Bytes {
    let mut raw: Vec<u32> = groups.iter().map(|group| group.to_raw()).collect();
    raw.sort_unstable();
    raw.dedup();
    let mut writer = Writer::new(8 * raw.len() + 8);
    writer.count(raw.len());
    for group in raw {
        writer.number(u64::from(group));
    }
    writer.finish()
}

/// Reads what [`encode_groups`] wrote.
pub(crate) fn decode_groups(body: Bytes) -> Result<Vec<GroupId>, BadMessage> {
    let mut reader = Reader::new(body)?;
    let mut groups = Vec::new();
    for _ in 0..reader.item_count()? {
        groups.push(group(reader.number()?)?);
    }
    reader.end()?;
    Ok(groups)
}

/// Encodes groups with their read indices.
pub(crate) fn encode_indices(indices: &[(GroupId, u64)]) -> Bytes {
    let mut writer = Writer::new(16 * indices.len() + 8);
    writer.count(indices.len());
    for (group, index) in indices {
        writer.number(u64::from(group.to_raw()));
        writer.number(*index);
    }
    writer.finish()
}

/// Reads what [`encode_indices`] wrote.
pub(crate) fn decode_indices(body: Bytes) -> Result<BTreeMap<GroupId, u64>, BadMessage> {
    let mut reader = Reader::new(body)?;
    let mut indices = BTreeMap::new();
    for _ in 0..reader.item_count()? {
        let group = group(reader.number()?)?;
        indices.insert(group, reader.number()?);
    }
    reader.end()?;
    Ok(indices)
}

fn group(raw: u64) -> Result<GroupId, BadMessage> {
    let raw = u32::try_from(raw).map_err(|_large| BadMessage)?;
    GroupId::from_raw(raw).ok_or(BadMessage)
}
