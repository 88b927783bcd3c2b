//! Backups as an operator uses them: mistakes, parts, drills and schedules. `make backups` runs the long ones, and those
//! with a real S3 server.

mod bucket;
mod damage;
mod mistakes;
mod outage_losses;
mod parts;
mod refreshes;
mod schedule;
mod year;

use std::path::{Path, PathBuf};

use kit::Cluster;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::clients::{Clients, ok};
use crate::support::dev;

/// A folder or a bucket, and the variables that a command needs for it.
struct Place {
    name: String,
    variables: Vec<(&'static str, String)>,
    folder: tempfile::TempDir,
}

impl Place {
    fn folder() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            name: format!("file://{}", folder.path().display()),
            variables: Vec::new(),
            folder,
        }
    }

    /// A cluster of one node that knows this place.
    fn cluster(&self) -> Cluster {
        let cluster = dev().with_nodes(1).with_setting("cluster.shards=2");
        self.variables
            .iter()
            .fold(cluster, |cluster, (name, value)| {
                cluster.with_variable(name, value)
            })
    }
}

/// A cluster with a place, and the owner's key of its tenant `acme`.
struct Site<'a> {
    cluster: Cluster,
    place: &'a Place,
    key: String,
}

impl<'a> Site<'a> {
    async fn start(place: &'a Place) -> Self {
        Self::of(place.cluster().start().await, place)
    }

    fn of(cluster: Cluster, place: &'a Place) -> Self {
        cluster.run("tenant make acme --plan payg");
        let key = cluster.json("key make acme --name own --role owner")["key"]
            .as_str()
            .unwrap()
            .to_owned();
        Self {
            cluster,
            place,
            key,
        }
    }

    /// An empty cluster with the same master key.
    async fn successor(&self) -> Self {
        Self {
            cluster: self
                .place
                .cluster()
                .with_master_key_of(self.cluster.folder())
                .start()
                .await,
            place: self.place,
            key: self.key.clone(),
        }
    }

    /// Runs a command of `pspd backup` on the place. Returns its exit code, its JSON and its error output.
    fn outcome(&self, line: &str) -> (i32, Value, String) {
        let option = if ["create", "forget", "prune"]
            .iter()
            .any(|word| line.starts_with(word))
        {
            "--to"
        } else {
            "--from"
        };
        let done = self.cluster.pspd(&format!(
            "backup {line} {option} {} -o json",
            self.place.name
        ));
        (
            done.status.code().unwrap(),
            serde_json::from_slice(&done.stdout).unwrap_or_default(),
            String::from_utf8_lossy(&done.stderr).into_owned(),
        )
    }

    #[track_caller]
    fn ends(&self, line: &str, code: i32) -> Value {
        let (ended, printed, said) = self.outcome(line);
        assert_eq!(ended, code, "{line}: {printed} {said}");
        printed
    }

    fn back_up(&self) -> String {
        self.ends("create", 0)["set"].as_str().unwrap().to_owned()
    }

    fn drill(&self, more: &str) -> String {
        format!(
            "drill {more} --master-key-file {}",
            self.cluster.folder().join("secrets/master-key").display()
        )
    }

    async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let (status, answer) = Clients::of(&self.cluster)
            .ask(0, &self.key, method, &format!("sessions/{path}"), body)
            .await;
        assert!(status.is_success(), "{path}: {answer}");
        answer
    }

    /// Saves a text under a name. Returns the session's id.
    async fn save(&self, name: &str, text: &str) -> String {
        self.call(
            Method::PUT,
            &format!("@{name}"),
            json!({"name": "login", "extra": text}),
        )
        .await["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    async fn delete(&self, id: &str) {
        self.call(Method::DELETE, id, Value::Null).await;
    }

    async fn erase(&self, id: &str) {
        self.call(Method::POST, &format!("{id}/erase"), Value::Null)
            .await;
    }

    /// The text of an id or `@name`, or `-` if there is no such session.
    async fn text(&self, session: &str) -> String {
        let reply = Clients::of(&self.cluster).read(0, &self.key, session).await;
        if reply.0 == 404 {
            return "-".to_owned();
        }
        ok(reply)["extra"].as_str().unwrap().to_owned()
    }
}

/// Text that does not compress.
fn noise(bytes: usize) -> String {
    hex::encode(rand::random_iter().take(bytes).collect::<Vec<u8>>())
}

/// All files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}
