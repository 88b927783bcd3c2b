//! `pspd backup restore`: chooses the backup, and prints what has changed or would change.

use ::backup::restore::{Change, Part, Purpose, RestoreOptions, Restored, restore};
use ::backup::set::BackupSet;
use ::backup::store::BackupStore;
use ::backup::webhooks::WebhookMode;
use ::backup::{catalog, losses};
use client::Http;
use environment::console;
use environment::exit::{Exit, Problem};
use serde_json::{Value, json};

use super::args::RestoreArgs;
use crate::commands::Table;
use crate::commands::output::{self, Output, print};

/// The named backup, or else the last one. If that is doubtful, a person is asked, and a program is refused.
pub(super) async fn choose(
    place: &BackupStore,
    mut name: Option<String>,
) -> Result<BackupSet, Problem> {
    if name.is_none()
        && let Some(catalog::Doubt { why, better }) = catalog::doubt(place).await?
    {
        if console::ask(&format!("{why}. Take {better}?")) != Some(true) {
            let hint = format!("choose one, as in --set {better}; `pspd backup ls` lists them all");
            return Err(
                Problem::new(Exit::Refused, format!("nothing is restored: {why}")).hint(hint),
            );
        }
        name = Some(better);
    }
    BackupSet::load(place, name.as_deref()).await
}

pub(super) async fn run(
    servers: &Http,
    args: RestoreArgs,
    output: Option<Output>,
) -> Result<(), Problem> {
    let place = BackupStore::open(&args.from)?;
    if args.set.is_none() {
        losses::check_last(servers, &place).await?;
    }
    let restores_all = args.tenant.is_none() && !args.dry_run;
    let set = choose(&place, args.set).await?;
    let lists_changes = args.dry_run || args.replace || !args.session.is_empty();
    let wanted = RestoreOptions {
        default: args.default,
        keys: args.keys,
        webhooks: if args.webhooks {
            WebhookMode::Resumed
        } else {
            WebhookMode::Paused
        },
        part: Part {
            tenant: args.tenant,
            sessions: args.session.into_iter().collect(),
            overwrites: args.replace,
            forces: args.force,
        },
        purpose: if args.dry_run {
            Purpose::DryRun
        } else {
            Purpose::Serve
        },
    };
    let restored = restore(servers, &place, &set, wanted).await?;
    if restored.changed + restored.names_left_out > 0 {
        console::note(&format!(
            "{} sessions and {} names were written after the backup, and stay so: --dry-run lists them, --replace restores over them",
            restored.changed, restored.names_left_out
        ));
    }
    if args.dry_run && output != Some(Output::Json) {
        print_plan(&set, &restored)?;
    } else {
        let mut shape = summary(&set, &restored);
        if lists_changes {
            shape["changes"] = json!(restored.changes);
        }
        output::compact(&shape, output)?;
    }
    restored.check_complete()?;
    if restores_all {
        losses::resolve_restored(servers, &place, &set.name).await?;
    }
    Ok(())
}

pub(super) fn summary(set: &BackupSet, restored: &Restored) -> Value {
    let mut shape = json!({
        "set": set.name,
        "restored": restored.sessions,
        "same": restored.same,
        "changed": restored.changed,
        "spent": restored.spent,
        "newTenants": restored.new_tenants,
        "leftOut": restored.left_out(),
        "ledgersLeftOut": restored.ledgers_left_out,
        "webhooksLeftOut": restored.webhooks_left_out,
        "namesLeftOut": restored.names_left_out,
        "keysLeftOut": restored.keys_left_out + restored.keys_skipped,
        "missing": restored.missing,
        "deleted": restored.findings.deleted,
        "deletedSessions": restored.findings.deleted_sessions,
    });
    super::add_findings(&mut shape, &restored.findings);
    shape
}

fn print_plan(set: &BackupSet, plan: &Restored) -> Result<(), Problem> {
    let mut table = Table::new(["TENANT", "SESSION", "NAME", "IN THE CLUSTER", "WOULD BE"]);
    for change in &plan.changes {
        let outcome = match change {
            Change {
                restored: false,
                has_spent_token: true,
                ..
            } => "left as it is: refreshed since".to_owned(),
            Change {
                restored: false, ..
            } => "left as it is".to_owned(),
            Change {
                takes_name_from: Some(other),
                ..
            } => format!("restored; {other} loses the name"),
            Change {
                name_stays_with: Some(other),
                ..
            } => format!("restored; {other} keeps the name"),
            _ => "restored".to_owned(),
        };
        let found = json!(change.found).as_str().unwrap_or_default().to_owned();
        table.row([
            change.tenant.clone(),
            change.id.clone(),
            change.name.clone().unwrap_or_else(|| "-".to_owned()),
            found,
            outcome,
        ]);
    }
    print(&table.text())?;
    print(&format!(
        "Nothing was changed. Backup {} would add {} tenants and restore {} sessions; {} are the same.",
        set.name,
        plan.new_tenants.len(),
        plan.sessions,
        plan.same
    ))
}
