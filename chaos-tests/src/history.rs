//! The recorded operations of a run: what a client asked, when, and how it ended.
//!
//! A record is written when its operation ends. All tries of an operation under one `Idempotency-Key`, through any
//! gateway, are one operation. Times are in microseconds since the history began, on one monotonic clock. An operation
//! without an answer is *unknown*: it may take effect at any later time.

use std::io::{BufRead as _, Write as _};
use std::path::{Path, PathBuf};

use environment::clock::SystemClock;
use model::id::Version;
use model::time::{Clock as _, UnixMillis};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

/// How an operation ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OperationOutcome {
    /// The operation was carried out. For a read, an answer that the session does not exist, has expired or has another
    /// version counts as well.
    Ok,
    /// The operation was refused. It had no effect, and its answer says nothing about the session.
    Fail,
    /// There was no answer, or one that says that the outcome is unknown.
    #[default]
    Unknown,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Creates a session.
    Create,
    /// `PUT`, which replaces the body.
    #[default]
    Put,
    /// `PUT` with `If-Match`.
    PutIfMatch,
    /// `PATCH` that replaces the tags.
    Patch,
    /// `PATCH` of `timestamps.expires`.
    Renew,
    /// Deletes a session.
    Delete,
    /// A linearizable read.
    Read,
    /// A local read, from the nearest replica.
    ReadLocal,
}

impl Action {
    /// Whether the operation may change a session.
    #[must_use]
    pub const fn writes(self) -> bool {
        !matches!(self, Self::Read | Self::ReadLocal)
    }
}

/// What an answer says about the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shown {
    /// The write was carried out, or the session was read.
    Done,
    /// The session does not exist.
    Absent,
    /// The session has expired.
    Expired,
    /// The session's version is not the one in `If-Match`. `version` has the actual one.
    Mismatch,
}

/// The two parts of a session that the load writes, each identified by the unique name of its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// Description, cookies and local storage together, which `PUT` replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The tag, which `PATCH` replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
}

/// One operation of a client.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Operation {
    /// Number of the client.
    pub client: usize,
    /// Number of the operation. With the client's number, it is unique in the history.
    pub number: u64,
    /// The kind of the operation.
    pub action: Action,
    /// Id of the session. Empty for a creation without an answer.
    pub session: String,
    /// The parts that a write replaces.
    pub wrote: Content,
    /// The parts that a read returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read: Option<Content>,
    /// For a write that sets an expiry: the requested time. For the answer "expired": the time at which the session
    /// expired. In microseconds of the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// The version in `If-Match`.
    #[serde(default, with = "text", skip_serializing_if = "Option::is_none")]
    pub if_match: Option<Version>,
    /// For a local read: the version in the client's consistency token.
    #[serde(default, with = "text", skip_serializing_if = "Option::is_none")]
    pub at_least: Option<Version>,
    /// For a local read: the answer's staleness bound, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staleness: Option<u64>,
    /// When the operation was due. The load is open-loop, so latency counts from here.
    pub due: u64,
    /// When the first try was sent.
    pub start: u64,
    /// When the operation ended.
    pub end: u64,
    /// How it ended.
    pub outcome: OperationOutcome,
    /// What the answer says about the session, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown: Option<Shown>,
    /// HTTP status of the last answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// `code` of the last error answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The version in the answer.
    #[serde(default, with = "text", skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// URL of the gateway that got the last try.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// Number of tries.
    pub attempts: u32,
    /// The last reason why the effect of a try is unknown: the connection broke, the answer came too late, or it said
    /// so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclear: Option<String>,
    /// What is wrong with the content of an answer, such as bytes that no client wrote or a wrong checksum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<String>,
}

impl Operation {
    /// Whether the operation is an acknowledged write.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        self.action.writes()
            && self.outcome == OperationOutcome::Ok
            && self.shown == Some(Shown::Done)
    }

    /// Time from due to end, in microseconds.
    #[must_use]
    pub const fn latency(&self) -> u64 {
        self.end.saturating_sub(self.due)
    }
}

/// The history of a run, which grows until it is saved.
#[derive(Debug)]
pub struct History {
    start: Instant,
    /// The wall clock at `start`, in microseconds since 1970.
    wall: u64,
    operations: Mutex<Vec<Operation>>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            wall: wall(),
            operations: Mutex::new(Vec::new()),
        }
    }
}

/// The wall clock, in microseconds since 1970.
fn wall() -> u64 {
    SystemClock.now().0.saturating_mul(1000)
}

impl History {
    /// The present time, in microseconds since the history began.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.at(Instant::now())
    }

    /// An instant, in microseconds since the history began.
    #[must_use]
    pub fn at(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.start).as_micros()).unwrap_or(u64::MAX)
    }

    /// A timestamp from a document, in microseconds since the history began. Earlier times give 0.
    #[must_use]
    pub fn at_wall(&self, text: &str) -> Option<u64> {
        let at = model::date::parse_date(text)?;
        Some((at.0 * 1000).saturating_sub(self.wall))
    }

    /// The wall clock's time `ahead` from now, as a timestamp for a document. [`Self::at_wall`] reads it.
    #[must_use]
    pub fn wall_in(&self, ahead: std::time::Duration) -> String {
        let millis = (wall() / 1000).saturating_add(u64::try_from(ahead.as_millis()).unwrap_or(0));
        model::date::format_date(UnixMillis(millis))
    }

    /// Adds an operation that has ended.
    pub fn record(&self, operation: Operation) {
        self.operations.lock().push(operation);
    }

    /// Number of operations that have ended.
    #[must_use]
    pub fn len(&self) -> usize {
        self.operations.lock().len()
    }

    /// Whether no operation has ended.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of acknowledged writes.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        let operations = self.operations.lock();
        operations.iter().filter(|it| it.is_acknowledged()).count()
    }

    /// All operations so far, in the order of their end.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        let mut all = self.operations.lock().clone();
        all.sort_by_key(|operation| operation.end);
        all
    }

    /// Writes the history as JSON Lines, and returns the path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, path: &Path) -> std::io::Result<PathBuf> {
        let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
        for operation in self.operations() {
            serde_json::to_writer(&mut file, &operation)?;
            file.write_all(b"\n")?;
        }
        file.flush()?;
        Ok(path.to_owned())
    }
}

/// Reads a history that [`History::save`] has written.
///
/// # Errors
/// The file cannot be read or is not a history.
pub fn load(path: &Path) -> std::io::Result<Vec<Operation>> {
    let file = std::io::BufReader::new(std::fs::File::open(path)?);
    file.lines()
        .map(|line| Ok(serde_json::from_str(&line?)?))
        .collect()
}

/// Reads and writes versions as clients see them, as in `1.7`.
mod text {
    use super::{Deserialize, Deserializer, Serialize, Serializer, Version};

    pub(super) fn serialize<S: Serializer>(
        version: &Option<Version>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        version.map(|version| version.to_string()).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Version>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(serde::de::Error::custom))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_history_can_be_loaded() {
        let history = History::default();
        let operation = Operation {
            session: "s".to_owned(),
            version: Some(Version::new(1, 7)),
            wrote: Content {
                body: Some("0-1".to_owned()),
                tag: None,
            },
            outcome: OperationOutcome::Ok,
            shown: Some(Shown::Done),
            ..Operation::default()
        };
        history.record(operation.clone());
        let dir = tempfile::tempdir().unwrap();
        let path = history.save(&dir.path().join("history.jsonl")).unwrap();
        let loaded = load(&path).unwrap();
        assert_eq!(format!("{loaded:?}"), format!("{:?}", vec![operation]));
        assert!(loaded[0].is_acknowledged());
    }
}
