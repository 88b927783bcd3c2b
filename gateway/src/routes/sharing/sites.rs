//! Shows and configures the sites of a session, takes reports of their health, and records their refreshes.
//!
//! Each route answers with the sites. None makes a version.

use api::agents::{LoginHealth, LoginSiteHealth};
use api::sharing::{
    AnswerHeader, AnswerInput, RefreshAnswer, RefreshInput, ReportInput, ReportedStatus, Site,
    SiteInput, Sites, StoredAnswer,
};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use document::sharing::{self, AddedSettings, HealthReason, RefreshState, SiteChange, SiteStatus};
use interface::{ShareOp, WriteReply};
use model::codec::Blob;
use model::date::format_date;
use model::tagged::Added;

use super::{carry_out, hosts, input, locks, report_of};
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::Answer;
use crate::routes::browsers::target::login_url;

pub(in crate::routes) async fn show(call: Call) -> Result<Response, ApiError> {
    let parse = |text: &str| input::version(text, "version", Code::InvalidQuery);
    let tag = call.query()?.get("version").map(parse).transpose()?;
    let as_of = tag.map(|tag| tag.version);
    let reply = carry_out(&call, ShareOp::Inspect { as_of }).await?;
    if tag
        .and_then(|tag| tag.session)
        .is_some_and(|id| id != reply.session)
    {
        return Err(Code::BaseTooOld.into());
    }
    Answer::ok(&shown(reply, None)?).send(&call).await
}

/// An agent's key gets this, so it has no check, evidence or lock holder: those can quote the site.
pub(in crate::routes) async fn health(call: Call) -> Result<Response, ApiError> {
    let reply = carry_out(&call, ShareOp::Inspect { as_of: None }).await?;
    let login_url = login_url(&call, reply.session)?;
    let sites = report_of(reply)?.sites.into_iter().map(shown_site);
    let sites = sites.map(|(name, site)| {
        let health = LoginSiteHealth {
            health: site.health,
            reason: site.reason,
            ends: site.ends,
        };
        (name, health)
    });
    let health = LoginHealth {
        sites: sites.collect(),
        login_url,
    };
    Answer::ok(&health).send(&call).await
}

pub(in crate::routes) async fn configure(mut call: Call) -> Result<Response, ApiError> {
    let SiteInput {
        site,
        refresh,
        group,
        rotating,
        steady,
        check,
    } = input::body(&mut call).await?;
    let check = check.map(|check| hosts::check(&call, &check)).transpose()?;
    let added = AddedSettings {
        rotating,
        steady,
        check,
    };
    if added != AddedSettings::default() && !super::has_turns(&call.app) {
        return Err(hosts::too_new("`rotating`, `steady` and `check`"));
    }
    let group = group.map(|group| {
        input::sites(
            group.iter().map(String::as_str),
            "group",
            Code::InvalidRequest,
        )
    });
    let group = group.transpose()?;
    apply(
        &call,
        site_in_body(&site)?,
        SiteChange::Configure {
            added: Added(added),
            refresh,
            group,
        },
    )
    .await
}

pub(in crate::routes) async fn report(mut call: Call) -> Result<Response, ApiError> {
    let body: ReportInput = input::body(&mut call).await?;
    let site = site_in_body(&body.site)?;
    let parse = |text: &str| input::version(text, "version", Code::InvalidRequest);
    let tag = body.version.as_deref().map(parse).transpose()?;
    if let Some(used) = tag.and_then(|tag| tag.session) {
        call.resolve_name().await?;
        if call.session()? != used {
            return ignore_report(&call, site).await;
        }
    }
    let change = SiteChange::Report {
        is_ok: body.status == ReportedStatus::Ok,
        evidence: Added(hosts::evidence(&call, &body)?),
        version: tag.map(|tag| tag.version),
    };
    apply(&call, site, change).await
}

/// Answers a report about an earlier session of the name.
async fn ignore_report(call: &Call, site: String) -> Result<Response, ApiError> {
    let mut sites = read_site(call, site, u64::MAX).await?;
    sites.ignored = true;
    Answer::ok(&sites).send(call).await
}

pub(in crate::routes) async fn begin_refresh(mut call: Call) -> Result<Response, ApiError> {
    input::require_token(&call)?;
    let RefreshInput { site, generation } = input::body(&mut call).await?;
    apply(
        &call,
        site_in_body(&site)?,
        SiteChange::BeginRefresh { generation },
    )
    .await
}

pub(in crate::routes) async fn store_answer(mut call: Call) -> Result<Response, ApiError> {
    input::require_token(&call)?;
    let AnswerInput {
        site,
        generation,
        answer,
    } = input::body(&mut call).await?;
    let body = STANDARD.decode(&answer.body).map_err(|_invalid| {
        let text = "`answer.body` must be Base64, with padding and without line breaks";
        ApiError::new(Code::InvalidRequest, text)
    })?;
    let headers = answer.headers.into_iter();
    let change = SiteChange::StoreAnswer(sharing::Answer {
        url: answer.url,
        status: answer.status,
        headers: headers.map(|header| (header.name, header.value)).collect(),
        body: Blob(body.into()),
    });
    let site = site_in_body(&site)?;
    if let Some(generation) = generation {
        let begin = ShareOp::Change {
            site: site.clone(),
            change: SiteChange::BeginRefresh { generation },
        };
        carry_out(&call, begin).await?;
    }
    apply(&call, site, change).await
}

pub(in crate::routes) async fn cancel_refresh(call: Call) -> Result<Response, ApiError> {
    input::require_token(&call)?;
    let change = if input::flag(&call, "interrupted")? && super::has_turns(&call.app) {
        SiteChange::EndInterruption
    } else {
        SiteChange::CancelRefresh
    };
    apply(&call, site_in_query(&call)?, change).await
}

pub(in crate::routes) async fn answers(call: Call) -> Result<Response, ApiError> {
    let after = call.query()?.get("after").map_or(Ok(0), str::parse);
    let after = after.map_err(|_invalid| {
        ApiError::new(Code::InvalidQuery, "`after` must be a generation, as in 4")
    })?;
    let mut sites = read_site(&call, site_in_query(&call)?, after).await?;
    sites.answers.get_or_insert_default();
    Answer::ok(&sites).send(&call).await
}

fn site_in_body(address: &str) -> Result<String, ApiError> {
    input::site(address, "site", Code::InvalidRequest)
}

fn site_in_query(call: &Call) -> Result<String, ApiError> {
    let query = call.query()?;
    input::site(query.get("site").unwrap_or(""), "site", Code::InvalidQuery)
}

/// The sites, with this one and its answers after a generation.
async fn read_site(call: &Call, site: String, after: u64) -> Result<Sites, ApiError> {
    let named = Some(site.clone());
    shown(
        carry_out(call, ShareOp::Answers { site, after }).await?,
        named,
    )
}

async fn apply(call: &Call, site: String, change: SiteChange) -> Result<Response, ApiError> {
    let named = Some(site.clone());
    let reply = carry_out(call, ShareOp::Change { site, change }).await?;
    Answer::ok(&shown(reply, named)?).send(call).await
}

pub(super) fn shown(reply: WriteReply, site: Option<String>) -> Result<Sites, ApiError> {
    let (id, version) = (reply.session.to_string(), reply.version.to_string());
    let report = report_of(reply)?;
    let answers: Vec<_> = report.answers.into_iter().map(shown_answer).collect();
    // A kept turn yields to any request, so the login counts as free. Pools choose by that.
    let lock = report.lock.filter(|lock| !*lock.is_kept);
    Ok(Sites {
        id,
        version,
        site,
        encrypted: report.is_encrypted,
        lock: lock.map(locks::shown),
        sites: report.sites.into_iter().map(shown_site).collect(),
        ignored: report.is_ignored,
        answers: (!answers.is_empty()).then_some(answers),
    })
}

fn shown_site(status: SiteStatus) -> (String, Site) {
    let refresh_state = match status.refresh_state {
        RefreshState::Idle => "idle",
        RefreshState::Refreshing => "refreshing",
        RefreshState::Interrupted => "interrupted",
    };
    let reason = match status.reason {
        HealthReason::Reported => "reported",
        HealthReason::Interrupted => "interrupted",
        HealthReason::End => "end",
        HealthReason::None => "none",
    };
    let sightings = status.hosts.iter().filter_map(|host| host.worked.as_ref());
    let site = Site {
        worked: sightings.map(|seen| seen.time).max().map(format_date),
        stored: status.is_stored,
        generation: status.generation,
        saved_generation: status.saved_generation,
        refresh_state: refresh_state.into(),
        health: status.health.as_str().into(),
        reason: reason.into(),
        ends: status.ends.map(format_date),
        reported: status.reported.map(format_date),
        is_last_good: status.is_last_good,
        refresh: status.refresh,
        group: status.group,
        rotating: status.rotating,
        steady: status.steady,
        hosts: status.hosts.into_iter().map(hosts::shown_host).collect(),
    };
    (status.site, site)
}

fn shown_answer(stored: sharing::StoredAnswer) -> StoredAnswer {
    let sharing::StoredAnswer { generation, answer } = stored;
    let headers = answer.headers.into_iter();
    let answer = RefreshAnswer {
        url: answer.url,
        status: answer.status,
        headers: headers
            .map(|(name, value)| AnswerHeader { name, value })
            .collect(),
        body: STANDARD.encode(&answer.body.0),
    };
    StoredAnswer { generation, answer }
}
