//! `pspd session save` and `put`: sends a file as it is, but for labels that would undo `--name` and `--tag`. The
//! server detects its encoding and its form.
//!
//! A write is repeated once if its outcome is unknown, with an `Idempotency-Key`. A save without a condition asks
//! the server to write nothing if nothing has changed. A new session without a name has no key unless the
//! user gives one, because that key would choose its region.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

use api::document::{Session, SessionInput};
use api::sessions::Written;
use http::Method;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::address::{Address, SESSIONS};
use super::folders::is_logged_out;
use super::{if_at, word_of};
use crate::commands::args::session::WriteOptions;
use crate::commands::output::{self, Output};
use client::{Answer, Call, Http, json_of, percent_encode, typed};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::printable::printable;
use environment::{console, progress};

/// Largest file that is read, in bytes. It is the largest document that the store accepts.
const MAX_FILE: u64 = model::limits::MAX_DOCUMENT_BYTES as u64;

/// How often `--name` and `--tag` are tried while other clients change the session.
const MAX_LABEL_ATTEMPTS: usize = 32;

/// Where a file is stored.
pub(super) struct Destination {
    /// `None` for a new session without a name.
    pub(super) session: Option<Address>,
    pub(super) mode: Mode,
    pub(super) idempotency_key: Option<String>,
}

/// What a write does to an existing session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// `put` merges a document.
    Put,
    /// `save` replaces the whole login, unless the file is logged out.
    Save,
    /// `save --replace` also takes a logged-out file.
    Replace,
    /// `save --if-absent` fails.
    IfAbsent,
}

impl Destination {
    /// The session with this name.
    pub(super) fn named(name: &str, mode: Mode) -> Result<Self, Problem> {
        Ok(Self {
            session: Some(Address::name(name)?),
            mode,
            idempotency_key: None,
        })
    }
}

/// Stores a file, applies `--name` and `--tag`, and prints the session's id.
pub(super) async fn store(
    cluster: &Http,
    file: &Path,
    to: Destination,
    options: WriteOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    let mut body = read(file.to_owned()).await?;
    if let Some(session) = &to.session {
        if to.mode == Mode::Save && is_logged_out(&body) {
            refuse_if_logged_in(cluster, session).await?;
        }
        replace_own_labels(&mut body, &options);
    }
    progress::say(&format!("storing {} bytes", body.len()));
    let stored = send(cluster, body, &to, &options).await?;
    let Written {
        outcome,
        warnings,
        session,
        ..
    } = typed(&json_of(&stored.body)?)?;
    for warning in &warnings {
        console::note(&format!("warning: {}", printable(warning)));
    }
    let id = &outcome.id;
    let labelled = set_labels(cluster, id, session, stored.etag, &options).await;
    let etag = labelled.map_err(|problem| {
        let text =
            format!("the file is stored in session {id}, but setting --name and --tag failed");
        Problem::new(Exit::Failed, text).because(problem)
    })?;
    let name = to.session.as_ref().filter(|session| session.is_name());
    let result = json!({
        "id": id, "pspName": name.map(Address::bare), "status": outcome.status,
        "version": etag.as_deref().and_then(version_in), "warnings": warnings,
    });
    match output {
        Some(_) => output::compact(&result, output),
        None => output::print(id),
    }
}

/// Fails if the session has cookies or storage. That costs one read.
async fn refuse_if_logged_in(cluster: &Http, session: &Address) -> Result<(), Problem> {
    let stored = match cluster
        .exchange(&Call::new(Method::GET, &session.path()))
        .await
    {
        Err(problem) if problem.exit() == Exit::NotFound => return Ok(()),
        stored => stored?,
    };
    if is_logged_out(&stored.body) {
        return Ok(());
    }
    let text = format!(
        "the file has no cookies and no storage, but {} has a login: nothing was saved",
        session.bare()
    );
    Err(Problem::new(Exit::Refused, text).hint("to save the file anyway, add --replace"))
}

/// Puts `--name` and `--tag` into a document that has these fields. Otherwise each save would remove them from the
/// session, until [`set_labels`] has set them again. All other bytes stay.
pub(super) fn replace_own_labels(body: &mut Vec<u8>, options: &WriteOptions) {
    if let Some(name) = &options.name
        && let Some(range) = find_field(body, "name")
    {
        body.splice(range, json!(name).to_string().into_bytes());
    }
    if !options.tags.is_empty()
        && let Some(range) = find_field(body, "tags")
        && let Ok(mut tags) = serde_json::from_slice::<Vec<String>>(&body[range.clone()])
    {
        // With `null`, the session keeps its tags, and a new one gets that of the API key.
        let value = if tags.is_empty() {
            Value::Null
        } else {
            add_tags(&mut tags, options);
            json!(tags)
        };
        body.splice(range, value.to_string().into_bytes());
    }
}

/// Where a document in UTF-8 has the value of a field. `None` for other files, such as one cookie with its `name`.
fn find_field(body: &[u8], field: &str) -> Option<Range<usize>> {
    let text = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(text).ok()?;
    let is_document = ["cookies", "origins", "tags"]
        .into_iter()
        .filter_map(|list| fields.get(list))
        .any(|list| list.get().starts_with('['));
    let value = fields.get(field).filter(|_| is_document)?.get();
    // The raw value is a slice of `body`.
    let start = value.as_ptr().addr().checked_sub(body.as_ptr().addr())?;
    Some(start..start.saturating_add(value.len()))
}

/// Gives `--name` and `--tag` to a session that was seen with this `ETag`. Returns its `ETag` afterwards. A patch
/// replaces all tags, so it is made again if another client has written meanwhile.
pub(super) async fn set_labels(
    cluster: &Http,
    id: &str,
    mut session: Option<Session>,
    mut etag: Option<String>,
    options: &WriteOptions,
) -> Result<Option<String>, Problem> {
    let path = Address::parse(id)?.path();
    for _ in 0..MAX_LABEL_ATTEMPTS {
        let labels = labels(session.as_ref(), options);
        if labels.name.is_none() && labels.tags.is_none() {
            return Ok(etag);
        }
        let call = Call::new(Method::PATCH, &path)
            .json(&labels)
            .header("prefer", "return=minimal");
        let call = if_at(call, etag.as_deref());
        let refusal = match cluster.exchange_with_key(call, new_key()).await {
            Err(problem) if problem.exit() == Exit::Refused => problem,
            ended => return ended.map(|answer| answer.etag),
        };
        let now = cluster.exchange(&Call::new(Method::GET, &path)).await?;
        if now.etag.as_deref().and_then(version_in) == etag.as_deref().and_then(version_in) {
            return Err(refusal);
        }
        (session, etag) = (typed(&json_of(&now.body)?)?, now.etag);
    }
    Err(Problem::new(
        Exit::Refused,
        "other clients keep changing the session",
    ))
}

async fn send(
    cluster: &Http,
    body: Vec<u8>,
    to: &Destination,
    options: &WriteOptions,
) -> Result<Answer, Problem> {
    let (method, mut path) = match &to.session {
        Some(session) => (Method::PUT, session.path()),
        None => (Method::POST, SESSIONS.to_owned()),
    };
    let format = options.format.as_ref();
    let format = format.map(|format| format!("format={}", word_of(format)));
    let is_save = to.mode != Mode::Put;
    let replace = is_save.then(|| "replace=login".to_owned());
    let url = options.url.as_deref();
    let url = url.map(|url| format!("url={}", percent_encode(url)));
    let query: Vec<String> = [format, replace, url].into_iter().flatten().collect();
    if !query.is_empty() {
        path = format!("{path}?{}", query.join("&"));
    }
    let call = Call {
        body,
        ..Call::new(method, &path)
    };
    let mut call = if_at(call, options.if_match.as_deref());
    if to.mode == Mode::IfAbsent {
        call = call.header("if-none-match", "*");
    } else if is_save && options.if_match.is_none() {
        call = call.header("prefer", "skip-unchanged");
    }
    if let Some(key) = to.idempotency_key.as_deref() {
        return cluster
            .exchange_twice(&call.header("idempotency-key", key))
            .await;
    }
    if to.session.is_some() {
        return cluster.exchange_with_key(call, new_key()).await;
    }
    cluster.exchange(&call).await.map_err(|problem| match problem.exit() {
        Exit::Unknown => problem.hint(
            "the session may have been created: `pspd session ls` shows it. `pspd session save` is safe to repeat",
        ),
        _ => problem,
    })
}

pub(super) fn new_key() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

/// The version in an `ETag`, without the suffixes for form, compression and id.
pub(super) fn version_in(etag: &str) -> Option<&str> {
    etag.split(['"', '-', '@']).nth(1)
}

/// The merge patch that gives a stored session `--name` and `--tag`. It is empty if the session has them.
fn labels(session: Option<&Session>, options: &WriteOptions) -> SessionInput {
    let is_new = |name: &String| session.is_none_or(|session| session.name != *name);
    let tags = session.and_then(|session| typed(&session.tags).ok());
    let mut tags: Vec<String> = tags.unwrap_or_default();
    let before = tags.len();
    add_tags(&mut tags, options);
    SessionInput {
        name: options.name.clone().filter(is_new),
        tags: (tags.len() > before).then_some(tags),
        ..SessionInput::default()
    }
}

/// Adds each `--tag` that the list lacks.
fn add_tags(tags: &mut Vec<String>, options: &WriteOptions) {
    for tag in &options.tags {
        if !tags.contains(tag) {
            tags.push(tag.clone());
        }
    }
}

/// Reads the file on another thread, so that `--timeout` also ends the wait for standard input.
async fn read(file: PathBuf) -> Result<Vec<u8>, Problem> {
    // A person may be typing the document.
    progress::hide();
    let body = tokio::task::spawn_blocking(move || read_now(&file)).await;
    body.or_problem(Exit::Failed, || "cannot read the file")?
}

pub(super) fn read_now(file: &Path) -> Result<Vec<u8>, Problem> {
    let mut body = Vec::new();
    let (name, length) = if file == Path::new("-") {
        let length = std::io::stdin()
            .lock()
            .take(MAX_FILE + 1)
            .read_to_end(&mut body);
        ("standard input".to_owned(), length)
    } else {
        let opened = std::fs::File::open(file);
        let length = opened.and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut body));
        (file.display().to_string(), length)
    };
    let length = length.or_problem(Exit::Usage, || format!("cannot read {name}"))?;
    if u64::try_from(length).unwrap_or(u64::MAX) > MAX_FILE {
        let text = format!("{name} is larger than a session may be");
        return Err(Problem::new(Exit::Refused, text).hint("at most 50 MiB"));
    }
    if is_empty(&body) {
        return Err(Problem::new(
            Exit::Refused,
            format!("{name} is empty: nothing was stored"),
        ));
    }
    Ok(body)
}

/// Whether a file contains only whitespace, and perhaps a byte order mark.
fn is_empty(body: &[u8]) -> bool {
    match body {
        [0xFF, 0xFE, text @ ..] | [0xFE, 0xFF, text @ ..] => text
            .iter()
            .all(|byte| *byte == 0 || byte.is_ascii_whitespace()),
        [0xEF, 0xBB, 0xBF, text @ ..] | text => text.trim_ascii().is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_only_whitespace_is_empty() {
        let empty = [&b""[..], b"\xEF\xBB\xBF\r\n", b" \n", b"\xFF\xFE\r\0\n\0"];
        assert!(empty.iter().all(|it| is_empty(it)));
        assert!(!is_empty(b"{}") && !is_empty(b"\xFE\xFF\0{\0}"));
    }
}
