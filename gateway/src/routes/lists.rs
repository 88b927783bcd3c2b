//! Lists a tenant's sessions, a page at a time.

use axum::response::Response;
use document::sharing::Health;
use document::site::site_of;
use http::StatusCode;
use interface::ListRequest;
use model::limits::MAX_LIST;
use model::scope::KeyScope;
use tokio::time::timeout_at;

use super::reads::timeout_error;
use crate::answers::{self, Page};
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::{Answer, append_warning};

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let query = call.query()?;
    let number = |name: &str, default: usize| match query.get(name) {
        None | Some("") => Ok(default),
        Some(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            // A number that is too large counts as the largest possible one.
            Ok(text.parse().unwrap_or(usize::MAX))
        }
        Some(_) => Err(ApiError::new(
            Code::InvalidQuery,
            format!("{name} must be a whole number"),
        )),
    };
    let limit = number("limit", MAX_LIST)?.min(MAX_LIST);
    let offset = number("offset", 0)?;
    if limit == 0 {
        return Err(ApiError::new(
            Code::InvalidQuery,
            "limit must be at least 1",
        ));
    }
    let after = match query.get("cursor").filter(|cursor| !cursor.is_empty()) {
        None => None,
        Some(cursor) => {
            let after = call.app.tokens.open_cursor(call.caller.tenant, cursor);
            Some(after.map_err(|_bad| ApiError::from(Code::InvalidCursor))?)
        }
    };
    let text = |name: &str| {
        query
            .get(name)
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let deadline = call.deadline(0);
    let request = ListRequest {
        tenant: call.caller.tenant,
        after,
        offset,
        limit,
        tag: text("tag"),
        name: text("name"),
        site: text("site").as_deref().map(parse_site).transpose()?,
        health: text("health").as_deref().map(parse_health).transpose()?,
        timeout: deadline.time,
        scope: call.caller.access.scope.clone(),
    };
    let reply = timeout_at(deadline.at, call.app.sessions.list(request, call.permit())).await;
    let reply = reply.map_err(|_late| timeout_error())??;
    let (tokens, tenant) = (&call.app.tokens, call.caller.tenant);
    let next = reply.next.map(|after| match call.caller.access.scope {
        // Prefixes have no index, so a page can end at any session of the tenant.
        Some(KeyScope::Prefix(_)) => tokens.seal_hidden_cursor(tenant, after),
        Some(KeyScope::Tag(_)) | None => tokens.seal_cursor(tenant, after),
    });
    let body = answers::list_reply(&reply, Page { limit, offset }, next);
    let mut answer = Answer::json(StatusCode::OK, vec![body]);
    for filter in ["tag", "name", "site", "health"] {
        if query.get(filter) == Some("") {
            let text = format!("the filter `{filter}` is ignored, because it is empty");
            append_warning(&mut answer.headers, &text);
        }
    }
    answer.send(&call).await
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
