//! `pspd cluster shards`: asks for more shards, and with `--wait` follows the splits.

use std::time::Duration;

use api::admin::{ShardsChanged, ShardsInput};
use client::{send, storage_nodes, typed};
use environment::exit::{Exit, Problem};
use environment::{console, progress};
use http::Method;
use model::status::RegionStatus;
use tokio::time::{Instant, sleep};

use super::status_poll::{POLL_INTERVAL, SILENCE_TIMEOUT, StatusPoll, WAIT_TIMEOUT};
use super::status_tables::splits_text;
use super::{Context, output};

/// Path that sets the wanted number of shards.
const SHARDS: &str = "/admin/v1/regions/shards";
/// How long a node may show a lower wanted number after another has shown the new one. It may just have restarted.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Sets the wanted number of a region's shards.
pub(super) async fn set(context: &Context, input: &ShardsInput, wait: bool) -> Result<(), Problem> {
    let servers = storage_nodes(context.admin()?).await;
    let mut changed: ShardsChanged = match send(&servers, Method::POST, SHARDS, input).await {
        Err(problem) if problem.exit() == Exit::NotFound => {
            let text = "the server cannot split shards: is this an admin listener, and is its node upgraded?";
            return Err(Problem::new(Exit::Refused, text));
        }
        answer => typed(&answer?)?,
    };
    if changed.canceled_splits > 0 {
        console::note(&format!(
            "region {} wanted more than {} shards; splits canceled: {}",
            changed.region, changed.wanted_shards, changed.canceled_splits
        ));
    }
    if wait {
        let poll = StatusPoll::prepare(&servers).await?;
        changed.shards = follow(poll, &changed, context.deadline()).await?;
    }
    let ShardsChanged {
        region,
        shards,
        wanted_shards,
        ..
    } = &changed;
    console::note(&if shards < wanted_shards {
        format!(
            "region {region} has {shards} shards, and splits until it has {wanted_shards}: `pspd cluster status` shows the progress"
        )
    } else {
        format!("region {region} has {shards} shards")
    });
    output::if_asked(&api::to_json(&changed), context.output())
}

/// What one status says about the splits that were asked for.
#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// The change is not applied yet, or fewer shards are wanted now.
    NotWanted,
    Underway,
    Done,
}

fn stage(region: &RegionStatus, wanted: u16) -> Stage {
    // Shards are numbered from zero. A later split has another reason.
    let is_splitting = region
        .splitting
        .as_ref()
        .is_some_and(|it| it.child < wanted);
    if region.wanted_shards < wanted {
        Stage::NotWanted
    } else if region.shards < wanted || is_splitting {
        Stage::Underway
    } else {
        Stage::Done
    }
}

/// Waits until the splits have ended, and returns the number of shards. `deadline` is that of `--timeout`, which ends
/// the command from outside.
async fn follow(
    mut poll: StatusPoll<'_>,
    asked: &ShardsChanged,
    deadline: Option<Instant>,
) -> Result<u16, Problem> {
    let name = &asked.region;
    let (mut heard, mut grown, mut shards) = (Instant::now(), Instant::now(), asked.shards);
    let mut shown: Option<String> = None;
    let mut unwanted_since: Option<Instant> = None;
    progress::say(&format!("waiting for the splits of region {name}"));
    console::note(
        "the splits go on without this command: to cancel the rest, ask for the present number",
    );
    loop {
        let status = poll.status().await;
        let region = status.map(|status| status.regions.into_iter().find(|it| it.name == *name));
        match region.map(|region| region.map(|it| (stage(&it, asked.wanted_shards), it))) {
            Ok(Some((Stage::Done, region))) => return Ok(region.shards),
            Ok(Some((Stage::Underway, region))) => {
                (heard, unwanted_since) = (Instant::now(), None);
                if region.shards > shards {
                    (grown, shards) = (heard, region.shards);
                }
                let text = splits_text(&region);
                if let Some(text) = text.filter(|text| shown.as_ref() != Some(text)) {
                    console::note(&text);
                    shown = Some(text);
                }
            }
            Ok(_) => {
                heard = Instant::now();
                let waited = unwanted_since.get_or_insert(heard).elapsed();
                if waited > SILENCE_TIMEOUT || (shown.is_some() && waited > CATCH_UP_TIMEOUT) {
                    let text = format!(
                        "region {name} no longer wants {} shards: another command has lowered the number",
                        asked.wanted_shards
                    );
                    return Err(Problem::new(Exit::Failed, text));
                }
            }
            Err(problem) if heard.elapsed() > SILENCE_TIMEOUT => {
                return Err(
                    gave_up("no node has given a current status for a minute").because(problem)
                );
            }
            Err(_) => {}
        }
        if deadline.is_none() && grown.elapsed() > WAIT_TIMEOUT {
            return Err(gave_up(&format!(
                "region {name} has got no shard for an hour"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn gave_up(text: &str) -> Problem {
    let hint =
        "the cluster goes on with the splits: `pspd cluster status` shows what they wait for";
    Problem::new(Exit::Unknown, text).hint(hint)
}

#[test]
fn a_wait_ends_with_the_last_split_that_was_asked_for() {
    let of = |shards, wanted_shards, child: Option<u16>| {
        let split = |child| model::status::SplitUnderWay {
            child,
            ..Default::default()
        };
        let region = RegionStatus {
            shards,
            wanted_shards,
            splitting: child.map(split),
            ..RegionStatus::default()
        };
        stage(&region, 8)
    };
    assert_eq!(of(6, 6, None), Stage::NotWanted);
    assert_eq!(of(7, 8, None), Stage::Underway);
    assert_eq!(of(8, 8, Some(7)), Stage::Underway);
    assert_eq!(of(8, 8, None), Stage::Done);
    assert_eq!(of(9, 12, Some(8)), Stage::Done);
}
