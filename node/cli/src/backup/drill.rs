//! `pspd backup drill`: restores a backup into a node that only this command knows, and compares the two.
//!
//! The node has new keys but for the master key, listens on loopback, and has no usage sink. Its webhooks stay paused.

use std::fs::{self, File};
use std::io;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ::backup::restore::{Purpose, RestoreOptions, restore};
use ::backup::set::BackupSet;
use ::backup::store::BackupStore;
use client::{Call, Http, cluster_status};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::secrets::{make_api_key, make_key, read_api_key, read_master_keys};
use environment::signals::Signals;
use http::Method;
use model::format::Format;
use model::id::{NodeId, RegionId};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::args::DrillArgs;
use crate::authority::{self, Certificate};
use crate::commands::output::{self, Output};

const CLUSTER: &str = "drill";
const START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(args: DrillArgs, output: Option<Output>) -> Result<(), Problem> {
    read_master_keys(&args.master_key_file)
        .or_problem(Exit::Config, || "cannot read the master key")?;
    let place = BackupStore::open(&args.from)?;
    let set = super::restore::choose(&place, args.set).await?;
    let region = set.regions().pop_first().unwrap_or(RegionId::FIRST);
    // The node's folder has keys that no erasure would reach, so it goes after Ctrl-C too.
    let mut signals = Signals::listen().or_problem(Exit::Failed, || "cannot listen for signals")?;
    let mut node = ScratchNode::start(
        &args.scratch.unwrap_or_else(std::env::temp_dir),
        &args.master_key_file,
        region,
    )?;
    tokio::select! {
        ended = Box::pin(drill(&mut node, &place, &set, region, output)) => ended,
        _ = signals.next() => Err(Problem::new(Exit::Failed, "the drill was interrupted")),
    }
}

async fn drill(
    node: &mut ScratchNode,
    place: &BackupStore,
    set: &BackupSet,
    region: RegionId,
    output: Option<Output>,
) -> Result<(), Problem> {
    node.until_ready().await?;
    let run = |purpose| {
        restore(
            &node.servers,
            place,
            set,
            RestoreOptions {
                default: true,
                purpose,
                ..RestoreOptions::default()
            },
        )
    };
    let began = Instant::now();
    let restored = run(Purpose::Drill(region)).await?;
    let mut shape = super::restore::summary(set, &restored);
    shape["seconds"] = json!(began.elapsed().as_secs());
    let mut compared = run(Purpose::DryRun).await?;
    // A name that passed to another session during the backup is in it twice.
    compared
        .changes
        .retain(|change| change.restored || change.name_stays_with.is_none());
    (shape["same"], shape["different"]) = (json!(compared.same), json!(compared.changes));
    output::compact(&shape, output)?;
    restored.check_complete()?;
    if compared.changes.is_empty() && compared.new_tenants.is_empty() {
        environment::console::note(
            "the drill has passed: the restored node has all that the backup has",
        );
        return Ok(());
    }
    Err(Problem::new(
        Exit::Failed,
        "the restored node differs from the backup",
    ))
}

/// Dropping it ends the node and removes its folder.
struct ScratchNode {
    process: Child,
    servers: Http,
    folder: TempDir,
}

impl ScratchNode {
    fn start(parent: &Path, master_key: &Path, region: RegionId) -> Result<Self, Problem> {
        let failed = || format!("cannot start a scratch node in {}", parent.display());
        let folder =
            TempDir::with_prefix_in("pspd-drill-", parent).or_problem(Exit::Config, failed)?;
        let file = |name: &str| folder.path().join(name);
        authority::create(CLUSTER, &file("ca"))?;
        authority::issue(
            CLUSTER,
            &file("ca"),
            Certificate {
                node: NodeId(1),
                days: 30,
                may_admit: false,
            },
            &file("identity"),
        )?;
        let key = make_key(&file("secret"))
            .and_then(|()| make_api_key(&file("api-key")))
            .and_then(|()| make_api_key(&file("operator-key")))
            .and_then(|()| read_api_key(&file("operator-key")));
        let admin =
            configure(folder.path(), master_key, region).or_problem(Exit::Failed, failed)?;
        let servers = Http::new(vec![admin], Some(key.or_problem(Exit::Failed, failed)?))?;
        let process = spawn(folder.path()).or_problem(Exit::Failed, failed)?;
        Ok(Self {
            process,
            servers,
            folder,
        })
    }

    async fn until_ready(&mut self) -> Result<(), Problem> {
        let end = Instant::now() + START_TIMEOUT;
        while Instant::now() < end && matches!(self.process.try_wait(), Ok(None)) {
            if self
                .servers
                .call(&Call::new(Method::GET, "/readyz"))
                .await
                .is_ok()
                && cluster_status(&self.servers).await?.format == Format::NEWEST.0
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let last = log
            .lines()
            .rfind(|line| !line.contains("hint:"))
            .unwrap_or_default();
        Err(Problem::new(Exit::Failed, "the scratch node did not start").because(last))
    }
}

impl Drop for ScratchNode {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Writes the configuration, and returns the URL of the admin listener.
fn configure(folder: &Path, master_key: &Path, region: RegionId) -> io::Result<String> {
    let admin = TcpListener::bind("127.0.0.1:0")?;
    let (http, peer) = (
        TcpListener::bind("127.0.0.1:0")?.local_addr()?,
        UdpSocket::bind("127.0.0.1:0")?.local_addr()?,
    );
    let admin = admin.local_addr()?;
    let url = format!("http://{admin}");
    let member = json!({"id": 1, "peer": peer, "http": format!("http://{http}"), "admin": url});
    let config = json!({
        "data": "data",
        "listen": {"http": http, "admin": admin, "peer": peer},
        "cluster": {"name": CLUSTER, "region": region.get(), "members": [member]},
        "secrets": {
            "identity": "identity",
            "master_key": std::path::absolute(master_key)?.to_string_lossy(),
            "cluster_secret": "secret",
            "api_key": "api-key",
            "operator_key": "operator-key",
        },
    });
    let config: toml::Table = serde_json::from_str(&config.to_string())?;
    fs::write(
        folder.join("pspd.toml"),
        toml::to_string(&config).map_err(io::Error::other)?,
    )?;
    Ok(url)
}

fn spawn(folder: &Path) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args([
            "serve",
            "--supervisor",
            &std::process::id().to_string(),
            "--config",
        ])
        .arg(folder.join("pspd.toml"));
    // On a node's machine, these are the settings of production.
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PSPD_"))
    {
        command.env_remove(name);
    }
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(folder.join("log"))?)
        .spawn()
}
