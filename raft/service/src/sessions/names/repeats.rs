//! Finds the first try of a repeated write by name, after the name has left the session of that try.
//!
//! Guarantee: a deletion with an idempotency key, and a write that is marked as a repetition, reach no session before the
//! name's former sessions have said that they do not know the key. Another write that lacks an answer has a warning.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use interface::{
    Failure, NamedWrite, Refused, RunPermit, WriteOp, WriteReply, WriteReport, WriteRequest,
};
use model::codec::Blob;
use model::format::Format;
use model::id::{GroupId, SessionId, SessionKey, Slot, TenantId, Version};
use model::limits::IDEMPOTENCY_TTL;
use model::shard::{self, FormerSession, IdempotencyTag, NameBinding, Outcome, Record};
use tokio::time::Instant;

use super::Names;
use super::assign::{unbound, unchanged};
use crate::encryption::secret::random;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::homes::ALL_REGIONS_TIMEOUT;
use crate::regions::homes::SEARCH_TIMEOUT;
use crate::routing::retry::with_present_tables;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::check_slot;
use crate::routing::wire::name_check::{NameAction, NameCheck};

/// The epoch of a former session of which only the id is stored.
const UNKNOWN_EPOCH: u32 = u32::MAX;

/// The start of the error and of the warning for a missing answer.
const UNANSWERED: &str = "the region of an earlier session of this name does not answer, so it is unknown whether this Idempotency-Key was used there";

/// A write by name with an idempotency key, which may be a repetition.
pub(super) struct Repeat<'a> {
    names: &'a Names,
    write: &'a NamedWrite,
    tag: IdempotencyTag,
    deadline: Instant,
    permit: &'a dyn RunPermit,
    /// The former sessions that do not know the key.
    asked: BTreeSet<SessionId>,
    /// Whether the write goes on without the answer of a former session.
    lacks_answer: bool,
}

/// What the shards of former sessions have said of a key.
struct Search {
    outcome: Option<Outcome>,
    /// Whether a shard that may know the key has not answered.
    lacks_answer: bool,
}

/// What one group is asked.
#[derive(Default)]
struct Question {
    sessions: Vec<SessionId>,
    /// Whether one of the sessions was born in the group's region.
    has_birth: bool,
}

impl<'a> Repeat<'a> {
    /// `None` for a write without a key.
    pub(super) fn of(
        names: &'a Names,
        write: &'a NamedWrite,
        deadline: Instant,
        permit: &'a dyn RunPermit,
    ) -> Option<Self> {
        Some(Self {
            names,
            write,
            tag: write.request.idempotency?,
            deadline,
            permit,
            asked: BTreeSet::new(),
            lacks_answer: false,
        })
    }

    /// The warning for a write that was carried out although it may be a repetition.
    pub(super) fn warning(&self) -> Option<String> {
        self.lacks_answer
            .then(|| format!("{UNANSWERED}; the write was taken for a new one"))
    }

    /// The answer that a former session gave to the first try. `found`: the end of a step of the write's lookup.
    pub(super) async fn first_reply(
        &mut self,
        found: &Result<NameBinding, Failure>,
        former: &[FormerSession],
    ) -> Result<Option<WriteReply>, Failure> {
        match found {
            Ok(binding) => {
                let former = self.unasked(former, Some(binding));
                self.reply_of(&former).await.map_err(explain)
            }
            // Nothing can be done twice, so "not found" is right if no answer comes soon.
            Err(Failure::Refused(Refused::NotFound)) => {
                self.deadline = self.deadline.min(Instant::now() + SEARCH_TIMEOUT);
                let former = self.unasked(former, None);
                Ok(self.reply_of(&former).await.ok().flatten())
            }
            Err(_) => Ok(None),
        }
    }

    /// The former sessions that may know the key, without the binding's own session, which the write asks itself.
    fn unasked(
        &mut self,
        former: &[FormerSession],
        binding: Option<&NameBinding>,
    ) -> Vec<FormerSession> {
        // A name that has passed on before format 15 has only its predecessor, which may have moved.
        let previous = binding.and_then(|binding| binding.previous);
        let previous = previous.map(|previous| FormerSession {
            session: previous.session,
            epoch: UNKNOWN_EPOCH,
            until: previous.replaced.plus(IDEMPOTENCY_TTL),
        });
        let (now, mut unasked) = (self.names.node.clock.now(), Vec::new());
        for former in former.iter().copied().chain(previous) {
            let session = former.session;
            if now <= former.until
                && binding.is_none_or(|binding| binding.session != session)
                && self.write.only.is_none_or(|only| only == session)
                && self.asked.insert(session)
            {
                unasked.push(former);
            }
        }
        unasked
    }

    fn needs_all_answers(&self) -> bool {
        self.write.is_repeat || self.write.request.op == WriteOp::Delete
    }

    async fn reply_of(&mut self, former: &[FormerSession]) -> Result<Option<WriteReply>, Failure> {
        let Some(first) = former.first() else {
            return Ok(None);
        };
        let (node, homes) = (&self.names.node, &self.names.homes);
        if !node
            .writes_format(Format::NAME_HISTORY)
            .map_err(unchanged)?
        {
            if !self.needs_all_answers() && homes.is_home_lost(first.session) {
                self.lacks_answer = true;
                return Ok(None);
            }
            return self.reply_of_leader(first.session).await;
        }
        let search = with_present_tables(node, self.deadline, || self.search(former));
        let search = search.await.map_err(unchanged)?;
        self.lacks_answer |= search.lacks_answer;
        let (session, version) = match search.outcome {
            Some(Outcome::Written {
                session, version, ..
            }) => (session, version),
            Some(Outcome::Deleted { session, .. }) => (session, Version::FIRST),
            Some(_) => return Err(Refused::KeyReused.into()),
            None => return Ok(None),
        };
        // Sessions of one slot share their keys, so this may be the binding's own session.
        if !former.iter().any(|former| former.session == session) {
            return Ok(None);
        }
        // The session's leader can also add the document, or the report of a `clean`.
        if !homes.is_home_lost(session)
            && let Ok(Some(reply)) = self.reply_of_leader(session).await
        {
            return Ok(Some(reply));
        }
        Ok(Some(WriteReply {
            session,
            version,
            stored: None,
            clean: None,
            replayed: true,
            report: WriteReport::default(),
        }))
    }

    /// Asks the shards in which these sessions may have been written by the name, all at once. Keys move with their
    /// session, so the answer of its last home makes the others needless.
    async fn search(&self, former: &[FormerSession]) -> Result<Search, TryError> {
        let (regions, links) = (&self.names.regions, self.names.node.links()?);
        let mut questions: BTreeMap<GroupId, Question> = BTreeMap::new();
        let mut awaited: Vec<(GroupId, FormerSession)> = Vec::new();
        for former in former {
            let key = SessionKey::new(self.write.request.tenant, former.session);
            let birth = key.session.birth_region();
            let may_be_elsewhere = former.epoch > Version::FIRST.epoch || regions.is_lost(birth);
            for group in regions.groups_for_session(&links, key)? {
                let is_birth = group.region() == Some(birth);
                if is_birth || may_be_elsewhere {
                    let question = questions.entry(group).or_default();
                    question.sessions.push(key.session);
                    question.has_birth |= is_birth;
                    awaited.push((group, *former));
                }
            }
        }
        let mut answers = FuturesUnordered::new();
        for (group, question) in questions {
            answers.push(self.ask(group, question).map(move |answer| (group, answer)));
        }
        let (mut end, mut outcome, mut silent) = (Ok(()), None, BTreeSet::new());
        while let Some((group, answer)) = answers.next().await {
            match answer {
                Ok(Some(answer)) => {
                    awaited.retain(|(asked, former)| *asked != group && !answer.is_home_of(former));
                    outcome = answer.outcome;
                }
                Ok(None) => {
                    silent.insert(group);
                }
                Err(error @ TryError::OTHER_SHARD) => return Err(error),
                Err(error) => end = Err(error),
            }
            if outcome.is_some() || awaited.iter().all(|(asked, _)| silent.contains(asked)) {
                end = Ok(());
                break;
            }
        }
        end.map(|()| Search {
            outcome,
            lacks_answer: !awaited.is_empty(),
        })
    }

    /// `None` if the group does not answer, and the write may go on without that.
    async fn ask(
        &self,
        group: GroupId,
        question: Question,
    ) -> Result<Option<IdempotencyAnswer>, TryError> {
        let regions = &self.names.regions;
        if group.region().is_some_and(|region| regions.is_lost(region)) {
            if self.needs_all_answers() {
                return Err(TryError::NotReady(NotReadyReason::Unreachable));
            }
            return Ok(None);
        }
        let query = IdempotencyQuery {
            tenant: self.write.request.tenant,
            slots: question
                .sessions
                .iter()
                .map(|session| session.slot())
                .collect(),
            sessions: question.sessions,
            tag: self.tag,
        };
        // A client that permits skipping marks its repetitions, so this is a first try.
        let is_first = self.write.request.options.skip_unchanged;
        if self.needs_all_answers() || (question.has_birth && !is_first) {
            let answer = self.names.router.query(group, query, self.deadline).await;
            return answer.map(Some);
        }
        let until = self.deadline.min(Instant::now() + SEARCH_TIMEOUT);
        match self.names.router.query(group, query, until).await {
            Err(error @ TryError::OTHER_SHARD) => Err(error),
            answer => Ok(answer.ok()),
        }
    }

    /// The answer that a session's leader remembers for the key. Nothing is written.
    async fn reply_of_leader(&self, session: SessionId) -> Result<Option<WriteReply>, Failure> {
        let op = match self.write.request.op {
            // Their answers have a report.
            WriteOp::Clean | WriteOp::Rollback(_) => self.write.request.op.clone(),
            _ => WriteOp::Patch(Blob::default()),
        };
        let request = WriteRequest {
            session,
            op,
            ..self.write.request.clone()
        };
        let check = NameCheck::new(NameAction::Inspect, &unbound(session));
        let asked = self.names.writes.write(request, Some(&check), self.permit);
        match Box::pin(asked).await {
            Err(Failure::Refused(Refused::OutdatedBinding(_))) => Ok(None),
            end => end.map(Some),
        }
    }
}

/// Says why a write depends on a session that no longer has the name.
fn explain(mut failure: Failure) -> Failure {
    if let Failure::Unavailable { reason, .. } = &mut failure {
        *reason =
            format!("{UNANSWERED} ({reason}); try later, or read the session and write by its id");
    }
    failure
}

impl Names {
    /// The id for a creation with an idempotency key. The key chooses the region, and may have chosen another one before a
    /// region joined or left. For a day after that, the creation goes to the region that knows the key.
    pub(crate) async fn id_of_repeated_creation(
        &self,
        key: SessionKey,
        tag: IdempotencyTag,
    ) -> Result<SessionId, TryError> {
        let (map, SessionKey { tenant, session }) = (self.regions.meta_state(), key);
        let changed = map.records.regions_changed;
        if changed.0 == 0 || changed.plus(IDEMPOTENCY_TTL) < self.node.clock.now() {
            return Ok(session);
        }
        let mut groups = self.regions.groups_for_session(&self.node.links()?, key)?;
        groups.retain(|group| {
            group
                .region()
                .is_some_and(|region| !map.is_lost(region) && self.regions.reaches(region))
        });
        groups.sort_by_key(|group| group.region().is_some_and(|region| !map.is_settled(region)));
        let until = Instant::now() + 3 * ALL_REGIONS_TIMEOUT;
        let ask = |group: &GroupId| {
            self.router.query(
                *group,
                IdempotencyQuery {
                    tenant,
                    slots: [session.slot()].into(),
                    sessions: vec![session],
                    tag,
                },
                until,
            )
        };
        let answers = futures::future::try_join_all(groups.iter().map(ask)).await?;
        let knows = groups
            .iter()
            .zip(answers)
            .find_map(|(group, answer)| answer.outcome.and_then(|_| group.region()));
        Ok(knows.map_or(session, |region| {
            SessionId::new(region, session.slot(), random())
        }))
    }
}

/// The outcome of the request that has used an idempotency key in one of these slots. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct IdempotencyQuery {
    pub(super) tenant: TenantId,
    pub(super) slots: BTreeSet<Slot>,
    /// The sessions whose home is asked for.
    pub(super) sessions: Vec<SessionId>,
    pub(super) tag: IdempotencyTag,
}

/// The answer to an [`IdempotencyQuery`].
#[derive(Default, Encode, Decode)]
pub(crate) struct IdempotencyAnswer {
    pub(super) outcome: Option<Outcome>,
    /// The epochs of the sessions of which the shard has all keys.
    homes: BTreeMap<SessionId, u32>,
}

impl IdempotencyAnswer {
    fn is_home_of(&self, former: &FormerSession) -> bool {
        let epoch = self.homes.get(&former.session);
        epoch.is_some_and(|epoch| *epoch >= former.epoch || former.epoch == UNKNOWN_EPOCH)
    }
}

/// The epoch of a session that lives in this shard or was deleted in it. `None` after a takeover, which may lose keys.
fn epoch_at_home(record: &Record) -> Option<u32> {
    match record {
        Record::Live(live) if live.lost_branches.is_empty() => Some(live.version.epoch),
        // A tombstone that a redirect has made has the revision 0.
        Record::Tombstone(ended)
            if ended.deleted_in.is_none()
                && ended.version.revision > 0
                && ended.lost.is_empty() =>
        {
            Some(ended.version.epoch)
        }
        _ => None,
    }
}

impl GroupQuery for IdempotencyQuery {
    const NUMBER: u8 = 40;
    type Answer = IdempotencyAnswer;
    type Part = LocalNode;

    /// With several slots, a split may have parted them. The caller then asks anew.
    fn slot(&self) -> Option<Slot> {
        let is_single = !self.sessions.is_empty() && self.slots.len() == 1;
        self.slots.first().copied().filter(|_| is_single)
    }

    /// Only the question for the key of an erasure names no session.
    fn records_of(&self) -> Option<TenantId> {
        self.sessions.is_empty().then_some(self.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (now, mut answer) = (at.group.log_time(), IdempotencyAnswer::default());
        // Both halves of a split have the keys, and only the slot's half has the new ones.
        for session in &self.sessions {
            check_slot(&at.view, session.slot())?;
        }
        for slot in &self.slots {
            answer.outcome = shard::outcome_of_key(&at.view, self.tenant, *slot, &self.tag, now)?;
            if answer.outcome.is_some() {
                return Ok(answer);
            }
        }
        for session in &self.sessions {
            let record = Record::load(&at.view, self.tenant, *session)?;
            if let Some(epoch) = record.as_ref().and_then(epoch_at_home) {
                answer.homes.insert(*session, epoch);
            }
        }
        Ok(answer)
    }
}
