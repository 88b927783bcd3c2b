//! `pspd backup`: backs up a cluster into a folder or an object store, and restores it.
//!
//! | object | content |
//! |---|---|
//! | `sets/SET.json` | a backup: its groups, and the packs of each with their hashes. It is written last |
//! | `data/SET/GROUP-N` | a pack: frames of encrypted sessions. It never changes, and later sets use it, too |
//! | `lists/SET/GROUP` | the sessions of a shard, with their versions and the hashes of their content |
//! | `ledgers/SET/GROUP`, `ledgers/SET/GROUP-N` | the summaries of a shard's ledgers; a pack of their records and closed invoices, which later sets use, too |
//! | `keys/GROUP` | the keys of all sessions of all sets, without erased ones. Each backup replaces it |
//! | `keys/names` | the name keys of tenants that are pinned to regions, in the same way |
//! | `new/N` | in a folder only: an object that is being written. It is renamed when it is complete |
//! | `lock` | in a folder only: a process locks it while it replaces an object below `keys` |
//! | `tenants/SET` | plans, tenants, and hashes of API keys |
//!
//! Guarantees:
//!
//! - Each group is in the state of one moment. A session that moves meanwhile is in one of them (`moved_sessions.rs`),
//!   or the set counts it as missing.
//! - A set that exists is complete. `verify` reads all of it.
//! - No session in it can be decrypted without the cluster's master key. That key also authenticates the set
//!   (`proof.rs`).
//! - The next backup, or `pspd backup forget`, removes the keys of erased sessions from `keys`. Then no older set can
//!   decrypt them. So the store must not keep old versions of the objects in `keys`.
//!
//! Audit logs are not part of a backup: they have their own exports.

pub(crate) mod args;
mod cluster_tenants;
mod create;
mod keys;
mod ledgers;
mod lists;
mod moved_sessions;
mod proof;
mod restore;
mod set;
mod shard;
mod source;
mod store;
mod tenants;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;

use serde_json::json;

use crate::client::output::{self, Output, print};
use crate::client::{Context, Table, storage_nodes};
use crate::exit::Problem;
use args::BackupCommand;
use set::BackupSet;
use store::BackupStore;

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
