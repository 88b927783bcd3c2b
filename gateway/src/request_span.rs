//! The span of a client's request, with OpenTelemetry's names for HTTP. It has the route's pattern, and never the path.

use http::{HeaderValue, Request, StatusCode};
use spans::{Span, Value};

use crate::error::Code;

/// Any other method is a text of the client.
const METHODS: [&str; 7] = ["GET", "PUT", "PATCH", "POST", "DELETE", "HEAD", "OPTIONS"];

/// Continues the request's `traceparent`.
pub(crate) fn begin<B>(request: &Request<B>) -> Span {
    let traceparent = || {
        request
            .headers()
            .get("traceparent")
            .map(HeaderValue::as_bytes)
    };
    let mut span = Span::of_request("request", traceparent);
    if span.context().is_some() {
        let method = METHODS
            .into_iter()
            .find(|known| *known == request.method().as_str());
        span.set(
            "http.request.method",
            Value::Constant(method.unwrap_or("_OTHER")),
        );
    }
    span
}

/// Adds the answer. Only a fault of the cluster fails the span.
pub(crate) fn describe(
    span: &mut Span,
    route: &'static str,
    status: StatusCode,
    refused: Option<Code>,
) {
    span.set("http.route", Value::Constant(route));
    span.set(
        "http.response.status_code",
        Value::Number(status.as_u16().into()),
    );
    match refused {
        Some(code) if status.is_server_error() => span.fail(code.word()),
        Some(code) => span.set("psp.refusal", Value::Constant(code.word())),
        None => {}
    }
}
