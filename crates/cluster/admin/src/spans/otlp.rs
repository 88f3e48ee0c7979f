//! The fields of OTLP's messages that are used.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use quorate_frontend::spans::{self, Attribute, Operation, Subject};

/// The kinds of spans.
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;
/// The status of a call that failed.
const ERROR: i32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(super) rejected_spans: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub(super) scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub(super) attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    pub(super) spans: Vec<Span>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Scope {
    #[prost(string, tag = "1")]
    pub(super) name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    pub(super) name: String,
    #[prost(int32, tag = "6")]
    pub(super) kind: i32,
    #[prost(fixed64, tag = "7")]
    pub(super) start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    pub(super) attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Status {
    #[prost(string, tag = "2")]
    pub(super) message: String,
    #[prost(int32, tag = "3")]
    pub(super) code: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

/// Exactly one of these fields is set.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AnyValue {
    #[prost(string, optional, tag = "1")]
    pub(super) text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    pub(super) int: Option<i64>,
}

impl KeyValue {
    pub(super) fn of(key: &str, value: &str) -> Self {
        let value = AnyValue { text: Some(value.to_owned()), int: None };
        KeyValue { key: key.to_owned(), value: Some(value) }
    }

    fn of_attribute((key, value): (&str, Attribute)) -> Self {
        match value {
            Attribute::Node(node) => KeyValue::of(key, &format!("{:x}", node.0)),
            Attribute::Number(number) => {
                let value = AnyValue { text: None, int: Some(number as i64) };
                KeyValue { key: key.to_owned(), value: Some(value) }
            }
        }
    }
}

impl Span {
    /// `now` is one moment by both clocks. The system's clock only places the span; its length is from the monotonic one.
    pub(super) fn of(span: spans::Span, now: (Instant, SystemTime)) -> Self {
        let spans::Span { context, parent, subject, times, attributes, error } = span;
        let mut attributes: Vec<_> = attributes.into_iter().map(KeyValue::of_attribute).collect();
        let (name, kind) = match subject {
            Subject::Request(Operation { system, service, method }) => {
                let rpc =
                    [("rpc.system", system), ("rpc.service", service), ("rpc.method", method)];
                attributes.extend(rpc.map(|(key, value)| KeyValue::of(key, value)));
                (format!("{service}/{method}"), SERVER)
            }
            Subject::Call(name) => (name.to_owned(), CLIENT),
            Subject::Answer(name) => (name.to_owned(), SERVER),
            Subject::Step(name) => (name.to_owned(), INTERNAL),
        };
        let since_epoch = now.1.duration_since(UNIX_EPOCH).unwrap_or_default();
        let start = since_epoch.saturating_sub(now.0 - times.start);
        Span {
            trace_id: context.trace.to_vec(),
            span_id: context.span.get().to_be_bytes().to_vec(),
            parent_span_id: parent.map_or_else(Vec::new, |id| id.get().to_be_bytes().to_vec()),
            name,
            kind,
            start_time_unix_nano: start.as_nanos() as u64,
            end_time_unix_nano: (start + (times.end - times.start)).as_nanos() as u64,
            attributes,
            status: error.map(|error| Status { message: error.to_owned(), code: ERROR }),
        }
    }
}
