//! Lists and revokes join tokens. Both see every token that was made before, on whichever node.

use futures::future::BoxFuture;
use model::codec;
use model::meta::{MetaCommand, MetaState};
use model::state::Key;
use model::time::UnixMillis;
use tokio::time::Instant;

use super::change_error::ClusterChangeError;
use super::meta_change::META_TIMEOUT;
use super::running::Host;
use super::token::id_of;
use crate::group::{barrier, view_of};

/// A join token that still admits nodes.
#[derive(Clone, Debug)]
pub struct ValidToken {
    /// See [`JoinToken::id`](super::JoinToken::id).
    pub id: String,
    /// When it expires.
    pub until: UnixMillis,
    /// How many more nodes it admits.
    pub uses: u32,
    hash: [u8; 32],
}

impl Host {
    /// The meta group's state with all changes that were acknowledged before. `None` if the group does not answer.
    pub fn current_map(&self) -> BoxFuture<'_, Option<MetaState>> {
        Box::pin(async move {
            let meta = self.parts.core.replicas.meta()?;
            barrier(
                &meta.replica,
                self.parts.core.links.reads(),
                Instant::now() + META_TIMEOUT,
            )
            .await
            .ok()?;
            MetaState::load(&view_of(&meta.replica).ok()?).ok()
        })
    }

    /// The valid join tokens. `None` if the meta group does not answer.
    pub fn join_tokens(&self) -> BoxFuture<'_, Option<Vec<ValidToken>>> {
        Box::pin(async move {
            let tokens = self.current_map().await?.tokens.into_iter();
            let (view, now) = (
                view_of(&self.parts.core.replicas.meta()?.replica).ok()?,
                self.parts.core.node.clocks.wall(),
            );
            tokens
                .filter(|(_, until)| *until > now)
                .map(|(hash, until)| {
                    let uses = view.get(&Key::TokenUses(hash)).ok()?;
                    let uses: Option<u32> =
                        uses.map(|bytes| codec::decode(&bytes)).transpose().ok()?;
                    Some(ValidToken {
                        id: id_of(&hash),
                        until,
                        uses: uses.unwrap_or(1),
                        hash,
                    })
                })
                .collect()
        })
    }

    /// Ends a token now. The nodes that it has admitted stay.
    ///
    /// # Errors
    /// When the meta group does not accept it.
    pub fn revoke_join_token(
        &self,
        token: &ValidToken,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        // Every release applies this command.
        let end = MetaCommand::AddToken {
            hash: token.hash,
            until: UnixMillis(0),
        };
        Box::pin(async move { self.parts.meta_changes.propose(end).await.map(drop) })
    }
}
