//! A region goes from two shards to five by the operator's command while clients write by name. Locks and their waiters,
//! watches, idempotency keys and cursors from before go on working, and everything is there after a restart.

use std::collections::{BTreeMap, BTreeSet};

use kit::{Cluster, until};
use model::id::SessionId;
use model::status::ClusterStatus;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::clients::{Clients, ok};
use crate::support::start_with;

/// Locked sessions. Each gets into a new shard with a chance of five in eight.
const LOCKED: usize = 16;
const WRITERS: usize = 3;
/// Names that each writer saves again and again. Each tenth save has a new one.
const NAMES_OF_A_WRITER: usize = 8;

/// Sends requests of the cluster's own tenant. It repeats none.
#[derive(Clone)]
struct Client {
    clients: Clients,
    key: String,
}

impl Client {
    fn request(&self, node: usize, method: Method, path: &str) -> RequestBuilder {
        self.clients
            .request(node, &self.key, method, &format!("sessions{path}"))
    }

    /// A save that puts this number into the document.
    fn save(&self, node: usize, name: &str, number: usize) -> RequestBuilder {
        let body = json!({"name": number.to_string()});
        self.request(node, Method::PUT, &format!("/@{name}"))
            .json(&body)
    }

    /// The number in the document of a name.
    async fn load(&self, node: usize, name: &str) -> usize {
        let session = ok(self
            .clients
            .read(node, &self.key, &format!("@{name}"))
            .await);
        session["name"]
            .as_str()
            .expect("a text")
            .parse()
            .expect("a number")
    }

    /// The ids on a page of the list, and the cursor of the next one.
    async fn page(&self, node: usize, cursor: &str) -> (Vec<String>, Option<String>) {
        let path = format!("sessions?limit=5&cursor={cursor}");
        let page = ok(self.clients.get(node, &self.key, &path).await);
        let sessions = page["sessions"].as_array().expect("sessions");
        let ids = sessions
            .iter()
            .map(|session| text(&session["id"]))
            .collect();
        (ids, page["nextCursor"].as_str().map(str::to_owned))
    }

    /// Continues a list that has shown these ids, with each page from another node. No id may come twice.
    async fn list_rest(&self, mut ids: Vec<String>, mut next: Option<String>) -> BTreeSet<String> {
        while let Some(cursor) = next {
            let (more, after) = self.page(ids.len(), &cursor).await;
            ids.extend(more);
            next = after;
        }
        let distinct = BTreeSet::from_iter(ids.iter().cloned());
        assert_eq!(
            distinct.len(),
            ids.len(),
            "a session is listed twice: {ids:?}"
        );
        distinct
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

async fn send(request: RequestBuilder, expected: StatusCode) -> Value {
    let answer = request.send().await.expect("the node answers");
    let (status, body) = (
        answer.status(),
        answer.text().await.expect("a whole answer"),
    );
    assert_eq!(status, expected, "{body}");
    serde_json::from_str(&body).unwrap_or_default()
}

/// Saves names, and loads each through another node, until it is stopped. Returns the last number of each name.
async fn write(client: Client, writer: usize, stop: CancellationToken) -> BTreeMap<String, usize> {
    let mut saved = BTreeMap::new();
    for number in (1..).take_while(|_| !stop.is_cancelled()) {
        let place = if number % 10 == 0 {
            number
        } else {
            number % NAMES_OF_A_WRITER
        };
        let name = format!("writer-{writer}-{place}");
        let is_new = saved.insert(name.clone(), number).is_none();
        let expected = if is_new {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        };
        send(client.save(number, &name, number), expected).await;
        assert_eq!(client.load(number + 1, &name).await, number, "{name}");
    }
    saved
}

/// Asks for the lock of a name until it gets it, always under one key. Returns the token.
async fn until_granted(client: Client, node: usize, name: String) -> String {
    loop {
        let request = client.request(node, Method::POST, &format!("/@{name}/lock"));
        let request = request.header("idempotency-key", format!("wait-{name}"));
        let body = json!({"ttlSeconds": 300, "waitSeconds": 50, "holder": "waiter"});
        let answer = request.json(&body).send().await.expect("the node answers");
        let (status, lock) = (answer.status(), answer.json::<Value>().await.expect("JSON"));
        if status != StatusCode::LOCKED {
            return text(&ok((status, lock))["token"]);
        }
    }
}

/// A session that was saved under an idempotency key, and has a lock, a waiter and a watch.
struct Locked {
    name: String,
    id: String,
    token: String,
    waiter: JoinSet<String>,
    watch: Response,
}

impl Locked {
    fn first_save(client: &Client, node: usize, name: &str) -> RequestBuilder {
        client.save(node, name, 1).header("idempotency-key", name)
    }

    async fn new(client: &Client, node: usize, name: String) -> Self {
        let id =
            text(&send(Self::first_save(client, node, &name), StatusCode::CREATED).await["id"]);
        let lock = client.request(node, Method::POST, &format!("/@{name}/lock"));
        let lock = send(lock.json(&json!({"ttlSeconds": 300})), StatusCode::OK).await;
        let mut waiter = JoinSet::new();
        waiter.spawn(until_granted(client.clone(), node + 1, name.clone()));
        let watch = client.request(node + 2, Method::GET, &format!("/{id}/events"));
        let watch = watch.send().await.expect("the node answers");
        assert_eq!(watch.status(), StatusCode::OK);
        let token = text(&lock["token"]);
        Self {
            name,
            id,
            token,
            waiter,
            watch,
        }
    }

    /// Uses all that it had before the splits. Afterwards the waiter has the lock.
    async fn use_and_hand_over(&mut self, client: &Client, node: usize) {
        let name = &self.name;
        assert!(
            self.waiter.try_join_next().is_none(),
            "{name}: the waiter has ended"
        );
        send(client.save(node, name, 9), StatusCode::LOCKED).await;
        send(
            client.save(node, name, 2).header("psp-lock", &self.token),
            StatusCode::OK,
        )
        .await;

        let mut events = String::new();
        while !events.contains("id: 1.2") {
            let chunk = self
                .watch
                .chunk()
                .await
                .expect("the watch delivers the save");
            events.push_str(&String::from_utf8_lossy(&chunk.expect("the watch goes on")));
        }
        assert!(!events.contains("session.deleted"), "{events}");

        let again = Self::first_save(client, node, name)
            .send()
            .await
            .expect("the node answers");
        assert_eq!(again.status(), StatusCode::CREATED, "{name}");
        assert_eq!(again.headers()["idempotency-replayed"], "true");
        assert_eq!(again.json::<Value>().await.expect("JSON")["id"], self.id);
        assert_eq!(client.load(node + 1, name).await, 2, "{name}");

        let release = client.request(node, Method::DELETE, &format!("/@{name}/lock"));
        send(
            release.header("psp-lock", &self.token),
            StatusCode::NO_CONTENT,
        )
        .await;
        let granted = self.waiter.join_next().await.expect("there is a waiter");
        let old = std::mem::replace(&mut self.token, granted.expect("it gets the lock"));
        send(
            client.save(node, name, 9).header("psp-lock", old),
            StatusCode::CONFLICT,
        )
        .await;
    }
}

async fn until_five_shards(cluster: &Cluster, node: usize) -> ClusterStatus {
    until("the node shows five shards with leaders", async || {
        let status: ClusterStatus =
            serde_json::from_value(cluster.admin(node, "cluster").await?).ok()?;
        let led = status
            .placement
            .iter()
            .filter(|group| group.is_shard() && group.leader.is_some());
        (status.shards == 5 && led.count() == 5).then_some(status)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_shards_become_five_while_clients_write_lock_watch_and_list() {
    let mut cluster = start_with(&["cluster.shards=2"]).await;
    let client = Client {
        clients: Clients::of(&cluster),
        key: cluster.api_key(),
    };
    let mut locked = Vec::new();
    for node in 0..LOCKED {
        locked.push(Locked::new(&client, node, format!("locked-{node}")).await);
    }
    let (first_page, cursor) = client.page(0, "").await;
    let (stop, mut writers) = (CancellationToken::new(), JoinSet::new());
    for writer in 0..WRITERS {
        writers.spawn(write(client.clone(), writer, stop.clone()));
    }

    // The writers and the waiters run on the runtime's threads meanwhile.
    cluster.run("cluster shards 5 --wait --timeout 60s");
    let table = until_five_shards(&cluster, 0).await.table();
    stop.cancel();
    let saved: BTreeMap<String, usize> = writers.join_all().await.into_iter().flatten().collect();
    assert!(
        saved.len() > WRITERS * NAMES_OF_A_WRITER,
        "hardly any save: {saved:?}"
    );
    let shard_of =
        |session: &Locked| table.shard_of(session.id.parse::<SessionId>().expect("an id").slot());
    assert!(
        locked
            .iter()
            .any(|session| table.origin(shard_of(session)).is_some())
    );

    let listed = client.list_rest(first_page, cursor).await;
    for (node, session) in locked.iter_mut().enumerate() {
        assert!(
            listed.contains(&session.id),
            "{} is not listed",
            session.name
        );
        session.use_and_hand_over(&client, node).await;
    }

    // Ends the watches, for which a node would wait when it stops.
    let tokens = Vec::from_iter(
        locked
            .into_iter()
            .map(|session| (session.name, session.token)),
    );
    cluster.stop().await;
    cluster.start_again().await;
    for node in 0..3 {
        assert_eq!(until_five_shards(&cluster, node).await.table(), table);
    }
    for (name, number) in &saved {
        assert_eq!(client.load(*number, name).await, *number, "{name}");
    }
    for (node, (name, token)) in tokens.iter().enumerate() {
        send(client.save(node, name, 9), StatusCode::LOCKED).await;
        send(
            client.save(node, name, 3).header("psp-lock", token),
            StatusCode::OK,
        )
        .await;
    }
    let all = client.list_rest(Vec::new(), Some(String::new())).await;
    assert_eq!(all.len(), LOCKED + saved.len());
    assert_eq!(
        ok(client.clients.get(1, &client.key, "sessions?limit=1").await)["total"],
        all.len()
    );
    cluster.stop().await;
}
