//! Restores the webhook endpoints of tenants. A restore may be a drill, so they are paused unless the operator asks
//! otherwise.

use std::collections::BTreeMap;

use client::Http;
use environment::console;
use environment::exit::{Exit, Problem, chain};
use model::backup::Frame;
use model::id::TenantId;
use model::shard::webhooks::WebhookBackup;
use model::tenant::Tenant;

use super::ledgers::Summaries;
use super::send::send_one;

/// The state of restored endpoints.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum WebhookMode {
    /// Their events are only queued.
    #[default]
    Paused,
    /// They get their events. This also resumes those of an earlier restore.
    Resumed,
}

/// Takes the endpoints out of the summaries of ledgers.
pub(crate) fn take(summaries: &mut Summaries) -> BTreeMap<TenantId, WebhookBackup> {
    summaries
        .iter_mut()
        .filter_map(|(tenant, summary)| Some((*tenant, summary.webhooks.0.take()?)))
        .collect()
}

/// Restores the endpoints of these tenants, which have their name keys. Returns the names of those that lack some.
pub(crate) async fn restore(
    servers: &Http,
    mut backups: BTreeMap<TenantId, WebhookBackup>,
    tenants: &[&Tenant],
    mode: WebhookMode,
) -> Result<Vec<String>, Problem> {
    let (mut left_out, mut has_any) = (Vec::new(), false);
    for Tenant {
        id, name, erased, ..
    } in tenants
    {
        let Some(mut backup) = backups.remove(id).filter(|_| erased.is_none()) else {
            continue;
        };
        for endpoint in &mut backup.endpoints {
            endpoint.is_paused = mode == WebhookMode::Paused;
        }
        match send_one(servers, &Frame::RestoreWebhooks(*id, backup)).await {
            Ok(()) => has_any = true,
            Err(problem) if problem.exit() == Exit::Refused => {
                console::note(&format!(
                    "webhook endpoints of {name} were left out: {}",
                    chain(&problem)
                ));
                left_out.push(name.clone());
            }
            Err(problem) => return Err(problem),
        }
    }
    if has_any && mode == WebhookMode::Paused {
        console::note(
            "webhook endpoints that this restore has added are paused, and their events are queued: unless this is a drill, run the command again with --webhooks",
        );
    }
    Ok(left_out)
}
