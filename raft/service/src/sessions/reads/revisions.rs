//! Lists the older versions that are kept of a session.

use std::time::Duration;

use bincode::{Decode, Encode};
use interface::Failure;
use model::id::{SessionKey, Slot, Version};
use model::shard::{self, Revision};

use super::Reads;
use crate::error::TryError;
use crate::regions::replication::Replication;
use crate::routing::deadline::deadline_in;
use crate::routing::router::query::{GroupQuery, Queried};

/// The older versions that are kept of a session.
#[derive(Encode, Decode)]
pub(crate) struct RevisionsQuery(pub(crate) SessionKey);

impl GroupQuery for RevisionsQuery {
    const NUMBER: u8 = 7;
    type Answer = Vec<(Version, Revision)>;
    type Part = Replication;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(
        &self,
        replication: &Replication,
        at: Queried<'_>,
    ) -> Result<Self::Answer, TryError> {
        replication
            .until_acknowledged(at.group, self.0, at.deadline)
            .await?;
        Ok(shard::revisions(
            &at.view,
            self.0,
            shard::MAX_OLDER_VERSIONS,
        )?)
    }
}

impl Reads {
    /// See [`interface::Sessions::revisions`].
    pub(crate) async fn revisions(
        &self,
        SessionKey { tenant, session }: SessionKey,
        timeout: Duration,
    ) -> Result<Vec<(Version, Revision)>, Failure> {
        let query = async {
            let group = self
                .homes
                .find_serving_group(&self.node.links()?, SessionKey { tenant, session })
                .await?;
            let query = RevisionsQuery(SessionKey { tenant, session });
            self.router
                .query_with(&*self.replication, group, query, deadline_in(timeout))
                .await
        };
        query
            .await
            .map_err(|error: TryError| error.into_failure(false))
    }
}
