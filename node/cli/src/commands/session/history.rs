//! `pspd session history` and `pspd session rollback`: a session's versions, their changes, and the way back.

use api::history::{By, Changes, Revisions, RollbackInput, RolledBack, StoredVersion};
use http::Method;

use super::address::Address;
use super::if_at;
use super::write::new_key;
use crate::commands::args::history::{HistoryOptions, RollbackOptions};
use crate::commands::output::{self, Output, cells, print, table};
use client::{Call, Http, get, json_of, typed};
use environment::console;
use environment::exit::Problem;
use environment::printable::printable;

pub(super) async fn show(
    cluster: &Http,
    options: &HistoryOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    let revisions = Address::id_or_name(&options.name)?.path() + "/revisions";
    let path = match (&options.changes, &options.since) {
        (None, _) => revisions,
        (Some(version), None) => format!("{revisions}/{version}/changes"),
        (Some(version), Some(since)) => format!("{revisions}/{version}/changes?since={since}"),
    };
    let answer = get(cluster, &path).await?;
    if output == Some(Output::Json) {
        return print(&answer.to_string());
    }
    if options.changes.is_some() {
        return print_changes(&typed(&answer)?);
    }
    let titles = ["VERSION", "CHANGED", "BY", "SITES", "GOOD FOR", "NOTE"];
    table(titles, rows(typed(&answer)?))
}

/// The first row is always the current version, also for a cluster of an earlier format, which does not list it.
fn rows(listed: Revisions) -> impl Iterator<Item = [String; 6]> {
    let unlisted = "current; shown after `pspd cluster upgrade`";
    let current = listed.current.map_or_else(
        || ["-", "-", "-", "-", "-", unlisted].map(str::to_owned),
        |stored| row(stored, true),
    );
    let older = listed.revisions.into_iter();
    std::iter::once(current).chain(older.map(|revision| row(revision.stored, false)))
}

fn row(stored: StoredVersion, is_current: bool) -> [String; 6] {
    let mut sites = stored.sites_changed.unwrap_or_default();
    sites.extend(stored.more_sites_changed.map(|count| format!("+{count}")));
    let notes = [
        is_current.then(|| "current".to_owned()),
        stored.daily.then(|| "daily".to_owned()),
        stored.rolled_back_to.map(|to| format!("rollback to {to}")),
    ];
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    let (time, by) = (
        stored.changed.unwrap_or(stored.written),
        stored.by.map(writer),
    );
    cells![stored.version, time, by, sites, stored.good_for, notes]
}

fn writer(by: By) -> String {
    let name = Some(by.name).filter(|name| !name.is_empty()).or(by.key);
    let name = name.unwrap_or_else(|| "configured key".to_owned());
    match by.member {
        Some(member) => format!("{name} ({member})"),
        None => name,
    }
}

fn print_changes(changes: &Changes) -> Result<(), Problem> {
    let mut rows = Vec::new();
    for (name, site) in &changes.sites {
        for (change, entries) in [
            ("added", &site.added),
            ("changed", &site.changed),
            ("removed", &site.removed),
        ] {
            for entry in entries {
                rows.push(cells![name, change, entry.kind, entry.location, entry.name]);
            }
        }
    }
    console::note(&printable(&match &changes.since {
        Some(since) if changes.skips_versions => {
            format!("since {since}; other writes may lie between")
        }
        Some(since) => format!("since {since}"),
        None => "no older version is stored, so all entries count as added".to_owned(),
    }));
    if changes.truncated {
        console::note("warning: the list is truncated, and more entries may differ");
    }
    table(["SITE", "CHANGE", "KIND", "LOCATION", "NAME"], rows)
}

pub(super) async fn roll_back(
    cluster: &Http,
    options: RollbackOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    let path = Address::id_or_name(&options.name)?.path() + "/rollback";
    let call = Call::new(Method::POST, &path).json(&RollbackInput {
        to: options.to,
        sites: Some(options.sites).filter(|sites| !sites.is_empty()),
        force: options.force,
    });
    let call = if_at(call, options.if_match.as_deref());
    let answer = json_of(&cluster.exchange_with_key(call, new_key()).await?.body)?;
    let done: RolledBack = typed(&answer)?;
    for (site, version) in &done.restored {
        console::note(&printable(&format!("{site} is now as in {version}")));
    }
    if !done.without_good.is_empty() {
        let sites = done.without_good.join(", ");
        let line = format!("unchanged, without a good version: {sites}");
        console::note(&printable(&line));
    }
    if done.truncated {
        console::note("warning: the list of sites may be incomplete");
    }
    for warning in &done.warnings {
        console::note(&printable(&format!("warning: {warning}")));
    }
    output::text(&printable(&done.version), &answer, output)
}

#[test]
fn an_older_version_is_never_the_first_row() {
    let older = serde_json::json!({"version": "1.2", "written": "a", "replaced": "b", "keptUntil": null, "bytes": 1});
    let listed = serde_json::json!({"count": 1, "revisions": [older]});
    let rows: Vec<_> = rows(typed(&listed).unwrap()).collect();
    assert!(rows[0][5].starts_with("current"), "{rows:?}");
    assert_eq!(rows[1][0], "1.2");
}
