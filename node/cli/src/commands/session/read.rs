//! `pspd session load` and `get`: a session in the form that a tool takes, or its cookies as a table.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use api::document::StorageState;
use http::Method;
use model::date::format_date;
use model::time::UnixMillis;

use super::address::Address;
use super::folders::is_other_json;
use super::word_of;
use super::write::read_now;
use crate::commands::Table;
use crate::commands::args::session::{FormatOut, ReadOptions};
use crate::commands::output::{Output, cells};
use client::{Call, Http, json_of, percent_encode, typed};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::{console, secrets};

/// Reads a session. The result ends with a line end.
pub(super) async fn fetch(
    cluster: &Http,
    session: &Address,
    format: FormatOut,
    options: ReadOptions,
    output: Option<Output>,
) -> Result<Vec<u8>, Problem> {
    let is_text = matches!(format, FormatOut::Netscape | FormatOut::CookieHeader);
    if is_text && output.is_some() {
        let text = format!("--format {} is a text: leave out -o", word_of(&format));
        return Err(Problem::new(Exit::Usage, text));
    }
    let is_table = output == Some(Output::Table);
    // Playwright's form has one spelling of each attribute.
    let asked = if is_table {
        FormatOut::Playwright
    } else {
        format
    };
    let mut path = format!("{}?format={}", session.path(), word_of(&asked));
    if let Some(url) = options.url {
        if !matches!(format, FormatOut::CookieHeader | FormatOut::Selenium) || is_table {
            let text = "--url needs --format cookie-header or selenium, and no table";
            return Err(Problem::new(Exit::Usage, text));
        }
        path = format!("{path}&url={}", percent_encode(&url));
    }
    if let Some(version) = options.playwright_version {
        if format != FormatOut::Playwright {
            let text = "--playwright-version needs --format playwright";
            return Err(Problem::new(Exit::Usage, text));
        }
        path = format!("{path}&version={}", percent_encode(&version));
    }
    if options.whole {
        if format != FormatOut::Playwright {
            return Err(Problem::new(
                Exit::Usage,
                "--whole needs --format playwright",
            ));
        }
        path.push_str("&whole=true");
    }
    let answer = cluster.exchange(&Call::new(Method::GET, &path)).await?;
    for warning in &answer.warnings {
        console::note(&format!("warning: {warning}"));
    }
    let mut body = answer.body;
    if is_table {
        return Ok(cookie_table(typed(&json_of(&body)?)?).text().into_bytes());
    }
    if !body.ends_with(b"\n") {
        body.push(b'\n');
    }
    Ok(body)
}

/// The cookies of a storage state, without their values.
fn cookie_table(state: StorageState) -> Table {
    let mut table = Table::new([
        "DOMAIN",
        "PATH",
        "COOKIE",
        "EXPIRES",
        "SECURE",
        "HTTP ONLY",
        "SAME SITE",
    ]);
    for cookie in state.cookies.unwrap_or_default() {
        let seconds = cookie.expires.unwrap_or(-1.0);
        let end = std::time::Duration::try_from_secs_f64(seconds).ok();
        let end = end.and_then(|end| u64::try_from(end.as_millis()).ok());
        let end = end.map_or_else(|| "session".to_owned(), |end| format_date(UnixMillis(end)));
        table.row(cells![
            cookie.domain,
            cookie.path,
            cookie.name,
            end,
            cookie.secure,
            cookie.http_only,
            cookie.same_site
        ]);
    }
    table
}

/// Warns of JSON in a file such as `cookies.txt`: curl and wget would send no cookie, without an error.
pub(super) fn warn_of_json_as_text(document: &[u8], file: Option<&Path>) {
    let extension = file.and_then(Path::extension).unwrap_or_default();
    if extension.eq_ignore_ascii_case("txt") && matches!(document, [b'{' | b'[', ..]) {
        console::note("warning: the file gets JSON; curl, wget and yt-dlp need --format netscape");
    }
}

/// Refuses to overwrite JSON of another kind, such as a `package.json`. An empty or logged-out state is no loss.
pub(super) fn refuse_foreign_file(file: Option<&Path>) -> Result<(), Problem> {
    if let Some(file) = file.filter(|file| file.is_file())
        && read_now(file).is_ok_and(|body| is_other_json(&body))
    {
        let text = format!("{} is not a login, and would be lost", file.display());
        return Err(Problem::new(Exit::Usage, text).hint("name another file, or add --replace"));
    }
    Ok(())
}

/// Writes a document to a file, or to standard output. A regular file is replaced in one step, with mode 0600.
pub(super) fn deliver(document: &[u8], file: Option<&Path>) -> Result<(), Problem> {
    let Some(file) = file.filter(|file| *file != Path::new("-")) else {
        return console::out(document).or_problem(Exit::Failed, || "cannot write the document");
    };
    let written = match fs::symlink_metadata(file) {
        // A link, a pipe or a device stays what it is.
        Ok(found) if !found.is_file() => {
            let mut options = fs::OpenOptions::new();
            let opened = options
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(file);
            opened.and_then(|mut opened| opened.write_all(document))
        }
        _ => secrets::write_private(file, document),
    };
    written.or_problem(Exit::Failed, || format!("cannot write {}", file.display()))
}

#[test]
fn encrypted_members_that_the_table_does_not_show_are_no_error() {
    let mut cookie = serde_json::json!({"name": "user"});
    for member in ["priority", "sameParty", "sourceScheme", "sourcePort"] {
        cookie[member]["ciphertext"] = "x".into();
    }
    let state = typed(&serde_json::json!({"cookies": [cookie]})).unwrap();
    assert!(cookie_table(state).text().contains("user"));
}
