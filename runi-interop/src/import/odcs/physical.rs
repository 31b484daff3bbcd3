//! Converts types: `logicalType` with its options, and `physicalType`, which differs from server to
//! server.

use super::property::options as read_options;
use crate::document::{DocumentNode, DocumentReader, TrackedObject};
use crate::import::nested::{below, take_nested_tags};
use crate::text;
use runi_model::contract::{Field, NestedField, PathSegment};
use runi_model::text::quoted;
use runi_model::types::{DataType, TimeUnit};

/// The type of a property or an item. An unknown type becomes `string`, which is reported as a
/// loss. `inner` gets the rules of the values inside it.
pub(super) fn data_type(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    inner: &mut Vec<NestedField>,
) -> DataType {
    let logical = property.text(reader, "logicalType");
    let physical = property.text(reader, "physicalType").unwrap_or_default();
    let own = runi_lang::lower::parse_type(&physical);
    if let (Some(own), Some(logical)) = (&own, &logical)
        && self::logical(own) == logical.as_str()
    {
        // `physicalType` already contains the nested types.
        inner.extend(rules_of_known_parts(reader, property, own));
        return own.clone();
    }

    let foreign = foreign(&physical);
    let has_parts = ["properties", "items"]
        .iter()
        .any(|key| property.node.get(key).is_some());
    if foreign == Some(DataType::Json)
        && !has_parts
        && matches!(logical.as_deref(), Some("object" | "string"))
    {
        return DataType::Json;
    }

    let options = property.node("logicalTypeOptions");
    let option = |name: &str| {
        options
            .and_then(|options| options.get(name))
            .and_then(DocumentNode::scalar)
    };
    let Some(logical) = logical else {
        return own.or(foreign).unwrap_or_else(|| {
            reader.add_loss(
                &property.at,
                property.node,
                "the property has no known type; it is read as `string`",
            );
            DataType::String
        });
    };

    let format = option("format");
    match logical.as_str() {
        "string" => match format.as_deref() {
            Some("binary" | "byte") => DataType::Binary,
            _ => DataType::String,
        },
        "boolean" => DataType::Boolean,
        "integer" => integer(format.as_deref(), foreign),
        "number" => match (format.as_deref(), foreign) {
            (Some("f32"), _) => DataType::Float32,
            (Some("f64"), _) => DataType::Float64,
            (_, Some(found)) if found.is_numeric() => found,
            _ => DataType::Float64,
        },
        // Before ODCS 3.1, there was no `timestamp`: a `date` could be any point in time.
        "date" => foreign
            .filter(|found| matches!(found, DataType::Timestamp { .. }))
            .unwrap_or(DataType::Date),
        "timestamp" => timestamp(
            foreign,
            option("timezone").as_deref(),
            option("defaultTimezone"),
        ),
        "time" => DataType::Time,
        "object" => structure(reader, property, inner),
        "array" => list(reader, property, inner),
        "map" => map(reader, property, inner),
        "vector" => {
            reader.add_loss(
                &property.at,
                property.node,
                "the vector is read as a list; its dimensions and metric are dropped",
            );
            let wide = option("elementType").is_some_and(|ty| ty == "float64");
            DataType::List(Box::new(if wide {
                DataType::Float64
            } else {
                DataType::Float32
            }))
        }
        other => {
            reader.invalid(
                &property.path("logicalType"),
                property.node,
                &format!("unknown type `{other}`"),
            );
            DataType::String
        }
    }
}

/// The `logicalType` for a type.
pub(crate) fn logical(ty: &DataType) -> &'static str {
    match ty {
        DataType::Boolean => "boolean",
        ty if ty.is_integer() => "integer",
        ty if ty.is_numeric() => "number",
        DataType::Date => "date",
        DataType::Time => "time",
        DataType::Timestamp { .. } => "timestamp",
        DataType::List(_) => "array",
        DataType::Struct(_) | DataType::Json => "object",
        DataType::Map(..) => "map",
        _ => "string",
    }
}

/// The `format` that ODCS uses for each size of numbers.
pub(crate) const NUMBER_FORMATS: [(&str, DataType); 10] = [
    ("i8", DataType::Int8),
    ("i16", DataType::Int16),
    ("i32", DataType::Int32),
    ("i64", DataType::Int64),
    ("u8", DataType::UInt8),
    ("u16", DataType::UInt16),
    ("u32", DataType::UInt32),
    ("u64", DataType::UInt64),
    ("f32", DataType::Float32),
    ("f64", DataType::Float64),
];

fn integer(format: Option<&str>, foreign: Option<DataType>) -> DataType {
    if let Some((_, ty)) = NUMBER_FORMATS
        .into_iter()
        .find(|(name, ty)| format == Some(*name) && ty.is_integer())
    {
        return ty;
    }
    match (format, foreign) {
        (Some("i128" | "u128"), _) => DataType::Decimal {
            precision: 38,
            scale: 0,
        },
        (_, Some(found))
            if found.is_integer() || matches!(found, DataType::Decimal { scale: 0, .. }) =>
        {
            found
        }
        _ => DataType::Int64,
    }
}

fn timestamp(foreign: Option<DataType>, zoned: Option<&str>, zone: Option<String>) -> DataType {
    const UNIT: TimeUnit = TimeUnit::Microsecond;
    let zone = match (zoned, foreign) {
        (Some("false"), _) => None,
        (None, Some(DataType::Timestamp { zone, .. })) => zone,
        _ => Some(
            zone.filter(|zone| zone != "Etc/UTC")
                .unwrap_or_else(|| "UTC".to_owned()),
        ),
    };
    let ty = DataType::Timestamp { unit: UNIT, zone };
    // An unknown time zone would make the contract invalid. UTC is the ODCS default.
    if runi_lang::lower::parse_type(&text::data_type(&ty)).is_some() {
        ty
    } else {
        DataType::Timestamp {
            unit: UNIT,
            zone: Some("UTC".to_owned()),
        }
    }
}

fn list(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    inner: &mut Vec<NestedField>,
) -> DataType {
    let Some(item) = property.object(reader, "items") else {
        reader.add_loss(
            &property.at,
            property.node,
            "the array has no item type; it is read as `list<string>`",
        );
        return DataType::List(Box::new(DataType::String));
    };

    let item = nested(reader, item, Some(&PathSegment::Elements), inner);
    DataType::List(Box::new(item))
}

fn structure(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    inner: &mut Vec<NestedField>,
) -> DataType {
    let mut parts: Vec<(String, DataType)> = Vec::new();
    for mut part in property.objects(reader, "properties") {
        let name = part
            .text(reader, "name")
            .map(|name| text::field_name(&name))
            .filter(|name| !name.is_empty());
        let Some(name) = name else {
            reader.invalid(&part.at, part.node, "`name` is missing");
            continue;
        };
        if parts.iter().any(|(known, _)| *known == name) {
            reader.invalid(
                &part.at,
                part.node,
                &format!("duplicate property name `{name}`"),
            );
            continue;
        }
        let segment = PathSegment::Member(name.clone());
        let ty = nested(reader, part, Some(&segment), inner);
        parts.push((name, ty));
    }

    if parts.is_empty() {
        reader.add_loss(
            &property.at,
            property.node,
            "the object has no properties; it is read as `map<string, string>`",
        );
        return DataType::Map(Box::new(DataType::String), Box::new(DataType::String));
    }
    DataType::Struct(parts)
}

fn map(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    inner: &mut Vec<NestedField>,
) -> DataType {
    let mut definition = property.object(reader, "map");
    let mut side = |key: &'static str, segment: Option<&PathSegment>| match definition
        .as_mut()
        .and_then(|map| map.object(reader, key))
    {
        Some(object) => Box::new(nested(reader, object, segment, inner)),
        None => {
            reader.add_loss(
                &property.at,
                property.node,
                format!("the map has no type for its {key}s; they are read as `string`"),
            );
            Box::new(DataType::String)
        }
    };
    DataType::Map(
        side("key", None),
        side("value", Some(&PathSegment::Elements)),
    )
}

/// The type of a nested property. Its rules are added to `outer`, below `segment`.
fn nested(
    reader: &mut DocumentReader,
    mut property: TrackedObject<'_>,
    segment: Option<&PathSegment>,
    outer: &mut Vec<NestedField>,
) -> DataType {
    let mut inner = Vec::new();
    let mut field = Field::new("", data_type(reader, &mut property, &mut inner));
    field.rules.nested = inner;

    outer.extend(part_rules(reader, &mut property, &mut field, segment));
    field.ty
}

/// The rules below a property whose whole type is already known.
fn rules_of_known_parts(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    ty: &DataType,
) -> Vec<NestedField> {
    let mut parts = Vec::new();
    for mut member in property.objects(reader, "properties") {
        let name = member.text(reader, "name");
        let segment = name.map(|name| PathSegment::Member(text::field_name(&name)));
        parts.push((member, segment));
    }
    let elements = |part| (part, Some(PathSegment::Elements));
    parts.extend(property.object(reader, "items").map(elements));
    if let Some(mut map) = property.object(reader, "map") {
        parts.extend(map.object(reader, "key").map(|key| (key, None)));
        parts.extend(map.object(reader, "value").map(elements));
    }

    let mut rules = Vec::new();
    for (mut part, segment) in parts {
        part.text(reader, "logicalType");
        part.text(reader, "physicalType");
        let selected = segment.as_ref().and_then(|segment| segment.select(ty));

        let mut field = Field::new("", selected.cloned().unwrap_or(DataType::Unknown));
        field.rules.nested = rules_of_known_parts(reader, &mut part, &field.ty);
        let segment = selected.and(segment.as_ref());
        rules.extend(part_rules(reader, &mut part, &mut field, segment));
    }
    rules
}

/// Reads the rules of a nested property, and reports what a nested field cannot have. Without a
/// `segment`, as for the keys of a map, no path leads to the values, so all rules are lost.
fn part_rules(
    reader: &mut DocumentReader,
    property: &mut TrackedObject<'_>,
    field: &mut Field,
    segment: Option<&PathSegment>,
) -> Vec<NestedField> {
    property.text(reader, "name");
    if property.flag(reader, "required") == Some(true) {
        field.rules.required = Some(None);
    }
    let mut row_rules = Vec::new();
    read_options(reader, property, field, &mut row_rules);
    let rules = take_nested_tags(field);

    let mut dropped: Vec<&str> = property.unread().into_iter().map(|(key, _)| key).collect();
    if !row_rules.is_empty() {
        dropped.push("logicalTypeOptions");
    }
    if !dropped.is_empty() {
        let message = format!("dropped from the nested field: {}", quoted(dropped.iter()));
        reader.add_loss(&property.at, property.node, message);
    }

    match segment {
        Some(segment) => below(segment, rules).collect(),
        None => {
            if !rules.is_empty() {
                let message =
                    "the rules are dropped: no path of a nested field leads to the values";
                reader.add_loss(&property.at, property.node, message);
            }
            Vec::new()
        }
    }
}

/// The type for the name of a database type, including its precision and scale.
fn foreign(physical: &str) -> Option<DataType> {
    let lower = physical.trim().to_ascii_lowercase();
    let (name, rest) = lower.split_once('(').unwrap_or((&lower, ""));
    let numbers: Vec<u8> = rest
        .split(')')
        .next()
        .unwrap_or_default()
        .split(',')
        .filter_map(|n| n.trim().parse().ok())
        .collect();

    let zoned = lower.contains("with time zone") || lower.contains("with local time zone");
    let at = |zoned: bool| DataType::Timestamp {
        unit: TimeUnit::Microsecond,
        zone: zoned.then(|| "UTC".to_owned()),
    };

    Some(match name.split_whitespace().next().unwrap_or_default() {
        "boolean" | "bool" | "bit" => DataType::Boolean,
        "tinyint" | "int8" | "byteint" => DataType::Int8,
        "smallint" | "int2" | "int16" | "short" | "smallserial" => DataType::Int16,
        "int" | "integer" | "int4" | "int32" | "mediumint" | "serial" => DataType::Int32,
        "bigint" | "int64" | "long" | "bigserial" => DataType::Int64,
        "real" | "float4" | "float32" => DataType::Float32,
        "double" | "float" | "float8" | "float64" => DataType::Float64,
        "decimal" | "numeric" | "number" | "bignumeric" | "dec" | "money" => {
            match numbers.as_slice() {
                [precision @ 1..=38, scale, ..] if scale <= precision => DataType::Decimal {
                    precision: *precision,
                    scale: i8::try_from(*scale).ok()?,
                },
                [precision @ 1..=38] => DataType::Decimal {
                    precision: *precision,
                    scale: 0,
                },
                _ => DataType::Decimal {
                    precision: 38,
                    scale: 9,
                },
            }
        }
        "varchar" | "char" | "text" | "string" | "nvarchar" | "nchar" | "character" | "clob"
        | "varchar2" | "uuid" => DataType::String,
        "json" | "jsonb" | "variant" => DataType::Json,
        "binary" | "varbinary" | "blob" | "bytea" | "bytes" | "raw" => DataType::Binary,
        "date" => DataType::Date,
        "time" => DataType::Time,
        "timestamptz" | "timestamp_tz" | "timestamp_ltz" | "datetimeoffset" => at(true),
        "timestamp_ntz" | "datetime" | "datetime2" | "smalldatetime" => at(false),
        "timestamp" => at(zoned),
        _ => return None,
    })
}

/// The length that a type such as `varchar(20)` allows.
pub(super) fn length(physical: &str) -> Option<u64> {
    const TEXTS: [&str; 7] = [
        "varchar",
        "char",
        "nvarchar",
        "nchar",
        "varchar2",
        "character",
        "character varying",
    ];
    let lower = physical.trim().to_ascii_lowercase();
    let (name, rest) = lower.split_once('(')?;
    let number = rest.strip_suffix(')')?.trim();
    TEXTS
        .contains(&name.trim())
        .then(|| number.parse().ok())
        .flatten()
}
