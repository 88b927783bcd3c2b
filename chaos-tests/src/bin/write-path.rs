//! Carries out writes and reads as a shard's leader does, without HTTP, network, log and disk, so that their processor
//! instructions can be counted.
//!
//! A write reads its body, merges it into the document, compresses and encrypts it, and applies the command to a state
//! in memory. A read is linearizable, and finds its document in the cache. Each kind of request has a thread of its
//! own, because `tests/chaos/cost` counts by thread. Documents, times and ids are the same in each run; keys and nonces
//! are not.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use interface::{NoPermit, ReadRequest, Sessions as _, WriteOp, WriteRequest};
use model::codec::Blob;
use model::id::{RequestId, SessionId, SessionKey, Slot, TenantId};
use model::time::Clock as _;
use rand::{Rng, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use service::ServiceConfig;
use service::testing::FakeRegion;

/// Number of cookies in each kind of document. The empty document shows the fixed cost of a write, the one of 4 KiB the
/// cost of its bytes.
const KINDS: [u8; 2] = [0, 20];
/// Number of different documents of each kind. They are written in turn.
const DOCUMENTS: usize = 16;
/// Log time between two writes. A session remembers a request for as long as it may be repeated (`REPEATABLE`).
const PAUSE: Duration = Duration::from_secs(5);
const REPEATABLE: Duration = Duration::from_secs(20);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

fn main() {
    let writes = std::env::args().nth(1).and_then(|it| it.parse().ok());
    let writes: usize = writes.expect("the argument is a number of writes");
    let region = FakeRegion::new(1, 1, 1, &ServiceConfig::default());
    let mut sessions = KINDS.map(|cookies| Session::new(&region, cookies));
    // The first writes are not counted: they include the start of the process, and the session does not remember its
    // full number of requests yet.
    for session in &mut sessions {
        session.write(DOCUMENTS);
        session.read(1);
    }
    write_each(&mut sessions, writes);
}

/// Writes each session on a thread of its own, and reads the last one as often on another. All threads live until the
/// last one is done, so that no thread id is used twice.
fn write_each(sessions: &mut [Session<'_>], writes: usize) {
    if let Some((first, others)) = sessions.split_first_mut() {
        thread::scope(|scope| {
            scope.spawn(|| {
                first.write(writes);
                write_each(others, writes);
                if others.is_empty() {
                    thread::scope(|scope| {
                        scope.spawn(|| first.read(writes));
                    });
                }
            });
        });
    }
}

struct Session<'a> {
    region: &'a FakeRegion,
    id: SessionId,
    documents: Vec<Blob>,
    written: usize,
}

impl<'a> Session<'a> {
    fn new(region: &'a FakeRegion, cookies: u8) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        Self {
            region,
            id: SessionId::new(region.region(), Slot::wrapping(5), [cookies; 16]),
            documents: (0..DOCUMENTS)
                .map(|_| document(cookies, &mut random))
                .collect(),
            written: 0,
        }
    }

    fn write(&mut self, writes: usize) {
        runtime().block_on(async {
            for _ in 0..writes {
                self.write_next().await;
            }
        });
    }

    fn read(&self, reads: usize) {
        runtime().block_on(async {
            for _ in 0..reads {
                let request = ReadRequest::new(TenantId::DEFAULT, self.id, READ_TIMEOUT);
                let reply = self.region.service(1).read(request, &NoPermit).await;
                reply.expect("a region in memory answers every read");
            }
        });
    }

    async fn write_next(&mut self) {
        let body = self.documents[self.written % DOCUMENTS].clone();
        let op = match self.written {
            0 => WriteOp::Create(body),
            _ => WriteOp::Put(body),
        };
        let key = SessionKey::new(TenantId::DEFAULT, self.id);
        let id = RequestId((self.written as u128).to_be_bytes());
        let request = WriteRequest::new(key, id, self.region.clock.now().plus(REPEATABLE), op);
        let written = self.region.service(1).write(request, &NoPermit).await;
        written.expect("a region in memory takes every write");
        self.region.clock.advance(PAUSE);
        self.written += 1;
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime without I/O can be created")
}

/// A document with this many cookies and a random name.
fn document(cookies: u8, random: &mut impl Rng) -> Blob {
    let mut text = |length: usize| -> String {
        let letters = (0..length).map(|_| char::from(random.sample(rand::distr::Alphanumeric)));
        letters.collect()
    };
    let name = text(12);
    let cookies: Vec<_> = (0..cookies)
        .map(|number| {
            json!({
                "name": format!("cookie-{number}"), "value": text(60), "path": "/",
                "domain": format!(".site-{}.example", number % 4), "expires": 1_900_000_000,
                "httpOnly": true, "secure": true, "sameSite": "Lax",
            })
        })
        .collect();
    let body = json!({"name": name, "tags": ["login"], "cookies": cookies, "origins": []});
    Blob(Bytes::from(body.to_string()))
}
