//! Lists and searches a tenant's sessions, a page at a time.

use axum::response::Response;
use document::sharing::Health;
use document::site::site_of;
use http::StatusCode;
use interface::{ListReply, ListRequest, SearchRequest};
use model::codec;
use model::id::RegionId;
use model::limits::MAX_LIST;
use model::scope::KeyScope;
use tokio::time::timeout_at;

use super::reads::timeout_error;
use super::sharing::input::flag;
use crate::answers::{self, Page};
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::query::Query;
use crate::respond::{Answer, append_warning};
use crate::tenancy::RegionNames;

/// Most sessions in a page of a search. Each shard may read as many.
const MAX_FOUND: usize = 200;

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let query = call.query()?;
    let request = ListRequest {
        offset: number(&query, "offset", 0)?,
        name: text(&query, "name"),
        ..filter(&call, &query, MAX_LIST)?
    };
    let mut answer = page(&call, request, text(&query, "cursor")).await?;
    for filter in ["tag", "name", "site", "health"] {
        if query.get(filter) == Some("") {
            let text = format!("the filter `{filter}` is ignored, because it is empty");
            append_warning(&mut answer.headers, &text);
        }
    }
    answer.send(&call).await
}

async fn page(
    call: &Call,
    mut request: ListRequest,
    cursor: Option<String>,
) -> Result<Answer, ApiError> {
    let (tokens, tenant) = (&call.app.tokens, call.caller.tenant);
    let after = cursor.map(|cursor| tokens.open_cursor(tenant, &cursor));
    request.after = after.transpose().map_err(|_bad| Code::InvalidCursor)?;
    let page = Page {
        limit: request.limit,
        offset: request.offset,
    };
    let reply = timeout_at(
        call.deadline(0).at,
        call.app.sessions.list(request, call.permit()),
    )
    .await;
    let reply = reply.map_err(|_late| timeout_error())??;
    let next = reply.next.map(|after| match call.caller.access.scope {
        // The page can end at any session of the tenant.
        Some(KeyScope::Prefix(_)) => tokens.current().seal_hidden_cursor(tenant, after),
        Some(KeyScope::Tag(_)) | None => tokens.current().seal_cursor(tenant, after),
    });
    page_answer(call, &reply, page, next)
}

/// The response with a page. It has a warning if a takeover may have missed sessions.
fn page_answer(
    call: &Call,
    reply: &ListReply,
    page: Page,
    next: Option<String>,
) -> Result<Answer, ApiError> {
    let mut answer = Answer::json(StatusCode::OK, vec![answers::list_reply(reply, page, next)]);
    let lost = call.app.sessions.partly_listed(call.caller.tenant)?;
    if !lost.is_empty() {
        let names = RegionNames::known(&*call.app.sessions)
            .names_of(&lost)
            .join(", ");
        let text = format!(
            "sessions that lost regions had not copied yet are left out: {}",
            names.escape_default()
        );
        append_warning(&mut answer.headers, &text);
    }
    Ok(answer)
}

pub(super) async fn search(call: Call) -> Result<Response, ApiError> {
    let query = call.query()?;
    let (filter, prefix, cursor) = (
        filter(&call, &query, MAX_FOUND)?,
        text(&query, "prefix"),
        text(&query, "cursor"),
    );
    let unusable = flag(&call, "unusable")?;
    let away = if flag(&call, "partial")? {
        regions_away(&call)
    } else {
        Vec::new()
    };
    // Each filter has an order of its own, so a cursor is for one search.
    let context = api::to_text(&(
        "search",
        filter.tenant.0,
        &prefix,
        unusable,
        &filter.tag,
        &filter.site,
        filter.health.map(Health::as_str),
    ));
    let sealer = &call.app.sealer;
    let open = |cursor: &str| {
        codec::decode(&hex::decode(sealer.open::<String>(&context, cursor)?).ok()?).ok()
    };
    let after = cursor.as_deref().and_then(open);
    if prefix.is_none() && !unusable && !filter.is_filtered() && away.is_empty() && after.is_none()
    {
        return page(&call, filter, cursor).await?.send(&call).await;
    }
    if cursor.is_some() && after.is_none() {
        return Err(Code::InvalidCursor.into());
    }
    let page = Page {
        limit: filter.limit,
        offset: 0,
    };
    let found = call.wait_for_regions(call.app.sessions.search(SearchRequest {
        filter,
        prefix,
        unusable,
        without: away.clone(),
        after,
    }));
    let found = timeout_at(call.deadline(0).at, found)
        .await
        .map_err(|_late| timeout_error())??;
    let next = found
        .next
        .map(|next| sealer.seal(&context, &hex::encode(codec::encode(&next))));
    let reply = ListReply {
        total: found.sessions.len() as u64,
        sessions: found.sessions,
        next: None,
    };
    let mut answer = page_answer(&call, &reply, page, next)?;
    if !away.is_empty() {
        let names = RegionNames::known(&*call.app.sessions)
            .names_of(&away)
            .join(", ");
        let text = format!(
            "sessions in regions that are away are left out: {}",
            names.escape_default()
        );
        append_warning(&mut answer.headers, &text);
    }
    answer.send(&call).await
}

fn regions_away(call: &Call) -> Vec<RegionId> {
    let (outages, mut regions) = (call.app.outages(&call.caller), call.app.sessions.regions());
    let (away, names) = (
        [outages.lost, outages.unreachable].concat(),
        RegionNames::known(&*call.app.sessions),
    );
    regions.retain(|region| away.contains(&names.name_of(*region)));
    regions
}

/// What lists and searches have in common.
fn filter(call: &Call, query: &Query<'_>, max_limit: usize) -> Result<ListRequest, ApiError> {
    let limit = number(query, "limit", max_limit)?.min(max_limit);
    if limit == 0 {
        return Err(ApiError::new(
            Code::InvalidQuery,
            "limit must be at least 1",
        ));
    }
    Ok(ListRequest {
        tag: text(query, "tag"),
        site: text(query, "site").as_deref().map(parse_site).transpose()?,
        health: text(query, "health")
            .as_deref()
            .map(parse_health)
            .transpose()?,
        scope: call.caller.access.scope.clone(),
        ..ListRequest::new(call.caller.tenant, limit, call.deadline(0).time)
    })
}

fn text(query: &Query<'_>, name: &str) -> Option<String> {
    query
        .get(name)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn number(query: &Query<'_>, name: &str, default: usize) -> Result<usize, ApiError> {
    match query.get(name) {
        None | Some("") => Ok(default),
        // A number that is too large counts as the largest possible one.
        Some(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Ok(text.parse().unwrap_or(usize::MAX))
        }
        Some(_) => Err(ApiError::new(
            Code::InvalidQuery,
            format!("{name} must be a whole number"),
        )),
    }
}

/// The error does not repeat the text, because a URL may have a token.
fn parse_site(text: &str) -> Result<String, ApiError> {
    let why = "site must be a host or a URL, as in shop.example";
    site_of(text).ok_or_else(|| ApiError::new(Code::InvalidQuery, why))
}

fn parse_health(text: &str) -> Result<Health, ApiError> {
    let why = "health must be ok, ends_soon, needs_login or unknown";
    text.parse()
        .map_err(|_unknown| ApiError::new(Code::InvalidQuery, why))
}
