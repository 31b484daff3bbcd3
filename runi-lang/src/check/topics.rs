//! Checks the keys and columns of Kafka topics.

use super::column::{TracedColumn, find, names};
use super::ctx::CheckContext;
use super::location::ResolvedEndpoint;
use runi_model::contract::Mask;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::{connector_argument, unknown_column};
use runi_model::ir::{MessageFormat, SinkColumn, StorageFormat, TopicOptions};
use runi_model::types::DataType;

fn topic(endpoint: &ResolvedEndpoint) -> Option<&TopicOptions> {
    if let StorageFormat::Kafka(topic) = &endpoint.location.as_ref()?.format {
        Some(topic)
    } else {
        None
    }
}

/// Reports fields that cannot hold their part of a message, and a `key=` that the contract lacks,
/// or whose sensitive values would also be in a field without a label.
pub(crate) fn check_source(
    ctx: &CheckContext<'_>,
    endpoint: &ResolvedEndpoint,
    cols: &[TracedColumn],
    span: &DiagnosticSpan,
) {
    let Some(topic) = topic(endpoint).filter(|_| !cols.is_empty()) else {
        return;
    };

    for col in cols {
        let (name, ty) = (&col.column.name, &col.column.ty);
        if let Some(wanted) = wanted_type(name, ty) {
            let message =
                format!("`{name}` gets a part of each message, which does not fit `{ty}`");
            ctx.emit(connector_argument(
                span.clone(),
                message,
                format!("change its type to `{wanted}`"),
            ));
        }
    }

    let Some(key) = &topic.key else { return };
    match (find(cols, key), find(cols, TopicOptions::KEY)) {
        (None, _) => ctx.emit(unknown_column(span.clone(), key, "", &names(cols))),
        (Some(field), Some(copy)) if field.value.is_empty() != copy.value.is_empty() => {
            let message = format!(
                "`{key}` and `{}` have the same values, but only one of them is sensitive",
                TopicOptions::KEY
            );
            ctx.emit(connector_argument(
                span.clone(),
                message,
                format!("remove `{}` from the contract", TopicOptions::KEY),
            ));
        }
        _ => {}
    }
}

/// The type for a field that gets a part of a message, if `ty` does not fit it.
fn wanted_type(field: &str, ty: &DataType) -> Option<&'static str> {
    match field {
        _ if *ty == DataType::String => None,
        "_partition" | "_offset" if !ty.is_integer() => Some("int64"),
        "_timestamp" if !matches!(ty, DataType::Timestamp { zone: Some(_), .. }) => {
            Some("timestamp(UTC)")
        }
        "_deleted" if *ty != DataType::Boolean => Some("boolean"),
        "_headers" if !matches!(ty, DataType::Map(..) | DataType::Struct(_)) => {
            Some("map<string, string>")
        }
        _ => None,
    }
}

/// Reports what a topic cannot store. `cols` reach the sink, and `written` are the columns that it
/// writes.
pub(crate) fn check_sink(
    ctx: &CheckContext<'_>,
    endpoint: &ResolvedEndpoint,
    cols: &[TracedColumn],
    written: &[SinkColumn],
    span: &DiagnosticSpan,
) {
    let Some(topic) = topic(endpoint) else { return };
    let report =
        |message: String, help: &str| ctx.emit(connector_argument(span.clone(), message, help));

    if ctx.has_interval.get() {
        let message =
            "an interval that runs again replaces its rows, but a topic cannot take messages back";
        report(
            message.to_owned(),
            "write to a table, or remove `@interval`",
        );
    }

    for column in written {
        let ty = if column.mask.as_ref().is_some_and(Mask::returns_text) {
            &DataType::String
        } else {
            &column.ty
        };
        if let Some(problem) = unsupported(topic.format, &column.name, ty) {
            let message = format!(
                "`format={}` cannot hold `{}`: {problem}",
                topic.format.name(),
                column.name
            );
            report(
                message,
                "change the column in a step, or write `format=json`",
            );
        }
    }

    let Some(key) = &topic.key else { return };
    let Some(column) = written.iter().find(|column| column.name == *key) else {
        let known: Vec<String> = written.iter().map(|column| column.name.clone()).collect();
        return ctx.emit(unknown_column(span.clone(), key, "", &known));
    };

    match &column.mask {
        Some(mask) if !mask.is_keyed() => {
            let message = format!(
                "`@mask({})` hides which rows have the same `{key}`, so it cannot be the key",
                mask.name()
            );
            report(message, "use `@mask(hash)`, or another key");
        }
        // Readers get keys and partitions without the labels of the contract.
        None if find(cols, key).is_some_and(|col| !col.value.is_empty()) => {
            report(
                format!("`{key}` is sensitive, and the message key would reveal it"),
                "use `@mask(hash)`, or another key",
            );
        }
        None if !(column.ty.is_integer()
            || matches!(
                column.ty,
                DataType::String | DataType::Enum(_) | DataType::Binary
            )) =>
        {
            let message = format!(
                "`{key}` is `{}`, but a key must be a string, an integer or binary",
                column.ty
            );
            report(message, "add the key as a column of type `string`");
        }
        _ => {}
    }
}

/// Why a format cannot hold a column, or a field of a struct.
fn unsupported(format: MessageFormat, name: &str, ty: &DataType) -> Option<String> {
    let is_name = !name.starts_with(|c: char| c.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_collection = |ty: &DataType| matches!(ty, DataType::List(_) | DataType::Map(..));

    match ty {
        _ if format == MessageFormat::Json => None,
        _ if !is_name => Some(format!(
            "the name `{name}` must have only ASCII letters, digits and `_`"
        )),
        DataType::Interval => Some("it has no type for an `interval`".to_owned()),
        DataType::Json => {
            Some("it has no type for `json`, so cast the column to `string`".to_owned())
        }
        DataType::Decimal { scale, .. } if *scale < 0 => {
            Some("a decimal must not have a negative scale".to_owned())
        }
        DataType::Map(key, _) if !matches!(**key, DataType::String | DataType::Enum(_)) => {
            Some("map keys must be strings".to_owned())
        }
        DataType::List(item) | DataType::Map(_, item)
            if format == MessageFormat::Protobuf && is_collection(item) =>
        {
            Some("the items of a list or a map cannot be lists or maps".to_owned())
        }
        DataType::List(item) | DataType::Map(_, item) => unsupported(format, name, item),
        DataType::Struct(fields) => fields
            .iter()
            .find_map(|(name, ty)| unsupported(format, name, ty)),
        _ => None,
    }
}
