//! The route table.
//!
//! | file | routes |
//! |---|---|
//! | `sessions` | version 2: create, change, delete, clean |
//! | `reads`, `lists` | version 2: read, stats; list |
//! | `forms`, `replaced` | for these routes: the forms of tools; what a `PUT` of a whole login removes |
//! | `names` | gives a session a name |
//! | `revisions` | older versions of a session |
//! | `erase` | erases a session; restores a deleted one |
//! | `home` | moves a session to another region |
//! | `conflicts` | versions that were lost with a region |
//! | `birth` | no route: chooses the region and slot of a new session |
//! | `v1` | version 1, for older SDKs |
//! | `watch` | WebSocket and server-sent events |
//! | `browsers` | browsers, of which this server has none |
//! | `edges` | all gateways, the nearest first |
//! | `tenants` | the key's tenant: settings, keys, members, usage and invoices |
//! | `health` | `GET /`, `GET /health`, `GET /openapi.json`, without credentials |
//! | `table` | the table of all routes, with the permissions that each needs |
//!
//! The OpenAPI document, the metrics and the router all follow [`ROUTES`]. Tests compare them.

mod birth;
mod browsers;
mod conflicts;
mod edges;
mod erase;
mod forms;
mod health;
mod home;
mod lists;
mod names;
mod reads;
mod replaced;
mod revisions;
mod sessions;
mod table;
mod tenants;
mod v1;
mod watch;

use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use http::Method;
use model::id::SessionId;
use model::service::{Consistency, ReadRequest};

use crate::app::App;
use crate::auth::{Identity, Permission};
use crate::call::Call;
use crate::error::{ApiError, Code};

pub(crate) use table::find_with_key;
pub use table::{ROUTES, RequiredPermissions, Route, Scope};

/// The part of the path with this index. It exists, because the route has matched.
fn path_part(call: &Call, at: usize) -> &str {
    call.parts.uri.path().split('/').nth(at).unwrap_or("")
}

/// Checks that the session exists and that the caller may see it.
async fn check_exists(app: &App, caller: &Identity, session: SessionId) -> Result<(), ApiError> {
    let request = ReadRequest {
        tenant: caller.tenant,
        session,
        consistency: Consistency::Linearizable,
        at_least: None,
        known_versions: Vec::new(),
        timeout: app.limits.request_timeout,
        tag: caller.access.tag.clone(),
        revision: None,
    };
    app.sessions.read(request).await?;
    Ok(())
}

/// A frequent route. It is called without the router, whose layers, boxes and extensions cost more than the route
/// itself. The result is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrequentRoute {
    Create,
    Read,
    Put,
    Patch,
    Delete,
}

const SESSIONS: &str = "/api/v2/sessions";

impl FrequentRoute {
    /// The route of a request, if it is a frequent one. The path is one from [`crate::path::split`].
    pub(crate) fn of(method: &Method, path: &str) -> Option<Self> {
        let rest = path.strip_prefix(SESSIONS)?;
        if rest.is_empty() {
            return (*method == Method::POST).then_some(Self::Create);
        }
        let id = rest.strip_prefix('/')?;
        if id.is_empty() || id.contains('/') {
            return None;
        }
        Some(match *method {
            Method::GET => Self::Read,
            Method::PUT => Self::Put,
            Method::PATCH => Self::Patch,
            Method::DELETE => Self::Delete,
            _ => return None,
        })
    }

    /// The permissions that the route needs. They are the same as in the table.
    pub(crate) const fn needs(self) -> RequiredPermissions {
        match self {
            Self::Create => RequiredPermissions::Key(Permission::Write, Scope::Sessions),
            Self::Read => RequiredPermissions::Key(Permission::Read, Scope::Session),
            Self::Put | Self::Patch | Self::Delete => {
                RequiredPermissions::Key(Permission::Write, Scope::Session)
            }
        }
    }

    pub(crate) async fn carry_out(self, call: Call) -> Result<Response, ApiError> {
        match self {
            Self::Create => sessions::create(call).await,
            Self::Read => reads::read(call).await,
            Self::Put => sessions::put(call).await,
            Self::Patch => sessions::patch(call).await,
            Self::Delete => sessions::delete(call).await,
        }
    }
}

/// The router with all routes. It expects paths from [`crate::path::split`].
pub(crate) fn router(app: Arc<App>) -> Router {
    let router = ROUTES.iter().fold(Router::new(), |router, route| {
        router.route(route.path, (route.handler)())
    });
    router
        .fallback(|| async { ApiError::from(Code::RouteNotFound) })
        .method_not_allowed_fallback(|| async { ApiError::from(Code::MethodNotAllowed) })
        .with_state(app)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_routes_match_the_table() {
        let id = "00000cd9-f8aa-8ab7-8c3b-e81499f9205b";
        let hot: Vec<_> = ROUTES
            .iter()
            .filter_map(|row| {
                Some((
                    row,
                    FrequentRoute::of(&row.method, &row.path.replace("{id}", id))?,
                ))
            })
            .collect();
        let shown: Vec<_> = hot.iter().map(|(row, hot)| (row.path, *hot)).collect();
        let one = "/api/v2/sessions/{id}";
        let all = [
            ("/api/v2/sessions", FrequentRoute::Create),
            (one, FrequentRoute::Read),
            (one, FrequentRoute::Put),
            (one, FrequentRoute::Patch),
            (one, FrequentRoute::Delete),
        ];
        assert_eq!(shown, all);
        assert!(
            hot.iter()
                .all(|(row, hot)| row.needs == hot.needs() && !row.control)
        );
        for (method, path) in [
            (Method::HEAD, "/api/v2/sessions/x"),
            (Method::GET, "/api/v2/sessions/"),
            (Method::GET, "/api/v2/sessionsx"),
            (Method::POST, "/api/v2/sessions/x"),
            (Method::PUT, "/api/v2/sessions"),
        ] {
            assert_eq!(FrequentRoute::of(&method, path), None, "{method} {path}");
        }
    }
}
