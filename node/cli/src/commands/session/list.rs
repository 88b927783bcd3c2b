//! `pspd session ls`: sessions, the last written first.
//!
//! The server lists sessions in no useful order, so the command reads [`MAX_LIST`] of them, or `--limit` if that is
//! more, and sorts these. It says so if there are others.

use api::sessions::{List, Summary};
use model::limits::MAX_LIST;
use serde_json::Value;

use super::address::{Address, SESSIONS};
use super::word_of;
use crate::commands::args::session::ListOptions;
use crate::commands::output::{Output, cells, print, table, take_list};
use client::{Http, get, percent_encode, typed};
use environment::exit::{Exit, Problem};
use environment::printable::printable;
use environment::{console, progress};

/// Most sites in a row of the table.
const MAX_SHOWN_SITES: usize = 3;
/// The order of the sites in a row. `unknown` is last, because most such sites have no login.
const HEALTH_ORDER: [&str; 4] = ["needs_login", "ends_soon", "ok", "unknown"];

/// The sessions that were read. `-o json` prints the server's JSON, which may have members of a later version.
struct Listed {
    /// Each session with its JSON.
    sessions: Vec<(Summary, Value)>,
    /// The JSON of the last page, without its sessions.
    page: Value,
    /// Whether there are more pages.
    has_more: bool,
}

pub(super) async fn list(cluster: &Http, options: &ListOptions) -> Result<(), Problem> {
    let limit = options.limit as usize;
    // A program may continue at `nextCursor`, so its page must have all sessions before the cursor.
    let keeps_cursor = options.output == Output::Json && !options.newest;
    let to_read = if keeps_cursor {
        limit
    } else {
        limit.max(MAX_LIST)
    };
    let Listed {
        mut sessions,
        mut page,
        has_more,
    } = pages(cluster, options, to_read).await?;
    // Times have one width and are in UTC, so their texts have their order.
    sessions.sort_by(|(one, _), (other, _)| other.facts.updated.cmp(&one.facts.updated));
    let read = sessions.len();
    sessions.truncate(limit);
    if has_more {
        console::note(&format!(
            "there are more sessions, and some may be newer than the {read} that were read; --limit shows more of them"
        ));
        if keeps_cursor && limit < MAX_LIST {
            console::note("with --newest, the newest of up to 1,000 sessions are listed");
        }
    } else if read > limit {
        console::note(&format!(
            "these are the newest {limit} of {read} sessions; --limit shows more of them"
        ));
    }
    if options.output == Output::Json {
        if read > limit {
            page["nextCursor"] = Value::Null;
        }
        page["count"] = sessions.len().into();
        page["limit"] = limit.into();
        page["sessions"] = sessions.into_iter().map(|(_, json)| json).collect();
        return print(&page.to_string());
    }
    if let Some(name) = options
        .name
        .as_ref()
        .filter(|name| read == 0 && !name.starts_with('@'))
    {
        console::note(&format!(
            "--name @{name} would list the session that was saved under this name"
        ));
    }
    for (session, _) in sessions.iter().filter(|(it, _)| it.facts.expired) {
        let name = session.psp_name.as_ref().map(|name| format!("@{name}"));
        let shown = printable(name.as_ref().unwrap_or(&session.id));
        console::note(&format!("{shown} has expired, and cannot be loaded"));
    }
    let heads = [
        "ID", "@NAME", "NAME", "TAGS", "VERSION", "COOKIES", "ORIGINS", "BYTES", "UPDATED", "USED",
        "SITES",
    ];
    let rows = sessions.into_iter().map(|(session, _)| {
        let sites = shown_sites(&session);
        let saved_as = session.psp_name.map(|name| format!("@{name}"));
        let facts = session.facts;
        cells![
            session.id,
            saved_as,
            session.name,
            session.tags,
            session.version,
            facts.cookie_count,
            facts.origin_count,
            facts.size,
            facts.updated,
            session.last_used,
            sites
        ]
    });
    table(heads, rows)
}

/// The first sites as `SITE:HEALTH`, and the number of the others.
fn shown_sites(session: &Summary) -> Vec<String> {
    let mut sites: Vec<_> = session.health.iter().collect();
    sites.sort_by_key(|(_, health)| {
        HEALTH_ORDER
            .iter()
            .position(|word| *word == health.as_str())
    });
    let others = sites.len().saturating_sub(MAX_SHOWN_SITES);
    let first = sites.iter().take(MAX_SHOWN_SITES);
    first
        .map(|(site, health)| format!("{site}:{health}"))
        .chain((others > 0).then(|| format!("+{others}")))
        .collect()
}

/// Fails if an older server has ignored `--site` or `--health`: each session that matches them has a site.
fn check_filtered(options: &ListOptions, list: &List) -> Result<(), Problem> {
    let filters_sites = options.site.is_some() || options.health.is_some();
    let mut sessions = list.sessions.iter();
    if filters_sites && sessions.any(|session| session.health.is_empty()) {
        let text = "the server ignores --site and --health";
        return Err(Problem::new(Exit::Refused, text).hint("upgrade it, or leave them out"));
    }
    Ok(())
}

/// Reads at most `limit` sessions. Pages can be short if there is a filter.
async fn pages(cluster: &Http, options: &ListOptions, limit: usize) -> Result<Listed, Problem> {
    let name = options.name.as_deref();
    // The server has no filter for `@NAME`. A document's name may begin with `@`, too.
    let saved_as = name
        .filter(|name| name.starts_with('@'))
        .and_then(|name| Address::name(name).ok());
    let matches = |(session, _): &(Summary, Value)| {
        saved_as.as_ref().is_none_or(|saved_as| {
            session.psp_name.as_deref() == Some(saved_as.bare()) || Some(&*session.name) == name
        })
    };
    let health = options.health.map(|health| word_of(&health));
    let mut filter = String::new();
    for (parameter, value) in [
        ("tag", options.tag.as_deref()),
        ("name", name.filter(|_| saved_as.is_none())),
        ("site", options.site.as_deref()),
        ("health", health.as_deref()),
    ] {
        if let Some(value) = value {
            filter.push_str(&format!("&{parameter}={}", percent_encode(value)));
        }
    }
    let (mut sessions, mut cursor) = (Vec::new(), String::new());
    loop {
        let left = limit.saturating_sub(sessions.len()).min(MAX_LIST);
        let left = if saved_as.is_some() { MAX_LIST } else { left };
        let mut page = get(cluster, &format!("{SESSIONS}?limit={left}{filter}{cursor}")).await?;
        let list: List = typed(&page)?;
        check_filtered(options, &list)?;
        let more = list
            .sessions
            .into_iter()
            .zip(take_list(&mut page, "sessions"));
        sessions.extend(more.filter(matches));
        let has_more = list.next_cursor.is_some();
        let Some(next) = list.next_cursor.filter(|_| sessions.len() < limit) else {
            if saved_as.is_some() {
                page["total"] = sessions.len().into();
            }
            return Ok(Listed {
                sessions,
                page,
                has_more,
            });
        };
        cursor = format!("&cursor={}", percent_encode(&next));
        progress::say(&format!("listing, {} sessions so far", sessions.len()));
    }
}
