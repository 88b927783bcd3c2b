//! Each form in and out: a conversion stays within the bounds of [`bounded`], and its output and warnings are valid.

use bytes::Bytes;
use document::forms::{self, Address, Exported, Form, Imported, Output};
use document::playwright::Encoding;
use document::{DocumentError, PreparedDocument, Sections};
use primitives::time::UnixMillis;

use super::cost::bounded;
use super::documents::served;

const NOW: UnixMillis = UnixMillis(1_700_000_000_000);
/// A larger document is not read, because its input is checked already, and reading takes long.
const MAX_READ_BYTES: usize = 2 * 1024 * 1024;

/// A way to read a stored document.
#[derive(Clone, Copy)]
pub(crate) enum Writer {
    /// The form of a tool.
    Tool(Output),
    /// The forms for one URL: the `Cookie` header, and Selenium's cookies.
    ForUrl,
    /// Version 1, statistics, warnings, and the removal of expired cookies.
    Psp,
}

pub(super) const WRITERS: [Writer; 9] = [
    Writer::Tool(Output::Playwright(None)),
    Writer::Tool(Output::Playwright(Some(Encoding::Objects))),
    Writer::Tool(Output::Playwright(Some(Encoding::Arrays))),
    Writer::Tool(Output::Puppeteer),
    Writer::Tool(Output::Selenium),
    Writer::Tool(Output::Cdp),
    Writer::Tool(Output::Netscape),
    Writer::ForUrl,
    Writer::Psp,
];

fn url() -> Address {
    Address::parse("https://www.shop.test/cart/items").expect("it is a URL")
}

fn stored_bytes(document: &PreparedDocument) -> usize {
    document.sections.len()
}

/// Saves a body as a node does. `None` if it is refused.
pub(crate) fn save(data: &[u8], form: Option<Form>) -> Option<Sections> {
    let (body, url) = (Bytes::copy_from_slice(data), url());
    bounded(data.len(), || Ok(forms::is_plain_psp(data)), |_| 0);
    if form == Some(Form::Psp) {
        bounded(data.len(), || document::create_v1(&body), stored_bytes);
    }
    let import = || forms::import_for(&body, form, Some(&url));
    let Imported { body, warnings, .. } = bounded(data.len(), import, |it| it.body.len())?;
    check_warnings(&warnings);
    bounded(body.len(), || document::create(&body), stored_bytes).map(|it| it.sections)
}

/// Saves a body and reads it with each writer. A body that the form refuses may still be a document, which can have
/// values that no import lets through. Returns whether it was saved.
pub(crate) fn save_and_read(data: &[u8], form: Option<Form>, writers: &[Writer]) -> bool {
    let as_document = || {
        Some(
            document::create(&Bytes::copy_from_slice(data))
                .ok()?
                .sections,
        )
    };
    let Some(sections) = save(data, form).or_else(as_document) else {
        return false;
    };
    if sections.len() <= MAX_READ_BYTES {
        for writer in writers {
            read(&sections, *writer);
        }
    }
    true
}

fn read(sections: &Sections, writer: Writer) {
    let input = sections.len();
    match writer {
        Writer::Tool(output) => {
            let text = exported(input, || forms::export(sections, output));
            if output != Output::Netscape {
                check_json(text);
            }
        }
        Writer::ForUrl => {
            let url = url();
            let header = exported(input, || forms::cookie_header(sections, &url, NOW));
            let header = header.unwrap_or_default();
            assert!(!header.contains(|char: char| char.is_ascii_control()));
            check_json(exported(input, || forms::selenium_cookies(sections, &url)));
        }
        Writer::Psp => {
            let served = served(sections);
            let text = |json: Vec<u8>| String::from_utf8(json).expect("JSON is UTF-8");
            check_json(bounded(input, || document::serve_v1(&served), Vec::len).map(text));
            check_json(bounded(input, || document::stats(&served, NOW), Vec::len).map(text));
            bounded(
                input,
                || document::clean(sections, NOW),
                |(it, _)| stored_bytes(it),
            );
            let warnings = bounded(input, || Ok(forms::stored_cookie_warnings(sections)), |_| 0);
            check_warnings(&warnings.unwrap_or_default());
        }
    }
}

/// A document and a change of it, separated by a byte 0xFF. Returns whether the change was accepted.
pub(crate) fn change(data: &[u8]) -> bool {
    let mut halves = data
        .splitn(2, |byte| *byte == 0xFF)
        .map(Bytes::copy_from_slice);
    let (body, change) = (
        halves.next().unwrap_or_default(),
        halves.next().unwrap_or_default(),
    );
    let Some(current) = bounded(body.len(), || document::create(&body), stored_bytes) else {
        return false;
    };
    let put = bounded(
        data.len(),
        || document::put(&current.sections, &change),
        stored_bytes,
    );
    let patched = bounded(
        data.len(),
        || document::patch(&current.sections, &change),
        stored_bytes,
    );
    put.is_some() || patched.is_some()
}

/// The text of an export; `None` if it is refused.
#[track_caller]
fn exported(
    input: usize,
    export: impl FnOnce() -> Result<Exported, DocumentError>,
) -> Option<String> {
    let Exported { body, warnings } = bounded(input, export, |it| it.body.len())?;
    check_warnings(&warnings);
    Some(String::from_utf8(body).expect("an export is UTF-8"))
}

/// Checks the grammar, as the value of an unknown field of a document.
fn check_json(text: Option<String>) {
    let Some(text) = text else { return };
    let result = document::create(&format!("{{\"name\":\"n\",\"value\":{text}}}").into());
    let error = result.err();
    assert!(
        !matches!(error, Some(DocumentError::Malformed { .. })),
        "{error:?}"
    );
}

/// Warnings are few and short, and fit into a header.
fn check_warnings(warnings: &[String]) {
    assert!(warnings.len() <= 64, "{} warnings", warnings.len());
    for warning in warnings {
        let is_printable = warning.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        assert!(is_printable && warning.len() <= 1024, "{warning}");
    }
}
