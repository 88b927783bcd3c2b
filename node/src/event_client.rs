//! The HTTP client for the operator's usage sink and identity provider, and for the webhooks of tenants. Each request
//! has a time limit, and no redirect is followed.

use std::time::Duration;

use environment::clock::SystemClock;
use environment::exit::{Exit, OrProblem as _, Problem};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, redirect};

/// Time limit for one request, up to the head of its answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for connecting, with the lookup of the name.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// Completes a client.
pub(crate) fn build(builder: ClientBuilder) -> Result<Client, Problem> {
    builder
        .user_agent(concat!("psp-edge/", env!("CARGO_PKG_VERSION")))
        .timeout(REQUEST_TIMEOUT)
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(redirect::Policy::none())
        .build()
        .or_problem(Exit::Failed, || "cannot make an HTTP client")
}

/// Sends a body with the headers of its signature. The error has no URL, which may contain a secret.
pub(crate) async fn send(
    mut request: RequestBuilder,
    content_type: &str,
    signature: Option<[(&'static str, String); 3]>,
    body: String,
) -> reqwest::Result<Response> {
    for (name, value) in signature.into_iter().flatten() {
        request = request.header(name, value);
    }
    let request = request.header(CONTENT_TYPE, content_type).body(body);
    request.send().await.map_err(reqwest::Error::without_url)
}

/// The pause that a response asks for, in seconds or by a date.
pub(crate) fn retry_after(response: &Response) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim();
    text.parse().ok().map(Duration::from_secs).or_else(|| {
        let end = httpdate::parse_http_date(text).ok()?;
        end.duration_since(std::time::UNIX_EPOCH + SystemClock::since_1970())
            .ok()
    })
}
