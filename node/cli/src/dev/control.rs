//! Commands for a running `pspd dev`: one line of JSON in each direction, over a Unix socket in its folder.
//!
//! The socket is opened through a handle of its folder, because the path of a socket must be short. The permissions of
//! the folder decide which users may connect.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Verb;
use super::relay::Links;
use environment::exit::{Exit, OrProblem as _, Problem};

/// The socket's name in the folder of `pspd dev`.
pub(super) const SOCKET: &str = "control.sock";
/// Longest request or answer, in bytes.
const MAX_LINE: u64 = 4096;
/// Most commands at a time. Further ones wait to be accepted.
const MAX_COMMANDS: usize = 16;
/// Longest time to send a request once connected.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for a command. A node that joins copies its data first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);

/// A command for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeCommand {
    /// What to do.
    pub(super) verb: Verb,
    /// The position of the node. `add` ignores it.
    pub(super) node: u16,
}

/// A message to the supervisor: a command for a node or for a link between regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Message {
    /// The supervisor carries it out.
    Node(NodeCommand),
    /// Cuts or heals a link. This is done at once.
    Link {
        /// The link, as in `eu-us`.
        link: String,
        /// Whether it is to be cut.
        cut: bool,
    },
}

/// The result of a command. Both cases have a text for the user.
pub(super) type Answer = Result<String, String>;

/// A command, and the channel for its result.
pub(super) type Pending = (NodeCommand, oneshot::Sender<Answer>);

/// Accepts commands for the supervisor, until it is dropped.
#[derive(Debug)]
pub(super) struct Control {
    commands: mpsc::Receiver<Pending>,
    _tasks: JoinSet<()>,
}

impl Control {
    /// Listens in this folder.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub(super) fn listen(folder: &Path, links: Links) -> std::io::Result<Self> {
        let (handle, path) = socket_path(folder)?;
        let listener = UnixListener::bind(&path)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        drop(handle);
        let (sender, commands) = mpsc::channel(MAX_COMMANDS);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, sender, links));
        Ok(Self {
            commands,
            _tasks: tasks,
        })
    }

    /// The next command. Cancel-safe. Never `None`.
    pub(super) async fn next(&mut self) -> Option<Pending> {
        self.commands.recv().await
    }
}

async fn accept(listener: UnixListener, commands: mpsc::Sender<Pending>, links: Links) {
    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= MAX_COMMANDS {
            connections.join_next().await;
        }
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((stream, _)) = accepted {
                    connections.spawn(serve(stream, commands.clone(), links.clone()));
                }
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Answers one connection. An invalid message gets an error, and a client that sends nothing is disconnected.
async fn serve(stream: UnixStream, commands: mpsc::Sender<Pending>, links: Links) {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    let mut read = BufReader::new(read.take(MAX_LINE));
    let Ok(Ok(_)) = timeout(READ_TIMEOUT, read.read_line(&mut line)).await else {
        return;
    };
    let answer = match serde_json::from_str::<Message>(&line) {
        Ok(Message::Link { link, cut }) => links.set(&link, cut),
        Ok(Message::Node(request)) => {
            let (reply, answer) = oneshot::channel();
            match commands.send((request, reply)).await {
                Ok(()) => answer
                    .await
                    .unwrap_or_else(|_ending| Err("the cluster is ending".into())),
                Err(_ending) => Err("the cluster is ending".into()),
            }
        }
        Err(_json) => Err("this version of pspd does not know the command".into()),
    };
    if let Ok(mut text) = serde_json::to_vec(&answer) {
        text.push(b'\n');
        // Writing fails if the client is gone. The command was carried out all the same.
        drop(write.write_all(&text).await);
    }
}

/// Sends a command to the supervisor of this folder, and waits for the result.
pub(super) async fn send_command(folder: &Path, request: &Message) -> Result<String, Problem> {
    let not_running = || format!("no `pspd dev` runs in {}", folder.display());
    let (handle, path) = socket_path(folder).or_problem(Exit::Unavailable, not_running)?;
    let stream = UnixStream::connect(&path)
        .await
        .or_problem(Exit::Unavailable, not_running)?;
    drop(handle);
    let broken = || "the supervisor did not answer".to_owned();
    let (read, mut write) = stream.into_split();
    let mut text = serde_json::to_vec(request).or_problem(Exit::Failed, broken)?;
    text.push(b'\n');
    write
        .write_all(&text)
        .await
        .or_problem(Exit::Failed, broken)?;
    let mut line = String::new();
    let mut read = BufReader::new(read.take(MAX_LINE));
    timeout(ANSWER_TIMEOUT, read.read_line(&mut line))
        .await
        .or_problem(Exit::Unknown, broken)?
        .or_problem(Exit::Unknown, broken)?;
    let answer: Answer = serde_json::from_str(&line).or_problem(Exit::Unknown, broken)?;
    answer.map_err(|text| Problem::new(Exit::Failed, text))
}

/// A short path to the socket. It is valid while the handle is open.
fn socket_path(folder: &Path) -> std::io::Result<(File, PathBuf)> {
    let handle = File::open(folder)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", handle.as_raw_fd()));
    Ok((handle, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_with_a_long_name_can_be_used() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("x".repeat(150));
        std::fs::create_dir(&folder).unwrap();
        let mut control = Control::listen(&folder, Links::default()).unwrap();
        let request = NodeCommand {
            verb: Verb::Kill,
            node: 2,
        };
        let asked = Message::Node(request);
        let (answer, ()) = tokio::join!(send_command(&folder, &asked), async {
            let (got, reply) = control.next().await.unwrap();
            assert_eq!(got, request);
            reply.send(Err("node 2 is not running".into())).unwrap();
        });
        assert_eq!(answer.unwrap_err().to_string(), "node 2 is not running");
    }

    #[tokio::test]
    async fn without_a_cluster_the_command_is_unavailable() {
        let folder = tempfile::tempdir().unwrap();
        let request = NodeCommand {
            verb: Verb::Stop,
            node: 0,
        };
        assert_eq!(
            send_command(folder.path(), &Message::Node(request))
                .await
                .unwrap_err()
                .exit(),
            Exit::Unavailable
        );
    }
}
