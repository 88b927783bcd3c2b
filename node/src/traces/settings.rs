//! The exporter's settings: from the configuration, and where that is silent, from OpenTelemetry's variables.
//!
//! A platform may set these variables for all its programs. So a wrong one is ignored with a warning, as the
//! specification says, and never stops a node. No warning shows a value.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use environment::config::{Config, TracesConfig};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::secrets::read_token;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use reqwest::Certificate;
use url::Url;

use super::otlp::Resource;

const TRACES_PATH: &str = "/v1/traces";

/// Where and how spans are sent.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    /// Trusted beside the system's and the public ones.
    pub(super) authorities: Vec<Certificate>,
    pub(super) timeout: Duration,
    pub(super) one_in: u32,
    pub(super) resource: Resource,
}

/// Parses the variable `OTEL_{name}`. An empty one counts as not set.
fn variable<T>(name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    let value = std::env::var_os(format!("OTEL_{name}")).filter(|value| !value.is_empty())?;
    let parsed = value.to_str().and_then(|text| parse(text.trim()));
    if parsed.is_none() {
        tracing::warn!("OTEL_{name} is ignored, because its value cannot be used");
    }
    parsed
}

/// The exporter's variable for traces, or else the one for all signals.
fn exporter_variable<T>(name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    variable(&format!("EXPORTER_OTLP_TRACES_{name}"), &parse)
        .or_else(|| variable(&format!("EXPORTER_OTLP_{name}"), &parse))
}

fn word(text: &str) -> Option<String> {
    text.is_ascii().then(|| text.to_ascii_lowercase())
}

impl Settings {
    /// `None` if traces are off.
    pub(super) fn read(config: &Config) -> Result<Option<Self>, Problem> {
        let of_variables = variable("EXPORTER_OTLP_TRACES_ENDPOINT", http_url)
            .or_else(|| variable("EXPORTER_OTLP_ENDPOINT", traces_url));
        let url = match (&config.traces.endpoint, &of_variables) {
            (Some(endpoint), _) => traces_url(endpoint).ok_or_else(|| {
                Problem::new(
                    Exit::Config,
                    "traces.endpoint must be a URL of OTLP over HTTP, as in http://127.0.0.1:4318",
                )
            })?,
            (None, Some(url)) if is_enabled() => url.clone(),
            (None, _) => return Ok(None),
        };
        let headers = match &config.secrets.traces_headers {
            Some(file) => read_headers(file)?,
            // They are the credentials for another receiver.
            None if of_variables.is_some_and(|other| other.origin() != url.origin()) => {
                HeaderMap::new()
            }
            None => exporter_variable("HEADERS", header_list).unwrap_or_default(),
        };
        let authorities = exporter_variable("CERTIFICATE", |file| {
            Certificate::from_pem_bundle(&std::fs::read(file).ok()?).ok()
        });
        let timeout = exporter_variable("TIMEOUT", |millis| {
            millis.parse().ok().filter(|millis| *millis > 0)
        });
        let has_default_rate = config.traces.one_in == TracesConfig::default().one_in;
        Ok(Some(Self {
            url,
            headers,
            authorities: authorities.unwrap_or_default(),
            timeout: Duration::from_millis(timeout.unwrap_or(10_000)),
            one_in: variable("TRACES_SAMPLER", one_in)
                .filter(|_| has_default_rate)
                .unwrap_or(config.traces.one_in),
            resource: resource(config),
        }))
    }
}

/// Whether the variables ask for traces by OTLP over HTTP.
fn is_enabled() -> bool {
    if exporter_variable("PROTOCOL", word).is_some_and(|protocol| protocol == "grpc") {
        tracing::warn!(
            "traces are off: the OTEL_* variables ask for gRPC, and pspd sends only http/protobuf"
        );
        return false;
    }
    variable("SDK_DISABLED", word).is_none_or(|flag| flag != "true")
        && variable("TRACES_EXPORTER", word).is_none_or(|names| names.contains("otlp"))
}

/// The value of `traces.one_in` that is nearest to a sampler.
fn one_in(sampler: &str) -> Option<u32> {
    let of_ratio = |text: &str| {
        let ratio: f64 = text
            .parse()
            .ok()
            .filter(|ratio| (0.0..=1.0).contains(ratio))?;
        Some(format!("{:.0}", ratio.recip()).parse().unwrap_or(0))
    };
    match word(sampler)?.trim_start_matches("parentbased_") {
        "always_on" => Some(1),
        "always_off" => Some(0),
        "traceidratio" => variable("TRACES_SAMPLER_ARG", of_ratio).or(Some(1)),
        _ => None,
    }
}

fn resource(config: &Config) -> Resource {
    let own = [
        ("service.name", "pspd"),
        ("service.version", env!("CARGO_PKG_VERSION")),
        ("psp.cluster", &config.cluster.name),
        ("psp.region", &config.cluster.region_name),
    ];
    let mut resource = Resource::from(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    resource.extend(variable("RESOURCE_ATTRIBUTES", pairs).unwrap_or_default());
    resource.extend(variable("SERVICE_NAME", |name| {
        Some(("service.name".to_owned(), name.to_owned()))
    }));
    resource
}

fn http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
}

fn traces_url(endpoint: &str) -> Option<Url> {
    let mut url = http_url(endpoint)?;
    let base = url
        .path()
        .trim_end_matches('/')
        .trim_end_matches(TRACES_PATH);
    url.set_path(&format!("{base}{TRACES_PATH}"));
    Some(url)
}

/// Reads `a=b,c=d`, with percent escapes in the values.
fn pairs(list: &str) -> Option<BTreeMap<String, String>> {
    let pair = |text: &str| {
        let (name, value) = text.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((name.trim().to_owned(), value.into_owned()))
    };
    list.split_terminator(',').map(pair).collect()
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    let mut value = HeaderValue::from_bytes(value.trim().as_bytes()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

fn header_list(list: &str) -> Option<HeaderMap> {
    pairs(list)?
        .iter()
        .map(|(name, value)| header(name, value))
        .collect()
}

fn read_headers(file: &Path) -> Result<HeaderMap, Problem> {
    let text =
        read_token(file).or_problem(Exit::Config, || "cannot read secrets.traces_headers")?;
    let mut headers = HeaderMap::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let found = header_list(line).or_else(|| {
            let (name, value) = line.split_once([':', '='])?;
            Some(HeaderMap::from_iter([header(name, value)?]))
        });
        headers.extend(found.ok_or_else(|| {
            Problem::new(Exit::Config, "each line of secrets.traces_headers must be `Name: value`, or a list as in `a=b,c=d`")
        })?);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_traces_is_added_once() {
        for (endpoint, url) in [
            ("http://collector:4318", "http://collector:4318/v1/traces"),
            (
                "http://collector:4318/v1/traces/",
                "http://collector:4318/v1/traces",
            ),
            (
                "https://example.com/otlp/?a=b",
                "https://example.com/otlp/v1/traces?a=b",
            ),
        ] {
            assert_eq!(traces_url(endpoint).unwrap().as_str(), url);
        }
        for wrong in ["collector:4318", "grpc://collector:4317", ""] {
            assert!(traces_url(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn a_header_may_have_letters_beyond_ascii() {
        let headers = header_list("x-team=caf%C3%A9").unwrap();
        assert_eq!(headers["x-team"].as_bytes(), "caf\u{e9}".as_bytes());
    }
}
