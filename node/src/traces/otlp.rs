//! Spans as an `ExportTraceServiceRequest` of OTLP 1, in the wire format of Protocol Buffers.
//!
//! The numbers of the fields are those of `trace.proto`, `resource.proto` and `common.proto`. A library would need a code
//! generator for these seven messages; `deploy/monitoring/test_traces.py` decodes them with the official one.

use std::collections::BTreeMap;

use spans::{Kind, SpanData, Value};
use tokio::time::Instant;

/// The attributes that all spans of a node share.
pub(super) type Resource = BTreeMap<String, String>;

/// Encodes spans. `unix_nanos` gives the wall clock's time of an instant.
pub(super) fn encode(
    resource: &Resource,
    spans: &[SpanData],
    unix_nanos: impl Fn(Instant) -> u64,
) -> Vec<u8> {
    let mut attributes = Message::default();
    for (key, text) in resource {
        attributes = attributes.nested(1, &key_value(key, &Message::default().text(1, text)));
    }
    let mut scope_spans = Message::default().nested(1, &Message::default().text(1, "pspd"));
    for data in spans {
        scope_spans = scope_spans.nested(2, &span(data, &unix_nanos));
    }
    let resource_spans = Message::default()
        .nested(1, &attributes)
        .nested(2, &scope_spans);
    Message::default().nested(1, &resource_spans).0
}

/// The number of spans that an `ExportTraceServiceResponse` rejects, and its message, if it has a `partial_success`.
pub(super) fn partial_success(response: &[u8]) -> Option<(u64, String)> {
    let partial = field(response, 1)?;
    let rejected = field(partial, 1).and_then(|mut bytes| take_varint(&mut bytes));
    let message = String::from_utf8_lossy(field(partial, 2).unwrap_or_default());
    Some((rejected.unwrap_or(0), message.into_owned()))
}

/// The bytes of the field with this number.
fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    loop {
        let tag = take_varint(&mut message)?;
        let length = match tag & 7 {
            0 => message.iter().position(|byte| *byte < 0x80)? + 1,
            1 => 8,
            2 => usize::try_from(take_varint(&mut message)?).ok()?,
            5 => 4,
            _ => return None,
        };
        let value = message.split_off(..length)?;
        if tag >> 3 == number {
            return Some(value);
        }
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

fn span(data: &SpanData, unix_nanos: impl Fn(Instant) -> u64) -> Message {
    let kind = match data.kind {
        Kind::Internal => 1,
        Kind::Server => 2,
        Kind::Client => 3,
    };
    let mut span = Message::default()
        .bytes(1, &data.context.trace)
        .bytes(2, &data.context.span)
        .bytes(4, data.parent.as_ref().map_or(&[], |parent| parent))
        .text(5, &name(data))
        .number(6, kind)
        .fixed(7, unix_nanos(data.began))
        .fixed(8, unix_nanos(data.ended));
    for (key, value) in &data.attributes {
        let value = match value {
            Value::Constant(text) => Message::default().text(1, text),
            Value::Group(group) => Message::default().text(1, &group.to_string()),
            Value::Number(number) => Message::default().number(3, *number),
        };
        span = span.nested(9, &key_value(key, &value));
    }
    if data.has_failed {
        span = span.nested(15, &Message::default().number(3, 2));
    }
    span
}

/// OpenTelemetry names the span of an HTTP request by its method and route.
fn name(data: &SpanData) -> String {
    let constant = |wanted| {
        data.attributes.iter().find_map(|(key, value)| match value {
            Value::Constant(text) if *key == wanted => Some(*text),
            _ => None,
        })
    };
    match (constant("http.request.method"), constant("http.route")) {
        (Some(method), Some(route)) => format!("{method} {route}"),
        _ => data.name.to_owned(),
    }
}

fn key_value(key: &str, value: &Message) -> Message {
    Message::default().text(1, key).nested(2, value)
}

/// A message. Its methods add a field with the given number.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
        self
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn number(self, field: u64, value: u64) -> Self {
        self.varint(field << 3).varint(value)
    }

    fn fixed(self, field: u64, value: u64) -> Self {
        self.varint(field << 3 | 1).raw(&value.to_le_bytes())
    }

    fn bytes(self, field: u64, bytes: &[u8]) -> Self {
        self.varint(field << 3 | 2)
            .varint(bytes.len() as u64)
            .raw(bytes)
    }

    fn text(self, field: u64, text: &str) -> Self {
        self.bytes(field, text.as_bytes())
    }

    fn nested(self, field: u64, message: &Self) -> Self {
        self.bytes(field, &message.0)
    }
}
