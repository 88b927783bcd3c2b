//! The arguments of `pspd recover`.

use std::path::PathBuf;

use clap::Args;

use crate::commands::output::Output;

/// The arguments of `pspd recover`. The command's help is at its variant in `cli`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Configuration file of the node, as for `pspd serve`. The node must not run.
    #[arg(long)]
    pub config: PathBuf,
    /// Sets one key of the configuration, as for `pspd serve`.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// A copy of the data folder of another node that survived. Each group is taken from its newest replica. May be repeated.
    #[arg(long, value_name = "FOLDER")]
    pub with: Vec<PathBuf>,
    /// With several regions: continue with this node alone, and declare all other regions lost.
    #[arg(long)]
    pub alone: bool,
    /// With several regions: continue with all survivors. Without --lost, writes this node's inventory to the folder.
    /// With --lost, reads the inventories of all survivors from it.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["with", "alone"])]
    pub inventories: Option<PathBuf>,
    /// The ids of the nodes that are lost for good, with commas between them. The same on every survivor.
    #[arg(
        long,
        value_name = "IDS",
        value_delimiter = ',',
        requires = "inventories"
    )]
    pub lost: Vec<u64>,
    /// Carry out the recovery. The other nodes, or those of --lost, and every write that only they have, are given up for good.
    /// Never use this while they may run or come back.
    #[arg(long)]
    pub accept_loss: bool,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}
