//! Makes the reply to a read from a view that is fresh enough: checks expiry and scope, and opens the document.

use std::sync::Arc;
use std::time::Duration;

use document::Sections;
use interface::{ReadReply, ReadRequest, Refused, StoredSession};
use model::id::{SessionKey, Version};
use model::shard::{Live, ShardHead};

use super::Reads;
use crate::encryption::content;
use crate::error::TryError;
use crate::node::view::View;
use crate::sessions::shard_writer::propose::stored_session;
use raft_api::shard::ShardGroup;

impl Reads {
    /// Answers a read from a view that has the session.
    pub(super) async fn answer(
        &self,
        group: &Arc<dyn ShardGroup>,
        view: &View,
        live: &Live,
        request: &ReadRequest,
        staleness: Option<Duration>,
    ) -> Result<ReadReply, TryError> {
        if let Some(at) = live.expires
            && at <= ShardHead::load(view)?.log_time
        {
            let scope = request.scope.as_ref();
            if scope.is_some_and(|scope| !scope.is_expiry_probe()) {
                self.check_scope(view, live, request)?;
            }
            return Err(Refused::Expired { at }.into());
        }
        if let Some(old) = request.revision.filter(|old| *old != live.version) {
            return Box::pin(self.read_old_version(view, live, request, old)).await;
        }
        if request.known_versions.contains(&live.version) {
            if request.scope.is_some() {
                self.check_scope(view, live, request)?;
            }
            return Ok(ReadReply::Unchanged {
                version: live.version,
                lacks_answer: live.sharing().lacks_answer,
                staleness,
            });
        }
        let key = SessionKey::new(request.tenant, request.session);
        // Beside a cached response, the document is needed only for saves.
        let keeps = !*request.is_cached_load || group.is_leader();
        let plain = self.documents.open_and_keep_if(view, key, live, keeps);
        let plain = plain.await?;
        if !plain.sections.summary().is_in(request.scope.as_ref()) {
            return Err(Refused::NotFound.into());
        }
        Ok(ReadReply::Found {
            stored: Box::new(stored_session(key.session, live, &plain)),
            staleness,
        })
    }

    /// Checks the scope without opening the document.
    fn check_scope(&self, view: &View, live: &Live, request: &ReadRequest) -> Result<(), TryError> {
        let key = SessionKey::new(request.tenant, request.session);
        let sealing_key = content::load_key(view, &self.node.keys, key)?;
        let summary = content::open_summary(&sealing_key, key, &live.summary)?;
        if summary.is_in(request.scope.as_ref()) {
            Ok(())
        } else {
            Err(Refused::NotFound.into())
        }
    }

    /// Reads an older version. A key with a scope sees it if the session is in that scope now and was then.
    async fn read_old_version(
        &self,
        view: &View,
        live: &Live,
        request: &ReadRequest,
        version: Version,
    ) -> Result<ReadReply, TryError> {
        let key = SessionKey::new(request.tenant, request.session);
        let has = |sections: &Sections| sections.summary().is_in(request.scope.as_ref());
        if request.scope.is_some() && !has(&self.documents.open(view, key, live).await?.sections) {
            return Err(Refused::NotFound.into());
        }
        let old = self.documents.open_revision(view, key, version).await?;
        let (written, sections) = old
            .filter(|(_, sections)| has(sections))
            .ok_or(Refused::NoRevision)?;
        let stored = StoredSession {
            session: request.session,
            version,
            created: live.created,
            updated: written,
            expires: sections.expires(),
            sections,
            lacks_answer: false,
        };
        Ok(ReadReply::Found {
            stored: Box::new(stored),
            staleness: None,
        })
    }
}
