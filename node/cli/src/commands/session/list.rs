//! `pspd session ls`: sessions, the last written first.
//!
//! The server lists sessions in no useful order, so the command reads [`MAX_LIST`] of them, or `--limit` if that is
//! more, and sorts these. It says so if there are others.

use model::limits::MAX_LIST;
use serde_json::Value;

use super::address::{Address, SESSIONS};
use crate::commands::args::session::ListOptions;
use crate::commands::output::{Output, print, table};
use client::{Http, get, percent_encode};
use environment::exit::Problem;
use environment::{console, progress};

pub(super) async fn list(cluster: &Http, options: &ListOptions) -> Result<(), Problem> {
    let limit = options.limit as usize;
    // A program may continue at `nextCursor`, so its page must have all sessions before the cursor.
    let keeps_cursor = options.output == Output::Json && !options.newest;
    let to_read = if keeps_cursor {
        limit
    } else {
        limit.max(MAX_LIST)
    };
    let (mut answer, mut sessions) = pages(cluster, options, to_read).await?;
    // Times have one width and are in UTC, so their texts have their order.
    sessions.sort_by(|one, other| other["updated"].as_str().cmp(&one["updated"].as_str()));
    let read = sessions.len();
    sessions.truncate(limit);
    if answer["nextCursor"].is_string() {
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
    if read > limit {
        answer["nextCursor"] = Value::Null;
    }
    answer["count"] = sessions.len().into();
    answer["limit"] = limit.into();
    answer["sessions"] = sessions.into();
    if options.output == Output::Json {
        return print(&answer.to_string());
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
    let heads = [
        "ID", "@NAME", "NAME", "TAGS", "VERSION", "COOKIES", "ORIGINS", "BYTES", "UPDATED",
    ];
    let names = [
        "id",
        "pspName",
        "name",
        "tags",
        "version",
        "cookieCount",
        "originCount",
        "size",
        "updated",
    ];
    table(heads, &answer["sessions"], |session| {
        names.map(|field| match (field, &session[field]) {
            ("pspName", Value::String(name)) => format!("@{name}").into(),
            (_, value) => value.clone(),
        })
    })
}

/// Reads at most `limit` sessions, and returns them with the rest of the last page. Pages can be short if there is a
/// filter.
async fn pages(
    cluster: &Http,
    options: &ListOptions,
    limit: usize,
) -> Result<(Value, Vec<Value>), Problem> {
    let name = options.name.as_deref();
    // The server has no filter for `@NAME`. A document's name may begin with `@`, too.
    let saved_as = name
        .filter(|name| name.starts_with('@'))
        .and_then(|name| Address::name(name).ok());
    let matches = |session: &Value| {
        saved_as.as_ref().is_none_or(|saved_as| {
            session["pspName"] == saved_as.bare() || session["name"].as_str() == name
        })
    };
    let mut filter = String::new();
    for (parameter, value) in [
        ("tag", options.tag.as_deref()),
        ("name", name.filter(|_| saved_as.is_none())),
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
        if let Some(Value::Array(more)) = page.get_mut("sessions").map(Value::take) {
            sessions.extend(more.into_iter().filter(matches));
        }
        match page["nextCursor"].as_str() {
            Some(next) if sessions.len() < limit => {
                cursor = format!("&cursor={}", percent_encode(next));
            }
            _ if saved_as.is_some() => {
                page["total"] = sessions.len().into();
                return Ok((page, sessions));
            }
            _ => return Ok((page, sessions)),
        }
        progress::say(&format!("listing, {} sessions so far", sessions.len()));
    }
}
