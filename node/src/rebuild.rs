//! Rebuilds a node whose log is damaged or whose disk a peer refuses: it gets a new id and copies its data from other
//! nodes.
//!
//! The node may have lost votes and acknowledged writes, so its old id must never vote again. Its old certificate still
//! authenticates the request for a new id. With `cluster.rebuild = "auto"`, a rebuild takes these steps, and continues
//! after an interruption. `DATA` is the node's data folder.
//!
//! 1. The marker `DATA/rebuild` is written, with the reason. From then on the old disk is not opened.
//! 2. The cluster assigns a new id, the same one however often the node asks. The meta group commits this, so a
//!    majority agrees without this node. Until then all files stay in place, so nothing is lost where most nodes are
//!    damaged or refused.
//! 3. The old log, the node's own files, its certificate and its replicas move to `DATA/damaged`.
//! 4. The new certificate replaces the old one, and the marker is removed.
//! 5. The node starts with empty groups. It deletes each old replica when the cluster holds all of it without the old
//!    id ([`raft::host::Host::retain`]), and then the old log ([`raft::host::Host::retain_log`]). The rest of
//!    `DATA/damaged` stays until the next rebuild.
//!
//! With `cluster.rebuild = "manual"`, the node ends and tells the operator what to do. No node is rebuilt if the
//! cluster has no quorum without it, or if the cluster removed it.

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;
use raft::host::{ClusterChangeError, REPLACEMENT_REFUSED, known_peers, rejoin};
use raft::transport::ca::Identity;
use storage::disk::RealDisk;
use tokio::time::sleep;

use crate::join::{self, NODE_FOLDER};
use crate::retained::{
    DAMAGED_FOLDER, GROUPS_FOLDER, IDENTITY_FOLDER, LOG_FOLDER, free_path, is_empty, move_to,
    remove, replica_folders, sync,
};
use environment::config::{Config, Rebuild};
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use environment::markers::REBUILD_FILE;
use environment::secrets::write_private;

/// Folder of the new node's own files until the old ones have moved away.
const ADMITTED_FOLDER: &str = "admitted";
/// How often the node asks all known nodes for a new id, and the pause between two rounds.
const ADMISSION_ROUNDS: u32 = 60;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Hint while no majority admits the node.
const NOT_ADMITTED_HINT: &str = "all of its data is still in place: start this node again when a majority of the cluster's nodes runs. \
     If most disks were restored from images, see \"Old disk images\" in docs/operate/runbooks.md";

/// Hint for a node that must be rebuilt and may not do it by itself.
pub(crate) const REBUILD_HINT: &str = "set cluster.rebuild = \"auto\" and start this node again, or start a fresh node in its place: \
     with a token of `pspd node join-token`, and with this node's id as cluster.join.replaces";

/// Whether the configuration lets the node rebuild itself.
pub(crate) fn is_auto(config: &Config) -> bool {
    config.cluster.rebuild == Rebuild::Auto
}

/// Writes the marker, so that the next start rebuilds this node.
///
/// # Errors
/// The marker cannot be written.
pub(crate) fn mark(config: &Config, node: NodeId, reason: &str) -> Result<(), Problem> {
    let text = format!("{node} {reason}\n");
    write_private(&config.data.join(REBUILD_FILE), text.as_bytes())
        .or_problem(Exit::Rebuild, || "cannot mark this node for a rebuild")
}

/// The old identity of a node that is marked and not rebuilt yet, or `None`.
///
/// # Errors
/// The node is marked, but the configuration does not allow a rebuild, or its old certificate cannot be read.
pub(crate) fn pending(config: &Config) -> Result<Option<Identity>, Problem> {
    let text = match fs::read_to_string(config.data.join(REBUILD_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(
                Problem::new(Exit::Rebuild, "cannot read the marker of a rebuild").because(error),
            );
        }
    };
    if !is_auto(config) {
        return Err(Problem::new(Exit::Rebuild, "this node must be rebuilt")
            .because(text.trim().to_owned())
            .hint(REBUILD_HINT));
    }
    let marked = text.split(' ').next().and_then(|id| id.parse().ok());
    let marked = NodeId(marked.ok_or_else(|| {
        Problem::new(Exit::Rebuild, "the marker of a rebuild names no node").hint(REBUILD_HINT)
    })?);
    let name = join::cluster_name(config)?;
    let present = Identity::load(&config.secrets.identity, name.clone());
    if present.as_ref().is_ok_and(|it| it.node() != marked) {
        // The rebuild was complete, and was interrupted before it removed the marker.
        remove_marker(config)?;
        return Ok(None);
    }
    // If writing the new certificate was interrupted, the folder has files of both. The copy of the old one is
    // complete.
    let kept = Identity::load(
        &config.data.join(DAMAGED_FOLDER).join(IDENTITY_FOLDER),
        name,
    );
    match kept {
        Ok(kept) if kept.node() == marked => Ok(Some(kept)),
        _ => present.map(Some).or_problem(
            Exit::Rebuild,
            || "cannot use the certificate of the node that must be rebuilt",
        ),
    }
}

fn remove_marker(config: &Config) -> Result<(), Problem> {
    let unmarked =
        fs::remove_file(config.data.join(REBUILD_FILE)).and_then(|()| sync(&config.data));
    unmarked.or_problem(Exit::Rebuild, || "cannot remove the marker of the rebuild")
}

/// Rebuilds the node and returns its new identity.
///
/// # Errors
/// The cluster does not admit the node, or its folders cannot be changed.
pub(crate) async fn rebuild(config: &Config, old: &Identity) -> Result<Identity, Problem> {
    tracing::warn!(node = %old.node(), "rebuilding this node under a new id");
    let peers = peers(config, old);
    if peers.is_empty() {
        return Err(Problem::new(
            Exit::Rebuild,
            "no other node is known from which this one could be rebuilt",
        ));
    }
    let folder = &config.secrets.identity;
    is_writable(folder).or_problem(Exit::Rebuild, || {
        format!(
            "cannot write the new certificate to {}; all data is still in place",
            folder.display()
        )
    })?;
    let new = request_identity(config, old, &peers).await?;
    set_aside(&config.data, old).or_problem(Exit::Rebuild, || {
        format!(
            "cannot move the old data aside in {}",
            config.data.display()
        )
    })?;
    new.save(folder).or_problem(Exit::Rebuild, || {
        format!("cannot write to {}", folder.display())
    })?;
    remove_marker(config)?;
    tracing::info!(old = %old.node(), node = %new.node(), "this node has a new id");
    Ok(new)
}

/// Checks with a temporary file whether a folder is writable.
fn is_writable(folder: &Path) -> std::io::Result<()> {
    let file = folder.join(".writable");
    fs::write(&file, [])?;
    fs::remove_file(file)
}

/// Addresses of the other nodes, from the cluster map on disk, the first members and the join seeds.
fn peers(config: &Config, old: &Identity) -> Vec<String> {
    let own = [
        config.data.join(NODE_FOLDER),
        config.data.join(DAMAGED_FOLDER).join(NODE_FOLDER),
    ];
    let known = own
        .iter()
        .filter(|folder| folder.is_dir())
        .filter_map(|folder| RealDisk::open(folder).ok())
        .flat_map(|disk| known_peers(&disk))
        .map(|(_, peer)| peer);
    let members = config.cluster.members.iter();
    let members = members
        .filter(|member| member.id != old.node().0)
        .map(|member| member.peer.clone());
    let seeds = config
        .cluster
        .join
        .iter()
        .flat_map(|join| join.seeds.clone());
    let mut peers: Vec<String> = Vec::new();
    for peer in known.chain(members).chain(seeds) {
        if !peers.contains(&peer) {
            peers.push(peer);
        }
    }
    peers
}

/// Moves the old node's files to `DATA/damaged` and the new node's own files into place. It deletes no log and no
/// replica, and can be repeated after an interruption.
fn set_aside(data: &Path, old: &Identity) -> std::io::Result<()> {
    let aside = data.join(DAMAGED_FOLDER);
    let kept = aside.join(IDENTITY_FOLDER);
    let begun = Identity::load(&kept, old.cluster().clone())
        .is_ok_and(|kept| kept.certificate_der() == old.certificate_der());
    if !begun {
        // `DATA/damaged` is from an earlier rebuild.
        if replica_folders(&aside)?.is_empty() {
            remove(&aside)?;
        } else {
            move_to(&aside, &free_path(data, DAMAGED_FOLDER))?;
        }
        fs::create_dir_all(&kept)?;
        old.save(&kept).map_err(std::io::Error::other)?;
        sync(&aside)?;
    }
    for folder in [LOG_FOLDER, GROUPS_FOLDER] {
        let from = data.join(folder);
        if !is_empty(&from)? {
            move_to(&from, &free_path(&aside, folder))?;
        }
    }
    let (own, to) = (data.join(NODE_FOLDER), aside.join(NODE_FOLDER));
    if to.exists() {
        // The present folder belongs to the new node: an earlier attempt was interrupted.
        remove(&own)?;
    } else {
        move_to(&own, &to)?;
    }
    sync(&aside)?;
    move_to(&data.join(ADMITTED_FOLDER), &own)?;
    sync(data)
}

/// Asks the other nodes for a new identity. The new node's own files are in [`ADMITTED_FOLDER`].
async fn request_identity(
    config: &Config,
    old: &Identity,
    peers: &[String],
) -> Result<Identity, Problem> {
    let own = config.data.join(ADMITTED_FOLDER);
    fs::create_dir_all(&own)
        .or_problem(Exit::Rebuild, || format!("cannot make {}", own.display()))?;
    let disk = RealDisk::open(&own)
        .or_problem(Exit::Rebuild, || format!("cannot use {}", own.display()))?;
    let disk = Arc::new(disk);
    let cluster = join::cluster_name(config)?;
    let ask = |address| {
        let request = join::join_request(config, cluster.clone(), Some(old.node()));
        rejoin(address, old, request, Arc::<RealDisk>::clone(&disk))
    };
    Ok(ask_peers(peers, ask).await?.identity)
}

/// Calls `ask` with the addresses of the peers until one admits the node, or refuses its role or region.
async fn ask_peers<T, Answer>(
    peers: &[String],
    ask: impl Fn(SocketAddr) -> Answer,
) -> Result<T, Problem>
where
    Answer: Future<Output = Result<T, ClusterChangeError>>,
{
    let mut last = Problem::new(
        Exit::Unavailable,
        "no other node has an address that can be resolved",
    );
    for round in 0..ADMISSION_ROUNDS {
        if round > 0 {
            sleep(ROUND_PAUSE).await;
        }
        for peer in peers {
            let addresses = tokio::net::lookup_host(peer).await.into_iter().flatten();
            for address in addresses {
                match ask(address).await {
                    Ok(admitted) => return Ok(admitted),
                    // A peer of 0.9.0 or before would remove the old node without this check.
                    Err(ClusterChangeError::Refused(reason))
                        if reason.starts_with(REPLACEMENT_REFUSED) =>
                    {
                        let problem = admission_problem(ClusterChangeError::Refused(reason));
                        return Err(problem.with_exit(Exit::Config));
                    }
                    Err(error) => {
                        tracing::warn!(
                            peer,
                            reason = chain(&error),
                            "this peer does not admit the node"
                        );
                        last = admission_problem(error);
                    }
                }
            }
        }
    }
    Err(last.hint(NOT_ADMITTED_HINT))
}

fn admission_problem(error: ClusterChangeError) -> Problem {
    let exit = match &error {
        ClusterChangeError::Refused(_) => Exit::Rebuild,
        _ => Exit::Unavailable,
    };
    Problem::new(exit, "the cluster does not give this node a new id").because(error)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use raft::transport::ca::{Authority, ClusterName, Validity};

    use super::*;
    use crate::retained::find_in;

    fn identity(node: u64) -> Identity {
        let authority = Authority::create(name(), 1_800_000_000).unwrap();
        let validity = Validity {
            now: 1_800_000_000,
            days: 30,
        };
        authority.identity(NodeId(node), validity).unwrap()
    }

    fn put(data: &Path, name: &str, text: &str) {
        let path = data.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn text(data: &Path, name: &str) -> Option<String> {
        fs::read_to_string(data.join(name)).ok()
    }

    fn name() -> ClusterName {
        "test".parse().unwrap()
    }

    /// Retained replicas: the old node's id and the folder's path below `data`.
    fn retained_below(data: &Path) -> Vec<(u64, String)> {
        let found = find_in(data, &name()).unwrap().replicas.into_iter();
        let below = |path: PathBuf| path.strip_prefix(data).unwrap().display().to_string();
        found.map(|(node, path)| (node.0, below(path))).collect()
    }

    /// Sets the old data aside as after an admission, which leaves the new map in `admitted`.
    fn set_aside_admitted(data: &Path, old: &Identity) {
        put(data, "admitted/map", "new map");
        set_aside(data, old).unwrap();
        assert_eq!(text(data, "node/map").as_deref(), Some("new map"));
        assert!(!data.join("admitted").exists());
    }

    #[test]
    fn a_repeated_rebuild_deletes_no_log_and_no_replica() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        let first = identity(3);
        put(data, "log/segment", "old log");
        put(data, "node/map", "old map");
        put(data, "groups/1/CURRENT", "old state");
        set_aside_admitted(data, &first);
        let kept = |file: &str| text(data, &format!("damaged/{file}"));
        assert_eq!(kept("log/segment").as_deref(), Some("old log"));
        assert_eq!(kept("node/map").as_deref(), Some("old map"));
        assert_eq!(kept("groups/1/CURRENT").as_deref(), Some("old state"));
        assert!(!data.join("groups").exists() && !data.join("log").exists());
        // The rebuild is interrupted and begins again.
        put(data, "log/segment", "another log");
        set_aside_admitted(data, &first);
        assert_eq!(kept("log/segment").as_deref(), Some("old log"));
        assert_eq!(kept("log-2/segment").as_deref(), Some("another log"));
        assert_eq!(kept("node/map").as_deref(), Some("old map"));
        assert_eq!(retained_below(data), [(3, "damaged/groups".to_owned())]);
        let aside = data.join("damaged");
        let logs = ["log", "log-2"].map(|folder| (NodeId(3), aside.join(folder)));
        assert_eq!(find_in(data, &name()).unwrap().logs, logs);
        // The new node is damaged before its replicas have caught up.
        put(data, "groups/1/CURRENT", "half a copy");
        set_aside_admitted(data, &identity(4));
        assert_eq!(kept("groups/1/CURRENT").as_deref(), Some("half a copy"));
        let before = text(data, "damaged-2/groups/1/CURRENT");
        assert_eq!(before.as_deref(), Some("old state"));
        let both = [
            (4, "damaged/groups".to_owned()),
            (3, "damaged-2/groups".to_owned()),
        ];
        assert_eq!(retained_below(data), both);
        // `damaged-2` was kept for its replicas only, so it goes with them.
        fs::remove_dir_all(data.join("damaged-2/groups/1")).unwrap();
        assert_eq!(retained_below(data), both[..1]);
        assert!(!data.join("damaged-2").exists());
    }

    #[test]
    fn a_rebuild_that_an_older_version_began_is_finished() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        let old = identity(3);
        fs::create_dir_all(data.join("damaged/identity")).unwrap();
        old.save(&data.join("damaged/identity")).unwrap();
        put(data, "damaged/log/segment", "old log");
        put(data, "damaged/node/map", "old map");
        put(data, "groups/2/CURRENT", "not deleted yet");
        put(data, "node/map", "half a new one");
        set_aside_admitted(data, &old);
        let kept = text(data, "damaged/groups/2/CURRENT");
        assert_eq!(kept.as_deref(), Some("not deleted yet"));
        let log = text(data, "damaged/log/segment");
        assert_eq!(log.as_deref(), Some("old log"));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refused_replacement_keeps_a_rebuild_from_asking_the_next_peer() {
        let peers = ["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()];
        for (prefix, expected) in [("", Ok(2)), (REPLACEMENT_REFUSED, Err(Exit::Config))] {
            let ask = |address: SocketAddr| {
                std::future::ready(match address.port() {
                    1 => Err(ClusterChangeError::Refused(format!("{prefix}a reason"))),
                    port => Ok(port),
                })
            };
            let end = ask_peers(&peers, ask).await;
            assert_eq!(end.map_err(|problem| problem.exit()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_no_majority_admits_keeps_its_data_in_place() {
        let folder = tempfile::tempdir().unwrap();
        // A node that runs and does not answer.
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let peer = silent.local_addr().unwrap();
        let file = folder.path().join("pspd.toml");
        let config = format!(
            r#"
            data = "data"
            [listen]
            http = "127.0.0.1:7300"
            admin = "127.0.0.1:7400"
            peer = "127.0.0.1:7500"
            [cluster]
            name = "test"
            rebuild = "auto"
            [[cluster.members]]
            id = 1
            peer = "{peer}"
            http = "http://127.0.0.1:7301"
            admin = "http://127.0.0.1:7401"
            [secrets]
            identity = "identity"
            master_key = "master-key"
            cluster_secret = "cluster-secret"
            api_key = "api-key"
            "#
        );
        fs::write(&file, config).unwrap();
        let config = Config::load(&environment::config::Source {
            file,
            ..environment::config::Source::default()
        });
        let config = config.unwrap();
        let kept = ["log/segment", "node/map", "groups/1/CURRENT"];
        for name in kept {
            put(&config.data, name, name);
        }
        let old = identity(3);
        mark(&config, old.node(), "its log is damaged").unwrap();
        // The folder for the new certificate is missing, so the node does not ask for one.
        let problem = rebuild(&config, &old).await.unwrap_err();
        assert_eq!(problem.exit(), Exit::Rebuild);
        fs::create_dir(&config.secrets.identity).unwrap();
        let problem = rebuild(&config, &old).await.unwrap_err();
        assert_eq!(problem.exit(), Exit::Unavailable);
        for name in kept {
            assert_eq!(text(&config.data, name).as_deref(), Some(name));
        }
    }
}
