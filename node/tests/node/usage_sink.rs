//! A usage sink that fails in every way, and still gets every record; and one that refuses an event for good.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kit::until;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::support::clients::{Clients, ok};
use crate::support::start_with;

/// What a sink has received.
#[derive(Default)]
struct Taken {
    /// By id. A repeated event must be the same.
    events: BTreeMap<String, Value>,
    /// Ids in the order of their first arrival.
    order: Vec<String>,
    repeated: usize,
    headers: Vec<String>,
}

#[derive(Clone, Default)]
struct Sink {
    taken: Arc<Mutex<Taken>>,
    /// How many requests came. Of those that came while the sink hung, only the first counts.
    requests: Arc<AtomicUsize>,
    /// Ends the hanging.
    released: CancellationToken,
}

/// Starts a server that passes each connection to `answer`. Returns the setting that makes it the sink, and its task.
pub(crate) async fn listen<F: Future<Output = ()> + Send + 'static>(
    answer: impl Fn(TcpStream) -> F + Send + 'static,
) -> (String, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let setting = format!("usage.sink=http://{}/in", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(answer(stream));
        }
    });
    (setting, server)
}

/// Reads the head and the body of a request.
pub(crate) async fn request(stream: &mut TcpStream) -> Option<(String, Vec<u8>)> {
    let mut bytes = Vec::new();
    loop {
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
        let Some(end) = end else { continue };
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let length = head.split("content-length: ").nth(1)?;
        let length: usize = length.split("\r\n").next()?.parse().ok()?;
        if bytes.len() >= end + 4 + length {
            return Some((head, bytes.split_off(end + 4)));
        }
    }
}

impl Sink {
    /// Answers by the number of the request. The first one gets 500. The second one gets no answer, and hangs until
    /// `released`. The third one is taken, but gets no answer. The fourth one is taken and gets 429. After that, the
    /// sink works.
    async fn answer(self, mut stream: TcpStream) {
        while let Some((head, body)) = request(&mut stream).await {
            // A request that is repeated while the sink hangs must not end the hanging. Only the test does.
            let hangs = self.requests.load(Ordering::Relaxed) == 2 && !self.released.is_cancelled();
            let number = if hangs {
                1
            } else {
                self.requests.fetch_add(1, Ordering::Relaxed)
            };
            if number >= 2 {
                self.take(&head, &body);
            }
            let said = match number {
                0 => "HTTP/1.1 500 No\r\n",
                1 => return self.released.cancelled().await,
                2 => return,
                3 => "HTTP/1.1 429 Later\r\nretry-after: 1\r\n",
                _ => "HTTP/1.1 202 Taken\r\n",
            };
            let said = format!("{said}content-length: 0\r\n\r\n");
            if stream.write_all(said.as_bytes()).await.is_err() {
                return;
            }
        }
    }

    async fn until_has(&self, count: usize) {
        let has_all = async || (self.taken.lock().order.len() == count).then_some(());
        until(&format!("the sink has {count} events"), has_all).await;
    }

    fn take(&self, head: &str, body: &[u8]) {
        let batch: Vec<Value> = serde_json::from_slice(body).expect("a batch is a list");
        let mut taken = self.taken.lock();
        taken.headers.push(head.to_owned());
        for event in batch {
            let id = event["id"].as_str().expect("an id").to_owned();
            if let Some(before) = taken.events.insert(id.clone(), event.clone()) {
                assert_eq!(before, event, "one id, one event");
                taken.repeated += 1;
            } else {
                taken.order.push(id);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_sink_gets_every_record_in_order_and_delays_no_request() {
    let sink = Sink::default();
    let serving = sink.clone();
    let (setting, _server) = listen(move |stream| serving.clone().answer(stream)).await;
    let cluster = start_with(&[&setting]).await;
    let clients = Clients::of(&cluster);
    let payg = clients.key("payg");
    let mut sessions = Vec::new();
    let mut slowest = Duration::ZERO;
    sessions.push(clients.create(0, payg).await);
    let hangs = async || (sink.requests.load(Ordering::Relaxed) == 2).then_some(());
    until("the sink hangs", hangs).await;
    for number in 0..20 {
        let began = Instant::now();
        sessions.push(clients.create(number, payg).await);
        slowest = slowest.max(began.elapsed());
    }
    assert_eq!(sink.requests.load(Ordering::Relaxed), 2, "it still hangs");
    assert!(slowest < Duration::from_secs(2), "{slowest:?}");
    sink.released.cancel();
    sink.until_has(sessions.len()).await;
    // The leader of the ledger is killed, and another one continues.
    for node in 0..3 {
        cluster.dev_node("kill", node);
        for number in 0..4 {
            sessions.push(clients.create(node + 1 + number % 2, payg).await);
        }
        sink.until_has(sessions.len()).await;
        cluster.dev_node("start", node);
    }
    let taken = sink.taken.lock();
    let numbers = 1..=sessions.len();
    let expected: Vec<String> = numbers.map(|number| format!("payg/{number}")).collect();
    assert_eq!(
        taken.order, expected,
        "in the ledger's order, none left out"
    );
    let mut sent: Vec<&str> = (taken.events.values())
        .map(|event| event["data"]["session"].as_str().unwrap())
        .collect();
    sent.sort_unstable();
    sessions.sort_unstable();
    assert_eq!(sent, sessions, "each once");
    assert!(taken.repeated > 0, "what had no answer came again");
    assert!(taken.headers.iter().all(|head| {
        head.starts_with("POST /in ") && head.contains("application/cloudevents-batch+json")
    }));
}

const SECRET: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// Takes signed batches. It refuses those with the record 3 until it is mended.
async fn answer_strictly(sink: Sink, is_mended: Arc<AtomicBool>, mut stream: TcpStream) {
    let signer = gateway::WebhookSigner::new(SECRET).expect("a secret");
    while let Some((head, body)) = request(&mut stream).await {
        let text = String::from_utf8_lossy(&body);
        let time = head
            .lines()
            .find_map(|line| line.strip_prefix("webhook-timestamp: "));
        let time = model::time::UnixMillis(
            time.map_or(0, |time| time.parse::<u64>().expect("seconds") * 1000),
        );
        let headers = signer.headers(&text, time);
        let status = if !headers
            .iter()
            .all(|(name, value)| head.contains(&format!("{name}: {value}")))
        {
            401
        } else if text.contains(r#""payg/3""#) && !is_mended.load(Ordering::Relaxed) {
            422
        } else {
            sink.take(&head, &body);
            200
        };
        let said = format!("HTTP/1.1 {status} Answer\r\ncontent-length: 0\r\n\r\n");
        if stream.write_all(said.as_bytes()).await.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_event_is_set_aside_and_holds_up_no_other() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, format!("{SECRET}\n")).unwrap();
    let signed = format!("secrets.usage_sink_secret={}", secret.path().display());
    let (sink, is_mended) = (Sink::default(), Arc::new(AtomicBool::new(false)));
    let (serving, mended) = (sink.clone(), Arc::clone(&is_mended));
    let answer = move |stream| answer_strictly(serving.clone(), Arc::clone(&mended), stream);
    let (setting, _server) = listen(answer).await;
    let cluster = start_with(&[&setting, &signed]).await;
    let clients = Clients::of(&cluster);
    let (payg, alerts) = (clients.key("payg"), json!({"alertsMicroDollars": [50_000]}));
    ok(clients.patch(0, payg, "tenant", alerts).await);
    for node in 0..6 {
        clients.create(node, payg).await;
    }
    sink.until_has(6).await;
    let refused = |more: &str| cluster.json(&format!("usage refused payg -o json {more}"));
    let list = refused("");
    let [only] = list["refused"].as_array().unwrap().as_slice() else {
        panic!("{list}");
    };
    assert_eq!(
        (&only["status"], &only["event"]["id"]),
        (&json!(422), &json!("payg/3"))
    );
    assert!(cluster.logs().contains("is set aside") && !cluster.logs().contains(&SECRET[6..]));
    is_mended.store(true, Ordering::Relaxed);
    assert_eq!(refused("--resend"), json!({"events": 1}));
    sink.until_has(7).await;
    assert_eq!(refused(""), json!({"refused": []}));
    let taken = sink.taken.lock();
    assert_eq!(taken.events["payg/3"], only["event"]);
    let mark = taken
        .events
        .values()
        .find(|event| event["type"] == "dev.psp.usage.mark");
    assert_eq!(mark.unwrap()["data"]["value"], 50_000);
}
