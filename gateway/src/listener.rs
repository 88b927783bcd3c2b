//! Accepts TCP connections and serves HTTP/1.1 and HTTP/2 on them, with or without TLS.
//!
//! Guarantees:
//!
//! - Connections, streams of a connection, the head of a request and silence are limited.
//! - Connections above the limit are accepted and closed at once, so that the kernel's queue stays free.
//! - After a failed `accept`, the listener tries again.
//! - Draining finishes running requests, tells clients to use another connection, and takes a limited time.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::config::LimitsConfig;
use crate::discard::BodyDiscarder;
use crate::guard::{Guard, RequestBytes};
use crate::head_timer::{FirstByte, HeadTimer};
use crate::server::Server;
use crate::tls::Certificates;

/// The pause after a failed `accept`. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Longest time for a TLS handshake, and for the first byte after it.
pub(crate) const FIRST_BYTE: Duration = Duration::from_secs(10);
/// Largest buffer for the head of an HTTP/1.1 request, in bytes. Idle connections have less.
const HEAD_BUFFER: usize = 64 * 1024;
/// HTTP/2 windows: how many bytes a client may send before they are read.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// Most bytes of one HTTP/2 stream that wait to be sent.
const SEND_BUFFER: usize = 128 * 1024;
/// The limit of streams that a client has opened and reset before they are processed. Above it, the connection ends
/// ("rapid reset", CVE-2023-44487).
const PENDING_RESETS: usize = 32;
/// After so many streams that were reset for errors of the client, the connection ends.
const LOCAL_RESETS: usize = 256;

/// Listens for clients on TCP.
pub(crate) struct Listener {
    socket: TcpListener,
    tls: Option<TlsAcceptor>,
    server: Server,
}

impl Listener {
    pub(crate) async fn bind(
        address: SocketAddr,
        tls: Option<TlsAcceptor>,
        server: Server,
    ) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        Ok(Self {
            socket,
            tls,
            server,
        })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Accepts connections until draining begins. Open connections continue in the app's tasks.
    pub(crate) async fn run(self) {
        let app = Arc::clone(&self.server.app);
        loop {
            let accepted = tokio::select! {
                accepted = self.socket.accept() => accepted,
                () = app.draining.cancelled() => return,
            };
            let (socket, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "accepting a connection failed");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(place) = app.connections.acquire(peer.ip()) else {
                app.metrics.connections_refused.increment(1);
                drop(socket);
                continue;
            };
            let (server, tls) = (self.server.for_connection(&place), self.tls.clone());
            app.tasks.spawn(async move {
                server.app.metrics.connections.increment(1);
                let app = Arc::clone(&server.app);
                tokio::select! {
                    () = connection(socket, tls, server) => {}
                    () = app.cut_off.cancelled() => {}
                }
                app.metrics.connections.decrement(1);
                drop(place);
            });
        }
    }
}

async fn connection(socket: TcpStream, tls: Option<TlsAcceptor>, server: Server) {
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "a socket refused TCP_NODELAY");
    }
    let Some(tls) = tls else {
        return serve(socket, server).await;
    };
    match timeout(FIRST_BYTE, tls.accept(socket)).await {
        Ok(Ok(stream)) => serve(stream, server).await,
        Ok(Err(error)) => {
            server.app.metrics.handshakes_failed.increment(1);
            tracing::debug!(%error, "a TLS handshake failed");
        }
        Err(_late) => server.app.metrics.handshakes_failed.increment(1),
    }
}

async fn serve<T>(stream: T, server: Server)
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let app = Arc::clone(&server.app);
    let wanted = RequestBytes::default();
    let times = (FIRST_BYTE, app.limits.idle_timeout);
    let guard = Guard::new(stream, wanted.clone(), times.0, times.1);
    let builder = builder(&app.limits, guard.first_byte());
    let io = TokioIo::new(guard);
    let unread = BodyDiscarder {
        tasks: app.tasks.clone(),
        cut: app.cut_off.clone(),
    };
    // Without the box, hyper keeps room for this large future in each idle connection.
    let service =
        service_fn(move |request| Box::pin(server.clone().answer(wanted.count(request, &unread))));
    let mut connection = pin!(builder.serve_connection_with_upgrades(io, service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = app.draining.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended with an error");
    }
}

fn builder(limits: &LimitsConfig, first: FirstByte) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    let limit = limits.header_timeout;
    builder
        .http1()
        .timer(HeadTimer { first, limit })
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(HEAD_BUFFER)
        .half_close(true);
    let headers = u32::try_from(limits.header_bytes.saturating_mul(2)).unwrap_or(u32::MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(PENDING_RESETS)
        .max_local_error_reset_streams(LOCAL_RESETS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_header_list_size(headers)
        .enable_connect_protocol();
    builder
}

/// Regularly loads changed certificates, until draining begins.
pub(crate) async fn reload(certificates: Arc<Certificates>, server: Server) {
    loop {
        tokio::select! {
            () = sleep(certificates.reload_every()) => {}
            () = server.app.draining.cancelled() => return,
        }
        let fresh = Arc::clone(&certificates);
        match tokio::task::spawn_blocking(move || fresh.reload()).await {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => tracing::info!("certificate reloaded"),
            Ok(Err(error)) => {
                tracing::warn!(%error, "certificate not reloaded; the old one stays in use");
            }
            Err(error) => tracing::warn!(%error, "could not check for a new certificate"),
        }
    }
}
