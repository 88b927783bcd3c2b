//! Opens the sessions and name keys of a backup as a restore and a read would, and stores nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use interface::{Failure, Refused};
use model::backup::{Frame, Unopened};
use model::id::{ChunkId, SessionKey};
use model::shard::SessionTransfer;

use crate::Service;
use crate::encryption::content::{ContentError, check_body, open_summary};
use crate::encryption::keys::{KeyRing, SealingKey};
use crate::encryption::seal::{self, Kind, Owner, SealError};
use crate::encryption::secret::Secret;
use crate::encryption::sharing::open_sites;

/// Size of the job for the worker threads: large enough to keep it off the threads that serve requests.
const WORK_BYTES: usize = usize::MAX;

impl Service {
    /// Opens each [`Frame::Session`] with all its versions, and each [`Frame::NameKey`]. Returns those that do not
    /// open. A [`Frame::ChunkHash`] before a session stands for a chunk of it.
    ///
    /// # Errors
    /// [`Refused::Invalid`] for other frames, and on an edge.
    pub fn check_backup(
        &self,
        frames: Vec<Frame>,
    ) -> BoxFuture<'_, Result<Vec<Unopened>, Failure>> {
        Box::pin(async move {
            let node = &self.parts.core.node;
            let must_store = node.refuse_on_edge();
            must_store.map_err(|error| error.into_failure(false))?;
            let ring = Arc::clone(&node.keys);
            let check = move || unopened(&ring, frames);
            let checked = node.worker_threads.run(WORK_BYTES, check).await;
            checked.map_err(|error| error.into_failure(false))?
        })
    }
}

fn unopened(ring: &KeyRing, frames: Vec<Frame>) -> Result<Vec<Unopened>, Failure> {
    let (mut unopened, mut hashes, mut position) = (Vec::new(), BTreeMap::new(), 0);
    for frame in frames {
        let opened = match frame {
            Frame::ChunkHash(chunk, hash) => {
                hashes.insert(chunk, hash);
                continue;
            }
            Frame::Session(tenant, session, transfer) => {
                let key = SessionKey::new(tenant, session);
                open_session(ring, key, &transfer, &std::mem::take(&mut hashes))
            }
            Frame::NameKey(tenant, form) => {
                open_key(ring, Kind::TenantKey, Owner::tenant(tenant), &form.0).map(drop)
            }
            _ => {
                let why = "only sessions, hashes of chunks and name keys can be checked";
                return Err(Refused::Invalid(why.to_owned()).into());
            }
        };
        if let Err(error) = opened {
            let missing_master_key = match error {
                ContentError::Seal(SealError::NoMasterKey(number)) => Some(number),
                _ => None,
            };
            unopened.push(Unopened {
                position,
                missing_master_key,
            });
        }
        position += 1;
    }
    Ok(unopened)
}

/// A master key that only a backup needs must not count as missing in the node's metrics, which raise an alert.
fn open_key(
    ring: &KeyRing,
    kind: Kind,
    owner: Owner,
    form: &Bytes,
) -> Result<Secret, ContentError> {
    let number = seal::key_id(form)?;
    ring.name_of(number).ok_or(SealError::NoMasterKey(number))?;
    Ok(ring.unwrap(kind, owner, form)?)
}

fn open_session(
    ring: &KeyRing,
    session_key: SessionKey,
    transfer: &SessionTransfer,
    hashes: &BTreeMap<ChunkId, [u8; 32]>,
) -> Result<(), ContentError> {
    let owner = Owner::session(session_key.tenant, session_key.session);
    let key = SealingKey(open_key(ring, Kind::Transport, owner, &transfer.key.0)?);
    open_summary(&key, session_key, &transfer.live.summary)?;
    open_sites(&key, session_key, transfer.live.sharing())?;
    let older = transfer.revisions.iter().map(|(_, _, body)| body);
    let mut bodies = older.chain([&transfer.body]);
    bodies.try_for_each(|body| check_body(&key, session_key, body, hashes))
}
