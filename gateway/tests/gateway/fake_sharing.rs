//! Fixed answers of the store in memory: each session is locked for good, and its one site goes from `ok` to
//! `needs_login`.

use std::future::pending;

use document::sharing::{Health, HealthReason, RefreshState, SiteStatus};
use interface::{Failure, Refused, ShareOp, SharingReport, StoredSession, WriteReply, WriteReport};
use model::sharing::SharingRefusal;
use model::tagged::Added;

pub(crate) async fn answer(op: &ShareOp, stored: StoredSession) -> Result<WriteReply, Failure> {
    let health = match op {
        ShareOp::AwaitHealth { known, .. } if known[0].1 == Health::Ok => Health::NeedsLogin,
        _ if !op.wait().is_zero() => pending().await,
        ShareOp::Acquire { .. } => {
            let (holder, until) = ("hush-holder".into(), stored.created);
            return Err(Refused::Sharing(SharingRefusal::Locked {
                holder,
                is_turn: Added(false),
                until,
            })
            .into());
        }
        _ => Health::Ok,
    };
    let site = SiteStatus {
        site: "hush.example".into(),
        is_stored: true,
        generation: 1,
        saved_generation: 1,
        refresh_state: RefreshState::Idle,
        health,
        reason: HealthReason::Reported,
        ends: None,
        reported: Some(stored.created),
        refresh: Vec::new(),
        group: Vec::new(),
        ..SiteStatus::default()
    };
    let sharing = SharingReport {
        sites: vec![site],
        ..SharingReport::default()
    };
    Ok(WriteReply {
        session: stored.session,
        version: stored.version,
        stored: None,
        clean: None,
        replayed: false,
        report: WriteReport {
            sharing: Some(Box::new(sharing)),
            ..WriteReport::default()
        },
    })
}
