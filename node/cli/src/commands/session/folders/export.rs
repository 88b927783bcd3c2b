//! Writes each login to a file. It reads none before it has said what that costs, and keeps files that are not its own.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use api::sessions::Summary;
use http::Method;
use model::calendar::Month;
use model::time::Clock as _;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::super::address::Address;
use super::super::word_of;
use super::super::write::version_in;
use super::cost;
use super::file_names::stem_of;
use super::journal::{Journal, sha256};
use super::transfers::{self, Done, Nodes};
use crate::commands::args::session::{ExportOptions, FormatOut};
use crate::commands::dollars;
use crate::commands::output::{self, Output};
use client::{Call, Http, percent_encode};
use environment::clock::SystemClock;
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::{console, secrets};

const JOURNAL: &str = ".psp-export.jsonl";

/// A line of the journal. It is written before its file.
#[derive(Serialize, Deserialize)]
struct Line {
    file: String,
    sha256: String,
    id: String,
    version: String,
    format: String,
}

/// What the export does with a session.
enum Step {
    Read(Box<Summary>),
    /// Its file is up to date.
    Skip,
    /// Its file has a content that no export has written.
    Refuse,
}

pub(in crate::commands::session) async fn export(
    cluster: &Http,
    options: &ExportOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    if options.format == FormatOut::CookieHeader {
        let text = "--format cookie-header is for one URL: use netscape for an export";
        return Err(Problem::new(Exit::Usage, text));
    }
    let (nodes, folder) = (Nodes::new(cluster), &options.folder);
    let path = folder.join(JOURNAL);
    let steps = plan(list(&nodes, options).await?, &path, options);
    if !announce(cluster, &steps, options, output).await? {
        return Ok(());
    }
    let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    let journal = made.and_then(|()| Journal::open(&path));
    let journal = journal.or_problem(Exit::Usage, || {
        format!("cannot write in {}", folder.display())
    })?;
    let transfer = async |file: &str, step: &Step| match step {
        Step::Read(session) => write(&nodes, &journal, file, &session.id, options).await,
        Step::Skip => Ok(Done::Before),
        Step::Refuse => Err(Problem::new(
            Exit::Refused,
            "the file is not as an export has left it; --replace replaces it",
        )),
    };
    transfers::run("exported", &steps, transfer, output).await
}

/// The sessions that can be read, by their files.
async fn list(
    nodes: &Nodes<'_>,
    options: &ExportOptions,
) -> Result<BTreeMap<String, Summary>, Problem> {
    let filters = [("tag", &options.tag), ("site", &options.site)].into_iter();
    let filter: String = filters
        .filter_map(|(name, value)| Some(format!("&{name}={}", percent_encode(value.as_ref()?))))
        .collect();
    let (mut listed, mut sessions) = (Vec::new(), BTreeMap::new());
    nodes.list(&filter, |session| listed.push(session)).await?;
    if listed.is_empty() && !filter.is_empty() {
        let text = "no login has this tag or site, so nothing was exported";
        return Err(
            Problem::new(Exit::NotFound, text).hint("`pspd session ls` shows tags and sites")
        );
    }
    let folder = options.folder.to_string_lossy();
    let is_login =
        |session: &Summary| session.psp_name.as_deref() == Some(folder.trim_start_matches('@'));
    if listed.len() > 1 && listed.iter().any(is_login) && !options.folder.join(JOURNAL).exists() {
        let text = format!("`{folder}` is a login, but `export` writes all logins to a folder");
        let hint = format!("for this one, run `load {folder} FILE`; for all, `export ./{folder}`");
        return Err(Problem::new(Exit::Usage, text).hint(hint));
    }
    let extension = if options.format == FormatOut::Netscape {
        "txt"
    } else {
        "json"
    };
    for session in listed {
        if options.site.is_some() && session.health.is_empty() {
            return Err(Problem::new(Exit::Refused, "the server ignores --site")
                .hint("upgrade it, or leave the option out"));
        }
        // An address cannot leave the folder.
        let stem = match &session.psp_name {
            Some(name) => stem_of(Address::name(name)?.bare()),
            None => format!("{}=id", Address::parse(&session.id)?),
        };
        if session.facts.expired {
            console::note(&format!(
                "{stem}.{extension} is left out: its session has expired"
            ));
        } else {
            sessions.insert(format!("{stem}.{extension}"), session);
        }
    }
    Ok(sessions)
}

fn plan(
    sessions: BTreeMap<String, Summary>,
    journal: &Path,
    options: &ExportOptions,
) -> Vec<(String, Step)> {
    let mut lines: BTreeMap<String, Vec<Line>> = BTreeMap::new();
    for line in Journal::read::<Line>(journal) {
        lines.entry(line.file.clone()).or_default().push(line);
    }
    let (format, mut steps) = (word_of(&options.format), Vec::new());
    for (file, session) in sessions {
        let path = options.folder.join(&file);
        let hash = path
            .is_file()
            .then(|| std::fs::read(&path).ok())
            .flatten()
            .map(|content| sha256(&content));
        let mut own = lines.remove(&file).unwrap_or_default();
        own.retain(|line| Some(&line.sha256) == hash.as_ref());
        let is_current = |line: &Line| {
            line.id == session.id && line.version == session.version && line.format == format
        };
        let step = if own.iter().any(is_current) {
            Step::Skip
        } else if own.is_empty() && !options.replace && path.symlink_metadata().is_ok() {
            Step::Refuse
        } else {
            Step::Read(Box::new(session))
        };
        steps.push((file, step));
    }
    let stale = lines
        .keys()
        .filter(|file| options.folder.join(file).exists())
        .count();
    if stale > 0 {
        console::note(&format!(
            "{stale} files of an earlier export stay, although their logins are no longer listed"
        ));
    }
    steps
}

/// Says what the export reads and costs. Returns whether to go on.
async fn announce(
    cluster: &Http,
    steps: &[(String, Step)],
    options: &ExportOptions,
    output: Option<Output>,
) -> Result<bool, Problem> {
    let month = Month::of(SystemClock.now());
    let (mut logins, mut bytes, mut idle, start) = (0, 0, 0, month.to_string());
    for (_, step) in steps {
        if let Step::Read(session) = step {
            logins += 1;
            bytes += session.facts.size;
            idle += usize::from(
                session
                    .last_used
                    .iter()
                    .chain([&session.facts.updated])
                    .all(|time| *time < start),
            );
        }
    }
    let cost = cost::of_activations(cluster, month, idle).await;
    let price = cost.map_or_else(
        || "Their price is unknown, because the invoice cannot be read with this key or at this time".to_owned(),
        |cost| format!("That adds at most {} to this month's invoice", dollars::text(cost)),
    );
    let text = format!(
        "the export reads {logins} logins with {bytes} bytes; {idle} of them become active. {price}"
    );
    if options.dry_run {
        let json = json!({"logins": logins, "bytes": bytes, "becomeActive": idle, "maxMicroDollars": cost});
        return output::text(&text, &json, output).map(|()| false);
    }
    console::note(&text);
    if options.yes || cost == Some(0) || console::ask("export them?") == Some(true) {
        return Ok(true);
    }
    Err(Problem::new(Exit::Usage, "nothing was exported").hint("--yes accepts the cost"))
}

async fn write(
    nodes: &Nodes<'_>,
    journal: &Journal,
    file: &str,
    id: &str,
    options: &ExportOptions,
) -> Result<Done, Problem> {
    let format = word_of(&options.format);
    let whole = if options.format == FormatOut::Playwright {
        "&whole=true"
    } else {
        ""
    };
    let path = format!("{}?format={format}{whole}", Address::parse(id)?.path());
    let call = Call::new(Method::GET, &path);
    let answer = nodes
        .repeat(async |node| node.exchange(&call).await)
        .await?;
    let line = Line {
        file: file.to_owned(),
        sha256: sha256(&answer.body),
        id: id.to_owned(),
        version: answer
            .etag
            .as_deref()
            .and_then(version_in)
            .unwrap_or_default()
            .to_owned(),
        format,
    };
    let (target, body) = (options.folder.join(file), answer.body);
    let written = async {
        journal.append(&line)?;
        tokio::task::spawn_blocking(move || secrets::write_private(&target, &body)).await?
    };
    written.await.map_err(|error| {
        // A full disk ends the run, because each further read may cost money.
        let code = (error.kind() == std::io::ErrorKind::StorageFull).then_some("storage_full");
        Problem::new(Exit::Failed, "cannot write the file")
            .with_code(code)
            .because(error)
    })?;
    Ok(Done::Now(answer.warnings))
}
