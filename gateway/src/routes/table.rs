//! The table of routes: method, path, required permissions, allowance and handler of each.
//!
//! The path is also the route's label in metrics and logs. `lookup` finds the row of a request.

use http::Method;

use super::handler::{Handler, OpenHandler};
use super::{
    browsers, conflicts, edges, erase, health, home, lists, names, reads, revisions, sessions,
    tenants, v1, watch,
};
use crate::auth::{Identity, Permission};
use crate::error::ApiError;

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

impl Scope {
    /// The name of the scope in errors.
    const fn name(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Sessions => "tag",
            Self::Tenant => "tenant",
        }
    }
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
    /// `forbidden`, with the role and the scope that the key lacks.
    pub(crate) fn check(self, caller: &Identity) -> Result<(), ApiError> {
        let Self::Key(access, reach) = self else {
            return Ok(());
        };
        let role = caller.permits(access);
        let reaches = match (&caller.access.session, &caller.access.tag) {
            (Some(_), _) => Scope::Session,
            (None, Some(_)) => Scope::Sessions,
            (None, None) => Scope::Tenant,
        };
        if reaches >= reach {
            return role;
        }
        let needed = match reach {
            Scope::Tenant => "a key without `session` and `tag`",
            Scope::Session | Scope::Sessions => "a key without `session`",
        };
        let error = ApiError::missing_scope(&caller.access, needed, role.err());
        Err(error.with(|details| {
            details.scope = Some(reaches.name().into());
            details.required_scope = Some(reach.name().into());
        }))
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
    /// Whether its calls mostly wait for other nodes. With several regions, they release their run permit after a few
    /// milliseconds. Other routes pass their permit to the store.
    pub(crate) waits: bool,
    pub(super) handler: Handler,
}

impl Route {
    /// Whether the route needs no key.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.needs == RequiredPermissions::Nothing
    }
}

/// A handler that gets the path as it is.
macro_rules! plain {
    ($handler:path) => {
        Handler::Plain(|call| Box::pin($handler(call)))
    };
}

/// A handler that needs the id of the session in the path.
macro_rules! by_id {
    ($handler:path) => {
        Handler::ById(|call| Box::pin($handler(call)))
    };
}

/// A route that needs no key.
const fn open(path: &'static str, handler: OpenHandler) -> Route {
    let needs = RequiredPermissions::Nothing;
    row(Method::GET, path, needs, Handler::Open(handler))
}

/// A route whose calls are subject to the tenant's limits.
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
        waits: false,
        handler,
    }
}

/// A route whose calls mostly wait for other nodes: see `Route::waits`.
const fn waiting(
    method: Method,
    path: &'static str,
    needs: RequiredPermissions,
    handler: Handler,
) -> Route {
    let mut route = row(method, path, needs, handler);
    route.waits = true;
    route
}

/// A route that waits, and also has the allowance of [`Route::control`].
const fn control(
    method: Method,
    path: &'static str,
    needs: RequiredPermissions,
    handler: Handler,
) -> Route {
    let mut route = waiting(method, path, needs, handler);
    route.control = true;
    route
}

/// All routes. Those with the same path are adjacent.
#[rustfmt::skip]
pub const ROUTES: &[Route] = &[
    open("/", health::root),
    open("/health", health::health),
    open("/openapi.json", health::openapi),
    row(Method::GET, "/api/v2/sessions", READ_SESSIONS, plain!(lists::list)),
    row(Method::POST, "/api/v2/sessions", WRITE_SESSIONS, Handler::Create),
    row(Method::GET, "/api/v2/sessions/{id}", READ_SESSION, Handler::Read),
    row(Method::PUT, "/api/v2/sessions/{id}", WRITE_SESSION, Handler::Put),
    row(Method::PATCH, "/api/v2/sessions/{id}", WRITE_SESSION, Handler::Patch),
    row(Method::DELETE, "/api/v2/sessions/{id}", WRITE_SESSION, Handler::Delete),
    row(Method::GET, "/api/v2/sessions/{id}/stats", READ_SESSION, by_id!(reads::stats)),
    waiting(Method::GET, "/api/v2/sessions/{id}/revisions", READ_SESSION, by_id!(revisions::list)),
    row(Method::GET, "/api/v2/sessions/{id}/revisions/{version}", READ_SESSION, by_id!(revisions::read)),
    waiting(Method::GET, "/api/v2/sessions/{id}/conflicts", READ_TENANT, by_id!(conflicts::list)),
    waiting(Method::POST, "/api/v2/sessions/{id}/conflicts/{version}", WRITE_TENANT, by_id!(conflicts::choose)),
    waiting(Method::PUT, "/api/v2/sessions/{id}/name", WRITE_SESSIONS, by_id!(names::give)),
    waiting(Method::POST, "/api/v2/sessions/{id}/move", WRITE_SESSION, by_id!(home::relocate)),
    control(Method::POST, "/api/v2/sessions/{id}/erase", WRITE_SESSION, by_id!(erase::erase)),
    control(Method::GET, "/api/v2/sessions/{id}/erase", READ_SESSION, by_id!(erase::show)),
    waiting(Method::POST, "/api/v2/sessions/{id}/undelete", WRITE_SESSION, by_id!(erase::undelete)),
    // The name is not resolved first: a repeated request must find the session of its first try.
    row(Method::POST, "/api/v2/sessions/{id}/clean", WRITE_SESSION, plain!(sessions::clean)),
    waiting(Method::GET, "/api/v2/sessions/{id}/events", READ_SESSION, by_id!(watch::events)),
    row(Method::POST, "/api/v2/sessions/{id}/connect", WRITE_SESSION, by_id!(browsers::connect)),
    row(Method::GET, "/api/v2/browsers", READ_SESSION, plain!(browsers::list)),
    row(Method::DELETE, "/api/v2/browsers/{id}", WRITE_SESSION, plain!(browsers::close)),
    waiting(Method::GET, "/api/v2/conflicts", READ_TENANT, plain!(conflicts::all)),
    row(Method::GET, "/api/v2/edges", READ_SESSION, plain!(edges::list)),
    row(Method::GET, "/api/v2/ws", READ_SESSION, Handler::WebSocket),
    row(Method::POST, "/api/v1/sessions", WRITE_SESSIONS, plain!(v1::create)),
    row(Method::GET, "/api/v1/sessions/{id}", READ_SESSION, by_id!(v1::read)),
    row(Method::POST, "/api/v1/sessions/{id}/connect", WRITE_SESSION, by_id!(browsers::connect)),
    row(Method::DELETE, "/api/v1/browsers/{id}", WRITE_SESSION, plain!(browsers::close)),
    control(Method::GET, "/api/v2/tenant", READ_TENANT, plain!(tenants::show)),
    control(Method::PATCH, "/api/v2/tenant", MANAGE_TENANT, plain!(tenants::change)),
    control(Method::GET, "/api/v2/keys", MANAGE_TENANT, plain!(tenants::keys)),
    control(Method::POST, "/api/v2/keys", MANAGE_TENANT, plain!(tenants::make_key)),
    control(Method::DELETE, "/api/v2/keys/{key}", MANAGE_TENANT, plain!(tenants::revoke_key)),
    control(Method::POST, "/api/v2/keys/{key}/rotate", MANAGE_TENANT, plain!(tenants::rotate_key)),
    control(Method::POST, "/api/v2/sessions/{id}/keys", WRITE_TENANT, by_id!(tenants::make_session_key)),
    control(Method::PUT, "/api/v2/members", MANAGE_TENANT, plain!(tenants::put_member)),
    control(Method::DELETE, "/api/v2/members", MANAGE_TENANT, plain!(tenants::remove_member)),
    control(Method::GET, "/api/v2/usage", READ_TENANT, plain!(tenants::usage)),
    control(Method::GET, "/api/v2/usage/export", READ_TENANT, plain!(tenants::export)),
    control(Method::GET, "/api/v2/audit", MANAGE_TENANT, plain!(tenants::audit)),
    control(Method::GET, "/api/v2/invoices/{month}", READ_TENANT, plain!(tenants::invoice)),
    control(Method::GET, "/api/v2/sla", READ_TENANT, plain!(tenants::sla)),
    control(Method::GET, "/api/v2/analytics", READ_TENANT, plain!(tenants::analytics)),
];
