//! Seals an event's details under its session's key. So an erasure destroys them in every queue, log and snapshot, and
//! only a shard that has the session can open them.

use bincode::{Decode, Encode};
use futures::stream::{FuturesUnordered, StreamExt as _};
use model::codec::{self, Blob};
use model::id::{SessionKey, Slot};
use model::shard::webhooks::SessionDetails;
use model::shard::{Live, Record, TenantKeys};
use model::tenant::KeyId;
use tokio::time::Instant;

use crate::encryption::content::{self, ContentError};
use crate::encryption::keys::{KeyRing, SESSION_KEY_ID, SealingKey};
use crate::encryption::seal::{self, Kind, Owner};
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};

/// A session's key, unless the shard lacks it or its tenant is erased.
pub(super) fn key_of(
    view: &View,
    keys: &KeyRing,
    session: SessionKey,
) -> Result<Option<SealingKey>, TryError> {
    match content::load_key(view, keys, session) {
        Ok(key) => Ok(Some(key)),
        Err(ContentError::Missing(_)) => Ok(None),
        Err(_) if TenantKeys::load(view, session.tenant)?.erased.is_some() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The unique name of a session.
pub(super) fn name_of(
    key: &SealingKey,
    session: SessionKey,
    live: &Live,
) -> Result<Option<String>, ContentError> {
    let summary = content::open_summary(key, session, &live.summary)?;
    Ok(summary.unique_name.map(|name| name.as_str().to_owned()))
}

pub(super) fn seal_details(
    key: &SealingKey,
    session: SessionKey,
    details: &SessionDetails,
) -> Blob {
    let (owner, plain) = (
        Owner::session(session.tenant, session.session),
        codec::encode(details),
    );
    Blob(seal::seal(
        &key.0,
        Kind::EventDetails,
        SESSION_KEY_ID,
        owner,
        &plain,
    ))
}

/// Opens details in any region that has the session's key. `None` if they are destroyed, as by an erasure.
pub(crate) async fn open_details(
    node: &LocalNode,
    router: &Router,
    regions: &Regions,
    key: SessionKey,
    sealed: &Blob,
    deadline: Instant,
) -> Result<Option<SessionDetails>, TryError> {
    let mut groups = regions.groups_for_session(&node.links()?, key)?;
    groups.retain(|group| {
        group
            .region()
            .is_some_and(|region| !regions.is_lost(region))
    });
    let mut answers = FuturesUnordered::new();
    for group in groups {
        answers.push(router.query(group, DetailsQuery(key, sealed.clone()), deadline));
    }
    let mut end = Ok(None);
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Some(details)) => return Ok(Some(details)),
            Ok(None) | Err(TryError::Damaged) => {}
            Err(error) => end = Err(error),
        }
    }
    end
}

/// Opens the sealed details of a session's event, if the shard has the session's key.
#[derive(Encode, Decode)]
pub(crate) struct DetailsQuery(pub(crate) SessionKey, pub(crate) Blob);

impl GroupQuery for DetailsQuery {
    const NUMBER: u8 = 70;
    type Answer = Option<SessionDetails>;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let Self(session, sealed) = self;
        let Some(key) = key_of(&at.view, &node.keys, *session)? else {
            return Ok(None);
        };
        let owner = Owner::session(session.tenant, session.session);
        let plain = seal::open(&key.0, Kind::EventDetails, SESSION_KEY_ID, owner, &sealed.0);
        let details = codec::decode(&plain.map_err(ContentError::from)?);
        Ok(Some(details.map_err(|_content| ContentError::Unreadable)?))
    }
}

/// The sealed details of a deletion by an API key. `None` if the shard no longer has the session's name and key.
pub(super) fn deletion_details(
    view: &View,
    keys: &KeyRing,
    session: SessionKey,
    by: Option<KeyId>,
) -> Result<Option<Blob>, TryError> {
    let record = Record::load(view, session.tenant, session.session)?;
    let live = match &record {
        Some(Record::Tombstone(tombstone)) => tombstone.restorable.as_deref(),
        Some(Record::Live(live)) => Some(live),
        _ => None,
    };
    let (Some(live), Some(key)) = (live, key_of(view, keys, session)?) else {
        return Ok(None);
    };
    let details = SessionDetails {
        name: name_of(&key, session, live)?,
        key: by,
        ..SessionDetails::default()
    };
    Ok(Some(seal_details(&key, session, &details)))
}

/// Asks for [`deletion_details`] of a session that a split has parted from its event. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct DeletionDetailsQuery(pub(super) SessionKey, pub(super) Option<KeyId>);

impl GroupQuery for DeletionDetailsQuery {
    const NUMBER: u8 = 85;
    type Answer = Option<Blob>;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        deletion_details(&at.view, &node.keys, self.0, self.1)
    }
}
