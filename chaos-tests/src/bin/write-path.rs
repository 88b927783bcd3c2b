//! Carries out writes and reads as a shard's leader does, without HTTP, network, log and disk, so that their processor
//! instructions can be counted.
//!
//! A write reads its body, merges it into the document, compresses and encrypts it, and applies the command to a state
//! in memory. A read is linearizable, and finds its document in the cache. Each kind of request has a thread of its
//! own, because `tests/chaos/cost` counts by thread. Documents, times and ids are the same in each run; keys and nonces
//! are not.

use std::hint::black_box;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use document::forms::{self, Form, Output};
use interface::{
    NamedRead, NamedSessions as _, NamedWrite, NoPermit, ReadReply, ReadRequest, Sessions as _,
    WriteOp, WriteRequest,
};
use model::codec::Blob;
use model::id::{RequestId, SessionId, SessionKey, Slot, TenantId};
use model::name::SessionName;
use model::time::Clock as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{Rng, RngExt as _, SeedableRng as _};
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
    // A region in memory copies its state for each write, so this one has its own.
    let other = FakeRegion::new(1, 1, 1, &ServiceConfig::default());
    let mut login = Login::new(&other);
    login.save(DOCUMENTS);
    login.load(1);
    let [empty, usual] = &mut sessions;
    on_new_thread(|| {
        empty.write(writes);
        on_new_thread(|| {
            usual.write(writes);
            on_new_thread(|| {
                usual.read(writes);
                on_new_thread(|| {
                    login.save(writes);
                    on_new_thread(|| login.load(writes));
                });
            });
        });
    });
}

/// Each thread lives until the later ones are done, so that no thread id is used twice.
fn on_new_thread(work: impl FnOnce() + Send) {
    thread::scope(|scope| {
        scope.spawn(work);
    });
}

/// A login of 64 KiB with a name. Each save changes three of its cookies.
struct Login<'a> {
    region: &'a FakeRegion,
    name: SessionName,
    states: Vec<Bytes>,
    saved: usize,
}

impl<'a> Login<'a> {
    fn new(region: &'a FakeRegion) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut text = || Alphanumeric.sample_string(&mut random, 60);
        let entries: Vec<_> = (0..440).map(|number| json!({"name": format!("key-{number}"), "value": json!({"id": text(), "seen": true, "kind": "message"}).to_string()})).collect();
        let entries = json!(entries);
        let mut cookies = |numbers: Range<u8>| {
            numbers.map(|number| format!(r#"{{"name":"cookie-{number}","value":"{}","domain":".site.example","path":"/","expires":-1,"httpOnly":true,"secure":true,"sameSite":"Lax"}}"#, text())).collect::<Vec<_>>().join(",")
        };
        let same = cookies(3..20);
        let states = (0..DOCUMENTS).map(|_| format!(r#"{{"cookies":[{},{same}],"origins":[{{"origin":"https://site.example","localStorage":{entries}}}]}}"#, cookies(0..3)).into());
        Self {
            region,
            name: "shop".parse().expect("it is a name"),
            states: states.collect(),
            saved: 0,
        }
    }

    fn save(&mut self, saves: usize) {
        runtime().block_on(async {
            for _ in 0..saves {
                let imported =
                    forms::import(&self.states[self.saved % DOCUMENTS], Some(Form::Playwright));
                let op = WriteOp::Put(Blob(imported.expect("it is a state").body));
                let key = SessionKey::new(
                    TenantId::DEFAULT,
                    SessionId::new(self.region.region(), Slot::wrapping(6), [0; 16]),
                );
                let id = RequestId((self.saved as u128).to_be_bytes());
                let mut request =
                    WriteRequest::new(key, id, self.region.clock.now().plus(REPEATABLE), op);
                (request.want_document, request.options.replaces_login) = (true, true);
                request.policy.retention.revisions = Some(5);
                let write = NamedWrite {
                    name: self.name.clone(),
                    request,
                    may_create: true,
                    is_repeat: false,
                    if_match: Vec::new(),
                    only: None,
                };
                let written = self.region.service(1).write_named(write, &NoPermit).await;
                written.expect("a region in memory takes every write");
                self.region.clock.advance(PAUSE);
                self.saved += 1;
            }
        });
    }

    fn load(&self, loads: usize) {
        runtime().block_on(async {
            for _ in 0..loads {
                let read = NamedRead {
                    name: self.name.clone(),
                    request: ReadRequest::new(TenantId::DEFAULT, SessionId::FIRST, READ_TIMEOUT),
                    seen: Vec::new(),
                    known: Vec::new(),
                    only: None,
                };
                let Ok((_, ReadReply::Found { stored, .. })) =
                    self.region.service(1).read_named(read, &NoPermit).await
                else {
                    unreachable!("a region in memory answers every read");
                };
                black_box(
                    forms::export(&stored.sections, Output::Playwright(None))
                        .expect("it was a state"),
                );
            }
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
        let letters = (0..length).map(|_| char::from(random.sample(Alphanumeric)));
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
