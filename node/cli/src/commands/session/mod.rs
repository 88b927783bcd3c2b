//! `pspd session`: the small commands are here, the others in files of their own.

mod activity;
mod address;
mod folders;
mod history;
mod list;
mod missing;
mod read;
mod report;
mod status;
mod watch;
mod write;

use std::time::Duration;

use api::sessions::{
    self, ConflictInput, ConflictingSessions, Conflicts, NameInput, Outcome, SessionReceipt,
};
use api::tenants::{ErasureStatus, TenantReceipt};
use http::Method;
use model::id::SessionId;
use serde_json::{Value, json};

use super::Context;
use super::args::session::{Keep, SessionCommand};
use super::output::{self, Output, cells, print, table};
use address::{Address, SESSIONS};
use client::{Call, Http, json_of, percent_encode, send, typed};
use environment::exit::{Exit, Problem};
use environment::{console, progress};
use write::{Destination, Mode};

/// How often to check whether an erasure is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `pspd session ...`
pub(crate) async fn run(context: &Context, command: SessionCommand) -> Result<(), Problem> {
    // `save` and `load` take a name without its `@`, so people leave it out elsewhere, too.
    let is_bare_name = |id: &&String| !id.starts_with('@') && id.parse::<SessionId>().is_err();
    let bare_name = command.ids().iter().find(is_bare_name).cloned();
    let sought = missing::sought_by(&command);
    let Err(problem) = dispatch(context, command).await else {
        return Ok(());
    };
    Err(match (bare_name, sought) {
        (Some(name), _) if problem.exit() == Exit::NotFound => {
            problem.hint(format!("a name begins with @, as in @{name}"))
        }
        (_, Some(session)) if problem.has_code("session_not_found") => {
            missing::explain(context, &session).await
        }
        _ => problem,
    })
}

#[expect(clippy::cognitive_complexity, reason = "one flat arm for each command")]
async fn dispatch(context: &Context, command: SessionCommand) -> Result<(), Problem> {
    let (cluster, output) = (&context.sessions()?, context.output());
    match command {
        SessionCommand::Save {
            name,
            file,
            if_absent,
            replace,
            write,
        } => {
            let mode = match (if_absent, replace) {
                (true, _) => Mode::IfAbsent,
                (false, true) => Mode::Replace,
                (false, false) => Mode::Save,
            };
            let to = Destination::named(&name, mode)?;
            write::store(cluster, &file, to, write, output).await
        }
        SessionCommand::Put {
            file,
            id,
            idempotency_key,
            write,
        } => {
            let to = Destination {
                session: id.as_deref().map(Address::parse).transpose()?,
                mode: Mode::Put,
                idempotency_key,
            };
            write::store(cluster, &file, to, write, output).await
        }
        SessionCommand::Load {
            name,
            file,
            replace,
            format,
            read,
        } => {
            read::refuse_foreign_file(file.as_deref().filter(|_| !replace))?;
            let document =
                read::fetch(cluster, &Address::name(&name)?, format, read, output).await?;
            read::warn_of_json_as_text(&document, file.as_deref());
            read::deliver(&document, file.as_deref())
        }
        SessionCommand::Get { id, format, read } => {
            let document =
                read::fetch(cluster, &Address::parse(&id)?, format, read, output).await?;
            read::deliver(&document, None)
        }
        SessionCommand::Import(options) => folders::import(cluster, options, output).await,
        SessionCommand::Export(options) => folders::export(cluster, &options, output).await,
        SessionCommand::Ls(options) => list::list(cluster, &options).await,
        SessionCommand::Status { name } => {
            status::status(cluster, &Address::id_or_name(&name)?, output).await
        }
        SessionCommand::History(options) => history::show(cluster, &options, output).await,
        SessionCommand::Rollback(options) => history::roll_back(cluster, options, output).await,
        SessionCommand::Report(options) => report::report(cluster, options, output).await,
        SessionCommand::Activity { name } => activity::activity(cluster, &name, output).await,
        SessionCommand::Watch { id, from, count } => {
            watch::watch(context, cluster, Address::parse(&id)?, from, count).await
        }
        SessionCommand::Name { id, name } => give_name(cluster, &id, &name, output).await,
        SessionCommand::Unlock { name } => unlock(cluster, &name, output).await,
        SessionCommand::Rm { ids } => for_each(cluster, &ids, Method::DELETE, "", output).await,
        SessionCommand::Undelete { ids } => {
            for_each(cluster, &ids, Method::POST, "/undelete", output).await
        }
        SessionCommand::Conflicts { id } => conflicts(cluster, id.as_deref(), output).await,
        SessionCommand::Choose {
            id,
            conflict,
            keep,
            if_match,
        } => {
            let answer = choose(cluster, &id, &conflict, keep, if_match.as_deref()).await?;
            output::text(&id, &answer, output)
        }
        SessionCommand::Erase {
            id,
            receipt,
            wait,
            yes: _,
        } => {
            let path = Address::parse(&id)?.path() + "/erase";
            erase(cluster, &path, receipt_or_erase(receipt), wait, output).await
        }
    }
}

async fn give_name(
    cluster: &Http,
    id: &str,
    name: &str,
    output: Option<Output>,
) -> Result<(), Problem> {
    let path = Address::parse(id)?.path() + "/name";
    let name = Address::name(name)?.bare().to_owned();
    let named = send(cluster, Method::PUT, &path, &NameInput { name }).await?;
    output::text(id, &named, output)
}

/// Sends the same request for each session, and prints a line for each. It stops at the first error.
async fn for_each(
    cluster: &Http,
    ids: &[String],
    method: Method,
    route: &str,
    output: Option<Output>,
) -> Result<(), Problem> {
    let sessions = ids.iter().map(|id| Address::parse(id));
    for session in sessions.collect::<Result<Vec<_>, _>>()? {
        let path = session.path() + route;
        let call = Call::new(method.clone(), &path);
        // A second deletion could hit the name's next session.
        let answer = if method == Method::DELETE {
            cluster.exchange(&call).await?
        } else {
            cluster.exchange_twice(&call).await?
        };
        for warning in &answer.warnings {
            console::note(&format!("warning: {session}: {warning}"));
        }
        let answer = json_of(&answer.body)?;
        // The name may pass to another session, and the id cannot.
        let id = if session.is_name() {
            typed::<Outcome>(&answer)?.id
        } else {
            session.to_string()
        };
        output::text(&id, &answer, output)?;
    }
    Ok(())
}

/// Breaks a lock. The request is not repeated, because a repetition could break the next holder's lock.
async fn unlock(cluster: &Http, name: &str, output: Option<Output>) -> Result<(), Problem> {
    let session = Address::id_or_name(name)?;
    let path = session.path() + "/lock?force=true";
    cluster.call(&Call::new(Method::DELETE, &path)).await?;
    let result = json!({"session": session.to_string(), "status": "unlocked"});
    output::if_asked(&result, output)
}

async fn conflicts(
    cluster: &Http,
    id: Option<&str>,
    output: Option<Output>,
) -> Result<(), Problem> {
    let path = match id {
        None => "/api/v2/conflicts".to_owned(),
        Some(id) => Address::parse(id)?.path() + "/conflicts",
    };
    let answer = cluster.call(&Call::new(Method::GET, &path)).await?;
    if output != Some(Output::Table) {
        return print(&String::from_utf8_lossy(&answer));
    }
    let answer = json_of(&answer)?;
    if id.is_none() {
        let sessions = typed::<ConflictingSessions>(&answer)?.sessions.into_iter();
        let rows = sessions.map(|session| cells![session.id, session.conflicts]);
        return table(["ID", "CONFLICTS"], rows);
    }
    let conflicts = typed::<Conflicts>(&answer)?.conflicts.into_iter();
    let rows = conflicts.map(|it| cells![it.version, it.found, it.written, it.deleted, it.bytes]);
    table(["VERSION", "FOUND", "WRITTEN", "DELETED", "BYTES"], rows)
}

/// Resolves a conflict.
async fn choose(
    cluster: &Http,
    id: &str,
    conflict: &str,
    keep: Keep,
    if_match: Option<&str>,
) -> Result<Value, Problem> {
    let path = format!(
        "{}/conflicts/{}",
        Address::parse(id)?.path(),
        percent_encode(conflict)
    );
    let keep = match keep {
        Keep::Current => sessions::Keep::Current,
        Keep::Conflict => sessions::Keep::Conflict,
    };
    let call = Call::new(Method::POST, &path).json(&ConflictInput { keep });
    json_of(&cluster.call(&if_at(call, if_match)).await?)
}

/// The method of a request that only reads a receipt, or erases.
pub(super) const fn receipt_or_erase(only_receipt: bool) -> Method {
    if only_receipt {
        Method::GET
    } else {
        Method::POST
    }
}

/// Sends a request for the erasure at this path: `POST` erases the session or tenant, `GET` only reads its receipt.
/// Prints the receipt. With `waits`, it waits until the erasure is complete.
pub(super) async fn erase(
    cluster: &Http,
    path: &str,
    method: Method,
    waits: bool,
    output: Option<Output>,
) -> Result<(), Problem> {
    let call = Call::new(method, path);
    // A repetition by name would erase the session that has the name by then.
    let answer = if path.contains("/@") {
        cluster.call(&call).await
    } else {
        cluster.call_with_retries(&call).await
    };
    let mut receipt = json_of(&answer?)?;
    // The erasure frees a session's name: from now on, only its id finds the receipt.
    let path = if path.starts_with(SESSIONS) {
        Address::parse(&typed::<SessionReceipt>(&receipt)?.id)?.path() + "/erase"
    } else {
        path.to_owned()
    };
    loop {
        let TenantReceipt { status, missing } = typed(&receipt)?;
        if !waits || status == api::Open::Known(ErasureStatus::Complete) {
            return output::compact(&receipt, output);
        }
        let missing = api::to_json(&missing);
        progress::say(&format!("waiting for the erasure; missing: {missing}"));
        tokio::time::sleep(POLL_INTERVAL).await;
        // Nodes that do not answer are waited for, too.
        let polled = cluster
            .call_with_retries(&Call::new(Method::GET, &path))
            .await;
        receipt = json_of(&polled.map_err(|problem| {
            problem.hint(format!(
                "the erasure goes on, do not repeat it by name: GET {path} has its receipt"
            ))
        })?)?;
    }
}

/// Adds `If-Match`, so that the write is refused if the session has another version.
fn if_at<'a>(call: Call<'a>, version: Option<&str>) -> Call<'a> {
    match version {
        Some(version) => call.header(
            "if-match",
            format!("\"{}\"", version.trim().trim_matches('"')),
        ),
        None => call,
    }
}

/// The word for a form, in `--format` and in `?format=`.
fn word_of(format: &impl clap::ValueEnum) -> String {
    let value = format.to_possible_value();
    value.expect("no form is skipped").get_name().to_owned()
}
