//! `pspd backup`: runs the functions of the crate `backup`, and prints their results.

pub(crate) mod args;

use std::collections::BTreeMap;

use serde_json::json;

use crate::commands::output::{self, Output, print};
use crate::commands::{Context, Table};
use ::backup::set::{self, BackupSet};
use ::backup::store::BackupStore;
use ::backup::{create, restore, verify};
use args::BackupCommand;
use client::storage_nodes;
use environment::exit::Problem;

/// `pspd backup ...`
pub(crate) async fn run(context: &Context, command: BackupCommand) -> Result<(), Problem> {
    let needs_cluster = !matches!(
        command,
        BackupCommand::Ls { .. } | BackupCommand::Verify { .. }
    );
    let servers = if needs_cluster {
        Some(storage_nodes(context.operator()?).await)
    } else {
        None
    };
    let output = context.output();
    let servers = || servers.as_ref().expect("these commands have servers");
    match command {
        BackupCommand::Create {
            to,
            full,
            partial,
            output,
        } => {
            let place = BackupStore::open(&to)?;
            let wanted = create::CreateOptions { full, partial };
            let set = create::create(servers(), &place, wanted).await?;
            show(&set, output)?;
            set.check_complete()
        }
        BackupCommand::Forget { to } => {
            let keys = create::purge_erased(servers(), &BackupStore::open(&to)?).await?;
            output::compact(&json!({"keysDestroyed": keys}), output)
        }
        BackupCommand::Ls { from } => {
            let names = set::list(&BackupStore::open(&from)?).await?;
            if output == Some(Output::Json) {
                return print(&json!({ "sets": names }).to_string());
            }
            names.iter().try_for_each(|name| print(name))
        }
        BackupCommand::Verify { from, set, output } => {
            let place = BackupStore::open(&from)?;
            let set = BackupSet::load(&place, set.as_deref()).await?;
            verify::verify(&place, &set).await?;
            show(&set, output)?;
            set.check_complete()
        }
        BackupCommand::Restore {
            from,
            set,
            default,
            keys,
        } => {
            let place = BackupStore::open(&from)?;
            let set = BackupSet::load(&place, set.as_deref()).await?;
            let wanted = restore::RestoreOptions { default, keys };
            let restored = restore::restore(servers(), &place, &set, wanted).await?;
            let shape = json!({
                "set": set.name,
                "restored": restored.sessions,
                "erased": restored.erased,
                "leftOut": restored.left_out(),
                "ledgersLeftOut": restored.ledgers_left_out,
                "missing": restored.missing,
            });
            output::compact(&shape, output)?;
            restored.check_complete()
        }
    }
}

fn show(set: &BackupSet, output: Output) -> Result<(), Problem> {
    let sessions: u64 = set.groups.iter().map(|group| group.sessions).sum();
    let packs = set.groups.iter().flat_map(|group| &group.packs);
    let bytes: BTreeMap<&str, u64> = packs.map(|it| (it.name.as_str(), it.bytes)).collect();
    let bytes: u64 = bytes.values().sum();
    if output == Output::Json {
        return print(
            &json!({
                "set": set.name,
                "sessions": sessions,
                "missing": set.missing,
                "bytes": bytes,
                "content": set.content(),
            })
            .to_string(),
        );
    }
    let mut table = Table::new(["GROUP", "SESSIONS", "PACKS", "BYTES"]);
    for group in &set.groups {
        let bytes: u64 = group.packs.iter().map(|pack| pack.bytes).sum();
        table.row([
            group.group.clone(),
            group.sessions.to_string(),
            group.packs.len().to_string(),
            bytes.to_string(),
        ]);
    }
    print(&table.text())?;
    print(&format!(
        "\n{}: {sessions} sessions, content {}",
        set.name,
        set.content()
    ))
}
