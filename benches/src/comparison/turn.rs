//! Runs one system: starts it alone, runs each load, kills its leader in the last one, stops it, and removes its data.
//! After an error, its data and logs stay until the system starts again.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::sleep;

use super::{Case, Measured, Plan, System};
use crate::load::{self, Load, LoadResult};
use crate::logins::{Logins, Mix};
use crate::peers::{BenchPaths, Peer, clean, signal};
use crate::procs;
use crate::store::Store as _;

/// Processor use of other programs from which on a load is repeated, in processors.
const MAX_OTHERS: f64 = 0.1;
/// The leader is killed after this part of the measured time.
const KILL_AFTER: f64 = 0.2;

/// Runs all loads on a system. Calls `each` with every result.
///
/// # Errors
/// An error message. Earlier results were passed to `each`.
pub async fn run_system<P: Peer>(
    place: &BenchPaths,
    system: System,
    plan: &Plan,
    round: u32,
    each: &mut dyn FnMut(Measured),
) -> Result<(), String> {
    // Each kind of values gets an empty system, so that memory and disk show only its own.
    let kind = |case: &Case| (case.mix, case.accepts_gzip);
    for cases in plan.cases.chunk_by(|one, other| kind(one) == kind(other)) {
        if cases.iter().any(|case| system.supports(case)) {
            let (peer, folder) = (P::start(place).await?, place.folder.join(system.folder()));
            let (plan, nodes) = (
                Plan {
                    cases: cases.to_vec(),
                    ..plan.clone()
                },
                peer.nodes().len().max(1) as u64,
            );
            let mut with_disk = |measured| {
                each(Measured {
                    disk: (disk_bytes(&folder) >> 20) / nodes,
                    ..measured
                });
            };
            let done = loads(&peer, system, &plan, round, &mut with_disk).await;
            peer.stop().await;
            done?;
            clean(folder).await?;
        }
    }
    Ok(())
}

/// The room that a folder takes. A file with several links counts once.
fn disk_bytes(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
            Ok(found) => found.blocks() * 512 / found.nlink().max(1),
            Err(_removed) => 0,
        })
        .sum()
}

async fn loads<P: Peer>(
    peer: &P,
    system: System,
    plan: &Plan,
    round: u32,
    each: &mut dyn FnMut(Measured),
) -> Result<(), String> {
    let mut clients: Option<(P::Store, Duration)> = None;
    let (mut filled, mut logins) = (None, None);
    for case in plan.cases.iter().filter(|case| system.supports(case)) {
        let limit = Plan::limit(case);
        let mut store = match clients.take().filter(|(_, known)| *known == limit) {
            Some((store, _)) => store,
            None => {
                filled = None;
                peer.store(limit).await?
            }
        };
        store.accept_gzip(case.accepts_gzip);
        let mut load = plan.load(case, round);
        if let Some(mix) = case.mix {
            store.use_logins();
            load.logins =
                Some(Rc::clone(logins.get_or_insert_with(|| {
                    Rc::new(Logins::new(mix, load.keys, load.seed))
                })));
        }
        if filled != Some(case.bytes) {
            load::fill(&store, &load, 0..load.keys).await?;
            if case.mix == Some(Mix::Users) {
                load::warm_caches(&store, &load, peer.nodes().len()).await?;
            }
            filled = Some(case.bytes);
        }
        let mut tries = 0;
        let measured = loop {
            let (outcome, others) = once(peer, &store, case, &load).await?;
            tries += 1;
            if case.kills() || others <= MAX_OTHERS || tries > plan.repeats {
                break Measured::new(system, case, round, &outcome, peer.nodes().len(), others);
            }
        };
        each(measured);
        clients = Some((store, limit));
    }
    Ok(())
}

/// Runs a load once. Returns its result, and how many processors other programs used meanwhile.
async fn once<P: Peer>(
    peer: &P,
    store: &P::Store,
    case: &Case,
    load: &Load,
) -> Result<(LoadResult, f64), String> {
    let victim = if case.kills() {
        Some(peer.leader().await?)
    } else {
        None
    };
    let nodes = peer.nodes();
    let beside = async {
        sleep(load.warm_up).await;
        let before = procs::others_cpu_time();
        if let Some(pid) = victim {
            sleep(load.time.mul_f64(KILL_AFTER)).await;
            signal(pid, Signal::KILL)?;
            return Ok(0.0);
        }
        sleep(load.time).await;
        let took = procs::others_cpu_time().saturating_sub(before);
        Ok::<_, String>(took.as_secs_f64() / load.time.as_secs_f64().max(f64::EPSILON))
    };
    let (outcome, others) = tokio::join!(load::run(store, load, &nodes), beside);
    Ok((outcome?, others?))
}
