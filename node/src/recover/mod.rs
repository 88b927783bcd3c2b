//! `pspd recover`: shows what a surviving node has, and lets it continue alone (`raft::host::recovery`).
//!
//! It works on the node's folder and contacts no other node. `together.rs` has the form that keeps all survivors.

mod together;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use model::date::format_date;
use model::time::UnixMillis;
use raft::host::Tuning;
use raft::host::recovery::{
    GiveUp, RecoveryError, RecoveryReport, ReplicaReport, ReplicaRole, recover,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{rebuild, retained};
use cli::{Output, RecoverArgs, Table};
use environment::config::{Config, Source};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::markers::{REBUILD_FILE, RECOVERED_FILE, RECOVERED_REGIONS_FILE};

/// What a recovery began with. Once it has changed a replica, the disks no longer show what was lost or which one was newest.
#[derive(Serialize, Deserialize)]
struct Announced {
    with: BTreeSet<PathBuf>,
    json: Value,
    text: String,
}

impl Announced {
    fn load(marker: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(marker).ok()?).ok()
    }

    fn store(&self, marker: &Path) -> std::io::Result<()> {
        let file = File::create(marker)?;
        serde_json::to_writer(&file, self)?;
        file.sync_all()?;
        File::open(marker.with_file_name("."))?.sync_all()
    }
}

/// Reports the node's data. Changes it only with `--accept-loss`.
pub(crate) fn run(args: &RecoverArgs) -> Result<(), Problem> {
    let config = Config::load(&Source::of_process(
        args.config.clone(),
        args.settings.clone(),
    ))?;
    if rebuild::pending(&config)?.is_some() {
        let text = "this node's disk is damaged and marked for a rebuild: it cannot be recovered";
        return Err(
            Problem::new(Exit::Config, text).hint("use another node that survived, or a backup")
        );
    }
    match &args.inventories {
        Some(folder) => together::run(&config, folder, args),
        None => continue_alone(&config, args),
    }
}

fn continue_alone(config: &Config, args: &RecoverArgs) -> Result<(), Problem> {
    if let Some(other) = args
        .with
        .iter()
        .find(|other| other.join(REBUILD_FILE).exists())
    {
        return Err(Problem::new(
            Exit::Config,
            format!("{} is damaged and marked for a rebuild", other.display()),
        )
        .hint("leave out its --with"));
    }
    let others = other_folders(config, &args.with)?;
    let give_up = if args.alone {
        GiveUp::Regions
    } else {
        GiveUp::Nodes
    };
    let look = |accept_loss| {
        let found = recover(
            &config.data,
            &others,
            Tuning::default().state,
            give_up,
            accept_loss,
        );
        found.map_err(|error| not_recovered(config, error))
    };
    // This fails if the node runs. Its folders must not be renamed then.
    let found = look(false)?;
    let older = retained::older_replicas(&config.data, args.accept_loss);
    let older = older.or_problem(Exit::Failed, || {
        format!(
            "cannot look for older replicas in {}",
            config.data.display()
        )
    })?;
    let changed = args.accept_loss && !found.is_recovered();
    let with = others.iter().cloned().collect();
    let mut report = Announced {
        with,
        json: to_json(&found, &older, changed),
        text: to_text(&found, &older, changed),
    };
    let marker = config.data.join(if found.lost_regions.is_empty() {
        RECOVERED_FILE
    } else {
        RECOVERED_REGIONS_FILE
    });
    if let Some(first) = Announced::load(&marker).filter(|_| !found.is_recovered()) {
        if first.with != report.with || !args.accept_loss {
            let options: Vec<_> = first
                .with
                .iter()
                .map(|other| format!(" --with {}", other.display()))
                .collect();
            return Err(
                Problem::new(Exit::Refused, "a recovery of this node broke off").hint(format!(
                    "end it with --accept-loss{}; for other survivors, begin on one of them",
                    options.concat()
                )),
            );
        }
        report = first;
    } else if args.accept_loss {
        report
            .store(&marker)
            .or_problem(Exit::Failed, || "cannot write to the data folder")?;
    }
    if args.accept_loss {
        look(true)?;
    }
    print(args.output, &report.json, report.text)?;
    if changed && !config.secrets.identity.join("ca.key").exists() {
        console::note(&format!(
            "this node cannot admit new nodes: put the authority's `ca.key` into {} before you start it",
            config.secrets.identity.display()
        ));
    }
    Ok(())
}

fn print(output: Output, json: &Value, text: String) -> Result<(), Problem> {
    let text = match output {
        Output::Json => format!("{json}\n"),
        Output::Table => text,
    };
    console::out(text.as_bytes()).or_problem(Exit::Failed, || "cannot print the report")
}

/// The given folders without the node's own, each once.
fn other_folders(config: &Config, given: &[PathBuf]) -> Result<Vec<PathBuf>, Problem> {
    let mut folders = BTreeSet::new();
    for folder in given {
        folders.insert(
            fs::canonicalize(folder)
                .or_problem(Exit::Config, || format!("cannot read {}", folder.display()))?,
        );
    }
    let own = fs::canonicalize(&config.data).unwrap_or_default();
    Ok(folders
        .into_iter()
        .filter(|folder| *folder != own)
        .collect())
}

fn not_recovered(config: &Config, error: RecoveryError) -> Problem {
    let hint = match &error {
        RecoveryError::NoData => format!(
            "`data` in the configuration names {}: is that the folder of a node that survived?",
            config.data.display()
        ),
        RecoveryError::Foreign(_) => "leave out its folder or inventory".to_owned(),
        RecoveryError::Survivor(..) => "--with takes a copy of the `data` folder of another stopped node of this cluster".to_owned(),
        RecoveryError::GivenUp(_) => "this node is recovered already, and can be started; recover the other one by itself, back it up, and restore that here (docs/operate/recovery.md)".to_owned(),
        RecoveryError::Running => "stop `pspd serve` on this machine, then try again".to_owned(),
        RecoveryError::ManyRegions(_) => {
            "see docs/operate/recovery.md: fail over if the cluster still has a majority, and otherwise use --inventories".to_owned()
        }
        RecoveryError::BrokenRegion(..) => "add all its nodes to --lost; if that leaves no region, use --alone (docs/operate/recovery.md)".to_owned(),
        RecoveryError::HasMajority => "start them, then use `pspd node remove` or `pspd region failover`".to_owned(),
        RecoveryError::Unaccounted(_) | RecoveryError::NoSurvivor(_) => "copy the inventory of every survivor into the folder, and name all other nodes with --lost".to_owned(),
        RecoveryError::Outdated => "if the cluster still needs a recovery, stop all survivors, and take all inventories again".to_owned(),
        RecoveryError::NoSuccessor => "restore a backup into a new cluster (docs/operate/restore.md)".to_owned(),
        RecoveryError::Edge | RecoveryError::Removed(_) | RecoveryError::Damaged { .. } => {
            "use another node that survived, or a backup".to_owned()
        }
        RecoveryError::Folder(_) | RecoveryError::Log(_) | RecoveryError::Disk(_) => {
            "fix the cause, then run the same command again: it continues where it stopped"
                .to_owned()
        }
    };
    Problem::new(Exit::Config, "this node cannot be recovered")
        .because(error)
        .hint(hint)
}

const fn role_name(role: ReplicaRole) -> &'static str {
    match role {
        ReplicaRole::Voter => "voter",
        ReplicaRole::Learner => "learner",
        ReplicaRole::Former => "former",
        ReplicaRole::Missing => "missing",
        ReplicaRole::Parent => "parent",
    }
}

fn date(written: UnixMillis) -> Option<String> {
    (written.0 > 0).then(|| format_date(written))
}

fn to_json(found: &RecoveryReport, older: &[PathBuf], changed: bool) -> Value {
    let group = |replica: &ReplicaReport| {
        json!({
            "group": replica.group.to_string(),
            "node": replica.node.0,
            "role": role_name(replica.role),
            "lastTerm": replica.last_term,
            "lastIndex": replica.last_index,
            "committedIndex": replica.committed_index,
            "lastWritten": date(replica.last_written),
        })
    };
    let lost = found.lost_ids.iter().map(|(group, [first, last])| {
        json!({"group": group.to_string(), "first": first.to_string(), "last": last.to_string()})
    });
    let given_up = found.others.iter();
    let given_up = given_up.map(|(node, peer)| json!({"id": node.0, "peer": peer}));
    json!({
        "node": found.node.0,
        "groups": found.replicas.iter().map(group).collect::<Vec<_>>(),
        "givenUp": given_up.collect::<Vec<_>>(),
        "lostIds": lost.collect::<Vec<_>>(),
        "lostLedgers": found.lost_ledgers,
        "lostRegions": found.lost_regions,
        "olderReplicas": older,
        "changed": changed,
    })
}

fn replica_table(found: &RecoveryReport) -> String {
    let mut table = Table::new([
        "GROUP",
        "ROLE",
        "TERM",
        "LAST",
        "COMMITTED",
        "LAST WRITTEN",
        "NODE",
    ]);
    for replica in &found.replicas {
        table.row([
            replica.group.to_string(),
            role_name(replica.role).to_owned(),
            replica.last_term.to_string(),
            replica.last_index.to_string(),
            replica.committed_index.to_string(),
            date(replica.last_written).unwrap_or_else(|| "-".to_owned()),
            if replica.role == ReplicaRole::Missing {
                "-".to_owned()
            } else {
                replica.node.to_string()
            },
        ]);
    }
    table.text()
}

fn to_text(found: &RecoveryReport, older: &[PathBuf], changed: bool) -> String {
    let node = found.node;
    let mut text = format!(
        "Node {node} can continue with these replicas:\n\n{}\n",
        replica_table(found)
    );
    for folder in older {
        text.push_str(&format!(
            "Before it was rebuilt, this node had other replicas. They are in {} and may have sessions that the replicas above lack.\n\n",
            folder.display()
        ));
    }
    if found.is_recovered() {
        text.push_str("It is the only node of its cluster already: there is nothing to give up.\n");
        return text;
    }
    text.push_str(&losses(found, changed));
    text.push_str(if changed {
        "\nStart this node with `pspd serve`: it serves alone. Then let new nodes join (`pspd node join-token`).\n"
    } else {
        "\nNothing was changed. If more nodes survived, stop them, copy their data folders here, and name each with --with.\n\
         Make sure that the other nodes never start again, then add --accept-loss.\n"
    });
    text
}

/// What is given up, or would be.
fn losses(found: &RecoveryReport, changed: bool) -> String {
    let others = found.others.iter();
    let others: Vec<String> = others.map(|(id, peer)| format!("{id} ({peer})")).collect();
    let (are, rest) = if changed {
        ("are", "is lost")
    } else {
        ("would be", "would be lost")
    };
    let mut text = String::new();
    if !others.is_empty() {
        text.push_str(&format!(
            "These nodes {are} given up: {}.\n\n",
            others.join(", ")
        ));
    }
    if !found.lost_regions.is_empty() {
        text.push_str(&format!(
            "These regions {are} declared lost, with their sessions that have no copies: {}.\n\
             Once the cluster runs, remove each with `pspd region remove NAME --force`.\n\n",
            found.lost_regions.join(", ")
        ));
    }
    text.push_str(&format!(
        "Every write that was acknowledged and is not in a log above {rest}: those after LAST WRITTEN, and perhaps some just before.\n\
         Entries after COMMITTED are kept, even if no client was told that they were written.\n",
    ));
    let without = |role| {
        let groups = found.replicas.iter().filter(|it| it.role == role);
        let groups: Vec<String> = groups.map(|it| it.group.to_string()).collect();
        (!groups.is_empty()).then(|| groups.join(", "))
    };
    if let Some(groups) = without(ReplicaRole::Missing) {
        text.push_str(&format!(
            "All of {groups} {rest}: no given folder has a replica.\n"
        ));
    }
    for (group, [first, last]) in &found.lost_ids {
        text.push_str(&format!(
            "  {group} had the sessions from {first} to {last}. Only their names become free.\n"
        ));
    }
    if !found.lost_ledgers.is_empty() {
        text.push_str(&format!(
            "  With it go the ledgers, audit logs and webhooks of {}.\n",
            found.lost_ledgers.join(", ")
        ));
    }
    if let Some(groups) = without(ReplicaRole::Former) {
        text.push_str(&format!(
            "The data of {groups} is old, because its node was no longer a replica.\n"
        ));
    }
    if let Some(groups) = without(ReplicaRole::Parent) {
        text.push_str(&format!(
            "The data of {groups} is old, because it comes from before a split.\n"
        ));
    }
    text
}
