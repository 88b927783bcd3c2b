//! Runs many transfers at once, through the loss of a node, and reports how each has ended.

use std::cell::Cell;
use std::time::Duration;

use api::sessions::{List, Summary};
use futures::{StreamExt as _, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::super::address::SESSIONS;
use crate::commands::output::{self, Output};
use client::{Http, get, percent_encode, typed};
use environment::exit::{Exit, Problem, chain};
use environment::printable::printable;
use environment::{console, progress};

const AT_ONCE: usize = 8;
/// How long a request is repeated, and the pause between two rounds over the nodes.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two lines of progress, for logs.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);
/// The refusals that all further transfers would get, too.
const LASTING: [&str; 6] = [
    "unauthorized",
    "session_limit",
    "storage_limit",
    "spending_cap",
    "daily_limit",
    "storage_full",
];

fn is_lasting(problem: &Problem) -> bool {
    LASTING.iter().any(|code| problem.has_code(code))
}

fn is_outage(problem: &Problem) -> bool {
    matches!(problem.exit(), Exit::Unavailable | Exit::Unknown)
}

/// The nodes of a cluster. After a failure, all transfers begin with the next one.
pub(super) struct Nodes<'a> {
    cluster: &'a Http,
    /// Until then, nothing is repeated: the address may be wrong.
    has_answered: Cell<bool>,
}

impl<'a> Nodes<'a> {
    pub(super) const fn new(cluster: &'a Http) -> Self {
        Self {
            cluster,
            has_answered: Cell::new(false),
        }
    }

    /// Runs a request that is safe to repeat, until a node gives a final answer.
    pub(super) async fn repeat<T>(
        &self,
        mut request: impl AsyncFnMut(&Http) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        if !self.has_answered.replace(true) {
            match request(self.cluster).await {
                Err(problem) if is_outage(&problem) && problem.is_from_server() => {}
                ended => return ended,
            }
        }
        let mut end = None;
        loop {
            let ended = request(self.cluster).await;
            // The time counts from the first failure, because one silent node takes longer.
            let is_late =
                Instant::now() >= *end.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT);
            if is_late || !matches!(&ended, Err(it) if is_outage(it) && !is_lasting(it)) {
                return ended;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Passes each session to `each`. `filter` is empty, or as in `&tag=ci`.
    pub(super) async fn list(
        &self,
        filter: &str,
        mut each: impl FnMut(Summary),
    ) -> Result<(), Problem> {
        progress::say("listing the sessions");
        let mut cursor = String::new();
        loop {
            let path = format!(
                "{SESSIONS}?limit={}{filter}{cursor}",
                model::limits::MAX_LIST
            );
            let list: List = typed(&self.repeat(async |node| get(node, &path).await).await?)?;
            list.sessions.into_iter().for_each(&mut each);
            let Some(next) = list.next_cursor else {
                return Ok(());
            };
            cursor = format!("&cursor={}", percent_encode(&next));
        }
    }
}

/// How a transfer has succeeded.
pub(super) enum Done {
    /// In this run, with these warnings.
    Now(Vec<String>),
    /// In an earlier run.
    Before,
}

/// Runs the transfer of each file, and prints failures and counts. `verb` is `imported` or `exported`.
pub(super) async fn run<Item>(
    verb: &str,
    items: &[(String, Item)],
    transfer: impl AsyncFn(&str, &Item) -> Result<Done, Problem>,
    output: Option<Output>,
) -> Result<(), Problem> {
    let (mut now, mut before, mut failed, mut stopped) = (0, 0, Vec::new(), None);
    let (is_stopping, mut noted) = (Cell::new(false), Instant::now());
    let begun = stream::iter(items.iter().take_while(|_| !is_stopping.get()));
    let transfer = &transfer;
    let mut ends = begun
        .map(|(file, item)| async move { (file, transfer(file, item).await) })
        .buffer_unordered(AT_ONCE);
    while let Some((file, ended)) = ends.next().await {
        match ended {
            Ok(Done::Before) => before += 1,
            Ok(Done::Now(warnings)) => {
                now += 1;
                for warning in warnings {
                    console::note(&printable(&format!("warning: {file}: {warning}")));
                }
            }
            Err(problem) if is_lasting(&problem) || is_outage(&problem) => {
                is_stopping.set(true);
                failed.push((file, chain(&problem)));
                stopped = Some(problem);
            }
            Err(problem) => failed.push((file, chain(&problem))),
        }
        let text = format!(
            "{} of {} {verb}, {} failed",
            now + before,
            items.len(),
            failed.len()
        );
        progress::say(&text);
        if noted.elapsed() >= NOTE_INTERVAL {
            noted = Instant::now();
            console::note(&text);
        }
    }
    failed.sort();
    for (file, reason) in &failed {
        console::note(&printable(&format!("failed: {file}: {reason}")));
    }
    let (count, left) = (failed.len(), items.len() - now - before - failed.len());
    let failed: Vec<_> = failed
        .iter()
        .map(|(file, reason)| json!({"file": file, "reason": reason}))
        .collect();
    let text = format!("{now} {verb}, {before} done already, {count} failed");
    output::text(
        &text,
        &json!({verb: now, "doneAlready": before, "failed": failed, "left": left}),
        output,
    )?;
    let problem = match stopped {
        Some(cause) => {
            Problem::new(cause.exit(), format!("stopped with {left} files left")).because(cause)
        }
        None if count > 0 => Problem::new(
            Exit::Failed,
            format!("{count} of {} files failed", items.len()),
        ),
        None => return Ok(()),
    };
    Err(problem.hint("remove the cause, and run the same command again to go on"))
}
