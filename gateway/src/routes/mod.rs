//! The route tables of both listeners, the OpenAPI document, and the handlers of the client listener.
//!
//! | file | routes |
//! |---|---|
//! | `sessions` | version 2: create, change, delete, clean |
//! | `reads`, `lists` | version 2: read, stats; list, search |
//! | `forms` | for these routes: the forms of tools |
//! | `cached_loads`, `unchanged_saves` | for these routes: short paths that use cached responses |
//! | `named_writes` | for these routes: writes by name |
//! | `submit` | for these routes: passes a write to the store, and waits for turns |
//! | `sharing` | locks, sites, refreshes and reports of health |
//! | `names` | gives a session a name |
//! | `expiry` | warns that a restored or named session is expired |
//! | `revisions`, `changes`, `rollback` | the versions of a session, their differences, and the way back |
//! | `entries` | the names in a session, and one of its values |
//! | `activity` | the API keys that have used a session |
//! | `erase` | erases a session; restores a deleted one |
//! | `home` | moves a session to another region |
//! | `conflicts` | versions that were lost with a region |
//! | `birth` | no route: chooses the region and slot of a new session |
//! | `v1` | version 1, for older SDKs |
//! | `watch` | WebSocket and server-sent events |
//! | `browsers` | hosted browsers, their checks and their workers |
//! | `edges` | all gateways, the nearest first |
//! | `tenants` | the key's tenant: settings, keys, members, usage and invoices |
//! | `account` | plans, payment and closing |
//! | `webhooks` | the tenant's webhook endpoints and their deliveries |
//! | `health` | `GET /`, `GET /health`, `GET /readyz`, `GET /openapi.json`, without credentials |
//! | `table`, `admin` | the tables of the client listener and of the admin listener |
//! | `route`, `operation`, `notation` | no route: the parts of a row |
//! | `openapi` | no route: generates the OpenAPI document from both tables |
//! | `lookup` | no route: finds the row of a request, or the reason for 404 or 405 |
//! | `handler` | no route: the kinds of handlers, and how each is called |
//!
//! A new route needs a row, a handler, and its types in [`api`]. If it needs a new format, its row says so with
//! [`Operation::since`].

mod account;
mod activity;
mod admin;
mod birth;
mod browsers;
pub(crate) mod cached_loads;
mod changes;
mod conflicts;
mod edges;
mod entries;
mod erase;
mod expiry;
mod forms;
mod handler;
mod health;
mod home;
mod lists;
mod lookup;
mod named_writes;
mod names;
mod new_sessions;
mod notation;
pub mod openapi;
mod operation;
mod reads;
mod revisions;
mod rollback;
mod route;
mod sessions;
mod sharing;
mod submit;
mod table;
mod tenants;
mod unchanged_saves;
mod v1;
mod watch;
mod webhooks;

use interface::{NoPermit, ReadRequest};
use model::id::SessionId;

use crate::app::App;
use crate::auth::Identity;
use crate::call::Call;
use crate::error::{ApiError, Code};

pub use admin::{ADMIN_ROUTES, AdminHandler, AdminRoute};
pub(crate) use handler::{Handler, PublicHandler};
pub(crate) use lookup::{Action, Matched, NoHandler, find, labels};
pub use operation::{ConsoleUse, Operation};
pub use route::{RequiredPermissions, Route, Scope};
pub(crate) use sharing::saves::check_honored;
pub use table::ROUTES;

/// Checks that the session exists and that the caller may see it. For streams, and for routes that have released
/// their run permit.
async fn check_exists(app: &App, caller: &Identity, session: SessionId) -> Result<(), ApiError> {
    unless_capped(read_latest(app, caller, session).await)
}

/// The same for the session in the path, by [`Call::read_request`].
async fn check_visible(call: &Call) -> Result<(), ApiError> {
    let read = call
        .app
        .sessions
        .read(call.read_request()?, &NoPermit)
        .await;
    unless_capped(read.map(drop).map_err(ApiError::from))
}

/// A spending cap is checked last, so a caller that it refuses may see the session.
fn unless_capped(read: Result<(), ApiError>) -> Result<(), ApiError> {
    match read {
        Err(error) if error.code() == Code::SpendingCap => Ok(()),
        read => read,
    }
}

/// Reads a session, which makes it active in this month.
async fn read_latest(app: &App, caller: &Identity, session: SessionId) -> Result<(), ApiError> {
    let request = ReadRequest {
        scope: caller.access.scope.clone(),
        ..ReadRequest::new(caller.tenant, session, app.limits.request_timeout)
    };
    app.sessions.read(request, &NoPermit).await?;
    Ok(())
}
