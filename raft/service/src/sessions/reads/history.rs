//! Lists the stored versions of a session with their opened notes. It opens no document.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use interface::{History, HistoryEntry, Refused};
use model::format::Format;
use model::id::{SessionKey, Slot};
use model::shard::{self, Record};

use super::Reads;
use crate::encryption::content;
use crate::encryption::sharing::{open_note, open_sites};
use crate::error::TryError;
use crate::regions::homes::{LookupState, find_live};
use crate::routing::deadline::{deadline_in, time_left};
use crate::routing::router::query::{GroupQuery, Queried};

/// The history of a session. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct HistoryQuery(SessionKey);

impl GroupQuery for HistoryQuery {
    const NUMBER: u8 = 48;
    type Answer = History;
    type Part = Reads;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, reads: &Reads, at: Queried<'_>) -> Result<History, TryError> {
        let (key, view) = (self.0, &at.view);
        Box::pin(
            reads
                .replication
                .until_acknowledged(at.group, key, at.deadline),
        )
        .await?;
        let record = Record::load(view, key.tenant, key.session)?;
        let live = find_live(view, key, record)?.ok_or(Refused::NotFound)?;
        let sealing_key = content::load_key(view, &reads.node.keys, key)?;
        let table = open_sites(&sealing_key, key, live.sharing())?.unwrap_or_default();
        let good: Vec<_> = table.last_good(live.version).collect();
        let mut older = Vec::new();
        for stored in shard::stored_versions(view, key, &live, at.group.log_time())? {
            let good_for = good
                .iter()
                .filter(|(_, version)| stored.has_content_of(&live, *version));
            older.push(HistoryEntry {
                version: stored.version,
                first_version: stored.equal_versions.first_version(stored.version),
                since: stored.first_written,
                written: stored.written,
                bytes: stored.plain_bytes,
                replaced: stored.replaced,
                until: stored.until,
                note: open_note(&sealing_key, key, stored.note.as_ref())?,
                good_for: good_for.map(|(site, _)| (*site).to_owned()).collect(),
                is_daily: stored.is_last_of_day,
            });
        }
        let current = older
            .pop()
            .expect("the last stored version is the current one");
        Ok(History { current, older })
    }
}

impl Reads {
    /// See [`interface::Sessions::history`]. The names of a pinned tenant are still sealed.
    pub(crate) async fn history(
        &self,
        key: SessionKey,
        timeout: Duration,
    ) -> Result<History, TryError> {
        self.node.needs_format(Format::VERSION_LISTS)?;
        let (deadline, mut lookup) = (deadline_in(timeout), LookupState::default());
        loop {
            time_left(deadline)?;
            self.homes.begin_try(key.session, &mut lookup);
            let group = self
                .homes
                .find_serving_group(&self.node.links()?, key)
                .await?;
            match self
                .router
                .query_with(self, group, HistoryQuery(key), deadline)
                .await
            {
                Err(error) if self.homes.is_redirected(key.session, &error, &mut lookup) => {}
                end => return end,
            }
        }
    }
}

/// The names of all writers.
pub(crate) fn names_in(history: &mut History) -> Vec<&mut String> {
    let mut names = Vec::new();
    for entry in history.older.iter_mut().chain([&mut history.current]) {
        if let Some(by) = entry.note.as_mut().and_then(|note| note.by.as_mut()) {
            names.extend(Arc::make_mut(by).names_mut());
        }
    }
    names
}
