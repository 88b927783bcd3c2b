//! The arguments of `pspd tenant`, `pspd key`, `pspd member`, `pspd plan`, `pspd usage` and `pspd audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use model::tenant::Role;
use serde::Serialize;

use super::target::Target;
use crate::commands::output::Output;
use environment::console;
use environment::exit::Problem;

#[derive(Debug, Args)]
pub(crate) struct TenantArgs {
    #[command(subcommand)]
    pub(crate) command: TenantCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    /// List tenants.
    #[command(alias = "list")]
    Ls {
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Print a tenant.
    Show {
        /// Name of the tenant. Default: the tenant of the API key.
        name: Option<String>,
    },
    /// Resume payments, closings and scheduled checks after a restore. The cluster of the backup must have stopped for good.
    ResumeAccounts,
    /// Create a tenant.
    #[command(alias = "create")]
    Make {
        /// Name of the tenant: 1 to 40 of a-z, 0-9 and inner hyphens.
        name: String,
        /// Name of its plan.
        #[arg(long)]
        plan: String,
        /// Title, for people.
        #[arg(long)]
        title: Option<String>,
        /// Names of the regions that the tenant is pinned to, as in `eu,us`. Its ledger stays in the first one for
        /// good. Default: all regions.
        #[arg(long, value_delimiter = ',')]
        regions: Vec<String>,
    },
    /// Change a tenant.
    Set {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        changes: Box<TenantChanges>,
    },
    /// Destroy all data of a tenant for good, and print the receipt. Its ledger remains.
    #[command(alias = "delete")]
    Erase {
        /// Name of the tenant.
        name: String,
        /// Destroy nothing. Only print the receipt of an earlier erasure.
        #[arg(long, conflicts_with = "wait")]
        receipt: bool,
        /// Wait until no node has anything of the tenant left.
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation. Only a person at a terminal is asked.
        #[arg(long)]
        yes: bool,
    },
}

impl TenantCommand {
    /// Asks a person at a terminal before a tenant is destroyed.
    pub(crate) fn confirm(&self) -> Result<(), Problem> {
        match self {
            Self::Erase {
                name,
                receipt: false,
                yes: false,
                ..
            } => console::confirm("all that this tenant has", name),
            _ => Ok(()),
        }
    }
}

/// The requested changes of a tenant. What is not set stays as it is.
#[derive(Debug, Args)]
pub(crate) struct TenantChanges {
    /// Name of its plan from this month on.
    #[arg(long)]
    pub(crate) plan: Option<String>,
    /// Title, for people.
    #[arg(long)]
    pub(crate) title: Option<String>,
    /// Number of teams that are paid for.
    #[arg(long)]
    pub(crate) teams: Option<u32>,
    /// Whether the tenant's API keys are refused.
    #[arg(long)]
    pub(crate) suspended: Option<bool>,
    /// For a tenant that has signed up by itself: whether all its members can use live views and "Log in again".
    #[arg(long)]
    pub(crate) approved: Option<bool>,
    /// The most that it may use before it has paid anything, in dollars, or `none`.
    #[arg(long, value_name = "DOLLARS")]
    pub(crate) ceiling: Option<String>,
    /// Limits instead of the plan's, as JSON. `null` restores the plan's.
    #[arg(long, value_name = "JSON")]
    pub(crate) limits: Option<String>,
    /// Retention of sessions and their older versions instead of the plan's, as JSON:
    /// `{"revisions":10,"revisionDays":30}`. `null` restores the plan's.
    #[arg(long, value_name = "JSON")]
    pub(crate) retention: Option<String>,
    /// Names of the regions that the tenant is pinned to, or `all`. The region of its ledger must be among them.
    #[arg(long, value_delimiter = ',')]
    pub(crate) regions: Option<Vec<String>>,
    /// Copies of the tenant's sessions in other regions, instead of the plan's. `plan` restores the plan's.
    #[arg(long, value_enum)]
    pub(crate) copies: Option<CopiesMode>,
    /// How many other regions have a copy of each session: 2 or more, or `all`.
    #[arg(long, value_name = "COUNT")]
    pub(crate) copy_count: Option<String>,
    /// With `geo-sync`: what happens to writes, and to reads that are not local, while the successor region does not
    /// answer.
    #[arg(long, value_enum)]
    pub(crate) when_silent: Option<WhenSilent>,
    /// Whether an operator or the cluster starts the failover when a region is lost.
    #[arg(long, value_enum)]
    pub(crate) failover: Option<FailoverBy>,
}

/// Copies of a tenant's sessions in other regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CopiesMode {
    /// No copies.
    None,
    /// Copies that follow a moment later.
    Geo,
    /// A write is acknowledged when the successor region has it, too.
    GeoSync,
    /// Remove the tenant's own setting: copies and failover follow its plan.
    Plan,
}

/// What `geo-sync` does while the successor region does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WhenSilent {
    /// Requests are refused.
    Stop,
    /// Writes are acknowledged without the successor.
    Degrade,
}

/// What starts the failover when a region is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FailoverBy {
    /// An operator, with `pspd region failover`.
    Manual,
    /// The cluster.
    Automatic,
}

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    pub(crate) command: KeyCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The role of an API key or a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyRole {
    /// May read sessions and usage.
    Reader,
    /// May also change sessions.
    Member,
    /// May also change keys and members.
    Owner,
    /// May read usage and invoices, and pay. Sees no session.
    Billing,
    /// May use logins through page tools and `fetch`, and cannot read them. Only for keys.
    Agent,
}

impl From<KeyRole> for Role {
    fn from(role: KeyRole) -> Self {
        match role {
            KeyRole::Reader => Self::Reader,
            KeyRole::Member => Self::Member,
            KeyRole::Owner => Self::Owner,
            KeyRole::Billing => Self::Billing,
            KeyRole::Agent => Self::Agent,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// List a tenant's API keys.
    #[command(alias = "list")]
    Ls {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Create an API key and print it, once.
    #[command(alias = "create")]
    Make {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// Name of the key, for people.
        #[arg(long)]
        name: String,
        /// What the key may do.
        #[arg(long, value_enum, default_value_t = KeyRole::Member)]
        role: KeyRole,
        /// Limit the key to sessions with this tag.
        #[arg(long)]
        tag: Option<String>,
        /// Limit the key to sessions whose name begins with this, as in 'ci.*'.
        #[arg(long, conflicts_with = "tag")]
        prefix: Option<String>,
        /// The key may load and save, but not delete or erase a session, nor shorten its life.
        #[arg(long)]
        no_delete: bool,
        /// Accept the key only from this IP address or range, as in `10.0.0.0/8`. Repeat it for several.
        #[arg(long = "address", value_name = "RANGE", value_delimiter = ',')]
        addresses: Vec<String>,
        /// Member of the tenant to whom the key belongs.
        #[arg(long)]
        member: Option<String>,
        /// Upper bound of calls with this key in a second, for each node.
        #[arg(long)]
        calls_per_second: Option<u32>,
        /// How long the key is valid, in seconds. Default: until it is revoked.
        #[arg(long)]
        expires_in_seconds: Option<u64>,
    },
    /// Replace an API key by a new one, and print the new one once.
    #[command(override_usage = "pspd key rotate [OPTIONS] [TENANT] <ID>")]
    Rotate {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// Id of the old key.
        id: Option<String>,
        /// How long the old key stays valid, in seconds.
        #[arg(long, default_value_t = 3600)]
        grace_seconds: u64,
    },
    /// Replace the key that encrypts the keys of a tenant's sessions, and wait until the older ones are destroyed.
    RotateSealing {
        /// Name of the tenant.
        tenant: String,
    },
    /// Add a new cluster secret to its file. Then copy the file to every node: they switch when all have it.
    NewSecret {
        /// The file, as in `secrets.cluster_secret` of a node.
        file: PathBuf,
    },
    /// Add a new master key to a file of master keys. Then copy the file to every node that stores sessions.
    NewMaster {
        /// The file, as in `secrets.master_key` of a node.
        file: PathBuf,
    },
    /// Encrypt all tenants' keys with the newest master key that every node with sessions has, and wait until no older
    /// one is in use. If the nodes have no new key yet, this first waits until they have read their files again.
    RotateMaster {
        /// Number of the new key, as `new-master` printed it. The command fails unless this is the nodes' newest key.
        #[arg(long = "key", value_name = "NUMBER")]
        number: Option<u32>,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Revoke an API key: every node that can be reached refuses it from now on.
    #[command(alias = "delete")]
    #[command(override_usage = "pspd key revoke [OPTIONS] [TENANT] <ID>")]
    Revoke {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// Id of the key.
        id: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    pub(crate) command: MemberCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List a tenant's members.
    #[command(alias = "list")]
    Ls {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
    },
    /// Add a member, or change the role of one.
    #[command(
        alias = "set",
        override_usage = "pspd member add [OPTIONS] --role <ROLE> [TENANT] <NAME>"
    )]
    Add {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// Name of the member.
        name: Option<String>,
        /// The most that the member's keys may do.
        #[arg(long, value_enum)]
        role: KeyRole,
    },
    /// Remove a member. This ends the member's keys.
    #[command(
        alias = "delete",
        override_usage = "pspd member rm [OPTIONS] [TENANT] <NAME>"
    )]
    Rm {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// Name of the member.
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    #[command(subcommand)]
    pub(crate) command: PlanCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PlanCommand {
    /// List plans.
    #[command(alias = "list")]
    Ls {
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Create a plan or its next version from a JSON file. Past months keep their version.
    #[command(alias = "create")]
    Put {
        /// Name of the plan.
        name: String,
        /// JSON file with the plan. `pspd plan ls -o json` shows the format.
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    #[command(subcommand)]
    pub(crate) command: UsageCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UsageCommand {
    /// Print what a tenant used.
    Show {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// First day, as in 2026-11-01.
        #[arg(long)]
        from: Option<String>,
        /// Last day, as in 2026-11-30.
        #[arg(long)]
        to: Option<String>,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Print the activity and health of the API key's tenant by day, how long its logins last, and each key's calls.
    Analytics {
        /// First day, as in 2026-11-01.
        #[arg(long)]
        from: Option<String>,
        /// Last day, as in 2026-11-30.
        #[arg(long)]
        to: Option<String>,
        /// Print one of the tables as CSV.
        #[arg(long, value_name = "TABLE", value_parser = ["activity", "sites", "keys"])]
        csv: Option<String>,
    },
    /// Print a tenant's invoice for a month.
    Invoice {
        /// Name of the tenant. Default: the tenant of the API key.
        tenant: Option<String>,
        /// The month, as in 2026-11. Default: this month.
        month: Option<String>,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Book a correction on this month's invoice.
    Correct {
        /// Name of the tenant.
        tenant: String,
        /// Amount in dollars, as in `12.50`. A negative amount is in the tenant's favor.
        #[arg(long, allow_hyphen_values = true, value_parser = crate::commands::dollars::parse, required_unless_present = "micro_dollars")]
        dollars: Option<i64>,
        /// The same in millionths of a dollar.
        #[arg(long, allow_hyphen_values = true, conflicts_with = "dollars")]
        micro_dollars: Option<i64>,
        /// Reason for the correction, for the ledger.
        #[arg(long)]
        text: String,
        /// Id of the correction: 32 hexadecimal digits. With the id of an earlier run, nothing is booked twice. Without
        /// it, a new id is made and printed.
        #[arg(long)]
        id: Option<String>,
    },
    /// List the events of a tenant that the usage sink has refused for good, or resend or discard them.
    Refused {
        /// Name of the tenant.
        tenant: String,
        /// Send them again, after the sink was mended.
        #[arg(long, conflicts_with = "discard")]
        resend: bool,
        /// Never send them. Records stay in the ledger, and invoices can still be asked for.
        #[arg(long)]
        discard: bool,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Print the ledger of the API key's tenant: the records behind its invoices.
    Export {
        /// The form of the export. Only `jsonl` can be verified.
        #[arg(long, default_value = "jsonl", value_parser = ["jsonl", "csv", "cloudevents"])]
        format: String,
    },
    /// Verify an exported ledger (JSON Lines): no record was changed, removed or added, and the end is not cut off.
    Verify {
        /// The exported file.
        file: PathBuf,
        /// Expected signer's public key, in hex. Without it, the signer is printed.
        #[arg(long)]
        public_key: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    #[command(subcommand)]
    pub(crate) command: AuditCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Print a tenant's audit log. Without a tenant, print the operator's own log, or without the operator's key
    /// the log of the API key's tenant.
    #[command(alias = "list")]
    Ls {
        /// Name of the tenant. `default` also shows the operator's log.
        tenant: Option<String>,
        /// Print only records after this number.
        #[arg(long, default_value_t = 0)]
        after: u64,
        /// The output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Print the signed audit log of the API key's tenant, as JSON Lines.
    Export,
    /// Verify an exported audit log: no record was changed, removed, swapped or added, and the end is not cut off.
    Verify {
        /// The exported file.
        file: PathBuf,
        /// Expected signer's public key, in hex. Without it, the signer is printed.
        #[arg(long)]
        public_key: Option<String>,
    },
}
