//! Spans and log records as requests of the OpenTelemetry protocol. Two requests in a row are one request with the items of both.

mod messages;

use crate::Attributes;
use crate::log::Record;
use crate::run::Run;
use crate::trace::Span;
use messages::{
    AnyValue, Event, KIND_INTERNAL, KeyValue, LogRecord, Request, Resource, ResourceItems,
    STATUS_ERROR, Scalar, Scope,
};
use messages::{Response, ScopeItems, Status};
use prost::Message;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const CONTENT_TYPE: &str = "application/x-protobuf";

/// How many items the receiver has rejected, although the status of its answer says success. `None` if it has taken all.
pub(crate) fn rejected(answer: &[u8]) -> Option<i64> {
    Some(Response::decode(answer).ok()?.partial_success?.rejected).filter(|items| *items > 0)
}

pub(crate) fn traces(resource: &BTreeMap<String, String>, run: &Run, spans: Vec<Span>) -> Vec<u8> {
    let span = |span: Span| messages::Span {
        trace_id: run.trace_id().to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span
            .parent
            .map(|parent| parent.to_be_bytes().into())
            .unwrap_or_default(),
        name: span.name,
        kind: KIND_INTERNAL,
        start_time_unix_nano: nanoseconds(span.start),
        end_time_unix_nano: nanoseconds(span.end),
        attributes: attributes(&span.attributes),
        events: span
            .events
            .into_iter()
            .map(|(time, name)| Event {
                time_unix_nano: nanoseconds(time),
                name,
            })
            .collect(),
        status: span.error.map(|message| Status {
            message,
            code: STATUS_ERROR,
        }),
    };
    request(resource, spans.into_iter().map(span))
}

pub(crate) fn logs(resource: &BTreeMap<String, String>, records: &[Record]) -> Vec<u8> {
    let record = |record: &Record| LogRecord {
        time_unix_nano: nanoseconds(record.time),
        observed_time_unix_nano: nanoseconds(record.time),
        severity_number: record.level as i32,
        severity_text: record.level.as_str().to_owned(),
        body: Some(text(&record.message)),
        attributes: attributes(&record.attributes),
        trace_id: record
            .span
            .map(|(trace, _)| trace.to_be_bytes().into())
            .unwrap_or_default(),
        span_id: record
            .span
            .map(|(_, span)| span.to_be_bytes().into())
            .unwrap_or_default(),
    };
    request(resource, records.iter().map(record))
}

fn request(
    resource: &BTreeMap<String, String>,
    items: impl Iterator<Item = impl Message>,
) -> Vec<u8> {
    let attributes = resource
        .iter()
        .map(|(key, value)| KeyValue {
            key: key.clone(),
            value: Some(text(value)),
        })
        .collect();
    let scope = Some(Scope {
        name: "runi".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    });
    let scopes = vec![ScopeItems {
        scope,
        items: items.map(|item| item.encode_to_vec()).collect(),
    }];
    Request {
        resources: vec![ResourceItems {
            resource: Some(Resource { attributes }),
            scopes,
        }],
    }
    .encode_to_vec()
}

fn attributes(attributes: &Attributes) -> Vec<KeyValue> {
    let value = |value: &Value| match value {
        Value::String(value) => text(value),
        number => AnyValue {
            value: Some(Scalar::Number(number.as_i64().unwrap_or(i64::MAX))),
        },
    };
    attributes
        .iter()
        .map(|(key, own)| KeyValue {
            key: (*key).to_owned(),
            value: Some(value(own)),
        })
        .collect()
}

fn text(text: &str) -> AnyValue {
    AnyValue {
        value: Some(Scalar::Text(text.to_owned())),
    }
}

fn nanoseconds(time: SystemTime) -> u64 {
    u64::try_from(
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos(),
    )
    .unwrap_or(u64::MAX)
}
