//! The arguments of `pspd backup`.

use clap::{Args, Subcommand};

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
    /// List backups, the oldest first.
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
    /// Restore a backup into a cluster of any size with the same master key. Data that the cluster already has stays as
    /// it is. A tenant is left out, and named, if another tenant has its name or number.
    Restore {
        /// Folder or bucket of the backup.
        #[arg(long, value_name = "FOLDER|URL")]
        from: String,
        /// Name of the backup, as `ls` shows it. Default: the last one.
        #[arg(long)]
        set: Option<String>,
        /// Also restore the sessions of `default`, the backed-up cluster's own tenant, into `default` of this cluster.
        #[arg(long)]
        default: bool,
        /// Also restore API keys of tenants that already exist here. A key that ended after the backup then works
        /// again.
        #[arg(long)]
        keys: bool,
        /// Send events to the tenants' restored webhook endpoints. Without it they are paused, so a drill calls none.
        #[arg(long)]
        webhooks: bool,
    },
}
