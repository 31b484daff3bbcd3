//! Encodes spans and log records as [OTLP](https://opentelemetry.io/docs/specs/otlp/) requests.
//!
//! Concatenated Protobuf messages merge, so the queue batches requests by appending their bytes.

use crate::Attributes;
use crate::log::RunLogRecord;
use crate::run::RunTelemetry;
use crate::trace::RunSpan;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1 as logs;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1 as trace;
use prost::Message as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const CONTENT_TYPE: &str = "application/x-protobuf";

/// The number of items that a partial success rejected. `None` if all were accepted.
pub(crate) fn rejected(response: &[u8]) -> Option<i64> {
    rejected_in(ExportTraceServiceResponse::decode(response).ok()?)
}

/// As [`rejected`]. The response for logs has the same wire format.
pub(crate) fn rejected_in(response: ExportTraceServiceResponse) -> Option<i64> {
    Some(response.partial_success?.rejected_spans).filter(|items| *items > 0)
}

pub(crate) fn traces(
    service: &BTreeMap<String, String>,
    run: &RunTelemetry,
    spans: Vec<RunSpan>,
) -> Vec<u8> {
    let scope_spans = vec![trace::ScopeSpans {
        scope: Some(scope()),
        spans: spans.into_iter().map(|item| span(run, item)).collect(),
        ..Default::default()
    }];
    let resource_spans = vec![trace::ResourceSpans {
        resource: Some(resource(service)),
        scope_spans,
        ..Default::default()
    }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

pub(crate) fn logs(service: &BTreeMap<String, String>, records: &[RunLogRecord]) -> Vec<u8> {
    let scope_logs = vec![logs::ScopeLogs {
        scope: Some(scope()),
        log_records: records.iter().map(log_record).collect(),
        ..Default::default()
    }];
    let resource_logs = vec![logs::ResourceLogs {
        resource: Some(resource(service)),
        scope_logs,
        ..Default::default()
    }];
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}

fn span(run: &RunTelemetry, span: RunSpan) -> trace::Span {
    let event = |(time, name)| trace::span::Event {
        time_unix_nano: nanoseconds(time),
        name,
        ..Default::default()
    };
    let status = span.error.map(|message| trace::Status {
        message,
        code: trace::status::StatusCode::Error.into(),
    });

    trace::Span {
        trace_id: run.trace_id().to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent.into_iter().flat_map(u64::to_be_bytes).collect(),
        name: span.name,
        kind: trace::span::SpanKind::Internal.into(),
        start_time_unix_nano: nanoseconds(span.start),
        end_time_unix_nano: nanoseconds(span.end),
        attributes: attributes(&span.attributes),
        events: span.events.into_iter().map(event).collect(),
        status,
        ..Default::default()
    }
}

fn log_record(record: &RunLogRecord) -> logs::LogRecord {
    let (trace_id, span_id) = record.span.unzip();
    logs::LogRecord {
        time_unix_nano: nanoseconds(record.time),
        observed_time_unix_nano: nanoseconds(record.time),
        severity_number: record.level as i32,
        severity_text: record.level.as_str().to_owned(),
        body: Some(string(&record.message)),
        attributes: attributes(&record.attributes),
        trace_id: trace_id.into_iter().flat_map(u128::to_be_bytes).collect(),
        span_id: span_id.into_iter().flat_map(u64::to_be_bytes).collect(),
        ..Default::default()
    }
}

fn resource(service: &BTreeMap<String, String>) -> Resource {
    Resource {
        attributes: service
            .iter()
            .map(|(key, value)| key_value(key, string(value)))
            .collect(),
        ..Default::default()
    }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope {
        name: "runi".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}

fn attributes(attributes: &Attributes) -> Vec<KeyValue> {
    attributes
        .iter()
        .map(|(key, value)| match value {
            Value::String(text) => key_value(key, string(text)),
            Value::Bool(flag) => key_value(key, boolean(*flag)),
            number => key_value(key, integer(number.as_i64().unwrap_or(i64::MAX))),
        })
        .collect()
}

fn key_value(key: &str, value: AnyValue) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(value),
        ..Default::default()
    }
}

fn string(text: &str) -> AnyValue {
    AnyValue {
        value: Some(any_value::Value::StringValue(text.to_owned())),
    }
}

fn boolean(flag: bool) -> AnyValue {
    AnyValue {
        value: Some(any_value::Value::BoolValue(flag)),
    }
}

fn integer(number: i64) -> AnyValue {
    AnyValue {
        value: Some(any_value::Value::IntValue(number)),
    }
}

fn nanoseconds(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}
