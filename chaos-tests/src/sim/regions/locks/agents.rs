//! Agents that use locks, also in the ways that a lock must withstand: they write without a token, stall past the end
//! of their lock, and send tokens that have ended. They judge no answer; the checker does.

use std::ops::RangeInclusive;
use std::time::Duration;

use model::id::SessionId;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::cases::UNDELETED;
use super::client::Client;
use super::history::{Outcome, Request, TokenNumber};

/// The time of a lock that outlasts the loss of a region.
const LONG_TTL: Duration = Duration::from_mins(2);

/// A lock that an agent got.
#[derive(Clone, Copy)]
struct HeldLock {
    session: SessionId,
    token: TokenNumber,
    ttl: Duration,
}

/// Competes with other agents for short locks.
pub(super) async fn compete(mut client: Client, stop: CancellationToken) {
    let mut last = None;
    while !stop.is_cancelled() {
        // The lock is often free: only then can its end alone keep an old token out.
        pause(&mut client, 0..=4_000).await;
        if client.dice.random_ratio(1, 2) {
            let token = last.filter(|_| client.dice.random_ratio(1, 3));
            intrude(&mut client, token).await;
            continue;
        }
        let ttl = Duration::from_secs(client.dice.random_range(1..=3));
        let wait = Duration::from_secs(client.dice.random_range(0..=4));
        let Some(lock) = acquire(&mut client, ttl, wait).await else {
            continue;
        };
        for _ in 0..client.dice.random_range(0..=4) {
            pause(&mut client, 0..=200).await;
            if !matches!(work(&mut client, lock).await, Outcome::Done(_)) {
                break;
            }
        }
        end(&mut client, lock).await;
        last = Some(lock.token);
    }
}

/// Keeps a long lock on a session in the agent's region, and takes the next one if a takeover ends it.
pub(super) async fn keep(mut client: Client, stop: CancellationToken) {
    let mut last = None;
    while !stop.is_cancelled() {
        pause(&mut client, 100..=500).await;
        let Some(lock) = acquire(&mut client, LONG_TTL, Duration::ZERO).await else {
            continue;
        };
        client.write(last).await;
        last = Some(lock.token);
        client.relocate(lock.session, client.region).await;
        while !stop.is_cancelled() && work(&mut client, lock).await != Outcome::LockLost {
            pause(&mut client, 500..=2_500).await;
        }
    }
}

async fn pause(client: &mut Client, millis: RangeInclusive<u64>) {
    let millis = client.dice.random_range(millis);
    sleep(Duration::from_millis(millis)).await;
}

/// Asks for the lock. After a refusal, it may remove the cause for the next try.
async fn acquire(client: &mut Client, ttl: Duration, wait: Duration) -> Option<HeldLock> {
    let op = client.send(Request::Acquire { ttl, wait }, None).await;
    if op.outcome == Outcome::NotFound {
        client.undelete().await;
    } else if op.outcome == Outcome::Locked && client.dice.random_ratio(1, 4) {
        client.send(Request::Break, None).await;
    }
    Some(HeldLock {
        session: op.reply()?.session,
        token: op.token?,
        ttl,
    })
}

/// One step of a holder.
async fn work(client: &mut Client, lock: HeldLock) -> Outcome {
    if client.dice.random_ratio(1, 8) {
        let regions = client.lab.plan.all_regions();
        let to = *regions.choose(&mut client.dice).expect("there are regions");
        client.relocate(lock.session, to).await;
    }
    let token = Some(lock.token);
    let op = match client.dice.random_range(0..8) {
        0 | 1 => client.send(Request::Renew { ttl: lock.ttl }, token).await,
        2 => client.send(Request::Touch, token).await,
        _ => client.write(token).await,
    };
    op.outcome
}

/// A request of an agent that does not hold the lock.
async fn intrude(client: &mut Client, token: Option<TokenNumber>) {
    match client.dice.random_range(0..10) {
        0 => client.send(Request::Delete, token).await,
        1 | 2 => client.send(Request::Touch, token).await,
        3 | 4 if token.is_some() => client.send(Request::Release, token).await,
        _ => client.write(token).await,
    };
}

/// Ends a lock in a random way, and then uses its token again.
async fn end(client: &mut Client, lock: HeldLock) {
    let token = Some(lock.token);
    match client.dice.random_range(0..10) {
        0..=3 => {
            client.send(Request::Release, token).await;
        }
        4 => {
            client.send(Request::Break, None).await;
        }
        5 | 6 => {
            sleep(lock.ttl).await;
            pause(client, 200..=500).await;
        }
        _ => {
            if client.send(Request::Delete, token).await.reply().is_some()
                && client.undelete().await
                && client.write(token).await.outcome == Outcome::LockLost
            {
                client.lab.coverage.count(UNDELETED);
            }
        }
    }
    work(client, lock).await;
}
