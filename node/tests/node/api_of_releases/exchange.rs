//! Recorded requests and commands with their answers, as text.
//!
//! ```text
//! # A comment.
//! POST /api/v2/sessions
//! content-type: application/json
//!
//! {"name": "Shop"}
//! --- 201
//! etag: "1.1"
//!
//! {"id": "<session>", "status": "created"}
//! ===
//! PSPD session get <session>
//! --- 0
//! ```
//!
//! Between `===` lines stands one exchange: the request, `---` with the status, and the answer. `PSPD` in place of a
//! method runs a command: its headers are variables of the environment, its body is the standard input, and the status
//! is the exit code. `MAIL ADDRESS` waits for the sign-in code that was mailed to that address. Answers are templates
//! ([`super::template`]). An answer that is not JSON is shown as JSON ([`super::replay`]).
//!
//! From the start, `<api_key>`, `<operator_key>`, `<free>`, `<professional>`, `<enterprise>` and `<payg>` are the keys
//! of `pspd dev`, `<http>` and `<admin>` its first node, `<http-1>` and `<admin-1>` its second one, `<folder>` its
//! folder, `<date>` and `<month>` those of now, and `<next-month>` the first day of the next month.
//!
//! Headers that begin with `@` are not sent:
//!
//! | header | effect |
//! |---|---|
//! | `@key: none` | sends no key. Otherwise a request without one gets the cluster's API key, or the operator's key on the admin listener |
//! | `@body: hex` | the body is given in hexadecimal digits |
//! | `@messages: N` | waits for N messages of an event stream or a WebSocket, which sends each line of the body as a message |
//! | `@retry: yes` | repeats the request until the answer is the recorded one |
//! | `@save: FILE` | writes the body of the answer to `<folder>/FILE` |
//! | `@numbers: any` | records all numbers of the answer as `<number>` |
//!
//! To record an exchange, write the request and a line `---`. Below it, write only the placeholders that the recorder
//! cannot know: names that later requests use, and values that two runs have in common by chance.

use serde_json::Value;

use super::print::shown;

/// A request and its answer.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Exchange {
    /// Whole lines.
    pub(super) comment: String,
    pub(super) request: Request,
    pub(super) answer: Answer,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request {
    /// Method and path, or `PSPD` and arguments.
    pub(super) line: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: String,
}

impl Request {
    /// The value of a header that begins with `@`.
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let header = headers.find(|(known, _)| known.strip_prefix('@') == Some(name))?;
        Some(&header.1)
    }

    /// The headers to send.
    pub(super) fn sent_headers(&self) -> impl Iterator<Item = &(String, String)> {
        self.headers
            .iter()
            .filter(|(name, _)| !name.starts_with('@'))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Answer {
    /// Empty until it is recorded.
    pub(super) status: String,
    pub(super) headers: Vec<(String, String)>,
    /// Null if there is no body.
    pub(super) body: Value,
}

/// Reads a file of exchanges.
pub(super) fn read(text: &str) -> Vec<Exchange> {
    text.split("\n===\n")
        .map(|text| read_one(text.trim()))
        .collect()
}

fn read_one(text: &str) -> Exchange {
    let (request, answer) = text
        .split_once("\n---")
        .unwrap_or_else(|| panic!("no line that begins with ---: {text}"));
    let lines = || request.lines();
    let comment: Vec<_> = lines().take_while(|line| line.starts_with('#')).collect();
    let request: Vec<_> = lines().skip(comment.len()).collect();
    let (line, headers, body) = read_message(&request.join("\n"));
    let request = Request {
        line,
        headers,
        body,
    };
    let (status, headers, body) = read_message(answer);
    let body = match body.as_str() {
        "" => Value::Null,
        body => serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {text}")),
    };
    let status = status.trim().to_owned();
    Exchange {
        comment: comment.join("\n"),
        request,
        answer: Answer {
            status,
            headers,
            body,
        },
    }
}

/// First line, headers, body.
fn read_message(text: &str) -> (String, Vec<(String, String)>, String) {
    let (head, body) = text.split_once("\n\n").unwrap_or((text, ""));
    let mut lines = head.lines();
    let first = lines.next().unwrap_or_default().to_owned();
    let header = |line: &str| {
        let parts = line.split_once(':');
        let (name, value) = parts.unwrap_or_else(|| panic!("not a header: {line}"));
        (name.to_owned(), value.trim().to_owned())
    };
    (first, lines.map(header).collect(), body.trim().to_owned())
}

/// Writes a file of exchanges.
pub(super) fn write(exchanges: &[Exchange]) -> String {
    let lines = |headers: &[(String, String)]| -> String {
        let line = |(name, value): &(String, String)| format!("\n{name}: {value}");
        headers.iter().map(line).collect()
    };
    let one = |exchange: &Exchange| {
        let Exchange {
            comment,
            request,
            answer,
        } = exchange;
        let mut text = comment.clone();
        if !text.is_empty() {
            text.push('\n');
        }
        text += &request.line;
        text += &lines(&request.headers);
        if !request.body.is_empty() {
            text += &format!("\n\n{}", request.body);
        }
        text += format!("\n--- {}", answer.status).trim_end();
        text += &lines(&answer.headers);
        if !answer.body.is_null() {
            text += &format!("\n\n{}", shown(&answer.body, 0));
        }
        text
    };
    exchanges
        .iter()
        .map(one)
        .collect::<Vec<_>>()
        .join("\n===\n")
        + "\n"
}

#[test]
fn a_file_is_written_as_it_was_read() {
    let text = r#"# Why
POST /api/v2/sessions?x=1
content-type: application/json
@retry: yes

{"name": "a"}
--- 201
etag: "1.1"

{"id": "<session>"}
===
GET /
---
"#;
    let exchanges = read(text);
    assert_eq!(exchanges.len(), 2);
    assert_eq!(exchanges[0].request.option("retry"), Some("yes"));
    assert_eq!(exchanges[0].request.sent_headers().count(), 1);
    assert_eq!(exchanges[0].answer.status, "201");
    assert_eq!(exchanges[1].answer, Answer::default());
    assert_eq!(write(&exchanges), text);
}
