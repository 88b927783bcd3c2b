//! Shows and changes the hosts that a session's hosted browsers may reach.

use api::agents::{HostReport, Hosts, HostsInput, ProposalReason, ProposedHost, RefusedHost};
use axum::response::Response;
use document::sharing::{AllowedHosts, BrowsingChange, MAX_ALLOWED_HOSTS, MAX_SEEN_HOSTS};
use document::site::host_rule;
use http::StatusCode;
use interface::{ShareOp, SharingReport};
use model::date::format_date;
use serde_json::Value;

use super::target::{input, live_session};
use crate::browsers::start;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::respond::{Answer, empty};
use crate::routes::sharing::{carry_out, change_browsing, report_of};
use crate::tenancy::parse_json;

/// Most characters of an invalid entry that its error repeats.
const MAX_QUOTE: usize = 100;

/// The rules of a list as a person writes it, sorted and without repeats.
fn rules_of(entries: &[String]) -> Result<Vec<String>, ApiError> {
    let rule_of = |entry: &String| {
        host_rule(entry).ok_or_else(|| {
            let entry: String = entry.chars().take(MAX_QUOTE).collect();
            let text = format!(
                "{entry:?} is no host: give one name or IP address per entry, or a pattern such as *.shop.example"
            );
            ApiError::new(Code::InvalidRequest, text)
        })
    };
    let filled = entries.iter().filter(|entry| !entry.trim().is_empty());
    let mut rules = filled.map(rule_of).collect::<Result<Vec<_>, _>>()?;
    rules.sort();
    rules.dedup();
    if rules.len() > MAX_ALLOWED_HOSTS {
        let text = format!(
            "The list has {} hosts, and at most {MAX_ALLOWED_HOSTS} are allowed: use patterns such as *.shop.example",
            rules.len()
        );
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    Ok(rules)
}

/// The login's sites with their subdomains, and then the other hosts of its sign-ins.
fn proposals(report: &SharingReport) -> Vec<ProposedHost> {
    let stored = report.sites.iter().filter(|status| status.is_stored);
    let entries = stored.flat_map(|status| [status.site.clone(), format!("*.{}", status.site)]);
    let of_sites: Vec<String> = entries.filter_map(|entry| host_rule(&entry)).collect();
    let own = AllowedHosts {
        version: 0,
        hosts: Some(of_sites.clone()),
    };
    let contacted = report.browsing.contacted.newest_first();
    let others = contacted.filter(|seen| !own.allows(&seen.host));
    let mut of_sign_ins: Vec<String> = others.map(|seen| seen.host.clone()).collect();
    of_sign_ins.sort();
    let because = |reason| move |host| ProposedHost { host, reason };
    let of_sites = of_sites.into_iter().map(because(ProposalReason::Site));
    let of_sign_ins = of_sign_ins.into_iter().map(because(ProposalReason::SignIn));
    of_sites.chain(of_sign_ins).collect()
}

fn hosts_of(report: &SharingReport) -> Hosts {
    let list = &report.browsing.allowed_hosts;
    let mut proposed = proposals(report);
    proposed.retain(|proposal| list.hosts.is_none() || !list.allows(&proposal.host));
    let refused = report.browsing.refused.newest_first();
    let refused = refused
        .filter(|seen| !list.allows(&seen.host))
        .map(|seen| RefusedHost {
            host: seen.host.clone(),
            last_at: format_date(seen.at),
        });
    Hosts {
        allowed: list.hosts.clone(),
        proposed,
        refused: refused.collect(),
    }
}

pub(crate) async fn show(call: Call) -> Result<Response, ApiError> {
    let report = report_of(carry_out(&call, ShareOp::Browsing).await?)?;
    Answer::ok(&hosts_of(&report)).send(&call).await
}

/// Audits and stores a list, and brings it to the running browsers. As a control route, it goes on if the client disconnects.
async fn replace(call: Call, hosts: Option<Vec<String>>) -> Result<Response, ApiError> {
    let key = live_session(&call).await?;
    let action = if hosts.is_some() {
        "hosts.set"
    } else {
        "hosts.remove"
    };
    let target = key.session.to_string();
    let admin = call.audited_admin()?;
    let change = BrowsingChange::AllowedHosts(hosts);
    let store = change_browsing(&call.app, &call.caller, key.session, change);
    let stored = admin.grant(key.tenant, action, &target, store).await;
    // Also after an error, which may hide a stored list.
    let follow = start::follow_settings(&call.app, key, &Value::Null);
    let followed = call.without_permit(follow).await;
    stored?;
    followed?;
    show(call).await
}

pub(crate) async fn set(mut call: Call) -> Result<Response, ApiError> {
    let HostsInput { hosts } = input(&mut call).await?;
    replace(call, Some(rules_of(&hosts)?)).await
}

pub(crate) async fn remove(call: Call) -> Result<Response, ApiError> {
    replace(call, None).await
}

pub(crate) async fn report(mut call: Call) -> Result<Response, ApiError> {
    let given: Value = input(&mut call).await?;
    if given.get("hosts").is_some() {
        let text = "POST changes no list: send `hosts` with the method PUT";
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let HostReport {
        mut contacted,
        mut refused,
    } = parse_json(given.to_string().as_bytes())?;
    contacted.truncate(MAX_SEEN_HOSTS);
    refused.truncate(MAX_SEEN_HOSTS);
    let change = BrowsingChange::SeenHosts { contacted, refused };
    carry_out(&call, ShareOp::ChangeBrowsing(change)).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
