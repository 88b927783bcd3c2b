//! The options of a write, and the leader's report of it. Both are new in release 0.10.0. Only the fields of
//! sharing need a format, which is 15 unless a field names another.

use std::sync::Arc;
use std::time::Duration;

use document::sharing::{RollbackReport, SaveBySite};
use model::service::ExpiredSession;
use model::sharing::LockToken;
use model::tagged_fields;
use model::tenant::Actor;

use crate::sharing::{LockFailure, SharingReport};

/// How the leader carries out a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct WriteOptions {
    /// Whether the caller understands a [`WriteReport`] and [`NameState::Expired`](crate::NameState::Expired).
    pub wants_report: bool,
    /// Whether a `Put` that has any part of a login removes the parts that it lacks.
    pub replaces_login: bool,
    /// For a save by name: the expired session that the store has deleted to make room for this login.
    pub predecessor: Option<Box<ExpiredSession>>,
    /// Whether a write that changes nothing may be answered with the current version (`Prefer: skip-unchanged`).
    pub skip_unchanged: bool,
    /// The token of the session's lock (`PSP-Lock`).
    pub lock: Option<LockToken>,
    /// For a `Put`: which sites it saves, and how they are merged.
    pub by_site: Option<Box<SaveBySite>>,
    /// For the `Delete` that checks the condition of an erasure: whether it needs no token.
    pub ignores_lock: bool,
    /// The caller. `None` for a write of the system. Before format 15, the store removes it.
    pub by: Option<Arc<Actor>>,
    /// Whether the caller's key may not destroy the session. Needs format 15.
    pub no_delete: bool,
    /// For [`ShareOp::Acquire`](crate::ShareOp::Acquire): whether the lock is a turn. Needs format 16.
    pub is_turn: bool,
    /// For [`ShareOp::Acquire`](crate::ShareOp::Acquire) of a turn: whether the caller wants to keep it. Needs format 17.
    pub keeps_turn: bool,
    /// For a write without a token: how long it waits for turns. The request's `not_after` must be later. Needs format 16.
    ///
    /// From format 17, a request for the lock waits so long for a kept turn, and the renewal of one for its recall.
    pub turn_wait: Duration,
    /// For [`ShareOp::Release`](crate::ShareOp::Release): what the next holders learn. Needs format 16.
    pub failure: Option<Box<LockFailure>>,
    /// Whether a write that is not skipped is refused as [`VersionMismatch`](crate::Refused::VersionMismatch), and does not
    /// wait for turns. It needs `if_match`, and format 17.
    pub only_skips: bool,
}

tagged_fields!(WriteOptions {} optional {
    1: wants_report, 2: replaces_login, 3: predecessor, 4: skip_unchanged, 5: lock, 6: by_site, 7: ignores_lock,
    8: by, 9: no_delete, 10: is_turn, 11: turn_wait, 12: failure, 13: keeps_turn, 14: only_skips
});

/// What the leader has noticed in a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteReport {
    /// Sentences for the client. They contain no value of a cookie or of storage.
    pub warnings: Vec<String>,
    /// Whether nothing was written because of [`WriteOptions::skip_unchanged`].
    pub is_skipped: bool,
    /// The sites whose change was not taken.
    pub kept: Vec<String>,
    /// The answer to a [`ShareOp`](crate::ShareOp).
    pub sharing: Option<Box<SharingReport>>,
    /// What a [`Rollback`](crate::Rollback) has done.
    pub rollback: Option<Box<RollbackReport>>,
}

tagged_fields!(WriteReport {} optional { 1: warnings, 2: is_skipped, 3: kept, 4: sharing, 5: rollback });
