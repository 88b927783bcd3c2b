//! `pspd node join-token`, `drain`, `undrain`, `remove` and `keep`: the commands that let nodes in and out.

use api::admin::{JoinToken, JoinTokenInput};
use api::to_json;
use http::Method;
use model::status::ClusterStatus;
use serde_json::json;

use super::node_wait::{Goal, NodeWait};
use super::{Context, output};
use client::{Call, Http, send, storage_nodes, typed};
use environment::console;
use environment::exit::{Exit, Problem};

/// Path that makes join tokens.
pub(super) const TOKENS: &str = "/admin/v1/join-tokens";
/// Path of the nodes. The path of one node has its id at the end.
const NODES: &str = "/admin/v1/nodes";
/// Longest validity of a token for one node, in minutes.
const MAX_MINUTES: u64 = 24 * 60;

/// The options of `pspd node remove`.
#[derive(Clone, Copy)]
pub(super) struct Removal {
    pub(super) force: bool,
    pub(super) wait: bool,
}

/// Prints a token with which new nodes can join.
pub(super) async fn join_token(context: &Context, request: &JoinTokenInput) -> Result<(), Problem> {
    if request.uses.is_none() && request.minutes > MAX_MINUTES {
        let text = format!(
            "--minutes {} is too long: a token for one node is valid for at most {MAX_MINUTES} minutes",
            request.minutes
        );
        let hint = "a token with --uses 2 or more may be valid for up to 366 days";
        return Err(Problem::new(Exit::Usage, text).hint(hint));
    }
    let servers = storage_nodes(context.admin()?).await;
    if request.region.is_none() && request.role.is_none() {
        refuse_while_founding(&servers).await?;
    }
    let made = make_join_token(&servers, request).await?;
    if !made.id.is_empty() {
        console::note(&format!(
            "`pspd node revoke-token {}` revokes this token",
            made.id
        ));
    }
    output::text(&made.token, &to_json(&made), context.output())
}

/// A node for a new region whose file lacks `cluster.region` would join the first one, far away.
async fn refuse_while_founding(servers: &Http) -> Result<(), Problem> {
    let answer = servers
        .call(&Call::new(Method::GET, client::CLUSTER))
        .await?;
    let cluster: ClusterStatus = typed(&client::json_of(&answer)?)?;
    let Some(new) = cluster
        .regions
        .iter()
        .find(|region| region.standing == "founding")
    else {
        return Ok(());
    };
    let text = format!(
        "region {} waits for its first nodes, so a token must name its region",
        new.name
    );
    Err(Problem::new(Exit::Refused, text).hint(format!(
        "add --region {}, or the number of another region",
        new.region
    )))
}

/// Creates a token with which new nodes can join.
pub(crate) async fn make_join_token(
    servers: &Http,
    request: &JoinTokenInput,
) -> Result<JoinToken, Problem> {
    typed(&send(servers, Method::POST, TOKENS, request).await?)
}

/// Drains a node.
pub(super) async fn drain(context: &Context, id: u64, wait: bool) -> Result<(), Problem> {
    let servers = storage_nodes(context.admin()?).await;
    post(&servers, id, "drain").await?;
    if !wait {
        return print_id(context, id);
    }
    let waiting = NodeWait::prepare(&servers, id).await?;
    let staying = waiting.until(Goal::Drained, context.deadline()).await?;
    let result = json!({ "id": id, "staying": staying });
    output::text(&id.to_string(), &result, context.output())
}

/// Removes a node for good.
pub(super) async fn remove(context: &Context, id: u64, how: Removal) -> Result<(), Problem> {
    let servers = storage_nodes(context.admin()?).await;
    // The node that is asked may be the one that leaves, so the others are looked up first.
    let waiting = if how.wait {
        Some(NodeWait::prepare(&servers, id).await?)
    } else {
        None
    };
    let query = if how.force { "?force=true" } else { "" };
    let path = format!("{NODES}/{id}{query}");
    let before: ClusterStatus = typed(&client::json_of(
        &servers
            .call(&Call::new(Method::GET, client::CLUSTER))
            .await?,
    )?)?;
    servers.call(&Call::new(Method::DELETE, &path)).await?;
    let stores = || {
        before
            .nodes
            .iter()
            .filter(|node| node.role != client::EDGE && node.phase != "leaving")
    };
    if let Some(removed) = stores().find(|node| node.id == id)
        && stores()
            .filter(|node| node.region == removed.region)
            .count()
            <= 3
    {
        console::note(
            "the region is left with fewer than three nodes, and stops when one of them fails: let another node join",
        );
    }
    if let Some(waiting) = waiting {
        waiting.until(Goal::Gone, context.deadline()).await?;
    }
    print_id(context, id)
}

/// Cancels a drain (`undrain`) or a removal (`keep`).
pub(super) async fn cancel(context: &Context, id: u64, change: &str) -> Result<(), Problem> {
    post(&storage_nodes(context.admin()?).await, id, change).await?;
    print_id(context, id)
}

async fn post(servers: &Http, id: u64, change: &str) -> Result<(), Problem> {
    let path = format!("{NODES}/{id}/{change}");
    match servers.call(&Call::new(Method::POST, &path)).await {
        Err(problem) if problem.exit() == Exit::NotFound => Err(Problem::new(
            Exit::Refused,
            "the node that was asked runs an older version: upgrade all nodes first",
        )),
        answer => answer.map(drop),
    }
}

fn print_id(context: &Context, id: u64) -> Result<(), Problem> {
    output::text(&id.to_string(), &json!({ "id": id }), context.output())
}
