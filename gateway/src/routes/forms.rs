//! The forms of a login in requests and answers: `format`, `version` and `url` of the query, and the conversions.
//!
//! The body of a PSP client is passed on without being parsed. Large conversions run on a blocking thread.

use bytes::Bytes;
use document::forms::{self, Address, Exported, Form, Imported, Output};
use document::playwright::Encoding;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use interface::StoredSession;

use crate::answers;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::negotiate::INLINE_BYTES;
use crate::respond::{Answer, run_blocking};

const WARNING: HeaderName = HeaderName::from_static("psp-warning");
/// Most warnings in the headers of an answer. Proxies limit their size.
const MAX_WARNINGS: usize = 8;
/// Bodies up to this size are searched on the runtime's thread. That takes less time than converting [`INLINE_BYTES`].
const SNIFF_INLINE_BYTES: usize = 256 * 1024;

/// The form in which a client reads a session.
pub(super) enum View {
    /// A form whose bytes depend only on the version.
    Tagged(Format),
    /// The `Cookie` header for a URL. Cookies expire, so it has no entity tag.
    CookieHeader(Address),
}

impl View {
    /// The form that the query asks for.
    pub(super) fn of(call: &Call) -> Result<Self, ApiError> {
        let query = call.query()?;
        let output = match query.get("format") {
            None => return Ok(Self::Tagged(Format::Psp)),
            Some(name) if name.eq_ignore_ascii_case("cookie-header") => {
                let url = query.get("url").and_then(Address::parse);
                let text = "format=cookie-header needs `url` with an ASCII host, as in url=https://example.com/";
                return url.map(Self::CookieHeader).ok_or_else(|| invalid(text));
            }
            Some(name) => match form_named(name) {
                Some(Form::Psp) => return Ok(Self::Tagged(Format::Psp)),
                Some(Form::Playwright) => {
                    Output::Playwright(query.get("version").map(encoding).transpose()?)
                }
                Some(Form::Puppeteer) => Output::Puppeteer,
                Some(Form::Selenium) => Output::Selenium,
                Some(Form::Cdp) => Output::Cdp,
                Some(Form::Netscape) => Output::Netscape,
                None => {
                    return Err(invalid(
                        "format must be psp, playwright, puppeteer, selenium, cdp, netscape or cookie-header",
                    ));
                }
            },
        };
        Ok(Self::Tagged(Format::Tool(output)))
    }

    /// The format in the answer's entity tag, if it has one.
    pub(super) const fn format(&self) -> Option<Format> {
        match self {
            Self::Tagged(format) => Some(*format),
            Self::CookieHeader(_) => None,
        }
    }

    /// The answer with a session in this form.
    pub(super) async fn answer(
        self,
        call: &Call,
        stored: StoredSession,
        mut headers: HeaderMap,
    ) -> Result<Answer, ApiError> {
        let tag = self.format().map(|format| (stored.version, format));
        if matches!(
            self,
            Self::CookieHeader(_) | Self::Tagged(Format::Tool(Output::Netscape))
        ) {
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_static("text/plain; charset=utf-8"),
            );
        }
        let (size, now) = (stored.sections.len(), call.app.clock.now());
        let parts = |Exported { body, warnings }| (Bytes::from(body), warnings);
        let (body, warnings) = match self {
            Self::Tagged(Format::Tool(output)) => {
                parts(sized(size, move || forms::export(&stored.sections, output)).await??)
            }
            Self::Tagged(format) => (render(stored, format).await?, Vec::new()),
            Self::CookieHeader(url) => parts(
                sized(size, move || {
                    forms::cookie_header(&stored.sections, &url, now)
                })
                .await??,
            ),
        };
        for warning in warnings.iter().take(MAX_WARNINGS) {
            headers.append(
                WARNING,
                HeaderValue::from_str(warning).expect("a warning is printable ASCII"),
            );
        }
        Ok(Answer {
            headers,
            tag,
            ..Answer::json(StatusCode::OK, vec![body])
        })
    }
}

/// The document of a session.
pub(super) async fn render(stored: StoredSession, format: Format) -> Result<Bytes, ApiError> {
    if format == Format::Psp {
        return answers::document(&stored, format);
    }
    sized(stored.sections.len(), move || {
        answers::document(&stored, format)
    })
    .await?
}

/// The form that the query names for the body.
pub(super) fn named_form(call: &Call) -> Result<Option<Form>, ApiError> {
    let text = "format must be psp, playwright, puppeteer, selenium, cdp or netscape";
    let query = call.query()?;
    query
        .get("format")
        .map(|name| form_named(name).ok_or_else(|| invalid(text)))
        .transpose()
}

/// The body for the store, from a body in the named or the detected form.
pub(super) async fn import(body: &Bytes, form: Option<Form>) -> Result<Imported, ApiError> {
    let body = body.clone();
    let is_plain =
        move |body: &Bytes| matches!(form, None | Some(Form::Psp)) && forms::is_plain_psp(body);
    let plain = |body| Imported {
        body,
        warnings: Vec::new(),
        storage: None,
        is_empty: false,
    };
    if body.len() <= SNIFF_INLINE_BYTES && is_plain(&body) {
        return Ok(plain(body));
    }
    let size = body.len();
    let convert = move || {
        if is_plain(&body) {
            Ok(plain(body))
        } else {
            forms::import(&body, form)
        }
    };
    Ok(sized(size, convert).await??)
}

/// Adds the warnings about a stored document: fields that may be misspelled, and doubtful cookies.
pub(super) async fn add_document_warnings(
    stored: &StoredSession,
    warnings: &mut Vec<String>,
) -> Result<(), ApiError> {
    let sections = &stored.sections;
    let unknown = sections.unknown_fields();
    if !unknown.is_empty() {
        warnings.push(format!(
            "kept, but no field of a session: {}",
            unknown.join(", ")
        ));
    }
    if sections.len() > SNIFF_INLINE_BYTES || forms::has_doubtful_cookies(sections) {
        let sections = sections.clone();
        let mut found = sized(sections.len(), move || {
            forms::stored_cookie_warnings(&sections)
        })
        .await?;
        found.retain(|warning| !warnings.contains(warning));
        warnings.extend(found);
    }
    Ok(())
}

/// Runs work on so many bytes here if they are few, and on a blocking thread otherwise.
pub(super) async fn sized<T: Send + 'static>(
    size: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    if size > INLINE_BYTES {
        run_blocking(work).await
    } else {
        Ok(work())
    }
}

fn form_named(name: &str) -> Option<Form> {
    let forms = [
        ("psp", Form::Psp),
        ("playwright", Form::Playwright),
        ("puppeteer", Form::Puppeteer),
        ("selenium", Form::Selenium),
        ("cdp", Form::Cdp),
        ("netscape", Form::Netscape),
    ];
    forms
        .into_iter()
        .find_map(|(word, form)| name.eq_ignore_ascii_case(word).then_some(form))
}

fn encoding(version: &str) -> Result<Encoding, ApiError> {
    Encoding::of_version(version)
        .ok_or_else(|| invalid("version must be a version of Playwright, as in 1.66 or 1.60.0"))
}

fn invalid(text: &'static str) -> ApiError {
    ApiError::new(Code::InvalidQuery, text)
}
