//! The requests that check a node's disk, or free space on it.

use api::admin::{CompactStatus, ScrubStatus};
use gateway::{AdminReply, AdminRequest};
use http::Method;

use super::{AdminApi, AdminError, json_reply};

/// Answers `scrub`, `compact` and `drop-deleted`.
pub(super) async fn answer(
    store: &impl AdminApi,
    request: &AdminRequest,
) -> Result<AdminReply, AdminError> {
    match (request.path.as_str(), &request.method) {
        ("scrub", &Method::POST) => {
            store.scrub();
            json_reply(202, &scrub_status(store))
        }
        ("scrub", &(Method::GET | Method::HEAD)) => json_reply(200, &scrub_status(store)),
        ("compact", &Method::POST) => {
            store.compact();
            json_reply(202, &compact_status(store))
        }
        ("compact", &(Method::GET | Method::HEAD)) => json_reply(200, &compact_status(store)),
        ("drop-deleted", &Method::POST) => json_reply(200, &store.drop_deleted().await?),
        _ => Ok(AdminReply::NotFound),
    }
}

fn scrub_status(store: &impl AdminApi) -> ScrubStatus {
    let report = store.scrub_report();
    ScrubStatus {
        running: report.running,
        passes: report.passes,
        bytes: report.bytes,
        damage: report.damage,
        last_pass_ended: report.last.map(|at| at.0),
        repairs: store.repairs().into_iter().collect(),
    }
}

fn compact_status(store: &impl AdminApi) -> CompactStatus {
    let report = store.compact_report();
    CompactStatus {
        running: report.running,
        passes: report.passes,
        before: report.bytes_before,
        after: report.bytes_after,
        skipped: report.skipped.into_iter().collect(),
        last_pass_ended: report.last.map(|at| at.0),
    }
}
