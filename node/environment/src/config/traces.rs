//! The keys of `[traces]`.

use serde::Deserialize;

/// [Traces](../operate/traces.md) by OpenTelemetry. Set the same values on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TracesConfig {
    /// URL of a receiver of OTLP over HTTP, as in `http://127.0.0.1:4318`. The path `/v1/traces` is added unless the URL
    /// ends with it. Default: `OTEL_EXPORTER_OTLP_ENDPOINT`; without that, traces are off.
    pub endpoint: Option<String>,
    /// Of the requests without a `traceparent`, one in so many is traced, and none with `0`. Default: `1000`.
    pub one_in: u32,
}

impl Default for TracesConfig {
    fn default() -> Self {
        Self {
            endpoint: None,
            one_in: 1000,
        }
    }
}
