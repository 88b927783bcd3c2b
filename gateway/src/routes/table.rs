//! The table of routes: path, required permissions and handler of each.

use std::sync::Arc;

use axum::routing::{MethodFilter, MethodRouter, delete, get, on, patch, post, put};
use http::Method;

use super::{
    browsers, conflicts, edges, erase, health, home, lists, names, reads, revisions, sessions,
    tenants, v1, watch,
};
use crate::app::App;
use crate::auth::{Identity, Permission};
use crate::error::{ApiError, Code};
use crate::metrics;

/// The scope that a key must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// One session. Every key has this scope, also one for a single session or for a tag.
    Session,
    /// Several sessions. A key for a single session does not have this scope.
    Sessions,
    /// The whole tenant. A key for a tag does not have this scope either.
    Tenant,
}

/// The permissions that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermissions {
    /// No key.
    Nothing,
    /// A key with this permission and this scope.
    Key(Permission, Scope),
}

const READ_SESSION: RequiredPermissions =
    RequiredPermissions::Key(Permission::Read, Scope::Session);
const READ_SESSIONS: RequiredPermissions =
    RequiredPermissions::Key(Permission::Read, Scope::Sessions);
const READ_TENANT: RequiredPermissions = RequiredPermissions::Key(Permission::Read, Scope::Tenant);
const WRITE_SESSION: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Session);
const WRITE_SESSIONS: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Sessions);
const WRITE_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Tenant);
const MANAGE_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Manage, Scope::Tenant);

impl RequiredPermissions {
    /// Checks that the caller may use the route. Its handler checks that the session in the path is in the key's scope.
    ///
    /// # Errors
    /// [`Code::Forbidden`].
    pub(crate) fn check(self, caller: &Identity) -> Result<(), ApiError> {
        let Self::Key(access, reach) = self else {
            return Ok(());
        };
        caller.permits(access)?;
        let reaches = match (&caller.access.session, &caller.access.tag) {
            (Some(_), _) => Scope::Session,
            (None, Some(_)) => Scope::Sessions,
            (None, None) => Scope::Tenant,
        };
        if reaches < reach {
            return Err(Code::Forbidden.into());
        }
        Ok(())
    }
}

/// One row of the table.
#[derive(Clone, Debug)]
pub struct Route {
    /// The method. Routes with `GET` also accept `HEAD`, and all paths accept `OPTIONS`.
    pub method: Method,
    /// The path in lower case. A name in braces (`{id}`, `{key}`, `{month}`) stands for a part that varies.
    pub path: &'static str,
    /// The permissions that it needs.
    pub needs: RequiredPermissions,
    /// Whether the route is about the tenant itself and its keys, not about the content of sessions. Such calls have an
    /// allowance of their own when the tenant's limits are used up. Their changes are completed and audited even if the
    /// client disconnects.
    pub control: bool,
    pub(super) handler: Handler,
}

impl Route {
    /// Whether the route needs no key.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.needs == RequiredPermissions::Nothing
    }

    /// Whether the route accepts a method.
    fn takes(&self, method: &Method) -> bool {
        let as_get = matches!(*method, Method::HEAD | Method::CONNECT);
        self.method == *method || (as_get && self.method == Method::GET)
    }
}

type Handler = fn() -> MethodRouter<Arc<App>>;

const fn row(
    method: Method,
    path: &'static str,
    needs: RequiredPermissions,
    handler: Handler,
) -> Route {
    Route {
        method,
        path,
        needs,
        control: false,
        handler,
    }
}

const fn control(
    method: Method,
    path: &'static str,
    needs: RequiredPermissions,
    handler: Handler,
) -> Route {
    Route {
        method,
        path,
        needs,
        control: true,
        handler,
    }
}

/// Finds the route of a request, if there is one that needs a key. The path is one from [`crate::path::split`].
pub(crate) fn find_with_key(method: &Method, path: &str) -> Option<&'static Route> {
    let mut closed = ROUTES.iter().filter(|route| !route.is_open());
    closed.find(|route| route.takes(method) && metrics::matches_pattern(path, route.path))
}

/// All routes. Those with the same path are adjacent.
pub const ROUTES: &[Route] = &[
    row(Method::GET, "/", RequiredPermissions::Nothing, || {
        get(health::root)
    }),
    row(Method::GET, "/health", RequiredPermissions::Nothing, || {
        get(health::health)
    }),
    row(
        Method::GET,
        "/openapi.json",
        RequiredPermissions::Nothing,
        || get(health::openapi),
    ),
    row(Method::GET, "/api/v2/sessions", READ_SESSIONS, || {
        get(lists::list)
    }),
    row(Method::POST, "/api/v2/sessions", WRITE_SESSIONS, || {
        post(sessions::create)
    }),
    row(Method::GET, "/api/v2/sessions/{id}", READ_SESSION, || {
        get(reads::read)
    }),
    row(Method::PUT, "/api/v2/sessions/{id}", WRITE_SESSION, || {
        put(sessions::put)
    }),
    row(
        Method::PATCH,
        "/api/v2/sessions/{id}",
        WRITE_SESSION,
        || patch(sessions::patch),
    ),
    row(
        Method::DELETE,
        "/api/v2/sessions/{id}",
        WRITE_SESSION,
        || delete(sessions::delete),
    ),
    row(
        Method::GET,
        "/api/v2/sessions/{id}/stats",
        READ_SESSION,
        || get(reads::stats),
    ),
    row(
        Method::GET,
        "/api/v2/sessions/{id}/revisions",
        READ_SESSION,
        || get(revisions::list),
    ),
    row(
        Method::GET,
        "/api/v2/sessions/{id}/revisions/{version}",
        READ_SESSION,
        || get(revisions::read),
    ),
    row(
        Method::GET,
        "/api/v2/sessions/{id}/conflicts",
        READ_TENANT,
        || get(conflicts::list),
    ),
    row(
        Method::POST,
        "/api/v2/sessions/{id}/conflicts/{version}",
        WRITE_TENANT,
        || post(conflicts::choose),
    ),
    row(
        Method::PUT,
        "/api/v2/sessions/{id}/name",
        WRITE_SESSIONS,
        || put(names::give),
    ),
    row(
        Method::POST,
        "/api/v2/sessions/{id}/move",
        WRITE_SESSION,
        || post(home::relocate),
    ),
    control(
        Method::POST,
        "/api/v2/sessions/{id}/erase",
        WRITE_SESSION,
        || post(erase::erase),
    ),
    control(
        Method::GET,
        "/api/v2/sessions/{id}/erase",
        READ_SESSION,
        || get(erase::show),
    ),
    row(
        Method::POST,
        "/api/v2/sessions/{id}/undelete",
        WRITE_SESSION,
        || post(erase::undelete),
    ),
    row(
        Method::POST,
        "/api/v2/sessions/{id}/clean",
        WRITE_SESSION,
        || post(sessions::clean),
    ),
    row(
        Method::GET,
        "/api/v2/sessions/{id}/events",
        READ_SESSION,
        || get(watch::events),
    ),
    row(
        Method::POST,
        "/api/v2/sessions/{id}/connect",
        WRITE_SESSION,
        || post(browsers::connect),
    ),
    row(Method::GET, "/api/v2/browsers", READ_SESSION, || {
        get(browsers::list)
    }),
    row(
        Method::DELETE,
        "/api/v2/browsers/{id}",
        WRITE_SESSION,
        || delete(browsers::close),
    ),
    row(Method::GET, "/api/v2/conflicts", READ_TENANT, || {
        get(conflicts::all)
    }),
    row(Method::GET, "/api/v2/edges", READ_SESSION, || {
        get(edges::list)
    }),
    // HTTP/2 opens a WebSocket with CONNECT (RFC 8441).
    row(Method::GET, "/api/v2/ws", READ_SESSION, || {
        on(MethodFilter::GET.or(MethodFilter::CONNECT), watch::socket)
    }),
    row(Method::POST, "/api/v1/sessions", WRITE_SESSIONS, || {
        post(v1::create)
    }),
    row(Method::GET, "/api/v1/sessions/{id}", READ_SESSION, || {
        get(v1::read)
    }),
    row(
        Method::POST,
        "/api/v1/sessions/{id}/connect",
        WRITE_SESSION,
        || post(browsers::connect),
    ),
    row(
        Method::DELETE,
        "/api/v1/browsers/{id}",
        WRITE_SESSION,
        || delete(browsers::close),
    ),
    control(Method::GET, "/api/v2/tenant", READ_TENANT, || {
        get(tenants::show)
    }),
    control(Method::PATCH, "/api/v2/tenant", MANAGE_TENANT, || {
        patch(tenants::change)
    }),
    control(Method::GET, "/api/v2/keys", MANAGE_TENANT, || {
        get(tenants::keys)
    }),
    control(Method::POST, "/api/v2/keys", MANAGE_TENANT, || {
        post(tenants::make_key)
    }),
    control(Method::DELETE, "/api/v2/keys/{key}", MANAGE_TENANT, || {
        delete(tenants::revoke_key)
    }),
    control(
        Method::POST,
        "/api/v2/keys/{key}/rotate",
        MANAGE_TENANT,
        || post(tenants::rotate_key),
    ),
    control(
        Method::POST,
        "/api/v2/sessions/{id}/keys",
        WRITE_TENANT,
        || post(tenants::make_session_key),
    ),
    control(Method::PUT, "/api/v2/members", MANAGE_TENANT, || {
        put(tenants::put_member)
    }),
    control(Method::DELETE, "/api/v2/members", MANAGE_TENANT, || {
        delete(tenants::remove_member)
    }),
    control(Method::GET, "/api/v2/usage", READ_TENANT, || {
        get(tenants::usage)
    }),
    control(Method::GET, "/api/v2/usage/export", READ_TENANT, || {
        get(tenants::export)
    }),
    control(Method::GET, "/api/v2/audit", MANAGE_TENANT, || {
        get(tenants::audit)
    }),
    control(Method::GET, "/api/v2/invoices/{month}", READ_TENANT, || {
        get(tenants::invoice)
    }),
    control(Method::GET, "/api/v2/sla", READ_TENANT, || {
        get(tenants::sla)
    }),
    control(Method::GET, "/api/v2/analytics", READ_TENANT, || {
        get(tenants::analytics)
    }),
];
