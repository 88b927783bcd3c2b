//! A client of Redis, over its text protocol (RESP 2). Each client has its own connection.
//!
//! A write is `SET` and `WAIT 1 0` in one packet. It succeeds when a replica has received it. With `appendfsync
//! always`, the primary has synced it then. The replica may not have, so a failover can lose it. With Valkey,
//! `WAITAOF 1 1 0` waits for both disks.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};

use super::wire::{self, MAX_LINE_BYTES, Wire, limited};
use super::{Connection, Consistency, Store};

/// A running primary with its replicas.
#[derive(Clone, Debug)]
pub struct Redis {
    /// The nodes, with the primary first.
    nodes: Rc<[SocketAddr]>,
    limit: Duration,
    /// Whether a write waits for the disk of a replica.
    pub(crate) waits_for_disks: bool,
}

impl Redis {
    /// Creates a client for these nodes, with the primary first. A request fails if it takes longer than `limit`.
    #[must_use]
    pub fn new(nodes: &[SocketAddr], limit: Duration) -> Self {
        Self {
            nodes: nodes.into(),
            waits_for_disks: false,
            limit,
        }
    }

    /// Returns the primary's report about its replicas.
    ///
    /// # Errors
    /// An error message.
    pub async fn info(&self) -> Result<String, String> {
        let mut out = Vec::new();
        command(&mut out, &[b"INFO", b"replication"]);
        let address = *self.nodes.first().ok_or("there are no nodes")?;
        limited(self.limit, async {
            let mut wire = Wire::dial(address).await?;
            wire.send(&out).await?;
            match wire.next(reply).await? {
                Reply::Bulk(Some(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
                other => Err(format!("no report: {other:?}")),
            }
        })
        .await
    }
}

impl Store for Redis {
    type Connection = RedisConnection;

    async fn connect(&self, client: usize) -> Result<RedisConnection, String> {
        let local_node = client % self.nodes.len().max(1);
        Ok(RedisConnection {
            store: self.clone(),
            local_node,
            wires: [None, None],
        })
    }
}

/// A client of [`Redis`]. It connects at its first request.
#[derive(Debug)]
pub struct RedisConnection {
    store: Redis,
    local_node: usize,
    /// Connections to the primary, and to the node for local reads.
    wires: [Option<Wire>; 2],
}

impl RedisConnection {
    /// Sends commands, and returns the last answer. Fails if any answer is an error.
    async fn ask(
        &mut self,
        fresh: Consistency,
        out: &[u8],
        answers: usize,
    ) -> Result<Reply, String> {
        let (place, node) = match fresh {
            Consistency::Linearizable => (0, 0),
            Consistency::Local => (1, self.local_node),
        };
        let address = *self.store.nodes.get(node).ok_or("there are no nodes")?;
        let wire = &mut self.wires[place];
        let asked = limited(self.store.limit, async {
            let wire = match wire {
                Some(wire) => wire,
                none => none.insert(Wire::dial(address).await?),
            };
            wire.send(out).await?;
            for _ in 1..answers {
                if let Reply::Error(why) = wire.next(reply).await? {
                    return Err(why);
                }
            }
            wire.next(reply).await
        });
        let asked = asked.await;
        if asked.is_err() {
            self.wires[place] = None;
        }
        match asked? {
            Reply::Error(why) => Err(why),
            reply => Ok(reply),
        }
    }
}

impl Connection for RedisConnection {
    async fn put(&mut self, key: usize, body: Bytes) -> Result<(), String> {
        let mut out = Vec::with_capacity(body.len() + 128);
        command(&mut out, &[b"SET", name(key).as_bytes(), &body]);
        if self.store.waits_for_disks {
            command(&mut out, &[b"WAITAOF", b"1", b"1", b"0"]);
        } else {
            command(&mut out, &[b"WAIT", b"1", b"0"]);
        }
        // The answer to `WAITAOF` is an array of two numbers.
        let answers = if self.store.waits_for_disks { 4 } else { 2 };
        match self.ask(Consistency::Linearizable, &out, answers).await? {
            Reply::Integer(1..) => Ok(()),
            other => Err(format!("no replica has it: {other:?}")),
        }
    }

    async fn get(&mut self, key: usize, fresh: Consistency) -> Result<(), String> {
        let mut out = Vec::with_capacity(64);
        command(&mut out, &[b"GET", name(key).as_bytes()]);
        match self.ask(fresh, &out, 1).await? {
            Reply::Bulk(Some(value)) if !value.is_empty() => Ok(()),
            other => Err(format!("no value: {other:?}")),
        }
    }
}

fn name(key: usize) -> String {
    format!("session-{key}")
}

fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The kinds of answers that occur here.
#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Status,
    Error(String),
    Integer(i64),
    Bulk(Option<Bytes>),
}

fn reply(inbox: &mut BytesMut) -> Result<Option<Reply>, String> {
    // A value may be long, so nothing is copied before it is complete.
    let mut rest = &inbox[..];
    let Some(head) = rest
        .iter()
        .take(MAX_LINE_BYTES)
        .position(|byte| *byte == b'\n')
    else {
        return if rest.len() < MAX_LINE_BYTES {
            Ok(None)
        } else {
            Err(format!("a line longer than {MAX_LINE_BYTES} bytes"))
        };
    };
    let line = rest[..head].strip_suffix(b"\r").ok_or("a bare line end")?;
    let (kind, text) = line.split_first().ok_or("an empty reply")?;
    rest.advance(head + 1);
    let reply = match kind {
        b'+' => Reply::Status,
        b'-' => Reply::Error(String::from_utf8_lossy(text).into_owned()),
        b':' | b'*' => {
            let number = std::str::from_utf8(text).ok();
            let number = number.and_then(|text| text.parse().ok());
            Reply::Integer(number.ok_or("no number")?)
        }
        b'$' if text == b"-1" => Reply::Bulk(None),
        b'$' => {
            let length = wire::length(text)?;
            if rest.len() < length + 2 {
                return Ok(None);
            }
            if &rest[length..length + 2] != b"\r\n" {
                return Err("a value does not end where it should".to_owned());
            }
            inbox.advance(head + 1);
            let value = inbox.split_to(length).freeze();
            inbox.advance(2);
            return Ok(Some(Reply::Bulk(Some(value))));
        }
        other => return Err(format!("an unknown kind of reply: {other}")),
    };
    inbox.advance(head + 1);
    Ok(Some(reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_has_the_expected_bytes() {
        let mut out = Vec::new();
        command(&mut out, &[b"SET", b"k", b"v\r\n"]);
        command(&mut out, &[b"WAIT", b"1", b"0"]);
        let golden =
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3\r\nv\r\n\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n";
        assert_eq!(out, golden);
    }

    #[test]
    fn replies_are_decoded_one_by_one_when_complete() {
        let whole = b"+OK\r\n:1\r\n$3\r\na\r\n\r\n$-1\r\n-ERR no\r\n";
        let want = [
            Reply::Status,
            Reply::Integer(1),
            Reply::Bulk(Some(Bytes::from_static(b"a\r\n"))),
            Reply::Bulk(None),
            Reply::Error("ERR no".to_owned()),
        ];
        // The result does not depend on where the bytes are split.
        for cut in 0..whole.len() {
            let mut got = Vec::new();
            let mut inbox = BytesMut::from(&whole[..cut]);
            for more in [&b""[..], &whole[cut..]] {
                inbox.extend_from_slice(more);
                while let Some(reply) = reply(&mut inbox).unwrap() {
                    got.push(reply);
                }
            }
            assert_eq!(got, want, "{cut}");
        }
    }

    #[test]
    fn invalid_input_is_an_error() {
        for bad in [
            &b"\r\n"[..],
            b"\n",
            b"?\r\n",
            b":\r\n",
            b":x\r\n",
            b"$-2\r\n",
            b"$1x\r\n",
            b"$1\r\nabc",
            b"$99999999999\r\n",
        ] {
            assert!(reply(&mut BytesMut::from(bad)).is_err(), "{bad:?}");
        }
        assert!(reply(&mut BytesMut::from(&vec![b'+'; 70_000][..])).is_err());
    }
}
