//! The measured systems as key-value stores, each through the connection of a client.
//!
//! Each client uses its protocol as directly as possible and does as little as possible itself. So two results differ
//! because of the servers, not the clients.
//!
//! | file | system | durability of an acknowledged write |
//! |---|---|---|
//! | `psp.rs` | PSP Edge | synced on a majority |
//! | `etcd.rs` | etcd | synced on a majority |
//! | `nats.rs` | a key-value bucket of NATS JetStream | synced on a majority, with `sync_interval: always` |
//! | `redis.rs` | Redis and `WAIT 1` | synced on the primary, received by a replica |
//! | | Valkey and `WAITAOF 1 1` | synced on the primary and on a replica |
//! | `postgres.rs` | PostgreSQL | synced on the primary and on a standby |
//! | `plain.rs` | plain HTTP: nginx with files, a stand-in for the PSP reference server | none |
//! | `wire.rs` | helpers for connections | |

pub mod etcd;
pub mod nats;
pub mod plain;
pub mod postgres;
pub mod psp;
pub mod redis;
pub(crate) mod wire;

use std::future::Future;

use bytes::Bytes;

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The read shows every write that was acknowledged before.
    Linearizable,
    /// The read shows the state of the node that gets the request.
    Local,
}

/// A store that is running.
pub trait Store {
    /// A client's connection.
    type Connection: Connection + 'static;

    /// Tells the clients that the values are [logins](crate::logins). Most stores treat all values alike.
    fn use_logins(&mut self) {}

    /// Tells the clients whether to accept compressed responses. Most stores have none.
    fn accept_gzip(&mut self, _accepts: bool) {}

    /// Connects a client. Clients are numbered from 0. The number decides which node a client uses.
    ///
    /// # Errors
    /// An error message.
    fn connect(&self, client: usize) -> impl Future<Output = Result<Self::Connection, String>>;
}

/// A client's connection. It reconnects by itself when needed.
pub trait Connection {
    /// Writes a key for the first time.
    ///
    /// # Errors
    /// An error message.
    fn fill(&mut self, key: usize, body: Bytes) -> impl Future<Output = Result<(), String>> {
        self.put(key, body)
    }

    /// Overwrites an existing key.
    ///
    /// # Errors
    /// An error message. The value may have been written or not.
    fn put(&mut self, key: usize, body: Bytes) -> impl Future<Output = Result<(), String>>;

    /// Reads the complete value of a key.
    ///
    /// # Errors
    /// An error message; also when there is no value.
    fn get(&mut self, key: usize, fresh: Consistency) -> impl Future<Output = Result<(), String>>;
}
