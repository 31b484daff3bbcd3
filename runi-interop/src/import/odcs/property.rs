//! Converts an ODCS property to a field.

use super::document::SharedProperties;
use super::{PREFIX, check, extension_parts, physical};
use crate::document::{DocumentNode, DocumentReader, DocumentValue, TrackedObject};
use crate::import;
use crate::{parts, pattern, text};
use runi_model::contract::{Classification, Contract, ContractRule, FORMATS, Field, ValueRange};
use runi_model::sql::quote_name;
use runi_model::types::DataType;

/// Adds a property to the contract: its field, and its keys, rules and references. `columns`
/// collects the columns of the primary key, with their positions in the key.
pub(super) fn property(
    reader: &mut DocumentReader,
    mut property: TrackedObject<'_>,
    contract: &mut Contract,
    columns: &mut Vec<(i64, String)>,
    shared: &SharedProperties,
) {
    let Some(written) = property.text(reader, "name") else {
        reader.invalid(&property.at, property.node, "`name` is missing");
        return;
    };

    let name = text::field_name(&written);
    if name.is_empty() || contract.field(&name).is_some() {
        let why = if name.is_empty() {
            "`name` is empty".to_owned()
        } else {
            format!("duplicate property name `{name}`")
        };
        reader.invalid(&property.at, property.node, &why);
        return;
    }

    let mut nested = Vec::new();
    let ty = physical::data_type(reader, &mut property, &mut nested);
    let mut field = Field::new(&name, ty);
    field.rules.nested = nested;

    let business = property
        .text(reader, "businessName")
        .filter(|business| *business != written);
    let description = property.text(reader, "description");
    field.description = text::one_line(
        &business
            .into_iter()
            .chain(description)
            .collect::<Vec<_>>()
            .join(": "),
    );

    if property.flag(reader, "required") == Some(true) {
        field.rules.required = Some(None);
    }
    if property.flag(reader, "unique") == Some(true) {
        field.rules.unique = Some(import::key(vec![name.clone()], false));
    }
    if property.flag(reader, "deprecated") == Some(true) {
        field.deprecated = Some(None);
    }

    key(reader, &mut property, &name, columns);
    classification(reader, &mut property, &mut field);
    let mut rules = Vec::new();
    options(reader, &mut property, &mut field, &mut rules);
    values(reader, &mut property, &mut field, &mut rules);
    for mut quality in property.objects(reader, "quality") {
        check::field_quality(reader, &mut quality, &mut field);
    }

    let own = extension_parts(reader, &mut property);
    if let Err(parts::InvalidPart { part, reason }) = parts::set_field(&mut field, &own) {
        reader.invalid(
            &property.path(&format!("{PREFIX}{part}")),
            property.node,
            &reason,
        );
    }

    contract.fields.push(field);
    contract.rules.extend(rules);
    for mut relationship in property.objects(reader, "relationships") {
        check::relationship(
            reader,
            &mut relationship,
            Some(name.clone()),
            contract,
            shared,
        );
    }

    if let Some(node) = property
        .node("physicalName")
        .filter(|node| node.text() != Some(&written))
    {
        reader.add_loss(
            &property.path("physicalName"),
            node,
            "the physical name is dropped: a field has only one name",
        );
    }
    property.finish(reader);
}

fn key(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    name: &str,
    columns: &mut Vec<(i64, String)>,
) {
    let primary = property.flag(reader, "primaryKey") == Some(true);
    // In ODCS, -1 means that there is no position.
    let position = property
        .node("primaryKeyPosition")
        .and_then(DocumentNode::scalar)
        .and_then(|text| text.parse().ok())
        .filter(|n: &i64| *n >= 0);
    if primary {
        columns.push((position.unwrap_or(i64::MAX), name.to_owned()));
    }
}

fn classification(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    field: &mut Field,
) {
    let Some(node) = property.node("classification") else {
        return;
    };
    let Some(written) = property.text(reader, "classification") else {
        return;
    };
    field.sensitivity.classification = Classification::ALL
        .into_iter()
        .find(|level| level.as_str().eq_ignore_ascii_case(&written));
    if field.sensitivity.classification.is_none() {
        let known = Classification::ALL.map(Classification::as_str).join(", ");
        let message =
            format!("the classification `{written}` is dropped: it must be one of {known}");
        reader.add_loss(&property.path("classification"), node, message);
    }
}

/// `logicalTypeOptions`: bounds, lengths, patterns, formats.
pub(super) fn options(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    field: &mut Field,
    rules: &mut Vec<ContractRule>,
) {
    let physical = property
        .node("physicalType")
        .and_then(DocumentNode::scalar)
        .unwrap_or_default();
    let implied = physical::length(&physical).filter(|_| field.ty == DataType::String);
    let Some(mut options) = property.object(reader, "logicalTypeOptions") else {
        field.rules.length = implied.map(|max| ValueRange {
            max: Some(max.to_string()),
            ..ValueRange::default()
        });
        return;
    };

    if field.ty.is_textual() {
        let min = options.count(reader, "minLength").map(|n| n.to_string());
        let max = options
            .count(reader, "maxLength")
            .or(implied)
            .map(|n| n.to_string());
        if min.is_some() || max.is_some() {
            field.rules.length = Some(ValueRange {
                min,
                max,
                ..ValueRange::default()
            });
        }
        if let Some(written) = options.text(reader, "pattern") {
            match pattern::from_ecma(&written) {
                Some(ours) => field.rules.matches = Some((ours, None)),
                None => {
                    let message =
                        format!("the pattern `{written}` is not supported and not checked");
                    reader.add_loss(&options.path("pattern"), options.node, message);
                }
            }
        }
    }

    if field.ty.is_ordered() {
        bounds(reader, &mut options, field, rules);
    }
    if let Some(format) = options.text(reader, "format") {
        self::format(reader, &options, &format, field);
    }
    if matches!(field.ty, DataType::Timestamp { .. } | DataType::Time) {
        options.node("timezone");
        options.node("defaultTimezone");
    }
    if matches!(field.ty, DataType::List(_)) {
        for (key, sign) in [("minItems", ">="), ("maxItems", "<=")] {
            if let Some(count) = options
                .count(reader, key)
                .filter(|count| *count > 0 || key == "maxItems")
            {
                rules.push(rule(&format!(
                    "cardinality({}) {sign} {count}",
                    quote_name(&field.name)
                )));
            }
        }
    }

    options.finish(reader);
}

fn format(
    reader: &mut DocumentReader,
    options: &TrackedObject<'_>,
    format: &str,
    field: &mut Field,
) {
    const ISO: [&str; 6] = [
        "yyyy-MM-dd",
        "HH:mm:ss",
        "yyyy-MM-dd'T'HH:mm:ss",
        "yyyy-MM-dd HH:mm:ss",
        "yyyy-MM-dd'T'HH:mm:ssXXX",
        "ISO8601",
    ];

    if field.ty.is_textual() && FORMATS.contains(&format) {
        field.rules.format = Some((format.to_owned(), None));
        return;
    }

    let said_by_type = field.ty.is_numeric()
        || field.ty == DataType::Binary
        || !field.ty.is_textual() && ISO.contains(&format);
    if !said_by_type {
        reader.add_loss(
            &options.path("format"),
            options.node,
            format!("contracts do not support the format `{format}`; it is not checked"),
        );
    }
}

/// Bounds that are all inclusive or all exclusive become a `@range`. If they are mixed, the
/// exclusive ones become rules.
fn bounds(
    reader: &mut DocumentReader,
    options: &mut TrackedObject<'_>,
    field: &mut Field,
    rules: &mut Vec<ContractRule>,
) {
    let dates = !field.ty.is_numeric();
    let min = options.bound(reader, "minimum", dates);
    let max = options.bound(reader, "maximum", dates);

    // In ODCS 3.0, the exclusive bounds were flags for the other two.
    let flag = |options: &mut TrackedObject<'_>, key| {
        options
            .node(key)
            .is_some_and(|node| node.kind == DocumentValue::Bool(true))
    };
    let bound = |reader: &mut DocumentReader, options: &mut TrackedObject<'_>, key| match options
        .node(key)
    {
        Some(DocumentNode {
            kind: DocumentValue::Bool(_),
            ..
        }) => None,
        _ => options.bound(reader, key, dates),
    };
    let above = bound(reader, options, "exclusiveMinimum");
    let below = bound(reader, options, "exclusiveMaximum");
    let (min, above) = if flag(options, "exclusiveMinimum") {
        (None, min)
    } else {
        (min, above)
    };
    let (max, below) = if flag(options, "exclusiveMaximum") {
        (None, max)
    } else {
        (max, below)
    };

    let closed = min.is_some() || max.is_some();
    if closed {
        field.rules.range = Some(ValueRange {
            min,
            max,
            ..ValueRange::default()
        });
        for (sign, bound) in [(">", above), ("<", below)] {
            if let Some(bound) = bound {
                rules.push(rule(&format!(
                    "{} {sign} {}",
                    quote_name(&field.name),
                    literal(&bound, &field.ty)
                )));
            }
        }
    } else if above.is_some() || below.is_some() {
        field.rules.range = Some(ValueRange {
            min: above,
            max: below,
            exclusive: true,
            on_fail: None,
        });
    }

    if let Some(step) = options.bound(reader, "multipleOf", false) {
        rules.push(rule(&format!("{} % {step} = 0", quote_name(&field.name))));
    }
}

/// Reads `enum` (ODCS 3.2): text becomes an enum type, all other types get a rule.
fn values(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    field: &mut Field,
    rules: &mut Vec<ContractRule>,
) {
    let mut values: Vec<String> = Vec::new();
    for mut entry in property.objects(reader, "enum") {
        match entry.node("value").and_then(DocumentNode::scalar) {
            Some(value) if !value.contains(['\n', '\r']) => {
                if !values.contains(&value) {
                    values.push(value);
                }
            }
            _ => reader.add_loss(
                &entry.at,
                entry.node,
                "the enum value is dropped: it must be a number or one line of text",
            ),
        }
        entry.finish(reader);
    }

    if values.is_empty() || matches!(field.ty, DataType::Enum(_)) {
        return;
    }
    if field.ty == DataType::String {
        field.ty = DataType::Enum(values);
    } else {
        let list = values
            .iter()
            .map(|value| literal(value, &field.ty))
            .collect::<Vec<_>>()
            .join(", ");
        rules.push(rule(&format!("{} in ({list})", quote_name(&field.name))));
    }
}

fn rule(sql: &str) -> ContractRule {
    ContractRule {
        title: sql.to_owned(),
        sql: sql.to_owned(),
        on_fail: None,
    }
}

/// A value as an SQL literal.
fn literal(value: &str, ty: &DataType) -> String {
    let quoted = runi_model::sql::literal(value);
    match ty {
        ty if ty.is_numeric() || *ty == DataType::Boolean => value.to_owned(),
        DataType::Date => format!("cast({quoted} as date)"),
        DataType::Time => format!("cast({quoted} as time)"),
        DataType::Timestamp { .. } => format!("cast({quoted} as timestamp)"),
        _ => quoted,
    }
}
