//! Takes a backup while the sessions are locked, and restores it into a new cluster. There, the old tokens must be
//! refused, and writes without a token must be taken.
//!
//! The cluster of the run cannot show this, because it restores no session that it remembers. No faults happen here.

use std::sync::Arc;
use std::time::Duration;

use model::backup::Frame;
use model::id::RegionId;
use model::sharing::MAX_LOCK_TTL;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::client::{Client, Target};
use super::history::{Outcome, RESTORED_EPOCH, Request, TokenNumber};
use super::{MAX_TRIES, RETRY_PAUSE};
use crate::invariants::Violation;
use crate::sim::begin;
use crate::sim::lab::Lab;
use crate::sim::plan::{Plan, rng};
use crate::sim::regions::{backup, make_tenants};
use crate::sim::world::World;

const RULE: &str = "a restore brings locked sessions back without their locks";

/// Plays the restore. The nodes of `world` are dead afterwards.
pub(super) async fn play(world: &mut World, targets: &[Arc<Target>]) -> Result<(), Violation> {
    let old = Arc::clone(&world.lab);
    let mut dice = rng(old.plan.seed, 31);
    let mut locked = Vec::new();
    for target in targets {
        let mut client = Client::new(&old, target, RegionId::FIRST, dice.random());
        locked.extend(lock(&mut client).await?.map(|token| (target, token)));
    }
    let (backup, _missing) = backup::take(&old, &mut dice)
        .await
        .map_err(|failure| Violation::new(RULE, format!("the backup failed: {failure}")))?;
    let mut restored = into_new_cluster(world, &backup, &mut dice).await?;
    for (target, token) in locked {
        let mut client = Client::new(&restored.lab, target, RegionId::FIRST, dice.random());
        check_unlocked(&mut client, token).await?;
    }
    restored.check_replicas()
}

/// Kills all nodes, and restores a backup into a new cluster with the same regions and tenants.
pub(in crate::sim::regions) async fn into_new_cluster(
    world: &mut World,
    backup: &backup::Backup,
    dice: &mut StdRng,
) -> Result<World, Violation> {
    let old = Arc::clone(&world.lab);
    world.trace_fault("all nodes are lost, and a new cluster restores the backup".to_owned());
    for node in world.nodes() {
        world.kill(node, None);
    }
    let regions = vec![1; old.plan.regions.len()];
    let plan = Plan {
        nodes: regions.iter().sum(),
        regions,
        begin: old.true_time(),
        ..old.plan.clone()
    };
    let lab = Lab::new(plan, Arc::clone(&old.credentials), 0);
    let keys = &lab.regions.master_keys;
    keys.copy_from(&old.regions.master_keys, lab.plan.nodes);
    let mut restored = World::new(&lab);
    Box::pin(begin(&lab, &mut restored)).await?;
    // The tenants are created in the same order, so they get the same numbers.
    Box::pin(make_tenants(&lab, &mut restored)).await?;
    restore(&lab, &backup.frames(), dice).await?;
    Ok(restored)
}

/// Takes the longest lock and writes with it. `None` if the session is deleted for good, as it can be after a takeover.
async fn lock(client: &mut Client) -> Result<Option<TokenNumber>, Violation> {
    let acquire = Request::Acquire {
        ttl: MAX_LOCK_TTL,
        wait: Duration::ZERO,
    };
    for _ in 0..MAX_TRIES {
        let op = client.send(acquire, None).await;
        if op.token.is_some() && client.write(op.token).await.reply().is_some() {
            return Ok(op.token);
        }
        if op.outcome == Outcome::NotFound && !client.undelete().await {
            return Ok(None);
        }
        client.send(Request::Break, None).await;
        sleep(RETRY_PAUSE).await;
    }
    let text = format!("{}: {MAX_TRIES} tries failed", client.target.label);
    Err(Violation::new("a healed cluster grants locks", text))
}

async fn restore(lab: &Lab, frames: &[Frame], dice: &mut StdRng) -> Result<(), Violation> {
    let mut problem = "no node runs".to_owned();
    for _ in 0..MAX_TRIES {
        if let Some((_, endpoint)) = lab.any_endpoint(dice) {
            match endpoint.service.restore(frames.to_vec()).await {
                Ok(_) => return Ok(()),
                Err(failure) => problem = failure.to_string(),
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(Violation::new(
        RULE,
        format!("the restore failed: {problem}"),
    ))
}

/// Checks that the restored session takes a write without a token. The checker judges the writes with the old one.
async fn check_unlocked(client: &mut Client, token: TokenNumber) -> Result<(), Violation> {
    let mut outcome = Outcome::Unavailable;
    for _ in 0..MAX_TRIES {
        client.write(Some(token)).await;
        outcome = client.write(None).await.outcome;
        if matches!(outcome, Outcome::Done(reply) if reply.version.epoch >= RESTORED_EPOCH) {
            client.write(Some(token)).await;
            return Ok(());
        }
        sleep(RETRY_PAUSE).await;
    }
    let text = format!(
        "{}: a write without a token ended as {outcome:?}",
        client.target.label
    );
    Err(Violation::new(RULE, text))
}
