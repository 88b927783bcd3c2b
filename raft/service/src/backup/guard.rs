//! Checks a restore over a later write or a deletion by the rules of a rollback. Since format 16.
//!
//! The session keeps its own site table, because that of the backup lacks the later refreshes. Nothing is stored here:
//! `apply` takes the result only if the session has not changed since.

use bincode::{Decode, Encode};
use document::Sections;
use document::sharing::{Circumstances, RefreshState, SaveError, SiteTable};
use model::codec::Blob;
use model::id::{SessionKey, Slot, Version};
use model::shard::{Body, Live, ReplacedState, SessionTransfer, SharingState, TenantKeys};
use model::sharing::SharingRefusal;
use model::time::UnixMillis;

use crate::encryption::content::{ContentError, load_key, open_body};
use crate::encryption::keys::SealingKey;
use crate::encryption::sharing::{circumstances, open_answers, open_sites, seal_sites};
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::job_size;
use crate::routing::proposer::open_error;
use crate::routing::router::query::{GroupQuery, Queried};

/// What a restore would do to a session's sites.
#[derive(Encode, Decode)]
pub(crate) struct CheckedRestore {
    /// The state that was checked.
    pub(super) replaced: ReplacedState,
    /// Whether a site may be left with a spent token.
    pub(super) has_spent_token: bool,
    /// The sharing state after the restore.
    pub(super) sharing: Option<Box<SharingState>>,
}

/// Checks the content of a backup against a session. The answer is `None` if the shard lacks the session's content, or
/// the chunks of the backup's.
#[derive(Clone, Encode, Decode)]
pub(crate) struct RestoreGuardQuery {
    session: SessionKey,
    /// The key of `body`, in transport form.
    key: Blob,
    body: Body,
    version: Version,
    plain_bytes: u64,
}

impl RestoreGuardQuery {
    pub(super) fn new(session: SessionKey, backup: &SessionTransfer) -> Self {
        Self {
            session,
            key: backup.key.clone(),
            body: backup.body.clone(),
            version: backup.live.version,
            plain_bytes: backup.live.plain_bytes,
        }
    }

    /// Rolls the session's table back to the backup's document.
    fn check(
        &self,
        key: &SealingKey,
        live: &Live,
        stored: &Sections,
        backup: &Sections,
        now: UnixMillis,
    ) -> Result<CheckedRestore, TryError> {
        let table = match open_sites(key, self.session, live.sharing())? {
            Some(table) => table,
            None => SiteTable::of(stored, live.version).map_err(SaveError::Document)?,
        };
        let at = circumstances(live, now);
        // A restore ends the lock, so the response to a running refresh could not be stored any more.
        let statuses = table.statuses(at, None, None).map_err(SaveError::Refused)?;
        let mut has_spent_token = statuses
            .iter()
            .any(|status| status.refresh_state == RefreshState::Refreshing);
        let roll_back = |force: bool| -> Result<SiteTable, SaveError> {
            // Unlike a rollback, a restore also takes the name and the tags, so it begins with the backup's document.
            let mut restoration =
                table.begin_rollback(backup, live.version, Some(self.version), None, force);
            restoration.note_choice(Version::new(live.sharing().chosen_epoch, 0));
            restoration.add(&table, self.version, Some(backup))?;
            let mut next = table.clone();
            next.roll_back(stored, restoration, Circumstances { lock: None, ..at })?;
            Ok(next)
        };
        let next = match roll_back(false) {
            Err(SaveError::Refused(SharingRefusal::SpentToken { .. })) => {
                has_spent_token = true;
                roll_back(true)?
            }
            rolled_back => rolled_back?,
        };
        let mut sharing = live.sharing.0.clone();
        if live.sharing().sites.is_some() || !next.is_empty() {
            let mut answers = open_answers(key, self.session, live.sharing())?;
            answers.retain_current(&next);
            let update = seal_sites(key, self.session, &next, Some(&answers));
            let state = sharing.get_or_insert_default();
            update.apply_to(state);
            state.alerts.due = state.alerts.due.into_iter().chain(update.alert_due).min();
        }
        Ok(CheckedRestore {
            replaced: ReplacedState::of(live),
            has_spent_token,
            sharing,
        })
    }
}

impl GroupQuery for RestoreGuardQuery {
    const NUMBER: u8 = 120;
    type Answer = Option<CheckedRestore>;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.session.session.slot())
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (session, now, view) = (self.session, at.group.log_time(), at.view);
        let Some(live) = ReplacedState::load_record(&view, session)? else {
            return Ok(None);
        };
        let key = load_key(&view, &node.keys, session)?;
        let backup_key = node
            .keys
            .open_session_key(&TenantKeys::default(), session, &self.key.0)
            .map_err(open_error)?;
        let (query, bytes) = (
            self.clone(),
            live.plain_bytes.saturating_add(self.plain_bytes),
        );
        let work = move || -> Result<Self::Answer, TryError> {
            let backup = match open_body(&view, &backup_key, session, &query.body) {
                Err(ContentError::Missing(_)) => return Ok(None),
                opened => opened?,
            };
            let stored = open_body(&view, &key, session, &live.body_place(session).load(&view)?)?;
            query.check(&key, &live, &stored, &backup, now).map(Some)
        };
        node.worker_threads.run(job_size(bytes), work).await?
    }
}
