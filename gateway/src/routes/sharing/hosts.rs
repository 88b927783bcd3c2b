//! Reads the checks and the evidence that agents send, and shows what the site table keeps of them.

use api::sharing::{self as shown, ReportInput, ReportedStatus};
use document::sharing::{Check, Evidence, Host, Sighting};
use document::site::{page_of, query_of};
use http::HeaderName;
use model::date::format_date;
use model::format::Format;
use model::sharing::MAX_HOLDER_BYTES;

use crate::call::Call;
use crate::error::{ApiError, Code};

/// Longest URL that is stored, and longest selector, in bytes.
const MAX_CHECK_BYTES: usize = 512;
/// Most names of headers in a check.
const MAX_HEADERS: usize = 8;
/// Longest name of a header, in bytes.
const MAX_HEADER_BYTES: usize = 64;
/// Longest cause, in bytes.
const MAX_CAUSE_BYTES: usize = 32;

/// The refusal of fields that need format 16. An older server also responds with 400, and a client must not wait for
/// the upgrade.
pub(super) fn too_new(fields: &str) -> ApiError {
    let text = format!(
        "{fields} need storage format 16: leave them out until the operator has completed the upgrade"
    );
    ApiError::new(Code::InvalidRequest, text)
}

fn bounded(text: Option<&str>, field: &str, most: usize) -> Result<String, ApiError> {
    let text = text.unwrap_or_default();
    if text.len() > most {
        let text = format!("`{field}` has {} bytes: use at most {most}", text.len());
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    Ok(text.to_owned())
}

/// The host of a URL, and the URL without the parts that may be secret.
fn page(url: &str) -> Result<(String, String), ApiError> {
    let text = "`url` must be a whole URL that begins with http:// or https://";
    let (host, url) = page_of(url).ok_or_else(|| ApiError::new(Code::InvalidRequest, text))?;
    Ok((host, bounded(Some(&url), "url", MAX_CHECK_BYTES)?))
}

/// A check, and the host that it is for.
pub(super) fn check(call: &Call, check: &shown::Check) -> Result<(String, Check), ApiError> {
    let (host, mut url) = page(&check.url)?;
    if check.keep_query {
        url.push_str(&query_of(&check.url));
    }
    let mut stored = Check {
        url: bounded(Some(&url), "url", MAX_CHECK_BYTES)?,
        until: bounded(check.until.as_deref(), "until", MAX_CHECK_BYTES)?,
        headers: header_names(&check.headers)?,
    };
    // An older server ignores them too.
    if call.app.tenancy.format() < Format::CHECK_HEADERS {
        stored.headers.clear();
    }
    Ok((host, stored))
}

fn header_names(given: &[String]) -> Result<Vec<String>, ApiError> {
    let is_valid =
        |name: &String| name.len() <= MAX_HEADER_BYTES && HeaderName::try_from(name).is_ok();
    if given.len() > MAX_HEADERS || !given.iter().all(is_valid) {
        let text = format!(
            "`headers` is invalid: give at most {MAX_HEADERS} names of up to {MAX_HEADER_BYTES} bytes, without values"
        );
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    Ok(given.iter().map(|name| name.to_ascii_lowercase()).collect())
}

/// The evidence of a report. `None` while some leader may not know it.
pub(super) fn evidence(call: &Call, body: &ReportInput) -> Result<Option<Box<Evidence>>, ApiError> {
    let (host, url) = body
        .url
        .as_deref()
        .map(page)
        .transpose()?
        .unwrap_or_default();
    let evidence = Evidence {
        host,
        url,
        cause: bounded(body.cause.as_deref(), "cause", MAX_CAUSE_BYTES)?,
        agent: bounded(body.agent.as_deref(), "agent", MAX_HOLDER_BYTES)?,
        key: String::new(),
        is_inferred: body.inferred,
        is_doubt: body.status == ReportedStatus::Unknown,
    };
    if super::has_turns(&call.app) {
        let key = call.caller.actor().name.clone();
        Ok(Some(Box::new(Evidence { key, ..evidence })))
    } else if evidence == Evidence::default() {
        Ok(None)
    } else {
        Err(too_new(
            "`url`, `cause`, `agent`, `inferred` and the status `unknown`",
        ))
    }
}

fn unless_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn shown_sighting(
    Sighting { time, evidence }: Sighting,
    status: ReportedStatus,
) -> shown::Sighting {
    shown::Sighting {
        time: format_date(time),
        status: if evidence.is_doubt {
            ReportedStatus::Unknown
        } else {
            status
        },
        url: unless_empty(evidence.url),
        cause: unless_empty(evidence.cause),
        agent: unless_empty(evidence.agent),
        key: unless_empty(evidence.key),
        inferred: evidence.is_inferred,
    }
}

pub(super) fn shown_host(host: Host) -> shown::SiteHost {
    shown::SiteHost {
        host: unless_empty(host.name),
        check: host.check.map(|check| shown::Check {
            keep_query: check.url.contains(['?', '#']),
            url: check.url,
            headers: check.headers,
            until: unless_empty(check.until),
        }),
        worked: host
            .worked
            .map(|seen| shown_sighting(seen, ReportedStatus::Ok)),
        failed: host
            .failed
            .map(|seen| shown_sighting(seen, ReportedStatus::NeedsLogin)),
        failing: host.is_failing,
    }
}
