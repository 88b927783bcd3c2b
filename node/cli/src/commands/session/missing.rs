//! The error for a session that was not found: its name, similar names, and the way back from a deletion.

use std::time::Duration;

use api::sessions::List;
use tokio::time::{Instant, timeout_at};

use super::address::{Address, SESSIONS};
use crate::commands::Context;
use crate::commands::args::session::SessionCommand;
use client::{get, percent_encode, typed};
use environment::exit::{Exit, Problem};
use environment::printable::printable;

/// The search for similar names ends after this time, or after so many pages.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_PAGES: usize = 10;
const MAX_SUGGESTIONS: usize = 3;

/// The one live session that a command needs.
pub(super) fn sought_by(command: &SessionCommand) -> Option<Address> {
    let text = match command {
        SessionCommand::Load { name, .. } => return Address::name(name).ok(),
        SessionCommand::Status { name }
        | SessionCommand::Activity { name }
        | SessionCommand::Unlock { name } => name,
        SessionCommand::Get { id, .. } | SessionCommand::Watch { id, .. } => id,
        SessionCommand::Rm { ids } if ids.len() == 1 => &ids[0],
        SessionCommand::History(options) => &options.name,
        SessionCommand::Rollback(options) => &options.name,
        SessionCommand::Report(options) => &options.name,
        _ => return None,
    };
    Address::id_or_name(text).ok()
}

pub(super) async fn explain(context: &Context, session: &Address) -> Problem {
    let mut text = format!("404: Session not found: {session}");
    let mut similar = Vec::new();
    if session.is_name() {
        let end = Instant::now() + SEARCH_TIMEOUT;
        let end = context.deadline().map_or(end, |deadline| deadline.min(end));
        // The names are only advice, and a key for one session cannot list any.
        drop(timeout_at(end, search(context, session.bare(), &mut similar)).await);
    }
    similar.sort();
    let shown = similar.iter().take(MAX_SUGGESTIONS);
    let shown: Vec<_> = shown.map(|(_, name)| printable(name)).collect();
    if !shown.is_empty() {
        text = format!("{text}. Did you mean @{}?", shown.join(" or @"));
    }
    Problem::new(Exit::NotFound, text).hint(format!(
        "if it was deleted in the last 7 days, run `pspd session undelete {session}` before a save takes its name"
    ))
}

/// Adds the similar names, each after its distance.
async fn search(
    context: &Context,
    sought: &str,
    similar: &mut Vec<(usize, String)>,
) -> Result<(), Problem> {
    let (cluster, sought) = (context.sessions()?, sought.to_ascii_lowercase());
    let mut path = SESSIONS.to_owned();
    for _ in 0..MAX_PAGES {
        let list: List = typed(&get(&cluster, &path).await?)?;
        for name in list.sessions.into_iter().filter_map(|it| it.psp_name) {
            let lower = name.to_ascii_lowercase();
            let distance = strsim::osa_distance(&sought, &lower);
            if distance <= (sought.len() / 3).clamp(1, 3) || lower.contains(&sought) {
                similar.push((distance, name));
            }
        }
        let Some(cursor) = list.next_cursor else {
            break;
        };
        path = format!("{SESSIONS}?cursor={}", percent_encode(&cursor));
    }
    Ok(())
}
