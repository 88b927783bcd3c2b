//! Starts Redis or Valkey: a primary and two replicas, with an append-only file that is synced for each write. There are no
//! snapshots besides, which is an advantage for Redis.

use std::process::Command;
use std::time::Duration;

use super::{BenchPaths, NODES, Peer, Server, local, ready};
use crate::store::redis::Redis as Store;

/// Running servers.
#[derive(Debug)]
pub struct Redis<const IS_VALKEY: bool> {
    ports: Vec<u16>,
    servers: Vec<Server>,
}

impl<const IS_VALKEY: bool> Peer for Redis<IS_VALKEY> {
    type Store = Store;

    async fn start(place: &BenchPaths) -> Result<Self, String> {
        let (name, program) = if IS_VALKEY {
            ("valkey", place.bin.join("valkey-server"))
        } else {
            ("redis", "/usr/bin/redis-server".into())
        };
        let folder = place.create_empty_folder(name)?;
        let (mut ports, mut servers) = (Vec::new(), Vec::new());
        for node in 0..NODES {
            let port = place.port(500 + node)?;
            let data = folder.join(format!("r{node}"));
            std::fs::create_dir(&data).map_err(|error| error.to_string())?;
            let mut command = Command::new(&program);
            command
                .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
                .args(["--appendonly", "yes", "--appendfsync", "always"])
                .args(["--save", "", "--repl-diskless-sync-delay", "0", "--dir"])
                .arg(&data);
            if let Some(primary) = ports.first() {
                command.args(["--replicaof", "127.0.0.1", &format!("{primary}")]);
            }
            let log = folder.join(format!("r{node}.log"));
            servers.push(Server::start(&mut command, &log)?);
            ports.push(port);
        }
        let nodes: Vec<_> = ports.iter().map(|port| local(*port)).collect();
        let store = Store::new(&nodes, Duration::from_secs(2));
        ready("Redis with two replicas", &mut servers, async || {
            let info = store.info().await?;
            let online = info.matches("state=online").count();
            if online + 1 < nodes.len() {
                return Err(format!("{online} replicas"));
            }
            Ok(())
        })
        .await?;
        Ok(Self { ports, servers })
    }

    async fn store(&self, limit: Duration) -> Result<Store, String> {
        let nodes: Vec<_> = self.ports.iter().map(|port| local(*port)).collect();
        let mut store = Store::new(&nodes, limit);
        store.waits_for_disks = IS_VALKEY;
        Ok(store)
    }

    fn nodes(&self) -> Vec<u32> {
        self.servers.iter().map(Server::pid).collect()
    }

    async fn leader(&self) -> Result<u32, String> {
        Err("Redis has no automatic failover without Sentinel".to_owned())
    }

    async fn stop(self) {
        // Replicas are stopped first, because they would try to reach their primary.
        for server in self.servers.into_iter().rev() {
            server.stop().await;
        }
    }
}
