//! Sends batches of frames to the nodes of a cluster.

use client::{Call, Http, json_of, typed};
use environment::exit::{Exit, Problem};
use http::Method;
use model::backup::Frame;
use serde::de::DeserializeOwned;

/// The size of a batch, in bytes, from which it is sent.
pub(crate) const BATCH: usize = 2 << 20;

/// Posts a batch that may be sent twice. Its number chooses the node, so that the nodes share the work.
pub(crate) async fn post<T: DeserializeOwned>(
    servers: &Http,
    number: usize,
    path: &str,
    frames: Vec<u8>,
) -> Result<T, Problem> {
    let call = Call {
        body: frames,
        ..Call::new(Method::POST, path)
    };
    let all = servers.servers();
    let answer = match all.get(number % all.len().max(1)) {
        Some(server) => servers.call_server(server, &call).await,
        None => servers.call(&call).await,
    };
    let answer = match answer {
        // A shard without a leader, or a new cluster that does not write the newest format yet, takes the batch a
        // moment later.
        Err(problem) if matches!(problem.exit(), Exit::Unavailable | Exit::Unknown) => {
            servers.call_with_retries(&call).await?
        }
        answer => answer?,
    };
    typed(&json_of(&answer)?)
}

/// Restores a batch, and returns how many sessions were restored.
pub(crate) async fn send(servers: &Http, number: usize, frames: Vec<u8>) -> Result<u64, Problem> {
    let answer: api::admin::Restored = post(servers, number, "/admin/v1/backup", frames).await?;
    Ok(answer.restored)
}

pub(crate) async fn send_one(servers: &Http, frame: &Frame) -> Result<(), Problem> {
    let mut one = Vec::new();
    frame.write(&mut one);
    send(servers, 0, one).await.map(drop)
}
