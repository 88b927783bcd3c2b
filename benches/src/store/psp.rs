//! A client of PSP Edge, or of a server with the same API, over HTTP/1.1 or HTTP/2.
//!
//! Over HTTP/1.1 each client has its own connection. Over HTTP/2 clients share [`Psp::shared`] connections. If a node
//! does not answer, its clients switch to the next one. After an error response, the connection is kept.
//!
//! Clients that [follow leaders](Psp::following_leaders) send a request to the node that `PSP-Leader` has named for
//! its session. Each then has a connection to each node, and still one request at a time.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::wire::{dial, limited};
use super::{Connection, Consistency, Store};

const SESSIONS: &str = "/api/v2/sessions";

/// The version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// One request at a time per connection.
    Http1,
    /// Many requests at a time per connection.
    Http2,
}

/// A connection that many clients share.
type Shared = http2::SendRequest<Full<Bytes>>;

/// What the clients know of a session.
#[derive(Clone, Debug)]
struct Session {
    path: Uri,
    /// The node that leads it, by its place among the nodes.
    leader: Option<usize>,
}

/// A running region.
#[derive(Clone, Debug)]
pub struct Psp {
    nodes: Rc<[SocketAddr]>,
    credential: HeaderValue,
    protocol: Protocol,
    limit: Duration,
    follows_leaders: bool,
    /// Whether sessions go by name, in Playwright's form, with full answers.
    uses_logins: bool,
    /// The `Accept-Encoding` of all requests.
    codings: Option<HeaderValue>,
    /// The `Prefer` of a login's save.
    preference: Option<HeaderValue>,
    /// The sessions, by key.
    sessions: Rc<RefCell<Vec<Option<Session>>>>,
    shared: Rc<RefCell<Vec<Option<Shared>>>>,
}

impl Psp {
    /// Creates a client for these nodes. Over HTTP/2 each node has `shared` connections. A request fails if it takes
    /// longer than `limit`.
    ///
    /// # Errors
    /// When there is no node, or the API key has invalid characters.
    pub fn new(
        nodes: Vec<SocketAddr>,
        key: &str,
        protocol: Protocol,
        shared: usize,
        limit: Duration,
    ) -> Result<Self, String> {
        if nodes.is_empty() {
            return Err("there are no nodes".to_owned());
        }
        let mut credential = HeaderValue::try_from(format!("Bearer {key}"))
            .map_err(|error| format!("the API key has invalid characters: {error}"))?;
        credential.set_sensitive(true);
        let slots = vec![None; nodes.len() * shared.max(1)];
        Ok(Self {
            nodes: nodes.into(),
            credential,
            protocol,
            limit,
            follows_leaders: false,
            uses_logins: false,
            codings: None,
            preference: Some(HeaderValue::from_static("skip-unchanged")),
            sessions: Rc::default(),
            shared: Rc::new(RefCell::new(slots)),
        })
    }

    /// Returns a client for the same sessions after the region was restarted, with new addresses and a new API key.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn restarted(
        &self,
        nodes: Vec<SocketAddr>,
        key: &str,
        limit: Duration,
    ) -> Result<Self, String> {
        let each = self.shared.borrow().len() / self.nodes.len();
        let moved = Self::new(nodes, key, self.protocol, each, limit)?;
        Ok(Self {
            follows_leaders: self.follows_leaders,
            sessions: Rc::clone(&self.sessions),
            ..moved
        })
    }

    /// Makes the clients follow the header `PSP-Leader`, or ignore it as they do by default.
    #[must_use]
    pub const fn following_leaders(mut self, follows: bool) -> Self {
        self.follows_leaders = follows;
        self
    }

    /// Makes the clients save logins without `Prefer: skip-unchanged`.
    #[must_use]
    pub fn storing_unchanged(self) -> Self {
        Self {
            preference: None,
            ..self
        }
    }

    /// The leader of a session, from the answer to a write that was sent to `asked`.
    fn leader_in(&self, headers: &HeaderMap, asked: usize) -> Option<usize> {
        if !self.follows_leaders {
            return None;
        }
        let Some(url) = headers.get("psp-leader") else {
            return Some(asked);
        };
        let address: SocketAddr = url.to_str().ok()?.strip_prefix("http://")?.parse().ok()?;
        self.nodes.iter().position(|node| *node == address)
    }

    fn session(&self, key: usize) -> Result<Session, String> {
        let session = self.sessions.borrow().get(key).cloned().flatten();
        session.ok_or_else(|| format!("key {key} was not filled"))
    }

    fn set_leader(&self, key: usize, leader: Option<usize>) {
        if let Some(Some(session)) = self.sessions.borrow_mut().get_mut(key) {
            session.leader = leader;
        }
    }

    fn forget_leader(&self, node: usize) {
        if !self.follows_leaders {
            return;
        }
        for session in self.sessions.borrow_mut().iter_mut().flatten() {
            session.leader.take_if(|leader| *leader == node);
        }
    }

    /// HTTP/2 needs the whole URI, HTTP/1.1 only the path.
    fn uri(&self, path: &str) -> Result<Uri, String> {
        let text = match self.protocol {
            Protocol::Http1 => path.to_owned(),
            Protocol::Http2 => format!("http://psp{path}"),
        };
        text.parse().map_err(|error| format!("{text}: {error}"))
    }

    async fn dial(&self, client: usize, node: usize) -> Result<Sender, String> {
        let address = self.nodes[node];
        let fails = |error: &dyn std::fmt::Display| format!("{address}: {error}");
        let open = async || dial(address).await.map(TokioIo::new);
        match self.protocol {
            Protocol::Http1 => {
                let (sender, connection) = http1::handshake(open().await?)
                    .await
                    .map_err(|error| fails(&error))?;
                tokio::task::spawn_local(connection);
                Ok(Sender::Http1(sender))
            }
            Protocol::Http2 => {
                let each = self.shared.borrow().len() / self.nodes.len();
                let slot = node * each + (client / self.nodes.len()) % each;
                let known = self.shared.borrow()[slot].clone();
                if let Some(known) = known.filter(|known| !known.is_closed()) {
                    return Ok(Sender::Http2(known));
                }
                let (sender, connection) = http2::handshake(TokioExecutor::new(), open().await?)
                    .await
                    .map_err(|error| fails(&error))?;
                tokio::task::spawn_local(connection);
                self.shared.borrow_mut()[slot] = Some(sender.clone());
                Ok(Sender::Http2(sender))
            }
        }
    }
}

impl Store for Psp {
    type Connection = PspConnection;

    fn use_logins(&mut self) {
        self.uses_logins = true;
    }

    fn accept_gzip(&mut self, accepts: bool) {
        self.codings = accepts.then(|| HeaderValue::from_static("gzip, deflate"));
    }

    async fn connect(&self, client: usize) -> Result<PspConnection, String> {
        let node = client % self.nodes.len();
        let mut senders: Vec<_> = self.nodes.iter().map(|_| None).collect();
        senders[node] = Some(self.dial(client, node).await?);
        Ok(PspConnection {
            store: self.clone(),
            client,
            node,
            senders,
        })
    }
}

/// A client of [`Psp`].
#[derive(Debug)]
pub struct PspConnection {
    store: Psp,
    client: usize,
    /// The node that gets the requests for sessions without a known leader.
    node: usize,
    /// The connections, by node.
    senders: Vec<Option<Sender>>,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(Shared),
}

impl PspConnection {
    async fn ask(
        &mut self,
        node: usize,
        method: Method,
        path: &Uri,
        body: Bytes,
    ) -> Result<(HeaderMap, Bytes), String> {
        let asked = limited(self.store.limit, self.ask_once(node, method, path, body)).await;
        let (head, body) = match asked {
            Ok(answer) => answer,
            Err(why) => {
                if node == self.node {
                    self.node = (node + 1) % self.senders.len();
                }
                self.senders[node] = None;
                self.store.forget_leader(node);
                return Err(why);
            }
        };
        if head.status.is_success() {
            return Ok((head.headers, body));
        }
        self.store.forget_leader(node);
        let body = String::from_utf8_lossy(&body);
        Err(format!("{}: {body}", head.status))
    }

    async fn ask_once(
        &mut self,
        node: usize,
        method: Method,
        path: &Uri,
        body: Bytes,
    ) -> Result<(http::response::Parts, Bytes), String> {
        let sender = match &mut self.senders[node] {
            Some(sender) => sender,
            none => none.insert(self.store.dial(self.client, node).await?),
        };
        let writes = !body.is_empty();
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = path.clone();
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, self.store.credential.clone());
        if let Some(codings) = &self.store.codings {
            headers.insert(header::ACCEPT_ENCODING, codings.clone());
        }
        if writes {
            const JSON: HeaderValue = HeaderValue::from_static("application/json");
            headers.insert(header::CONTENT_TYPE, JSON);
            if !self.store.uses_logins {
                headers.insert("prefer", HeaderValue::from_static("return=minimal"));
            } else if let Some(preference) = &self.store.preference {
                headers.insert("prefer", preference.clone());
            }
        }
        let response = match sender {
            Sender::Http1(sender) => {
                headers.insert(header::HOST, HeaderValue::from_static("psp"));
                sender.ready().await.map_err(|error| error.to_string())?;
                sender.send_request(request).await
            }
            Sender::Http2(sender) => {
                sender.ready().await.map_err(|error| error.to_string())?;
                sender.send_request(request).await
            }
        };
        let response = response.map_err(|error| error.to_string())?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| error.to_string())?;
        Ok((head, body.to_bytes()))
    }
}

impl Connection for PspConnection {
    async fn fill(&mut self, key: usize, body: Bytes) -> Result<(), String> {
        let (headers, path) = if self.store.uses_logins {
            let path = self
                .store
                .uri(&format!("{SESSIONS}/@session-{key}?format=playwright"))?;
            (self.ask(self.node, Method::PUT, &path, body).await?.0, path)
        } else {
            let sessions = self.store.uri(SESSIONS)?;
            let (headers, _) = self.ask(self.node, Method::POST, &sessions, body).await?;
            let place = headers.get(header::LOCATION);
            let place = place.and_then(|place| place.to_str().ok());
            let path = self
                .store
                .uri(place.ok_or("the response to the creation has no Location")?)?;
            (headers, path)
        };
        let leader = self.store.leader_in(&headers, self.node);
        let mut sessions = self.store.sessions.borrow_mut();
        if sessions.len() <= key {
            sessions.resize(key + 1, None);
        }
        sessions[key] = Some(Session { path, leader });
        Ok(())
    }

    async fn put(&mut self, key: usize, body: Bytes) -> Result<(), String> {
        let Session { path, leader } = self.store.session(key)?;
        let node = leader.unwrap_or(self.node);
        let (headers, _) = self.ask(node, Method::PUT, &path, body).await?;
        self.store
            .set_leader(key, self.store.leader_in(&headers, node));
        Ok(())
    }

    async fn get(&mut self, key: usize, fresh: Consistency) -> Result<(), String> {
        let Session { mut path, leader } = self.store.session(key)?;
        let mut node = leader.unwrap_or(self.node);
        if fresh == Consistency::Local {
            node = self.node;
            path = format!("{path}?consistency=local")
                .parse()
                .map_err(|error| format!("{error}"))?;
        }
        let (_, body) = self.ask(node, Method::GET, &path, Bytes::new()).await?;
        if body.is_empty() {
            return Err("an empty document".to_owned());
        }
        Ok(())
    }
}
