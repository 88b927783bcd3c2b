//! What differs between the proposers of a shard and of the meta group.

use model::format::Format;
use model::meta::{MetaCommand, MetaEntry, MetaOutcome};
use model::shard::{Command, Outcome, ShardEntry};
use model::time::UnixMillis;

use crate::entries::GroupEntry;
use crate::format::ClusterFormat;
use crate::types::ApplyReply;

/// The kind of a group, shard or meta: its commands, outcomes and entries.
pub(crate) trait GroupKind: Send + Sync + 'static {
    /// A command that is proposed.
    type Command: Send + 'static;
    /// The outcome of a command.
    type Outcome: Send + 'static;

    /// The approximate size of a command, in bytes.
    fn weight(command: &Self::Command) -> usize;
    /// Whether a command may wait for small commands.
    fn is_bulk(command: &Self::Command) -> bool;
    /// The format in which entries are proposed. Only the meta group proposes a format that the cluster does not write
    /// yet, to raise it.
    fn format(known: &ClusterFormat) -> Format;
    /// Makes an entry of these commands.
    fn entry(format: Format, log_time: UnixMillis, commands: Vec<Self::Command>) -> GroupEntry;
    /// The outcomes in the reply to an entry.
    fn outcomes(reply: ApplyReply) -> Vec<Self::Outcome>;
}

/// A shard's group.
pub(crate) struct ShardKind;

impl GroupKind for ShardKind {
    type Command = Command;
    type Outcome = Outcome;

    fn weight(command: &Command) -> usize {
        command.weight()
    }

    fn is_bulk(command: &Command) -> bool {
        matches!(command, Command::PutChunk { .. })
    }

    fn format(known: &ClusterFormat) -> Format {
        known.applied()
    }

    fn entry(format: Format, log_time: UnixMillis, commands: Vec<Command>) -> GroupEntry {
        GroupEntry::Shard(ShardEntry {
            apply_version: format.apply_version(),
            log_time,
            commands,
        })
    }

    fn outcomes(reply: ApplyReply) -> Vec<Outcome> {
        match reply {
            ApplyReply::Shard(outcomes) => outcomes,
            ApplyReply::None | ApplyReply::Meta(_) => Vec::new(),
        }
    }
}

/// The meta group.
pub(crate) struct MetaKind;

impl GroupKind for MetaKind {
    type Command = MetaCommand;
    type Outcome = MetaOutcome;

    fn weight(_: &MetaCommand) -> usize {
        1024
    }

    fn is_bulk(_: &MetaCommand) -> bool {
        false
    }

    fn format(known: &ClusterFormat) -> Format {
        known.proposed()
    }

    fn entry(format: Format, log_time: UnixMillis, commands: Vec<MetaCommand>) -> GroupEntry {
        GroupEntry::Meta(MetaEntry {
            apply_version: format.apply_version(),
            log_time,
            commands,
        })
    }

    fn outcomes(reply: ApplyReply) -> Vec<MetaOutcome> {
        match reply {
            ApplyReply::Meta(outcomes) => outcomes,
            ApplyReply::None | ApplyReply::Shard(_) => Vec::new(),
        }
    }
}
