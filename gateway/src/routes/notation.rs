//! The words in which the rows of `table` are written.

use super::route::{RequiredPermissions, Scope};
use crate::auth::Permission;

pub(super) const NO_KEY: RequiredPermissions = RequiredPermissions::Nothing;
pub(super) const READ_SESSION: RequiredPermissions =
    RequiredPermissions::Key(Permission::Read, Scope::Session);
pub(super) const READ_SESSIONS: RequiredPermissions =
    RequiredPermissions::Key(Permission::Read, Scope::Sessions);
pub(super) const READ_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Read, Scope::Tenant);
pub(super) const WRITE_SESSION: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Session);
pub(super) const WRITE_SESSIONS: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Sessions);
pub(super) const WRITE_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Write, Scope::Tenant);
pub(super) const BROWSE: RequiredPermissions =
    RequiredPermissions::Key(Permission::Browse, Scope::Session);
pub(super) const READ_HEALTH: RequiredPermissions =
    RequiredPermissions::Key(Permission::ReadHealth, Scope::Session);
pub(super) const DELETE_SESSION: RequiredPermissions =
    RequiredPermissions::Key(Permission::Delete, Scope::Session);
pub(super) const DELETE_IN_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Delete, Scope::Tenant);
pub(super) const READ_COSTS: RequiredPermissions =
    RequiredPermissions::Key(Permission::ReadCosts, Scope::Tenant);
pub(super) const PAY: RequiredPermissions =
    RequiredPermissions::Key(Permission::Pay, Scope::Tenant);
pub(super) const MANAGE_TENANT: RequiredPermissions =
    RequiredPermissions::Key(Permission::Manage, Scope::Tenant);

/// The statuses of errors around a hosted browser, and around a WebSocket to one.
pub(super) const HOSTED: &[u16] = &[402, 409, 501, 502];
pub(super) const RELAYED: &[u16] = &[402, 409, 426, 501, 502];

/// A handler that opens a WebSocket.
macro_rules! socket {
    ($handler:path) => {
        Handler::WebSocket(|call| Box::pin($handler(call)))
    };
}

/// A handler of a worker's request.
macro_rules! worker {
    ($handler:path) => {
        Handler::Worker(|app, request| Box::pin($handler(app, request)))
    };
}

/// A handler that gets the path as it is.
macro_rules! plain {
    ($handler:path) => {
        Handler::Plain(|call| Box::pin($handler(call)))
    };
}

/// A handler that finds the credential by itself.
macro_rules! public {
    ($handler:path) => {
        Handler::Public(|call| Box::pin($handler(call)))
    };
}

/// A handler that needs the id of the session in the path.
macro_rules! by_id {
    ($handler:path) => {
        Handler::ById(|call| Box::pin($handler(call)))
    };
}

/// A handler of `sharing`. It gets the path as it is.
macro_rules! sharing {
    ($handler:path) => {
        Handler::Plain(|call| Box::pin(sharing::with_headers($handler(call))))
    };
}

/// The result of a change: this type, always with this status. The schema is named after the status.
macro_rules! outcome {
    ($type:ty, $status:ident $(, $suffix:literal)?) => {
        |schemas| schemas.outcome::<$type>(concat!(stringify!($status) $(, $suffix)?), Status::$status)
    };
}

/// How the calls of a route are admitted.
pub(super) enum Kind {
    /// They are subject to the tenant's limits.
    Direct,
    /// They also wait for other nodes most of their time: see `Route::waits`.
    Waiting,
    /// They wait, and have the allowance of `Route::control`.
    Control,
}

/// Declares the rows: method, path, permissions, kind and handler; then the operation's id and summary, and calls of
/// `Operation`'s methods.
macro_rules! rows {
    ($($method:ident $path:literal $needs:ident $kind:ident $handler:expr,
        $id:ident $summary:literal $(.$with:ident $values:tt)*;)*) => {
        &[$(Route {
            method: Method::$method,
            path: $path,
            needs: $needs,
            control: matches!(Kind::$kind, Kind::Control),
            waits: !matches!(Kind::$kind, Kind::Direct),
            handler: $handler,
            operation: Operation::new(stringify!($id), $summary)$(.$with $values)*,
        }),*]
    };
}

pub(super) use {by_id, outcome, plain, public, rows, sharing, socket, worker};
