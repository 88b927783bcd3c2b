//! A store in memory for the tests. It has documents, versions, idempotency keys and watches, but no replication.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use document::{CleanReport, DocumentError, LoginRule, PreparedDocument, Save};
use futures::StreamExt;
use gateway::{AdminHooks, AdminReply, AdminRequest};
use interface::{
    Consistency, Cursor, Failure, ListReply, ListRequest, ListedSession, ReadReply, ReadRequest,
    Receipt, Refused, RegionOutages, RunPermit, Sessions, StoredSession, Watch, WatchEvent,
    WriteOp, WriteReply, WriteReport, WriteRequest,
};
use model::id::{GroupId, NodeId, RegionId, SessionId, SessionKey, TenantId, Version};
use model::time::{Clock, UnixMillis};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};

/// A clock that changes only when a test advances it.
pub(crate) struct ManualClock(pub(crate) AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> UnixMillis {
        UnixMillis(self.0.load(Ordering::SeqCst))
    }
}

/// The store in memory.
pub(crate) struct MemoryStore {
    clock: Arc<ManualClock>,
    state: Mutex<State>,
    changes: broadcast::Sender<(SessionId, WatchEvent)>,
    /// While this is set, calls wait until it notifies them.
    pub(crate) gate: Mutex<Option<Arc<Notify>>>,
    /// The regions that the store reports as away.
    pub(crate) outages: Mutex<RegionOutages>,
    /// Reads that have returned a document.
    pub(crate) documents_read: AtomicU64,
}

#[derive(Default)]
struct State {
    sessions: BTreeMap<SessionKey, StoredSession>,
    keys: HashMap<[u8; 32], ([u8; 32], SessionId)>,
    next_failure: Option<Failure>,
    writes: Vec<WriteRequest>,
    erased: Vec<SessionKey>,
}

fn updated(stored: StoredSession, resync: bool) -> WatchEvent {
    let stored = Box::new(stored);
    WatchEvent::Updated { stored, resync }
}

fn bad(error: &DocumentError) -> Failure {
    if let DocumentError::TooLarge { .. } = error {
        return Refused::TooLarge.into();
    }
    let path = error.path().map(str::to_owned);
    Refused::BadDocument {
        text: error.to_string(),
        path,
    }
    .into()
}

impl MemoryStore {
    pub(crate) fn new(clock: Arc<ManualClock>) -> Self {
        let (changes, _) = broadcast::channel(64);
        Self {
            clock,
            state: Mutex::default(),
            changes,
            gate: Mutex::default(),
            outages: Mutex::default(),
            documents_read: AtomicU64::new(0),
        }
    }

    /// Makes the next call fail.
    pub(crate) fn fail_next(&self, failure: Failure) {
        self.state.lock().next_failure = Some(failure);
    }

    /// The writes that arrived, the newest last.
    pub(crate) fn writes(&self) -> Vec<WriteRequest> {
        self.state.lock().writes.clone()
    }

    /// Sends the current session to its watchers.
    pub(crate) fn send_current(&self, tenant: TenantId, session: SessionId) {
        let stored = self.state.lock().get(tenant, session).expect("it is there");
        self.send_change(session, updated(stored, false));
    }

    pub(crate) fn send_change(&self, session: SessionId, change: WatchEvent) {
        let _told = self.changes.send((session, change));
    }

    async fn begin_call(&self) -> Result<(), Failure> {
        let gate = self.gate.lock().clone();
        if let Some(gate) = gate {
            gate.notified().await;
        }
        match self.state.lock().next_failure.take() {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }

    fn fresh(&self, request: &WriteRequest, input: PreparedDocument) -> StoredSession {
        StoredSession {
            session: request.session,
            version: Version::FIRST,
            created: self.clock.now(),
            updated: self.clock.now(),
            expires: input.expires,
            sections: input.sections,
            lacks_answer: false,
        }
    }
}

impl MemoryStore {
    fn change(
        &self,
        state: &State,
        request: &WriteRequest,
        warnings: &mut Vec<String>,
    ) -> Result<(StoredSession, Option<CleanReport>), Failure> {
        let current = state.matching(request)?;
        let now = self.clock.now();
        let changed = match &request.op {
            WriteOp::Put(body) => {
                let rule = if request.options.replaces_login {
                    LoginRule::Replace
                } else {
                    LoginRule::Merge
                };
                let saved = Save::read(&body.0).and_then(|it| it.apply(&current.sections, rule));
                saved.map(|saved| {
                    warnings.extend(saved.warning);
                    (saved.document, None)
                })
            }
            WriteOp::Patch(body) => {
                document::patch(&current.sections, &body.0).map(|input| (input, None))
            }
            _ => {
                document::clean(&current.sections, now).map(|(input, report)| (input, Some(report)))
            }
        };
        let (input, report) = changed.map_err(|e| bad(&e))?;
        let version = current.version.next();
        let PreparedDocument {
            sections, expires, ..
        } = input;
        Ok((
            StoredSession {
                version,
                updated: now,
                expires,
                sections,
                ..current
            },
            report,
        ))
    }

    fn delete(&self, state: &mut State, request: &WriteRequest) -> Result<WriteReply, Failure> {
        let session = request.session;
        let version = state.matching(request)?.version.next();
        state
            .sessions
            .remove(&SessionKey::new(request.tenant, session));
        self.send_change(session, WatchEvent::Deleted { version });
        Ok(WriteReply {
            session,
            version,
            stored: None,
            clean: None,
            replayed: false,
            report: WriteReport::default(),
        })
    }
}

impl State {
    /// The session, if its version matches the request.
    fn matching(&self, request: &WriteRequest) -> Result<StoredSession, Failure> {
        let current = self.get(request.tenant, request.session)?;
        match &request.if_match {
            Some(wanted) if !wanted.contains(&current.version) => Err(Refused::VersionMismatch {
                current: current.version,
            }
            .into()),
            Some(_) | None => Ok(current),
        }
    }

    /// The earlier result for the request's idempotency key.
    fn replay(&self, request: &WriteRequest) -> Result<Option<WriteReply>, Failure> {
        let known = request
            .idempotency
            .and_then(|tag| Some((tag, self.keys.get(&tag.key).copied()?)));
        let Some((tag, (fingerprint, session))) = known else {
            return Ok(None);
        };
        if fingerprint != tag.fingerprint {
            return Err(Refused::KeyReused.into());
        }
        let stored = self.get(request.tenant, session)?;
        let version = stored.version;
        let stored = request.want_document.then_some(stored);
        Ok(Some(WriteReply {
            session,
            version,
            stored,
            clean: None,
            replayed: true,
            report: WriteReport::default(),
        }))
    }

    fn get(&self, tenant: TenantId, session: SessionId) -> Result<StoredSession, Failure> {
        self.sessions
            .get(&SessionKey { tenant, session })
            .cloned()
            .ok_or(Failure::Refused(Refused::NotFound))
    }
}

#[async_trait]
impl Sessions for MemoryStore {
    fn activity(&self) -> Option<&dyn interface::ActivityLog> {
        Some(self)
    }

    fn own_region(&self) -> RegionId {
        RegionId::new(0).expect("in range")
    }

    fn outages(&self, _among: &dyn Fn(RegionId) -> bool) -> RegionOutages {
        self.outages.lock().clone()
    }

    async fn write(
        &self,
        request: WriteRequest,
        _permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        self.begin_call().await?;
        if let WriteOp::Share(op) = &request.op {
            self.state.lock().writes.push(request.clone());
            let stored = self.state.lock().get(request.tenant, request.session)?;
            return crate::fake_sharing::answer(op, stored).await;
        }
        let mut state = self.state.lock();
        state.writes.push(request.clone());
        if let Some(replayed) = state.replay(&request)? {
            return Ok(replayed);
        }
        if request.op == WriteOp::Delete {
            return self.delete(&mut state, &request);
        }
        let mut report = WriteReport::default();
        let (stored, clean) = match &request.op {
            WriteOp::Create(body) => (
                self.fresh(&request, document::create(&body.0).map_err(|e| bad(&e))?),
                None,
            ),
            WriteOp::CreateV1(body) => (
                self.fresh(&request, document::create_v1(&body.0).map_err(|e| bad(&e))?),
                None,
            ),
            WriteOp::Rollback(_) => return Err(Refused::NoRevision.into()),
            WriteOp::Share(_) => panic!("it was answered above"),
            WriteOp::Put(_) | WriteOp::Patch(_) | WriteOp::Clean | WriteOp::Delete => {
                self.change(&state, &request, &mut report.warnings)?
            }
        };
        let place = SessionKey::new(request.tenant, stored.session);
        state.sessions.insert(place, stored.clone());
        if let Some(tag) = request.idempotency {
            state
                .keys
                .insert(tag.key, (tag.fingerprint, stored.session));
        }
        self.send_change(stored.session, updated(stored.clone(), false));
        let (session, version) = (stored.session, stored.version);
        let stored = request.want_document.then_some(stored);
        Ok(WriteReply {
            session,
            version,
            stored,
            clean,
            replayed: false,
            report,
        })
    }

    async fn read(
        &self,
        request: ReadRequest,
        _permit: &dyn RunPermit,
    ) -> Result<ReadReply, Failure> {
        self.begin_call().await?;
        let stored = self.state.lock().get(request.tenant, request.session)?;
        if let Some(at) = stored.expires.filter(|at| *at <= self.clock.now()) {
            return Err(Refused::Expired { at }.into());
        }
        if request.at_least > Some(stored.version) {
            return Err(Refused::BranchLost.into());
        }
        let staleness = match request.consistency {
            Consistency::Linearizable => None,
            Consistency::Local => Some(Duration::from_millis(42)),
        };
        if request.known_versions.contains(&stored.version) {
            return Ok(ReadReply::Unchanged {
                lacks_answer: false,
                version: stored.version,
                staleness,
            });
        }
        self.documents_read.fetch_add(1, Ordering::SeqCst);
        Ok(ReadReply::Found {
            stored: Box::new(stored),
            staleness,
        })
    }

    async fn erase(
        &self,
        tenant: TenantId,
        session: SessionId,
        _timeout: Duration,
    ) -> Result<Receipt, Failure> {
        self.begin_call().await?;
        let mut state = self.state.lock();
        state.sessions.remove(&SessionKey { tenant, session });
        state.erased.push(SessionKey { tenant, session });
        // One node has not confirmed the erasure.
        Ok(Receipt {
            nodes: vec![NodeId(2)],
            ..Receipt::default()
        })
    }

    async fn erasure(
        &self,
        tenant: TenantId,
        session: SessionId,
    ) -> Result<Option<Receipt>, Failure> {
        let erased = self
            .state
            .lock()
            .erased
            .contains(&SessionKey { tenant, session });
        Ok(erased.then(Receipt::default))
    }

    async fn list(
        &self,
        request: ListRequest,
        _permit: &dyn RunPermit,
    ) -> Result<ListReply, Failure> {
        self.begin_call().await?;
        let state = self.state.lock();
        let fits = |stored: &&StoredSession| {
            let summary = stored.sections.summary();
            request
                .tag
                .as_ref()
                .is_none_or(|tag| summary.tags.contains(tag))
                && request
                    .name
                    .as_ref()
                    .is_none_or(|name| *name == summary.name)
        };
        let own = state.sessions.iter();
        let own = own.filter(|(key, _)| key.tenant == request.tenant);
        let all: Vec<_> = own.map(|(_, stored)| stored).filter(fits).collect();
        let after = all
            .iter()
            .filter(|stored| Some(stored.session) > request.after.map(|after| after.session))
            .skip(request.offset);
        let page: Vec<_> = after.clone().take(request.limit).collect();
        let more = after.count() > page.len();
        let sessions = page.iter().map(|stored| ListedSession {
            last_used: None,
            unusable: None,
            session: stored.session,
            version: stored.version,
            created: stored.created,
            updated: stored.updated,
            expires: stored.expires,
            expired: stored.expires.is_some_and(|at| at <= self.clock.now()),
            bytes: stored.sections.len() as u64,
            summary: stored.sections.summary().clone(),
            health: Vec::new(),
        });
        Ok(ListReply {
            sessions: sessions.collect(),
            total: all.len() as u64,
            next: page.last().filter(|_| more).map(|stored| Cursor {
                region: self.own_region(),
                session: stored.session,
            }),
        })
    }

    async fn watch(
        &self,
        tenant: TenantId,
        session: SessionId,
        from: Option<Version>,
    ) -> Result<Watch, Failure> {
        self.begin_call().await?;
        let changes = self.changes.subscribe();
        let stored = self.state.lock().get(tenant, session)?;
        let after = from.unwrap_or(stored.version);
        let missed = from.filter(|from| *from < stored.version).map(|from| {
            let resync = from.next() < stored.version;
            updated(stored, resync)
        });
        let live = futures::stream::unfold(changes, |mut changes| async {
            Some((changes.recv().await.ok()?, changes))
        });
        let live = live
            .filter_map(move |(id, change)| std::future::ready((id == session).then_some(change)));
        Ok(Watch {
            after,
            changes: Box::pin(futures::stream::iter(missed).chain(live)),
        })
    }

    fn leaderless(&self) -> Vec<GroupId> {
        vec![GroupId::Meta]
    }
}

/// The node's part of the admin listener. It is ready unless a test adds a reason.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) unready: Mutex<Vec<String>>,
}

#[async_trait]
impl AdminHooks for Hooks {
    fn unhealthy(&self) -> Vec<String> {
        Vec::new()
    }

    fn unready(&self) -> Vec<String> {
        self.unready.lock().clone()
    }

    fn metrics(&self) -> String {
        "psp_up 1\n".to_owned()
    }

    async fn admin(&self, request: AdminRequest) -> AdminReply {
        match request.path.as_str() {
            "cluster" => AdminReply::ok("{\"nodes\":[]}".to_owned()),
            _ => AdminReply::NotFound,
        }
    }
}
