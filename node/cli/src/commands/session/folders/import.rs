//! Saves each file of a folder under its name. Without `--replace`, no stored login is changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::sessions::Written;
use http::Method;
use serde::{Deserialize, Serialize};

use super::super::address::Address;
use super::super::write::{new_key, read_now, replace_own_labels, set_labels, version_in};
use super::content::lacks_login;
use super::file_names::{is_ignored, name_of};
use super::journal::{Journal, sha256};
use super::transfers::{self, Done, Nodes};
use crate::commands::args::session::{ImportOptions, WriteOptions};
use crate::commands::output::Output;
use client::{Answer, Call, Http, json_of, typed};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};

/// A line of the journal: with `key` before a save, with `id` and `version` after it.
#[derive(Default, Serialize, Deserialize)]
struct Line {
    name: String,
    sha256: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
}

/// The session that had a name when the run began.
struct Listed {
    id: String,
    version: String,
    has_tags: bool,
    is_expired: bool,
}

struct Import<'a> {
    nodes: Nodes<'a>,
    folder: PathBuf,
    replaces: bool,
    labels: WriteOptions,
    /// These three are by name.
    file_counts: BTreeMap<&'a str, usize>,
    listed: BTreeMap<String, Listed>,
    lines: BTreeMap<String, Line>,
    journal: Option<Journal>,
}

pub(in crate::commands::session) async fn import(
    cluster: &Http,
    options: ImportOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    let ImportOptions {
        folder,
        replace,
        tags,
    } = options;
    let files = files_in(&folder)?;
    let mut file_counts = BTreeMap::new();
    for (_, name) in &files {
        *file_counts.entry(name.as_str()).or_default() += 1;
    }
    let (nodes, mut listed) = (Nodes::new(cluster), BTreeMap::new());
    let listing = nodes.list("", |session| {
        if let Some(name) = session
            .psp_name
            .filter(|name| file_counts.contains_key(name.as_str()))
        {
            let has_tags = tags.iter().all(|tag| session.tags.contains(tag));
            listed.insert(
                name,
                Listed {
                    id: session.id,
                    version: session.version,
                    has_tags,
                    is_expired: session.facts.expired,
                },
            );
        }
    });
    listing.await?;
    let path = folder.join(".psp-import.jsonl");
    let journal = Journal::open(&path).inspect_err(|error| {
        console::note(&format!("warning: cannot write the journal {} ({error}), so a second run takes the imported names for taken", path.display()));
    });
    let import = Import {
        nodes,
        folder,
        replaces: replace,
        labels: WriteOptions {
            tags,
            ..WriteOptions::default()
        },
        file_counts,
        listed,
        lines: Journal::read(&path)
            .map(|line: Line| (line.name.clone(), line))
            .collect(),
        journal: journal.ok(),
    };
    transfers::run(
        "imported",
        &files,
        async |file, name| import.file(file, name).await,
        output,
    )
    .await
}

/// Each file with the name that it stands for.
fn files_in(folder: &Path) -> Result<Vec<(String, String)>, Problem> {
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.or_problem(Exit::Usage, || {
        format!("cannot read the folder {}", folder.display())
    })?;
    let files = entries
        .iter()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut files: Vec<_> = files
        .filter(|file| !is_ignored(file))
        .map(|file| (file.clone(), name_of(&file)))
        .collect();
    if files.is_empty() {
        return Err(Problem::new(
            Exit::Usage,
            format!("the folder {} has no files", folder.display()),
        ));
    }
    files.sort();
    Ok(files)
}

fn refused(text: impl Into<String>) -> Problem {
    Problem::new(Exit::Refused, text)
}

fn taken() -> Problem {
    refused("the name is taken, and its login stays; --replace replaces it")
}

impl Import<'_> {
    async fn file(&self, file: &str, name: &str) -> Result<Done, Problem> {
        let path = self.folder.join(file);
        if !path.is_file() {
            return Err(refused(
                "it is no file; a subfolder needs an import of its own",
            ));
        }
        let address = Address::name(&format!("@{name}"))?;
        if self.file_counts[name] > 1 {
            return Err(refused(format!(
                "another file has the same name, {name}; rename or remove one"
            )));
        }
        let mut body = read_now(&path)?;
        let mut line = Line {
            name: name.to_owned(),
            sha256: sha256(&body),
            ..Line::default()
        };
        let earlier = self.lines.get(name).filter(|it| it.sha256 == line.sha256);
        let mut earlier_key = None;
        if let Some(listed) = self.listed.get(name) {
            let done = earlier.filter(|it| it.id.as_ref() == Some(&listed.id));
            if done.is_some_and(|it| !self.replaces || it.version.as_ref() == Some(&listed.version))
            {
                if !listed.has_tags {
                    self.add_tags(&listed.id).await?;
                }
                return Ok(Done::Before);
            }
            if !self.replaces && !listed.is_expired {
                earlier_key = Some(earlier.and_then(|it| it.key.clone()).ok_or_else(taken)?);
            }
        }
        if lacks_login(&body) {
            return Err(refused("it has no login: no cookies and no storage"));
        }
        let (is_repeat, key) = (earlier_key.is_some(), earlier_key.unwrap_or_else(new_key));
        line.key = (!self.replaces).then(|| key.clone());
        self.note(&line)?;
        if self.replaces {
            replace_own_labels(&mut body, &self.labels);
        }
        let answer = self.send(&address, body, key, is_repeat).await?;
        let Written {
            outcome, warnings, ..
        } = typed(&json_of(&answer.body)?)?;
        // The answer to a repetition can be about a session that has lost the name since.
        if is_repeat && self.listed[name].id != outcome.id {
            return Err(taken());
        }
        let etag = if self.labels.tags.is_empty() {
            answer.etag
        } else {
            self.add_tags(&outcome.id).await?
        };
        let version = etag.as_deref().and_then(version_in).map(str::to_owned);
        self.note(&Line {
            key: None,
            id: Some(outcome.id),
            version,
            ..line
        })?;
        Ok(Done::Now(warnings))
    }

    async fn send(
        &self,
        address: &Address,
        body: Vec<u8>,
        key: String,
        mut is_repeat: bool,
    ) -> Result<Answer, Problem> {
        let path = address.path() + "?replace=login";
        let mut call = Call {
            body,
            ..Call::new(Method::PUT, &path)
        }
        .header("idempotency-key", key);
        if !self.replaces {
            call = call.header("if-none-match", "*");
        }
        let sent = self.nodes.repeat(async |node| {
            let preference = if is_repeat {
                "handling=strict"
            } else {
                "skip-unchanged"
            };
            let ended = node
                .exchange(&call.clone().header("prefer", preference))
                .await;
            is_repeat |= matches!(&ended, Err(problem) if problem.exit() == Exit::Unknown);
            ended
        });
        sent.await.map_err(|problem| {
            if problem.has_code("version_mismatch") {
                taken()
            } else {
                problem
            }
        })
    }

    /// Returns the session's `ETag` afterwards.
    async fn add_tags(&self, id: &str) -> Result<Option<String>, Problem> {
        let path = Address::parse(id)?.path();
        let tagged = self.nodes.repeat(async |node| {
            let now = node.exchange(&Call::new(Method::GET, &path)).await?;
            set_labels(
                node,
                id,
                typed(&json_of(&now.body)?)?,
                now.etag,
                &self.labels,
            )
            .await
        });
        tagged.await
    }

    fn note(&self, line: &Line) -> Result<(), Problem> {
        let noted = self
            .journal
            .as_ref()
            .map_or(Ok(()), |journal| journal.append(line));
        noted.or_problem(Exit::Failed, || "cannot write the journal")
    }
}
