//! Users who work with tenants' own records, through a ready node of their region if there is one.
//!
//! New names come all the time, so nodes often meet one that is not in their cache. A request whose node is killed has
//! not failed: a client would repeat it elsewhere. One whose node is removed has, because that node was still ready.

use std::sync::Arc;
use std::time::Duration;

use interface::{
    Failure, NamedRead, NamedSessions as _, NamedWrite, NoPermit, ReadReply, ReadRequest, Refused,
    Sessions as _, StoredSession, WriteOp, WriteRequest,
};
use model::calendar::Month;
use model::format::Format;
use model::id::{RegionId, RequestId, SessionId, SessionKey, Slot};
use model::name::SessionName;
use model::shard::AuditEvent;
use model::tenant::service::{NewKey, Tenancy as _};
use model::tenant::{KeyHash, KeyId, Role};
use model::time::Clock as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::books::{Key, accepts, unavailable};
use super::names::{Answer, NameHistory};
use super::{Account, KEY_REVOKED, Run, ready_endpoints};
use crate::sim::lab::Endpoint;
use crate::sim::ledger::{CLOCK_TOLERANCE, months};
use crate::sim::regions::history::marks_of;
use crate::sim::regions::users::body;

/// Time limit for a save or a load, as in the gateway.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A new name comes into use after so many seconds.
const NEW_NAME_SECONDS: u64 = 3;

#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    Save(u64),
    Load(u64),
    MakeKey,
    RevokeKey,
    UseKey,
    Audit,
    Invoice,
}

/// A user of both tenants.
pub(super) struct User {
    pub(super) run: Arc<Run>,
    pub(super) region: RegionId,
    pub(super) dice: StdRng,
}

pub(super) fn name_of(number: u64) -> SessionName {
    format!("name-{number}").parse().expect("a valid name")
}

impl User {
    /// Sends requests until it is stopped.
    pub(super) async fn work(mut self, stop: CancellationToken) {
        let run = Arc::clone(&self.run);
        while !stop.is_cancelled() {
            sleep(Duration::from_millis(
                self.dice.random_range(run.lab.plan.think.clone()),
            ))
            .await;
            // Half of the requests race for the newest name.
            let newest = run.lab.trace.now().as_secs() / NEW_NAME_SECONDS;
            let name = self.dice.random_range(0..=2 * newest).min(newest);
            let request = match self.dice.random_range(0..100) {
                0..40 => Request::Save(name),
                40..68 => Request::Load(name),
                68..72 => Request::MakeKey,
                72..75 => Request::RevokeKey,
                75..88 => Request::UseKey,
                88..97 => Request::Audit,
                _ => Request::Invoice,
            };
            let account = run
                .accounts
                .choose(&mut self.dice)
                .expect("there are tenants");
            self.send(account, request).await;
        }
    }

    /// Loads and saves its share of the names, so that the bill of the last month is known exactly.
    pub(super) async fn use_all_names(mut self) {
        for account in &Arc::clone(&self.run).accounts {
            let names: Vec<u64> = account.book.lock().names.keys().copied().collect();
            let (own, regions) = (self.region.get().into(), self.run.lab.plan.regions.len());
            for name in names.into_iter().skip(own).step_by(regions) {
                self.send(account, Request::Load(name)).await;
                self.send(account, Request::Save(name)).await;
            }
        }
    }

    async fn send(&mut self, account: &Account, request: Request) {
        let run = Arc::clone(&self.run);
        let (lab, asked, from) = (&run.lab, run.lab.trace.now(), run.lab.true_time());
        // While requests may fail, some go to nodes that are not ready: their answers must be right, too.
        let is_careless = asked < *run.excused_until.lock() && self.dice.random_ratio(1, 4);
        let all = if is_careless {
            lab.all_endpoints()
        } else {
            ready_endpoints(lab)
        };
        for (node, at) in lab.all_endpoints() {
            if lab.plan.region_of(node) != RegionId::FIRST
                && !at.host.map().borrow().spans_regions()
            {
                run.violate(
                    "a node of a later region knows the others",
                    format!("{node} at {asked:?}"),
                );
            }
        }
        let near = all
            .iter()
            .filter(|(node, _)| lab.plan.region_of(*node) == self.region);
        let chosen = near
            .choose(&mut self.dice)
            .or_else(|| all.choose(&mut self.dice));
        let end = match chosen {
            Some((node, at)) => tokio::select! {
                biased;
                () = at.dead.cancelled() => at.host.map().borrow().removed.contains(node).then_some(Err(Failure::Unknown)),
                end = Box::pin(self.ask(account, at, request)) => Some(end),
            },
            None => Some(Err(unavailable("no node is ready"))),
        };
        let is_at_cap = account.cap.is_some()
            && matches!(
                end,
                Some(Err(Failure::Refused(Refused::SpendingCap { .. })))
            );
        if let Request::Save(name) | Request::Load(name) = request
            && !is_at_cap
        {
            let mut book = account.book.lock();
            let history = book.names.entry(name).or_default();
            history.may_bill.extend(months(
                from.minus(CLOCK_TOLERANCE),
                lab.true_time().plus(CLOCK_TOLERANCE),
            ));
            let is_first_save =
                matches!(request, Request::Save(_)) && history.absent(asked).is_ok();
            book.unknown_creations +=
                usize::from(is_first_save && matches!(end, None | Some(Err(Failure::Unknown))));
        }
        let (tenant, node) = (account.tenant.0, chosen.map_or(0, |(node, _)| node.0));
        let text = format!(
            "tenant {tenant}, {request:?} through node {node}, asked at {asked:?}: {end:?}"
        );
        // Before format 15, no try can be cancelled. So a save above the cap that meets a change of leaders has no known outcome.
        let cannot_cancel = account.cap.is_some()
            && matches!(
                (request, &end),
                (Request::Save(_), Some(Err(Failure::Unknown)))
            )
            && chosen.is_some_and(|(_, at)| at.host.status().format < Format::RECORD_GROUPS.0);
        let is_excused = cannot_cancel || asked < *run.excused_until.lock();
        lab.coverage.count("operations");
        lab.coverage
            .add("operations that had to succeed", (!is_excused).into());
        if matches!(end, Some(Err(_))) && !is_at_cap && !is_excused {
            run.violate("no request fails", text);
        } else {
            lab.trace.record_text("client", text);
        }
    }

    /// Returns a text for the trace.
    pub(super) async fn ask(
        &mut self,
        account: &Account,
        at: &Endpoint,
        request: Request,
    ) -> Result<String, Failure> {
        let (tenancy, tenant, book) = (at.service.tenancy(), account.tenant, &account.book);
        let key = book
            .lock()
            .keys
            .iter()
            .copied()
            .enumerate()
            .choose(&mut self.dice);
        match (request, key) {
            (Request::Save(name), _) => return self.save(account, at, name).await,
            (Request::Load(name), _) => return self.load(account, at, name).await,
            (Request::RevokeKey, Some((place, key))) => {
                book.lock().keys[place]
                    .is_valid
                    .take_if(|is_valid| *is_valid);
                if !tenancy.revoke_key(tenant, key.id).await?.committed {
                    return Err(Failure::Unknown);
                }
                book.lock().keys[place].is_valid = Some(false);
                self.run.lab.coverage.count(KEY_REVOKED);
                return Ok(format!("key {place}"));
            }
            (Request::UseKey, Some((place, key))) => {
                let is_accepted = accepts(at, tenant, &key.hash).await?;
                // A node that is cut off cannot know better, so this counts as a failed request.
                if key.is_valid == Some(!is_accepted)
                    && book.lock().keys[place].is_valid == key.is_valid
                {
                    return Err(unavailable(&format!(
                        "key {place} is accepted: {is_accepted}"
                    )));
                }
            }
            (Request::MakeKey | Request::RevokeKey | Request::UseKey, _) => {
                let (id, hash) = (KeyId(self.dice.random()), KeyHash(self.dice.random()));
                tenancy
                    .make_key(NewKey::new(
                        tenant,
                        id,
                        hash,
                        "agent".to_owned(),
                        Role::Owner,
                    ))
                    .await?;
                let keys = &mut book.lock().keys;
                keys.push(Key {
                    id,
                    hash,
                    is_valid: Some(true),
                });
                return Ok(format!("key {}", keys.len() - 1));
            }
            (Request::Audit, _) => {
                // An event without an answer is sent again, perhaps to another group.
                let open = book
                    .lock()
                    .audits
                    .iter()
                    .find_map(|(id, is_done)| (!is_done).then_some(*id));
                let id = open.unwrap_or_else(|| self.dice.random());
                book.lock().audits.insert(id, false);
                let event = AuditEvent {
                    id,
                    actor: "user".into(),
                    action: "note".into(),
                    target: "all".into(),
                };
                tenancy.audit(tenant, event).await?;
                book.lock().audits.insert(id, true);
                return Ok(hex::encode(id));
            }
            (Request::Invoice, _) => {
                drop(tenancy.invoice(tenant, Month::of(at.clock.now())).await?);
            }
        }
        Ok(String::new())
    }

    /// Changes the history of a name, which may find a violation.
    fn note(
        &self,
        account: &Account,
        name: u64,
        change: impl FnOnce(&mut NameHistory) -> Result<(), String>,
    ) {
        if let Err(text) = change(account.book.lock().names.entry(name).or_default()) {
            let text = format!("tenant {}, name {name}: {text}", account.tenant.0);
            self.run.violate("a name is one linearizable session", text);
        }
    }

    fn shown(
        &self,
        account: &Account,
        name: u64,
        stored: &StoredSession,
        asked: Duration,
    ) -> String {
        let answer = Answer {
            session: stored.session,
            version: stored.version,
            mark: marks_of(stored).pop_first().unwrap_or(0),
            at: self.run.lab.trace.now(),
        };
        self.note(account, name, |history| {
            history.must_bill.insert(Month::of(stored.updated));
            history.shown(answer, asked)
        });
        format!(
            "{}, born in region {}",
            stored.version,
            stored.session.birth_region().get()
        )
    }

    async fn save(
        &mut self,
        account: &Account,
        at: &Endpoint,
        name: u64,
    ) -> Result<String, Failure> {
        let tenant = at
            .service
            .tenancy()
            .stored_tenant(account.tenant)?
            .ok_or(Refused::NotFound)?;
        let born = at
            .service
            .nearest(&|region| tenant.residency.allows(region));
        let session = SessionId::new(born, Slot::wrapping(self.dice.random()), self.dice.random());
        let (mark, asked) = (self.dice.random(), self.run.lab.trace.now());
        account
            .book
            .lock()
            .names
            .entry(name)
            .or_default()
            .saves
            .insert(mark, asked);
        let mut request = WriteRequest::new(
            SessionKey::new(tenant.id, session),
            RequestId(self.dice.random()),
            at.clock.now().plus(REQUEST_TIMEOUT),
            WriteOp::Put(body(mark)),
        );
        (request.want_document, request.policy.version) = (true, tenant.version);
        let write = NamedWrite {
            name: name_of(name),
            request,
            may_create: true,
            is_repeat: false,
            if_match: Vec::new(),
            only: None,
        };
        let reply = at
            .service
            .write_named(write, &NoPermit)
            .await
            .inspect_err(|failure| {
                if !matches!(failure, Failure::Unknown) {
                    self.note(account, name, |history| history.refused(mark));
                }
            })?;
        // The answer to a write that the service has repeated may have no document.
        Ok(reply
            .stored
            .map(|stored| self.shown(account, name, &stored, asked))
            .unwrap_or_default())
    }

    async fn load(&self, account: &Account, at: &Endpoint, name: u64) -> Result<String, Failure> {
        let asked = self.run.lab.trace.now();
        let read = NamedRead {
            name: name_of(name),
            request: ReadRequest::new(account.tenant, SessionId::FIRST, REQUEST_TIMEOUT),
            seen: Vec::new(),
            known: Vec::new(),
            only: None,
        };
        match at.service.read_named(read, &NoPermit).await {
            Ok((_, ReadReply::Found { stored, .. })) => {
                Ok(self.shown(account, name, &stored, asked))
            }
            Ok(_) | Err(Failure::Refused(Refused::NotFound)) => {
                self.note(account, name, |history| history.absent(asked));
                Ok("not found".to_owned())
            }
            Err(failure) => Err(failure),
        }
    }
}
