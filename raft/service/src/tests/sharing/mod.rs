//! Locks, waiters, placeholders and saves by site, in one region and in virtual time.

mod events;
mod free_names;
mod kept_turns;
mod locks;
mod restores;
mod rollbacks;
mod sites;
mod turns;
mod waiters;

use std::pin::Pin;

use document::sharing::SaveBySite;
use interface::{NamedRead, Refused, ShareOp, SharingReport};
use model::id::NodeId;
use model::shard::IdempotencyTag;
use model::sharing::{LockToken, SharingRefusal};
use tokio::time::{Instant, timeout};

use super::*;
use crate::testing::requests::named_write;
use crate::testing::{CallFault, Fault};

const TTL: Duration = Duration::from_mins(1);
const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(1);

type Answered = Result<WriteReply, Failure>;

/// Clients of the name `shop`. Node 1 leads, node 2 follows, and node 4 has no replica.
struct Shop(FakeRegion);

/// A request by name, which goes through node 2 unless a test names another.
#[derive(Clone)]
struct Call<'a> {
    region: &'a FakeRegion,
    node: u64,
    request: WriteRequest,
}

/// A login with one cookie for each site.
fn login(cookies: &[(&str, &str)]) -> String {
    let cookie = |(site, value): &(&str, &str)| {
        format!(
            r#"{{"name":"sid","value":"{value}","domain":"{site}","path":"/","httpOnly":true}}"#
        )
    };
    let cookies: Vec<_> = cookies.iter().map(cookie).collect();
    format!(r#"{{"cookies":[{}]}}"#, cookies.join(","))
}

impl Shop {
    fn free() -> Self {
        Self(region(4, 3))
    }

    async fn saved() -> (Self, SessionId) {
        let shop = Self::free();
        let session = shop.save(&[("a.test", "a-1")]).ok().await.session;
        (shop, session)
    }

    /// The same with a session that a split of the first shard gives to the child.
    async fn saved_for_child() -> Self {
        let shop = Self::free();
        let mut save = shop.save(&[("a.test", "a-1")]);
        save.request.session = id_in_slot(&shop.0, 4000);
        save.ok().await;
        shop
    }

    fn call(&self, op: WriteOp) -> Call<'_> {
        let mut request = write(&self.0, new_session(&self.0), op);
        request.not_after = self.0.clock.now().plus(TTL);
        request.options.wants_report = true;
        Call {
            region: &self.0,
            node: 2,
            request,
        }
    }

    fn share(&self, op: ShareOp) -> Call<'_> {
        self.call(WriteOp::Share(Box::new(op)))
    }

    fn save(&self, cookies: &[(&str, &str)]) -> Call<'_> {
        self.call(WriteOp::Put(blob(&login(cookies))))
    }

    fn acquire(&self, holder: &str, wait_seconds: u32) -> Call<'_> {
        self.share(ShareOp::Acquire {
            ttl: TTL,
            wait: SECOND * wait_seconds,
            holder: holder.to_owned(),
        })
    }

    async fn lock(&self) -> LockToken {
        token(self.acquire("first", 0).send().await)
    }

    fn renew(&self, token: LockToken) -> Call<'_> {
        self.share(ShareOp::Renew { ttl: TTL }).with(token)
    }

    fn release(&self, token: LockToken) -> Call<'_> {
        self.share(ShareOp::Release).with(token)
    }

    async fn inspect(&self) -> SharingReport {
        sharing(self.share(ShareOp::Inspect { as_of: None }).send().await)
    }

    async fn load(&self) -> Result<String, Failure> {
        let read = NamedRead {
            name: "shop".parse().unwrap(),
            request: read_request(SessionId::FIRST),
            seen: Vec::new(),
            known: Vec::new(),
            only: None,
        };
        match self.0.read_named(2, read).await?.1 {
            ReadReply::Found { stored, .. } => Ok(text(&stored)),
            ReadReply::Unchanged { .. } => panic!("no version was known"),
        }
    }
}

impl<'a> Call<'a> {
    fn with(mut self, token: LockToken) -> Self {
        self.request.options.lock = Some(token);
        self
    }

    const fn through(mut self, node: u64) -> Self {
        self.node = node;
        self
    }

    const fn keyed(mut self, key: u8) -> Self {
        self.request.idempotency = Some(IdempotencyTag {
            key: [key; 32],
            fingerprint: [0; 32],
        });
        self
    }

    fn by_site(&mut self) -> &mut SaveBySite {
        self.request.options.by_site.get_or_insert_default()
    }

    fn only(mut self, site: &str) -> Self {
        self.by_site().sites = Some(vec![site.to_owned()]);
        self
    }

    fn based_on(mut self, base: Version) -> Self {
        self.by_site().base = Some(base);
        self
    }

    fn send(self) -> Pin<Box<dyn Future<Output = Answered> + 'a>> {
        Box::pin(
            self.region
                .write_named(self.node, named_write("shop", self.request)),
        )
    }

    async fn ok(self) -> WriteReply {
        self.send().await.unwrap()
    }

    async fn refused(self) -> Refused {
        match self.send().await {
            Err(Failure::Refused(refused)) => refused,
            other => panic!("not refused: {other:?}"),
        }
    }

    /// The holder that the refusal names.
    async fn locked_by(self) -> String {
        match self.refused().await {
            Refused::Sharing(SharingRefusal::Locked { holder, .. }) => holder,
            other => panic!("not locked: {other:?}"),
        }
    }

    /// Sends a request that has to wait.
    async fn waiting(self) -> Pin<Box<dyn Future<Output = Answered> + 'a>> {
        let mut sent = self.send();
        timeout(MOMENT, &mut sent).await.unwrap_err();
        sent
    }
}

const LOCK_LOST: Refused = Refused::Sharing(SharingRefusal::LockLost);

fn sharing(answered: Answered) -> SharingReport {
    *answered.unwrap().report.sharing.unwrap()
}

fn token(answered: Answered) -> LockToken {
    sharing(answered).lock.unwrap().token.unwrap()
}
