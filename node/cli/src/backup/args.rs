//! The arguments of `pspd backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use environment::config::Keep;
use model::id::SessionId;

use crate::commands::args::target::Target;
use crate::commands::output::Output;

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up all sessions, tenants, plans and keys while the cluster works. After the first time, only changes are
    /// stored.
    Create {
        /// Folder, or bucket as in `s3://bucket/backups`. The credentials for a bucket are in `AWS_...` variables.
        #[arg(long, value_name = "FOLDER|URL")]
        to: String,
        /// Store everything again.
        #[arg(long)]
        full: bool,
        /// Continue if a region does not answer. The backup then lacks its sessions, unless other regions have taken
        /// them over.
        #[arg(long)]
        partial: bool,
        /// Take a place that belongs to another cluster. That one can then no longer write there. A restored cluster
        /// needs this once before it destroys keys there.
        #[arg(long)]
        adopt: bool,
        /// Do without what was lost with a region or in a recovery. The last backup before that can then be pruned.
        #[arg(long)]
        accept_loss: bool,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Destroy the keys of erased sessions in all backups of a place. `create` does this too. Run one of the two at
    /// least once a day.
    Forget {
        /// Folder or bucket of the backups.
        #[arg(long, value_name = "FOLDER|URL")]
        to: String,
        /// Take a place that belongs to another cluster. That one can then no longer write there. A restored cluster
        /// needs this once before it destroys keys there.
        #[arg(long)]
        adopt: bool,
    },
    /// Remove old backups, and all that only they need. The good backups of each cluster count by themselves.
    Prune(PruneArgs),
    /// Restore a backup into a scratch node on this machine, compare the two, and remove the node. It needs no cluster.
    Drill(DrillArgs),
    /// List backups, the oldest first, with cluster, time, sessions, size and whether each is whole. A pipe gets only their
    /// names, unless -o is given.
    Ls {
        /// Folder or bucket of the backups.
        #[arg(long, value_name = "FOLDER|URL")]
        from: String,
    },
    /// Check that a backup has all that a restore needs. A cluster with its master key also opens each session.
    Verify {
        /// Folder or bucket of the backup.
        #[arg(long, value_name = "FOLDER|URL")]
        from: String,
        /// Name of the backup, as `ls` shows it. Default: the last one.
        #[arg(long)]
        set: Option<String>,
        /// Send nothing to a cluster. Sessions are then not opened.
        #[arg(long)]
        offline: bool,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Restore a backup into a cluster of any size with the same master key. Sessions that were written or deleted
    /// since stay as they are. A tenant is left out, and named, if another tenant has its name or number.
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct RestoreArgs {
    /// Folder or bucket of the backup.
    #[arg(long, value_name = "FOLDER|URL")]
    pub(super) from: String,
    /// Name of the backup, as `ls` shows it. Default: the last one, unless an earlier one looks better.
    #[arg(long)]
    pub(super) set: Option<String>,
    /// Also restore the sessions of `default`, the backed-up cluster's own tenant, into `default` of this cluster.
    #[arg(long)]
    pub(super) default: bool,
    /// Also restore API keys of tenants that already exist here. A key that ended after the backup then works
    /// again.
    #[arg(long)]
    pub(super) keys: bool,
    /// Send events to the tenants' restored webhook endpoints. Without it they are paused, so a drill calls none.
    #[arg(long)]
    pub(super) webhooks: bool,
    /// Restore only this tenant.
    #[arg(long)]
    pub(super) tenant: Option<String>,
    /// Restore only this session of the tenant. May be repeated.
    #[arg(long, visible_alias = "name", value_name = "ID|@NAME", requires = "tenant", value_parser = session)]
    pub(super) session: Vec<String>,
    /// Also restore over the tenant's sessions that were written or deleted since, and take their names back.
    #[arg(long, requires = "tenant")]
    pub(super) replace: bool,
    /// Replace a session even if a refresh may have spent its token in the backup. A site can then end the login.
    #[arg(long, requires = "replace")]
    pub(super) force: bool,
    /// Change nothing, and list the sessions that differ.
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// An id as the cluster spells it, or a name with its `@`.
fn session(text: &str) -> Result<String, String> {
    if let Ok(id) = text.to_ascii_lowercase().parse::<SessionId>() {
        return Ok(id.to_string());
    }
    let name = text
        .trim_start_matches('@')
        .parse::<model::name::SessionName>();
    name.map(|name| format!("@{}", name.as_str()))
        .map_err(|error| error.to_string())
}

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// Folder or bucket of the backups.
    #[arg(long, alias = "from", value_name = "FOLDER|URL")]
    pub(super) to: String,
    /// Keep so many of the newest, and at least one.
    #[arg(long, value_name = "N", default_value_t = Keep::default().last)]
    pub(super) keep_last: u16,
    /// Keep the newest one of so many days that have one.
    #[arg(long, value_name = "N", default_value_t = Keep::default().daily)]
    pub(super) keep_daily: u16,
    /// The same for weeks.
    #[arg(long, value_name = "N", default_value_t = Keep::default().weekly)]
    pub(super) keep_weekly: u16,
    /// The same for months.
    #[arg(long, value_name = "N", default_value_t = Keep::default().monthly)]
    pub(super) keep_monthly: u16,
    /// Only say which backups would be removed.
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// Folder or bucket of the backup.
    #[arg(long, value_name = "FOLDER|URL")]
    pub(super) from: String,
    /// Name of the backup, as `ls` shows it. Default: the last one, unless an earlier one looks better.
    #[arg(long)]
    pub(super) set: Option<String>,
    /// File with the master keys. Use the copy that you would have after a disaster.
    #[arg(long, value_name = "FILE")]
    pub(super) master_key_file: PathBuf,
    /// Folder in which the scratch node lives. It needs room for all sessions. Default: the one for temporary files.
    #[arg(long, value_name = "FOLDER")]
    pub(super) scratch: Option<PathBuf>,
}
