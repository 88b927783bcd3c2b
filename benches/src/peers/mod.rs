//! Starts PSP Edge and the systems it is compared with on this machine, each with the settings for data that must not
//! be lost.
//!
//! | file | system |
//! |---|---|
//! | `psp.rs` | `pspd dev` with three nodes |
//! | `etcd.rs` | three members with their defaults |
//! | `nats.rs` | three servers, JetStream, `sync_interval: always` |
//! | `redis.rs` | a primary and two replicas, `appendfsync always` |
//! | `postgres.rs` | a primary and two standbys, one of which must have synced |
//! | `nginx.rs` | one worker and files |
//! | `reference.rs` | the stand-in for the PSP reference server |
//! | `program.rs` | a `pspd` program with its settings |
//! | `server.rs` | a server process: start, signal, wait |
//!
//! All systems use the loopback interface, and a folder of their own that is empty at the start. Servers are ended by
//! their process ids, also when they are dropped. If this process gets SIGKILL, servers may be left running.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::signal::unix::{self, SignalKind};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use crate::store::Store;

pub mod etcd;
pub mod nats;
pub mod nginx;
pub mod postgres;
mod program;
pub mod psp;
pub mod redis;
pub mod reference;
mod server;

pub use program::Program;
pub use server::{Server, signal};

/// Maximum time until a system is ready.
const READY_TIMEOUT: Duration = Duration::from_mins(1);
/// Interval of the checks whether a system is ready.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Number of nodes of each system that has nodes.
const NODES: u16 = 3;

/// Absolute paths and ports of a benchmark.
#[derive(Clone, Debug)]
pub struct BenchPaths {
    /// The folder in which each system has its own.
    pub folder: PathBuf,
    /// The folder with the programs of `benches/peers/install`.
    pub bin: PathBuf,
    /// The `pspd` program.
    pub pspd: Program,
    /// The script of the stand-in for the PSP reference server.
    pub reference: PathBuf,
    /// The first port. Up to 999 after it are used.
    pub port: u16,
}

impl BenchPaths {
    /// For benchmarks of PSP Edge alone: its program, a folder, and the first port.
    ///
    /// # Errors
    /// When a path cannot be made absolute.
    pub fn for_product(pspd: &Program, folder: &Path, port: u16) -> Result<Self, String> {
        let folder = std::path::absolute(folder)
            .map_err(|error| format!("{}: {error}", folder.display()))?;
        Ok(Self {
            bin: folder.join("bin"),
            pspd: pspd.clone(),
            reference: PathBuf::new(),
            port,
            folder,
        })
    }

    /// Creates an empty folder for a system, and removes an old one.
    ///
    /// # Errors
    /// An error message.
    pub fn create_empty_folder(&self, name: &str) -> Result<PathBuf, String> {
        let folder = self.folder.join(name);
        let fails = |error: std::io::Error| format!("{}: {error}", folder.display());
        if folder.exists() {
            std::fs::remove_dir_all(&folder).map_err(fails)?;
        }
        std::fs::create_dir_all(&folder).map_err(fails)?;
        Ok(folder)
    }

    /// Returns the port at this offset, after a check that it is free.
    ///
    /// # Errors
    /// An error message.
    pub fn port(&self, offset: u16) -> Result<u16, String> {
        let port = self.port.saturating_add(offset);
        let free = std::net::TcpListener::bind(local(port));
        free.map_err(|error| format!("port {port}, on which a server is to listen: {error}"))?;
        Ok(port)
    }
}

/// A running system.
pub trait Peer: Sized {
    /// The client for this system.
    type Store: Store;

    /// Starts the system, and waits until it is ready.
    ///
    /// # Errors
    /// An error message. No process of the system is left then.
    fn start(place: &BenchPaths) -> impl Future<Output = Result<Self, String>>;

    /// Creates clients, which know the current leader. A request fails if it takes longer than `limit`.
    ///
    /// # Errors
    /// An error message.
    fn store(&self, limit: Duration) -> impl Future<Output = Result<Self::Store, String>>;

    /// Returns the processes of the nodes. Their descendants count with them.
    fn nodes(&self) -> Vec<u32>;

    /// Returns the process to kill when the leader is to fail.
    ///
    /// # Errors
    /// An error message; also when the system has no leader that can be replaced.
    fn leader(&self) -> impl Future<Output = Result<u32, String>>;

    /// Shuts the system down.
    fn stop(self) -> impl Future<Output = ()>;
}

/// Runs a benchmark on this thread, in a `LocalSet`.
///
/// # Errors
/// The benchmark's error, or that SIGINT or SIGTERM stopped it.
pub fn run_until_signal<T>(
    benchmark: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    LocalSet::new().block_on(&runtime, async {
        let interrupted = async {
            let listen = |kind| unix::signal(kind).map_err(|error| error.to_string());
            let mut int = listen(SignalKind::interrupt())?;
            let mut term = listen(SignalKind::terminate())?;
            tokio::select! {
                _ = int.recv() => {}
                _ = term.recv() => {}
            }
            Ok::<_, String>(())
        };
        // A signal drops the benchmark, and with it the running system, which ends its processes.
        tokio::select! {
            done = benchmark => done,
            stopped = interrupted => stopped.and_then(|()| Err("stopped by a signal".to_owned())),
        }
    })
}

/// Removes the data of a system, and syncs the disk. Otherwise the remaining writes would slow the next system down.
pub(crate) async fn clean(folder: PathBuf) -> Result<(), String> {
    let removed = tokio::task::spawn_blocking(move || {
        let removed = std::fs::remove_dir_all(&folder);
        rustix::fs::sync();
        removed.map_err(|error| format!("{}: {error}", folder.display()))
    });
    removed.await.map_err(|error| error.to_string())?
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// Repeats a check until it succeeds. After `limit`, returns the last error.
async fn until<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let end = Instant::now() + limit;
    loop {
        match check().await {
            Ok(found) => return Ok(found),
            Err(why) if Instant::now() >= end => {
                return Err(format!("{what}: not within {limit:?}: {why}"));
            }
            Err(_) => sleep(CHECK_INTERVAL).await,
        }
    }
}

/// Repeats a check until it succeeds, and fails at once if a server has ended.
async fn ready<T>(
    what: &str,
    servers: &mut [Server],
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let mut ended = None;
    let found = until(what, READY_TIMEOUT, async || {
        let all = servers.iter_mut().try_for_each(Server::check_running);
        if let Err(why) = all {
            ended = Some(why);
            return Ok(None);
        }
        check().await.map(Some)
    });
    let found = found.await?;
    found.ok_or_else(|| ended.unwrap_or_default())
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}
