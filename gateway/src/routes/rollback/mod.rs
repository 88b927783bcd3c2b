//! Restores an earlier login as a new version. Conditions, locks and idempotency keys work as for any write.

mod time;

use api::history::{RollbackInput, RolledBack};
use api::sessions::Status;
use axum::response::Response;
use interface::{Rollback, RollbackTarget, WriteOp};

use super::sessions::{Write, write};
use super::sharing::input;
use crate::answers::outcome;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::respond::Answer;

/// The value of `to` for the last version of each site that was reported as `ok`.
pub(super) const LAST_GOOD: &str = "last-good";
/// Most characters of `to` that an error repeats.
const MAX_SHOWN_CHARS: usize = 64;

pub(super) async fn roll_back(mut call: Call) -> Result<Response, ApiError> {
    let body = call.json_body().await?;
    let asked: RollbackInput = input::parse(&body.bytes)?;
    let sites = asked.sites.as_deref().map(sites).transpose()?;
    let to = target(&call, asked.to.trim()).await?;
    let op = WriteOp::Rollback(Box::new(Rollback {
        to,
        sites,
        force: asked.force,
    }));
    let rollback = Write::new(Some(call.address()?), op, body);
    let done = write(&call, rollback).await?;
    let reply = done.reply;
    // A repeated request has no report if its version is no longer stored.
    let report = reply.report.rollback;
    let truncated = report.as_ref().is_none_or(|report| report.is_partial);
    let report = *report.unwrap_or_default();
    let restored = report.restored.into_iter();
    let rolled_back = RolledBack {
        outcome: outcome(reply.session, Status::RolledBack),
        version: reply.version.to_string(),
        restored: restored
            .map(|restored| (restored.site, restored.from.to_string()))
            .collect(),
        without_good: report.without_good,
        truncated,
        warnings: reply.report.warnings,
    };
    let answer = Answer {
        headers: done.headers,
        ..Answer::ok(&rolled_back)
    };
    answer.tagged(reply.version, Format::Psp).send(&call).await
}

fn sites(addresses: &[String]) -> Result<Vec<String>, ApiError> {
    if addresses.is_empty() {
        let text = "`sites` is empty: name a site, or leave it out to restore all sites";
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    input::sites(
        addresses.iter().map(String::as_str),
        "sites",
        Code::InvalidRequest,
    )
}

async fn target(call: &Call, text: &str) -> Result<RollbackTarget, ApiError> {
    if text.eq_ignore_ascii_case(LAST_GOOD) {
        return Ok(RollbackTarget::LastGood);
    }
    let Ok(tag) = input::version(text, "to", Code::InvalidRequest) else {
        let time = time::parse(text, call.app.clock.now()).map_err(|why| {
            let shown: String = text.chars().take(MAX_SHOWN_CHARS).collect();
            ApiError::new(
                Code::InvalidRequest,
                format!("`to` is {shown:?}, which {why}"),
            )
        });
        return time.map(RollbackTarget::Time);
    };
    if tag.session.is_some() {
        call.resolve_name().await?;
    }
    if !call.is_own(&tag) {
        let text =
            "`to` is the ETag of another session: choose a version from this session's revisions";
        return Err(ApiError::new(Code::RevisionNotFound, text));
    }
    Ok(RollbackTarget::Version(tag.version))
}
