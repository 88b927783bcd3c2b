//! `pspd session status`: whether each site of a session is logged in, and why.

use api::sharing::{Site, Sites};

use super::address::Address;
use crate::commands::output::{Output, cells, print, table};
use client::{Http, get, typed};
use environment::exit::Problem;
use environment::printable::printable;

pub(super) async fn status(
    cluster: &Http,
    session: &Address,
    output: Option<Output>,
) -> Result<(), Problem> {
    let answer = get(cluster, &(session.path() + "/sites")).await?;
    if output == Some(Output::Json) {
        return print(&answer.to_string());
    }
    let Sites { sites, lock, .. } = typed(&answer)?;
    let rows = sites
        .iter()
        .map(|(name, site)| cells![name, site.health, site.ends, site.refresh_state, why(site)]);
    table(["SITE", "HEALTH", "ENDS", "REFRESH", "WHY"], rows)?;
    lock.map_or(Ok(()), |lock| {
        let line = format!("locked by `{}` until {}", lock.holder, lock.expires);
        print(&printable(&line))
    })
}

/// The reason for a site's health, in words.
fn why(site: &Site) -> String {
    match (site.reason.as_str(), &site.reported) {
        ("reported", _) if site.health == "unknown" => "an agent may have been logged out",
        ("reported", Some(time)) if site.health == "ok" => {
            return format!("an agent saw it work at {time}");
        }
        ("reported", Some(time)) => return format!("an agent reported or saved that at {time}"),
        ("interrupted", _) => "a refresh was interrupted, so the token may be spent",
        ("end", _) if site.health == "needs_login" => "its cookies and tokens have expired",
        ("end", _) if site.health == "ok" => {
            "it has not expired yet, but no agent has seen it work"
        }
        ("end", _) => "by the end of its cookies and tokens",
        ("none", _) if !site.stored => "nothing is saved for it",
        ("none", _) => "it has no report and no known end",
        (other, _) => other,
    }
    .to_owned()
}
