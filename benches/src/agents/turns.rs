//! The calls for an agent's turns. As in the packages' `turn-lock.ts`, an agent keeps its turn until another one asks for
//! it, and takes single turns for a while after two such recalls.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use tokio::time::Instant;

use super::agent::{FORM, Sites};
use super::client::{Call, Client};

/// Two recalls within this time show that other agents are busy, too.
const CONTENTION_TIME: Duration = Duration::from_secs(10);
/// The turns that an agent then takes without keeping them.
const SINGLE_TURNS: u32 = 16;

/// A lock, as its grant or renewal shows it.
#[derive(Deserialize)]
struct Lock {
    token: String,
    #[serde(default)]
    kept: bool,
    sites: Option<Sites>,
}

/// A granted turn.
pub(super) struct Grant {
    pub(super) token: String,
    pub(super) is_kept: bool,
    pub(super) sites: Sites,
}

/// Decides whether an agent offers to keep its next turn.
#[derive(Default)]
pub(super) struct Contention {
    recalled: Option<Instant>,
    singles: u32,
}

impl Contention {
    pub(super) fn keeps_next(&mut self) -> bool {
        let keeps = self.singles == 0;
        self.singles = self.singles.saturating_sub(1);
        keeps
    }

    pub(super) fn note_recall(&mut self) {
        let last = self.recalled.replace(Instant::now());
        if last.is_some_and(|last| last.elapsed() < CONTENTION_TIME) {
            self.singles = SINGLE_TURNS;
        }
    }
}

/// Takes a turn on the session at `path`, of which the agent has the version `since`.
pub(super) async fn take(
    client: &Client,
    path: &str,
    since: &str,
    keeps: bool,
    due: Instant,
) -> Result<Grant, String> {
    let call = Call::new(Method::POST, format!("{path}/lock?since={since}&{FORM}"))
        .header("prefer", if keeps { "turn, keep" } else { "turn" })
        .idempotent()
        .body(r#"{"ttlSeconds":9,"waitSeconds":2,"holder":"benchmark"}"#);
    let lock: Lock = client.call_due(call, due).await?.json()?;
    Ok(Grant {
        token: lock.token,
        is_kept: lock.kept,
        sites: lock.sites.ok_or("the grant of a turn has no sites")?,
    })
}

/// Renews a kept turn until another agent asks for it.
pub(super) async fn until_recalled(client: &Client, path: &str, token: &str) -> Result<(), String> {
    loop {
        let call = Call::new(Method::PUT, format!("{path}/lock"))
            .header("psp-lock", token)
            .idempotent()
            .body(r#"{"ttlSeconds":9,"waitSeconds":3}"#);
        let lock: Lock = client.unmeasured(call).await?.json()?;
        if !lock.kept {
            return Ok(());
        }
    }
}

pub(super) async fn release(client: &Client, path: &str, token: &str) -> Result<(), String> {
    let call = Call::new(Method::DELETE, format!("{path}/lock")).header("psp-lock", token);
    client.call(call.idempotent()).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn only_two_close_recalls_lead_to_single_turns() {
    let mut contention = Contention::default();
    contention.note_recall();
    tokio::time::advance(CONTENTION_TIME).await;
    contention.note_recall();
    assert!(contention.keeps_next());
    contention.note_recall();
    let singles = (0..100).take_while(|_| !contention.keeps_next());
    assert_eq!(singles.count(), 16);
}
