//! The workers that have dialed this node. Inside a worker's WebSocket, the node is an HTTP/2 client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::extract::ws::{Message, WebSocket};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Request};
use parking_lot::Mutex;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};
use tokio::io::{self, AsyncWriteExt as _, DuplexStream};
use tokio::time::{sleep, timeout};
use tokio_util::io::ReaderStream;

use super::pipes::{self, BUFFER_BYTES, Broken, PING_INTERVAL, PING_TIMEOUT, Pipe, Pipes};
use crate::guard::RequestBytes;
use crate::metrics::show_workers;
use crate::operator_keys::OperatorKeys;

/// Largest message of a worker, in bytes.
const MAX_MESSAGE: usize = 1024 * 1024;

/// What a worker says of itself.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Status {
    places: u16,
    browsers: u16,
    draining: bool,
    #[serde(flatten)]
    pub(crate) features: Features,
}

/// The settings of a login that a worker follows. A worker of release 0.11.0 would ignore them.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Features {
    pub(crate) proxies: bool,
    pub(crate) allowed_hosts: bool,
}

impl Features {
    /// Whether it has all that is needed.
    pub(crate) const fn covers(self, needed: Self) -> bool {
        (self.proxies || !needed.proxies) && (self.allowed_hosts || !needed.allowed_hosts)
    }
}

/// The workers at some nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Survey {
    /// Whether a node is configured for workers.
    pub(crate) has_key: bool,
    pub(crate) workers: Vec<(u64, Status)>,
}

impl Survey {
    /// The worker of a random free place. Gateways that choose at the same moment thus spread their browsers.
    pub(crate) fn choose(&self) -> Option<u64> {
        use rand::seq::IndexedRandom as _;
        let free = |(_, it): &(u64, Status)| {
            if it.draining {
                0
            } else {
                u32::from(it.places.saturating_sub(it.browsers))
            }
        };
        Some(self.workers.choose_weighted(&mut rand::rng(), free).ok()?.0)
    }
}

struct Tunnel {
    /// Tells a worker's new tunnel from an old one that has not timed out yet.
    number: u64,
    pipes: Pipes,
    status: Status,
}

/// See the module.
pub(crate) struct Tunnels {
    pub(crate) keys: OperatorKeys,
    open: Mutex<BTreeMap<u64, Tunnel>>,
    count: AtomicU64,
}

impl Default for Tunnels {
    fn default() -> Self {
        Self {
            keys: OperatorKeys::new(&[]),
            open: Mutex::default(),
            count: AtomicU64::default(),
        }
    }
}

impl Tunnels {
    /// Accepts only these keys from now on. Tunnels with other ones end.
    pub(crate) fn set_keys(&self, keys: &[SecretString]) {
        self.keys.replace(keys);
        if !keys.is_empty() {
            self.show();
        }
    }

    pub(super) fn survey(&self) -> Survey {
        Survey {
            has_key: !self.keys.is_empty(),
            workers: self
                .open
                .lock()
                .iter()
                .map(|(worker, it)| (*worker, it.status))
                .collect(),
        }
    }

    /// The browsers of the workers at this node.
    pub(crate) fn browsers(&self) -> u32 {
        self.sum(|status| status.browsers)
    }

    fn sum(&self, of: fn(Status) -> u16) -> u32 {
        self.open
            .lock()
            .values()
            .map(|tunnel| u32::from(of(tunnel.status)))
            .sum()
    }

    fn show(&self) {
        let places = self.sum(|it| if it.draining { it.browsers } else { it.places });
        show_workers(self.sum(|_| 1), places, self.browsers());
    }

    pub(super) async fn open(&self, worker: u64) -> Result<Pipe, Broken> {
        let pipes = self
            .open
            .lock()
            .get(&worker)
            .map(|tunnel| tunnel.pipes.clone());
        pipes.ok_or(Broken)?.open(worker).await
    }

    /// Completes the upgrade of a worker's request, and serves its tunnel until that breaks, its key is revoked, or `end`.
    pub(crate) fn accept(
        self: std::sync::Arc<Self>,
        upgrade: axum::extract::WebSocketUpgrade,
        worker: u64,
        request: http::request::Parts,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> axum::response::Response {
        upgrade.max_message_size(MAX_MESSAGE).max_frame_size(MAX_MESSAGE).read_buffer_size(BUFFER_BYTES).on_upgrade(move |socket| async move {
            let (inner, outer) = io::duplex(BUFFER_BYTES);
            let number = self.count.fetch_add(1, Ordering::Relaxed);
            tracing::info!(worker, "a worker has connected");
            tokio::select! {
                () = carry(socket, outer, request.extensions.get().cloned().unwrap_or_default()) => {}
                _ = self.follow(inner, worker, number, &request.headers) => {}
                () = end => {}
            }
            tracing::info!(worker, "a worker has disconnected");
            self.open.lock().retain(|_, tunnel| tunnel.number != number);
            self.show();
        })
    }

    /// Lists a worker, and keeps its status current.
    async fn follow(
        &self,
        stream: DuplexStream,
        worker: u64,
        number: u64,
        headers: &HeaderMap,
    ) -> Result<(), Broken> {
        let pipes = Pipes::over(stream).await?;
        while self.keys.is_in(headers) {
            let ask = async {
                let request = Request::get("/status").body(Body::empty())?;
                pipes::read_json(pipes::send(pipes.clone().open(worker).await?, request).await?)
                    .await
            };
            let status = timeout(PING_TIMEOUT, ask).await??;
            self.open.lock().insert(
                worker,
                Tunnel {
                    number,
                    pipes: pipes.clone(),
                    status,
                },
            );
            self.show();
            sleep(PING_INTERVAL).await;
        }
        Ok(())
    }
}

/// Carries a stream of bytes in binary messages.
async fn carry(socket: WebSocket, stream: DuplexStream, wanted: RequestBytes) {
    let ((sink, mut messages), (reader, mut writer)) = (socket.split(), io::split(stream));
    let outgoing = ReaderStream::with_capacity(reader, BUFFER_BYTES)
        .map_ok(Message::Binary)
        .map_err(axum::Error::new);
    let incoming = async {
        loop {
            wanted.add_body(MAX_MESSAGE);
            match messages.next().await {
                Some(Ok(Message::Binary(bytes))) if writer.write_all(&bytes).await.is_ok() => {}
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
                _ => return,
            }
        }
    };
    tokio::select! {
        _ = outgoing.forward(sink) => {}
        () = incoming => {}
    }
}
