//! The forms of a login in requests and answers: `format`, `version` and `url` of the query, and the conversions.
//!
//! The body of a PSP client is passed on without being parsed. Large conversions run on a blocking thread.

use std::sync::OnceLock;

use bytes::Bytes;
use document::Sections;
use document::forms::{self, Address, CookiesEnd, Exported, Form, Imported, Output};
use document::playwright::Encoding;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderValue};
use interface::StoredSession;

use super::sharing::input::flag;
use crate::answers;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::negotiate::{Coding, INLINE_BYTES};
use crate::respond::{Answer, append_warning, run_blocking};
use crate::response_cache::{MAX_AGE, Rendered};

/// Bodies up to this size are searched, and usual states converted, on the runtime's thread. That takes less time than
/// another conversion of [`INLINE_BYTES`].
pub(super) const SNIFF_INLINE_BYTES: usize = 256 * 1024;
/// A conversion that could write more runs on a blocking thread, however short its input is.
const MAX_INLINE_OUTPUT_BYTES: usize = 4 * 1024 * 1024;
/// A conversion that could write more waits for its turn.
const LARGE_OUTPUT_BYTES: usize = 16 * 1024 * 1024;
const URL_EXPECTED: &str =
    "`url` must be the address that the cookies are for, as in url=https://example.com/";

/// The form in which a client reads a session.
#[derive(Clone)]
pub(super) enum View {
    /// A form whose bytes depend only on the version.
    Tagged(Format),
    /// The `Cookie` header for a URL. Cookies expire, so it has no entity tag.
    CookieHeader(Address),
    /// Selenium's cookies for the page at a URL.
    SeleniumAt(Address),
}

impl View {
    /// The form that the query asks for.
    pub(super) fn of(call: &Call) -> Result<Self, ApiError> {
        let query = call.query()?;
        let output = match query.get("format") {
            None => return Ok(Self::Tagged(Format::Psp)),
            Some(name) => match form_named(name) {
                Some(Form::Psp) => return Ok(Self::Tagged(Format::Psp)),
                Some(Form::Playwright) => return Self::playwright(call),
                Some(Form::Puppeteer) => Output::Puppeteer,
                Some(Form::Selenium) => match query.get("url") {
                    Some(url) => return Ok(Self::SeleniumAt(address(url)?)),
                    None => Output::Selenium,
                },
                Some(Form::Cdp) => Output::Cdp,
                Some(Form::Netscape) => Output::Netscape,
                Some(Form::CookieHeader) => {
                    return Ok(Self::CookieHeader(address(query.get("url").unwrap_or(""))?));
                }
                None => {
                    return Err(invalid(
                        "format must be psp, playwright, puppeteer, selenium, cdp, netscape or cookie-header",
                    ));
                }
            },
        };
        Ok(Self::Tagged(Format::Tool(output)))
    }

    /// Playwright's form, with the query's `version` and `whole`.
    pub(super) fn playwright(call: &Call) -> Result<Self, ApiError> {
        let encoding = call.query()?.get("version").map(encoding).transpose()?;
        let output = if flag(call, "whole")? {
            Output::WholeState(encoding)
        } else {
            Output::Playwright(encoding)
        };
        Ok(Self::Tagged(Format::Tool(output)))
    }

    /// The format in the answer's entity tag, if it has one.
    pub(super) const fn format(&self) -> Option<Format> {
        match self {
            Self::Tagged(format) => Some(*format),
            Self::SeleniumAt(_) => Some(Format::Tool(Output::Selenium)),
            Self::CookieHeader(_) => None,
        }
    }

    /// Warns of parameters that only another form takes.
    fn warn_of_unused_parameters(&self, call: &Call, headers: &mut HeaderMap) {
        let (takes_url, takes_version) = match self {
            // The route of version 1 has neither parameter, and the server warns of that.
            Self::Tagged(Format::V1) => return,
            Self::Tagged(Format::Tool(Output::Playwright(_) | Output::WholeState(_))) => {
                (false, true)
            }
            Self::Tagged(_) => (false, false),
            Self::CookieHeader(_) | Self::SeleniumAt(_) => (true, false),
        };
        let query = call.query().unwrap_or_default();
        if !takes_url && query.get("url").is_some() {
            let text = "`url` is ignored, so the answer has the cookies of all sites; format=cookie-header and \
                format=selenium take it";
            append_warning(headers, text);
        }
        if !takes_version && query.get("whole").is_some() {
            append_warning(
                headers,
                "`whole` is ignored: only format=playwright takes it",
            );
        }
        if !takes_version && query.get("version").is_some() {
            let text = "`version` is ignored: it is Playwright's version, for format=playwright; older versions of a \
                session are at its /revisions";
            append_warning(headers, text);
        }
    }

    /// The answer with a session in this form.
    pub(super) async fn answer(
        self,
        call: &Call,
        stored: StoredSession,
        headers: HeaderMap,
    ) -> Result<Answer, ApiError> {
        let rendered = self.render(call, stored).await?;
        Ok(self.answer_with(call, &rendered, headers))
    }

    /// The answer with a session that is in this form already.
    pub(super) fn answer_with(
        &self,
        call: &Call,
        rendered: &Rendered,
        mut headers: HeaderMap,
    ) -> Answer {
        self.warn_of_unused_parameters(call, &mut headers);
        if matches!(
            self,
            Self::CookieHeader(_) | Self::Tagged(Format::Tool(Output::Netscape))
        ) {
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_static("text/plain; charset=utf-8"),
            );
        }
        if rendered.cookies_end.is_over(call.app.clock.now()) {
            let text = "all cookies have expired, so a browser sends none; log in again and save the new login";
            append_warning(&mut headers, text);
        }
        for warning in &rendered.warnings {
            append_warning(&mut headers, warning);
        }
        Answer {
            headers,
            tag: self.format().map(|format| (rendered.version, format)),
            ..Answer::json(StatusCode::OK, vec![rendered.body.clone()])
        }
    }

    /// Converts a session to this form.
    pub(super) async fn render(
        &self,
        call: &Call,
        stored: StoredSession,
    ) -> Result<Rendered, ApiError> {
        let (session, version) = (stored.session, stored.version);
        let name = stored.sections.summary().unique_name.clone();
        let (size, now) = (stored.sections.len(), call.app.clock.now());
        let horizon = now.plus(MAX_AGE);
        let cookies_end = if size > SNIFF_INLINE_BYTES {
            let sections = stored.sections.clone();
            run_blocking(move || CookiesEnd::before(&sections, horizon)).await?
        } else {
            CookiesEnd::before(&stored.sections, horizon)
        };
        let has = forms::Storage::of(&stored.sections);
        let parts = |Exported { body, warnings }| (Bytes::from(body), warnings);
        let mut state_hash = None;
        let (body, mut warnings) = match self.clone() {
            Self::Tagged(Format::Tool(output)) => {
                if let Some(usual) = export_usual(&stored.sections, output) {
                    let is_whole = forms::is_whole_in_its_state(&stored.sections);
                    state_hash = is_whole.then(|| blake3::hash(&usual.body));
                    parts(usual)
                } else {
                    parts(sized(size, move || forms::export(&stored.sections, output)).await??)
                }
            }
            Self::Tagged(format) => (render(stored, format).await?, Vec::new()),
            Self::SeleniumAt(url) => parts(
                sized(size, move || {
                    forms::selenium_cookies(&stored.sections, &url)
                })
                .await??,
            ),
            Self::CookieHeader(url) => parts(
                sized(size, move || {
                    forms::cookie_header(&stored.sections, &url, now)
                })
                .await??,
            ),
        };
        let is_for_tool = matches!(self.format(), None | Some(Format::Tool(_)));
        if is_for_tool && !(has.has_cookies || has.has_origins || has.has_databases) {
            let text = "the session has no cookies and no storage, so it logs no browser in; save it after the login";
            warnings.insert(0, text.to_owned());
        }
        Ok(Rendered {
            session,
            version,
            name,
            body,
            coding: Coding::Identity,
            state_hash,
            warnings,
            cookies_end,
            horizon,
            tag: OnceLock::new(),
        })
    }
}

/// A login in a tool's form, if that is quick enough for the runtime's thread.
fn export_usual(sections: &Sections, output: Output) -> Option<Exported> {
    let is_short = sections.len() <= SNIFF_INLINE_BYTES;
    is_short.then(|| forms::export_usual_state(sections, output))?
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
    let text =
        "format must be psp, playwright, puppeteer, selenium, cdp, netscape or cookie-header";
    let query = call.query()?;
    query
        .get("format")
        .map(|name| form_named(name).ok_or_else(|| invalid(text)))
        .transpose()
}

/// The body for the store, from a body in the named or the detected form.
pub(super) async fn import(
    call: &Call,
    body: &Bytes,
    form: Option<Form>,
) -> Result<Imported, ApiError> {
    let url = match (call.query()?.get("url"), form) {
        (Some(url), _) => Some(address(url)?),
        (None, Some(Form::CookieHeader)) => return Err(invalid(URL_EXPECTED)),
        (None, _) => None,
    };
    let body = body.clone();
    let may_be_plain = matches!(form, None | Some(Form::Psp)) && url.is_none();
    let is_short = body.len() <= SNIFF_INLINE_BYTES;
    if is_short
        && form == Some(Form::Playwright)
        && url.is_none()
        && let Some(imported) = forms::import_usual_state(&body)
    {
        return Ok(imported);
    }
    let is_plain = if may_be_plain && !is_short {
        let body = body.clone();
        run_blocking(move || forms::is_plain_psp(&body)).await?
    } else {
        may_be_plain && forms::is_plain_psp(&body)
    };
    if is_plain {
        return Ok(Imported {
            body,
            warnings: Vec::new(),
            storage: None,
            is_empty: false,
        });
    }
    // A conversion can copy one text of the body into each of its objects.
    let most_output = if is_short {
        body.len() * body.iter().filter(|byte| **byte == b'{').count()
    } else {
        usize::MAX
    };
    if body.len() <= INLINE_BYTES && most_output <= MAX_INLINE_OUTPUT_BYTES {
        return Ok(forms::import_for(&body, form, url.as_ref())?);
    }
    let turn = if most_output > LARGE_OUTPUT_BYTES {
        let (tenant, wait) = (call.caller.tenant, call.app.limits.request_timeout);
        Some(call.app.admission.acquire_conversion(tenant, wait).await?)
    } else {
        None
    };
    let convert = move || {
        // The thread goes on if the client leaves, so it holds the turn.
        let _turn = turn;
        forms::import_for(&body, form, url.as_ref())
    };
    Ok(run_blocking(convert).await??)
}

/// Refuses a PSP document that would replace a login with cookies of which a browser accepts none.
pub(super) async fn check_login(document: Bytes) -> Result<(), ApiError> {
    Ok(sized(document.len(), move || forms::check_login(&document)).await??)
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
        ("cookie-header", Form::CookieHeader),
    ];
    forms
        .into_iter()
        .find_map(|(word, form)| name.eq_ignore_ascii_case(word).then_some(form))
}

fn address(url: &str) -> Result<Address, ApiError> {
    Address::parse(url).ok_or_else(|| invalid(URL_EXPECTED))
}

fn encoding(version: &str) -> Result<Encoding, ApiError> {
    Encoding::of_version(version)
        .ok_or_else(|| invalid("version must be a version of Playwright, as in 1.66 or 1.60.0"))
}

fn invalid(text: &'static str) -> ApiError {
    ApiError::new(Code::InvalidQuery, text)
}
