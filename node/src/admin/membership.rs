//! The requests that let nodes in and change their phase: `join-tokens`, and `nodes/ID/drain`, `undrain` and `keep`.

use std::time::Duration;

use api::admin::JoinTokenInput;
use gateway::AdminReply;
use http::Method;
use model::id::{NodeId, RegionId};
use raft::host::TokenScope;

use super::{AdminApi, AdminError, json_reply, node_reply};

/// Longest validity of a join token for one node, in minutes: a day.
const MAX_MINUTES: u64 = 24 * 60;
/// Longest validity of a join token for several nodes, in minutes: 366 days.
const MAX_SHARED_MINUTES: u64 = 366 * MAX_MINUTES;
/// Most nodes that one join token admits.
const MAX_USES: u32 = 10_000;

/// What a join token allows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenTerms {
    pub(crate) validity: Duration,
    /// The role and the region that a node must have.
    pub(crate) lets_in: TokenScope,
    /// How many nodes it admits.
    pub(crate) uses: u32,
}

/// Answers `nodes/ID/CHANGE`.
pub(super) async fn change_phase(
    store: &impl AdminApi,
    method: &Method,
    id: &str,
    change: &str,
) -> Result<AdminReply, AdminError> {
    let Ok(node) = id.parse().map(NodeId) else {
        return Ok(AdminReply::NotFound);
    };
    let status = match (change, method) {
        ("drain", &Method::POST) => store.drain(node).await.map(|()| "draining")?,
        ("undrain", &Method::POST) => store.undrain(node).await.map(|()| "active")?,
        ("keep", &Method::POST) => store.keep(node).await.map(|()| "active")?,
        _ => return Ok(AdminReply::NotFound),
    };
    node_reply(node, status)
}

/// Answers `POST join-tokens`.
pub(super) async fn join_token(
    store: &impl AdminApi,
    body: &[u8],
) -> Result<AdminReply, AdminError> {
    let terms = terms(body).map_err(AdminError::Refused)?;
    let token = store.join_token(terms).await?;
    json_reply(201, &token)
}

/// Reads and checks a request for a token. The error is the reason of the refusal.
fn terms(body: &[u8]) -> Result<TokenTerms, String> {
    let wanted: JoinTokenInput = serde_json::from_slice(body).map_err(
        |_json| "the body must be {\"minutes\": N}, with an optional role, region and uses",
    )?;
    let uses = wanted.uses.unwrap_or(1);
    if !(1..=MAX_USES).contains(&uses) {
        return Err(format!("uses must be from 1 to {MAX_USES}, not {uses}"));
    }
    let most = if uses > 1 {
        MAX_SHARED_MINUTES
    } else {
        MAX_MINUTES
    };
    if !(1..=most).contains(&wanted.minutes) {
        return Err(format!(
            "minutes must be from 1 to {MAX_MINUTES}, or to {MAX_SHARED_MINUTES} for a token with several uses"
        ));
    }
    let region = wanted.region.map(|number| {
        RegionId::new(number).ok_or("region must be a region's number, from 0 to 1023")
    });
    Ok(TokenTerms {
        validity: Duration::from_mins(wanted.minutes),
        lets_in: TokenScope {
            role: wanted.role,
            region: region.transpose()?,
        },
        uses,
    })
}
