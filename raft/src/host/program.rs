//! A node's program, and how greetings and join requests carry it.

use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec::{self, Blob};
use model::format::Format;

use crate::format::VERSION;
use crate::transport::Protocol;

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

/// The parts of [`Protocol::V2`] are the message, the program, the sender's address, and the draft of its newest
/// format.
pub(super) fn with_address(
    protocol: Protocol,
    message: Bytes,
    program: &Program,
    address: &str,
) -> Bytes {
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

/// The address in a peer's greeting. Programs before 0.4.0 name none.
pub(super) fn address_in(protocol: Protocol, message: &Bytes) -> Option<String> {
    if protocol == Protocol::V1 {
        return None;
    }
    let parts: Vec<Blob> = codec::decode(message).ok()?;
    codec::decode(&parts.get(2)?.0).ok()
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
