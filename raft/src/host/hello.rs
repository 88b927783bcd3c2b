//! Checks the greetings of peers. This node accepts only peers of its own cluster whose disks are not older than
//! before, and whose programs read the format that the cluster writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;

use super::inner::{Inner, OpenReplica};
use crate::blocking::blocking;
use crate::format::VERSION;
use crate::node_files::{self, Hello};
use crate::transport::{Protocol, Refusal};

/// A node's program, as its greeting of [`Protocol::V2`] describes it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Program {
    /// Its version.
    pub(crate) version: String,
    /// The newest format that it reads and writes.
    pub(crate) newest_format: u16,
}

impl Program {
    /// The program of a node that speaks [`Protocol::V1`].
    pub(crate) fn of_protocol_one() -> Self {
        Self {
            version: "0.1.0".to_owned(),
            newest_format: Format::OLDEST.0,
        }
    }

    /// This program, with the newest format that it reads.
    pub(crate) fn this_program(newest: Format) -> Self {
        Self {
            version: VERSION.to_owned(),
            newest_format: newest.0,
        }
    }

    pub(crate) fn reads(&self, format: Format) -> bool {
        format.0 <= self.newest_format
    }

    /// Why a node with this program cannot belong to a cluster that writes `format`; `None` if it can.
    pub(crate) fn incompatibility(&self, format: Format) -> Option<String> {
        (!self.reads(format)).then(|| {
            let Self {
                version,
                newest_format,
            } = self;
            format!("it runs pspd {version}, which reads format {newest_format}; the cluster writes format {format}: upgrade the node")
        })
    }
}

/// Encodes a message for `protocol`: alone, or together with the sender's program.
pub(crate) fn with_program(protocol: Protocol, message: Bytes, program: &Program) -> Bytes {
    with_address(protocol, message, program, "")
}

/// The parts of [`Protocol::V2`] are the message, the program, the sender's address, and the draft of its newest format.
fn with_address(protocol: Protocol, message: Bytes, program: &Program, address: &str) -> Bytes {
    if protocol == Protocol::V1 {
        return message;
    }
    let address = (!address.is_empty()).then(|| codec::encode(&address));
    let draft = Format(program.newest_format).draft();
    let draft = draft.map(|draft| codec::encode(&draft));
    let parts = [
        message,
        codec::encode(program),
        address.unwrap_or_default(),
        draft.unwrap_or_default(),
    ];
    codec::encode(&parts.map(Blob).to_vec())
}

/// Reads what [`with_program`] made. Ignores parts that a newer program adds. A program with another draft of a format
/// counts as one that does not read this format.
pub(crate) fn split_program(protocol: Protocol, message: &Bytes) -> Option<(Bytes, Program)> {
    if protocol == Protocol::V1 {
        return Some((message.clone(), Program::of_protocol_one()));
    }
    let parts: Vec<Blob> = codec::decode(message).ok()?;
    let [message, program, ..] = parts.as_slice() else {
        return None;
    };
    let mut program: Program = codec::decode(&program.0).ok()?;
    let draft: Option<u16> = parts.get(3).and_then(|part| codec::decode(&part.0).ok());
    let newest = Format(program.newest_format);
    if newest <= Format::NEWEST && draft != newest.draft() {
        program.version = format!("{} with another draft of format {newest}", program.version);
        program.newest_format = newest.0.saturating_sub(1);
    }
    Some((message.0.clone(), program))
}

/// This node's greeting: its restart counter and logs, its program, and its address.
pub(crate) fn own_greeting(inner: &Arc<Inner>, protocol: Protocol) -> Bytes {
    let address = inner.addresses.own_address();
    with_address(protocol, encoded_hello(inner), &program(inner), address)
}

/// The address in a peer's greeting. Programs before 0.4.0 name none.
fn address_in(protocol: Protocol, message: &Bytes) -> Option<String> {
    if protocol == Protocol::V1 {
        return None;
    }
    let parts: Vec<Blob> = codec::decode(message).ok()?;
    codec::decode(&parts.get(2)?.0).ok()
}

/// This node's own program.
pub(crate) fn program(inner: &Inner) -> Program {
    Program::this_program(inner.tuning.newest_format)
}

fn encoded_hello(inner: &Arc<Inner>) -> Bytes {
    codec::encode(&Hello {
        cluster: inner.map().cluster,
        incarnation: inner.node_files.incarnation_to_greet(),
        process_number: inner.node_files.process_number(),
        logs: last_indices(inner).into_iter().collect(),
    })
}

/// The last index of each group that this node has, in its log or in its state: an installed snapshot may reach further
/// than the log.
pub(super) fn last_indices(inner: &Inner) -> BTreeMap<u32, u64> {
    // The groups may not be open yet. `startup_stores` is read first, because a group leaves it only after its replica
    // is open.
    let mut indices = inner.startup_stores.applied();
    let mut add = |raw: u32, index: u64| {
        let last = indices.entry(raw).or_default();
        *last = index.max(*last);
    };
    // A leader that is cut off may not know that a replica has moved away, and must not take its log for lost.
    for (group, departure) in inner.departures.all() {
        add(group.to_raw(), departure.index);
    }
    for opened in inner.open_replicas() {
        let parts = &opened.replica.parts;
        add(parts.group.to_raw(), parts.progress.applied_index());
    }
    if let Some(log) = &*inner.log.lock() {
        for raw in log.groups() {
            add(raw, log.group(raw).state().last.map_or(0, |id| id.index));
        }
    }
    indices
}

/// Reads a greeting.
pub(super) fn decode(protocol: Protocol, hello: &Bytes) -> Option<(Hello, Program)> {
    let (hello, program) = split_program(protocol, hello)?;
    Some((codec::decode(&hello).ok()?, program))
}

/// The refusal for a removed node.
pub(super) fn removal_refusal(node: NodeId) -> Refusal {
    node_files::refusal(node, node_files::REMOVED, "it was removed from the cluster")
}

/// Checks the greeting of `from`, and accepts the process that sent it.
pub(crate) fn check(
    inner: &Arc<Inner>,
    from: NodeId,
    protocol: Protocol,
    message: &Bytes,
) -> Result<(), Refusal> {
    let Some((hello, program)) = decode(protocol, message) else {
        return Err(node_files::refusal(
            from,
            node_files::BAD_HELLO,
            "its greeting does not decode",
        ));
    };
    let map = inner.map();
    if map.removed.contains(&from) {
        return Err(removal_refusal(from));
    }
    let known = |cluster: [u8; 16]| cluster != [0; 16];
    if known(map.cluster) && known(hello.cluster) && map.cluster != hello.cluster {
        return Err(node_files::refusal(
            from,
            node_files::OTHER_CLUSTER,
            "it belongs to another cluster",
        ));
    }
    if let Some(reason) = program.incompatibility(inner.format.applied()) {
        return Err(node_files::refusal(from, node_files::OTHER_FORMAT, &reason));
    }
    {
        let mut peers = inner.peers.lock();
        let peer = peers.entry(from).or_default();
        peer.program = Some(program);
        peer.cluster = Some(hello.cluster).filter(|id| known(*id));
    }
    // The greeting of a process that was accepted before may be older than what the process has shown since.
    if !inner.node_files.is_accepted(from, hello.process_number) {
        accept_process(inner, from, &hello)?;
    }
    if let Some(address) = address_in(protocol, message) {
        inner.addresses.set_greeted_address(from, address);
    }
    Ok(())
}

/// Accepts a new process of a node, if its disk has everything that the node has shown before.
fn accept_process(inner: &Arc<Inner>, from: NodeId, hello: &Hello) -> Result<(), Refusal> {
    for opened in inner.open_replicas() {
        let group = opened.replica.parts.group;
        let shown = hello.logs.iter().find(|(raw, _)| *raw == group.to_raw());
        let last = shown.map_or(0, |(_, last)| *last);
        let acknowledged = acknowledged(&opened, from);
        if last < acknowledged {
            tracing::error!(node = %from, %group, last, acknowledged, "a peer lost a part of its log");
            return Err(node_files::refusal(
                from,
                node_files::LOST_LOG,
                "its log ends before entries that it acknowledged",
            ));
        }
    }
    if inner
        .node_files
        .accept(from, hello.incarnation, hello.process_number)?
    {
        replace_process(inner, from);
    }
    Ok(())
}

/// To be called when another process of a node was accepted: closes the connections with the earlier one, and saves the
/// change.
pub(super) fn replace_process(inner: &Arc<Inner>, node: NodeId) {
    if let Some(transport) = inner.transport.get() {
        // Connections with the earlier process may not have timed out yet.
        transport.close_earlier_process(node);
    }
    let files = Arc::clone(&inner.node_files);
    // In the background, because a disk that hangs must not block connections.
    inner.tasks.spawn(async move {
        if let Ok(Err(error)) = blocking(move || files.save_peers()).await {
            tracing::warn!(%node, %error, "the restart counter of a peer that has started is not saved yet");
        }
    });
}

/// The last committed entry that `node` acknowledged to this node as the leader. Such an entry is never truncated.
fn acknowledged(opened: &OpenReplica, node: NodeId) -> u64 {
    let metrics = opened.replica.parts.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|peers| peers.get(&node.0).copied().flatten());
    let committed = metrics.local_committed.map_or(0, |id| id.index);
    matched.map_or(0, |id| id.index.min(committed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_of_another_draft_does_not_read_the_format() {
        let program = Program::this_program(Format::NEWEST);
        let greeting = with_program(Protocol::V2, Bytes::new(), &program);
        assert_eq!(split_program(Protocol::V2, &greeting).unwrap().1, program);
        assert_eq!(address_in(Protocol::V2, &greeting), None);
        let mut parts: Vec<Blob> = codec::decode(&greeting).unwrap();
        parts[3] = Blob(codec::encode(&0_u16));
        let (_, other) = split_program(Protocol::V2, &codec::encode(&parts)).unwrap();
        let reason = other.incompatibility(Format::NEWEST).unwrap();
        assert!(reason.contains("another draft"), "{reason}");
        assert!(other.reads(Format(Format::NEWEST.0 - 1)));
    }
}
