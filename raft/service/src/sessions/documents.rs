//! Opens the documents of sessions: decrypts them from a view of a shard, or takes them from the cache.

use std::sync::Arc;

use document::Sections;
use model::id::{SessionKey, Version};
use model::shard::{Conflict, Live, Record, Revision};
use model::time::UnixMillis;

use crate::encryption::content::{self, ContentError};
use crate::encryption::keys::SealingKey;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::{View, job_size};
use crate::sessions::cache::{Cache, DecryptedDocument};

/// Opens stored documents.
pub(crate) struct Documents {
    node: Arc<LocalNode>,
    pub(crate) cache: Cache,
}

impl Documents {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self {
            node: Arc::clone(node),
            cache: Cache::new(node.config.cache_bytes, node.metrics.cache_bytes.clone()),
        }
    }

    /// The document of a session as this view has it. Comes from the cache if possible. `live` must be from this view.
    pub(crate) async fn open(
        &self,
        view: &View,
        session_key: SessionKey,
        live: &Live,
    ) -> Result<Arc<DecryptedDocument>, TryError> {
        self.open_and_keep_if(view, session_key, live, true).await
    }

    /// Like [`Self::open`], but a decrypted document enters the cache only with `keeps`.
    pub(crate) async fn open_and_keep_if(
        &self,
        view: &View,
        session_key: SessionKey,
        live: &Live,
        keeps: bool,
    ) -> Result<Arc<DecryptedDocument>, TryError> {
        if let Some(plain) = self.cache.get(&session_key, live.version) {
            self.node.metrics.cache_hits.increment(1);
            return Ok(plain);
        }
        self.node.metrics.cache_misses.increment(1);
        let place = live.body_place(session_key);
        let (view, keys) = (view.clone(), Arc::clone(&self.node.keys));
        let job = move || -> Result<DecryptedDocument, ContentError> {
            let key = content::load_key(&view, &keys, session_key)?;
            let body = place.load(&view)?;
            let sections = content::open_body(&view, &key, session_key, &body)?;
            Ok(DecryptedDocument { key, sections })
        };
        let size = job_size(live.plain_bytes);
        let plain = Arc::new(self.node.worker_threads.run(size, job).await??);
        if keeps {
            self.cache.insert(session_key, live.version, &plain);
        }
        Ok(plain)
    }

    /// The key of a session that has this version in the view. A cached document saves the read from RocksDB.
    pub(crate) fn sealing_key(
        &self,
        view: &View,
        session_key: SessionKey,
        version: Version,
    ) -> Result<SealingKey, ContentError> {
        match self.cache.get(&session_key, version) {
            Some(plain) => Ok(plain.key.clone()),
            None => content::load_key(view, &self.node.keys, session_key),
        }
    }

    /// An older version of a session, if it is kept, and when its content was last written.
    pub(crate) async fn open_revision(
        &self,
        view: &View,
        session_key: SessionKey,
        version: Version,
    ) -> Result<Option<(UnixMillis, Sections)>, TryError> {
        if let Some(Record::Live(live)) =
            Record::load(view, session_key.tenant, session_key.session)?
            && live.equal_versions.contains(version)
        {
            let plain = self.open(view, session_key, &live).await?;
            return Ok(Some((live.updated, plain.sections.clone())));
        }
        let Some((place, revision)) = Revision::with_content_of(view, session_key, version)? else {
            return self.open_lost(view, session_key, version).await;
        };
        let (view, keys) = (view.clone(), Arc::clone(&self.node.keys));
        let job = move || -> Result<Sections, ContentError> {
            let key = content::load_key(&view, &keys, session_key)?;
            let body = place.load(&view)?;
            content::open_body(&view, &key, session_key, &body)
        };
        let size = job_size(revision.plain_bytes);
        let sections = self.node.worker_threads.run(size, job).await??;
        Ok(Some((revision.written, sections)))
    }

    /// A conflicting version that was lost with a region, until a client or an operator has chosen.
    async fn open_lost(
        &self,
        view: &View,
        session_key: SessionKey,
        version: Version,
    ) -> Result<Option<(UnixMillis, Sections)>, TryError> {
        let conflict = Conflict::load(view, session_key, version)?;
        let Some((live, body)) = conflict.and_then(|conflict| conflict.content) else {
            return Ok(None);
        };
        let (view, keys) = (view.clone(), Arc::clone(&self.node.keys));
        let job = move || -> Result<Sections, ContentError> {
            let key = content::load_key(&view, &keys, session_key)?;
            content::open_body(&view, &key, session_key, &body)
        };
        let size = job_size(live.plain_bytes);
        let sections = self.node.worker_threads.run(size, job).await??;
        Ok(Some((live.updated, sections)))
    }
}
