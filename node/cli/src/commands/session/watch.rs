//! `pspd session watch`: prints the server-sent events of a session, one a line.
//!
//! If the stream breaks, it continues after the last version, through any node. The table has no cookie or storage
//! value. The JSON is the server's message, with the document.

use std::time::Duration;

use api::document::Session;
use api::error::Code;
use api::sessions::Stats;
use api::watch::{Change, WatchMessage};
use http::Method;
use reqwest::Response;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::address::Address;
use crate::commands::Context;
use crate::commands::output::{Output, cell, cells};
use client::{Call, Http, get, json_of, percent_encode, typed};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::printable::printable;
use environment::{console, progress};

/// A stream counts as broken after this silence: three heartbeats of the server.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a broken stream is tried again, and the pause between two attempts.
const RECONNECT_TIMEOUT: Duration = Duration::from_mins(1);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Longest line of a stream, in bytes: the largest document, and room for what the server adds.
const MAX_LINE: usize = 2 * model::limits::MAX_DOCUMENT_BYTES;

/// Prints changes until the session is deleted, `count` is reached, or the reader closes the pipe. Without a `count`,
/// `--timeout` is a regular end.
pub(super) async fn watch(
    context: &Context,
    cluster: &Http,
    session: Address,
    from: Option<String>,
    count: Option<u64>,
) -> Result<(), Problem> {
    let mut watch = Watch {
        session,
        after: from,
        left: count,
        is_json: context.output() == Some(Output::Json),
        is_connected: false,
    };
    let Some(deadline) = context.deadline().filter(|_| count.is_none()) else {
        return watch.run(cluster).await;
    };
    match tokio::time::timeout_at(deadline, watch.run(cluster)).await {
        Ok(ended) => ended,
        Err(_late) if watch.is_connected => Ok(()),
        Err(_late) => Err(Problem::new(
            Exit::Unavailable,
            "no node served the watch at the end of --timeout",
        )),
    }
}

struct Watch {
    session: Address,
    /// The id of the last event.
    after: Option<String>,
    /// How many changes are still to be printed.
    left: Option<u64>,
    is_json: bool,
    is_connected: bool,
}

impl Watch {
    async fn run(&mut self, cluster: &Http) -> Result<(), Problem> {
        let asked = self.session.to_string();
        self.resolve(cluster).await;
        let mut stream = self.connect(cluster).await?;
        console::note(&format!("watching {asked}"));
        if !self.is_json
            && !write(&row(
                ["VERSION", "EVENT", "COOKIES", "ORIGINS", "UPDATED"].map(str::to_owned)
            ))?
        {
            return Ok(());
        }
        loop {
            progress::hide();
            self.is_connected = true;
            if self.follow(&mut stream).await? {
                return Ok(());
            }
            self.is_connected = false;
            stream = self.reconnect(cluster).await?;
        }
    }

    /// Replaces a name by its session's id, because the name may pass to another session before the next stream. If
    /// that fails, as for an expired session, the first event has the id.
    async fn resolve(&mut self, cluster: &Http) {
        if !self.session.is_name() {
            return;
        }
        let path = self.session.path() + "/stats";
        let stats = get(cluster, &path)
            .await
            .and_then(|json| typed::<Stats>(&json));
        if let Ok(id) = stats.and_then(|stats| Address::parse(&stats.id)) {
            self.session = id;
        }
    }

    async fn connect(&self, cluster: &Http) -> Result<Response, Problem> {
        let mut path = self.session.path() + "/events";
        if let Some(after) = &self.after {
            path = format!("{path}?from={}", percent_encode(after));
        }
        cluster.stream_any(&Call::new(Method::GET, &path)).await
    }

    async fn reconnect(&self, cluster: &Http) -> Result<Response, Problem> {
        progress::say("the stream broke off, connecting again");
        let end = Instant::now() + RECONNECT_TIMEOUT;
        loop {
            sleep(RECONNECT_INTERVAL).await;
            match self.connect(cluster).await {
                Err(problem) if problem.exit() == Exit::Unavailable && Instant::now() < end => {}
                ended => return ended,
            }
        }
    }

    /// Reads one stream. Returns whether the watch is over, and `false` if the stream broke.
    async fn follow(&mut self, stream: &mut Response) -> Result<bool, Problem> {
        let (mut line, mut id, mut data) = (Vec::new(), None, Vec::new());
        while let Ok(Ok(Some(chunk))) = timeout(SILENCE_TIMEOUT, stream.chunk()).await {
            for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(piece);
                if line.len() + data.len() > MAX_LINE {
                    return Err(Problem::new(
                        Exit::Failed,
                        "an event is larger than a session may be",
                    ));
                }
                if !piece.ends_with(b"\n") {
                    continue;
                }
                if let Some(value) = line.strip_prefix(b"id:") {
                    id = Some(String::from_utf8_lossy(value.trim_ascii()).into_owned());
                } else if let Some(value) = line.strip_prefix(b"data:") {
                    data.extend_from_slice(value.trim_ascii());
                } else if line.trim_ascii().is_empty() {
                    // Only a whole event counts: the next stream repeats one that broke off.
                    if let Some(id) = id.take() {
                        // By name, the id has the session's. The next stream must be of the same session.
                        if let Some(Ok(session)) = id
                            .split_once('@')
                            .map(|(_, session)| Address::parse(session))
                        {
                            self.session = session;
                        }
                        self.after = Some(id);
                    }
                    if !data.is_empty() && self.show(&std::mem::take(&mut data))? {
                        return Ok(true);
                    }
                }
                line.clear();
            }
        }
        Ok(false)
    }

    /// Prints an event. Returns whether the watch is over.
    fn show(&mut self, data: &[u8]) -> Result<bool, Problem> {
        let event = json_of(data)?;
        // A later server may send other types of messages. They are printed, too.
        let message = typed::<WatchMessage>(&event).ok();
        if let Some(WatchMessage::Ended(refusal)) = &message {
            // This node cannot check keys. The stream ends next, and another node continues it.
            if refusal.code == Code::AuthStale.word() {
                return Ok(false);
            }
            let exit = if refusal.code == Code::DailyLimit.word() {
                Exit::Unavailable
            } else {
                Exit::Refused
            };
            let why = printable(&refusal.error);
            return Err(Problem::new(
                exit,
                format!("the server ended the watch: {why}"),
            ));
        }
        // The name may belong to another session by the time of the next stream.
        let change = typed::<Change>(&event).ok();
        if let Some(Ok(id)) = change.as_ref().map(|it| Address::parse(&it.session_id)) {
            self.session = id;
        }
        let is_open = if self.is_json {
            write(&String::from_utf8_lossy(data))?
        } else {
            let session = match &message {
                Some(WatchMessage::Updated { session, .. }) => session.as_deref(),
                _ => None,
            };
            write(&row(cells_of(&cell(&event["type"]), change, session)))?
        };
        self.left = self.left.map(|left| left.saturating_sub(1));
        let is_deleted = matches!(message, Some(WatchMessage::Deleted(_)));
        Ok(!is_open || self.left == Some(0) || is_deleted)
    }
}

fn cells_of(kind: &str, change: Option<Change>, session: Option<&Session>) -> [String; 5] {
    let count = |list: &Value| list.as_array().map(Vec::len);
    cells![
        change.map(|change| change.version),
        kind.replace("session.", ""),
        session.and_then(|session| count(&session.cookies)),
        session.and_then(|session| count(&session.origins)),
        session.map(|session| &session.timestamps.updated),
    ]
}

/// A row of fixed widths, because later rows are not known yet.
fn row(cells: [String; 5]) -> String {
    let [version, event, cookies, origins, updated] = cells;
    printable(&format!(
        "{version:<9}  {event:<7}  {cookies:>7}  {origins:>7}  {updated}"
    ))
}

/// Prints a line. Returns `false` if the reader has closed the pipe.
fn write(line: &str) -> Result<bool, Problem> {
    let written = console::part(format!("{line}\n").as_bytes());
    written.or_problem(Exit::Failed, || "cannot write the event")
}
