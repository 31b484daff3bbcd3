//! Converts between Runi and Arrow types.
//!
//! All batches in the engine have the layout of [`to_arrow`]. Text is `Utf8View`: filters and joins
//! copy 16-byte views instead of the text, and DataFusion's planner and Parquet reader prefer it.
//! File readers accept every layout that [`from_arrow`] supports, and cast it once.

use crate::json;
use arrow::datatypes::{
    DataType as ArrowType, Field, IntervalUnit, Schema as ArrowSchema, SchemaRef,
    TimeUnit as ArrowUnit,
};
use runi_model::schema::{Column, Schema};
use runi_model::types::{DataType, TimeUnit, canonical_zone};
use std::sync::Arc;

pub use runi_model::types::widens;

/// The metadata key for the values of an enum, one per line. Only columns in type checks have it.
pub const ENUM_VALUES: &str = "runi.enum";

/// The canonical Arrow layout of a type. An enum is text; `null` and unknown types are Arrow's null
/// type.
#[must_use]
pub fn to_arrow(ty: &DataType) -> ArrowType {
    match ty {
        DataType::Boolean => ArrowType::Boolean,
        DataType::Int8 => ArrowType::Int8,
        DataType::Int16 => ArrowType::Int16,
        DataType::Int32 => ArrowType::Int32,
        DataType::Int64 => ArrowType::Int64,
        DataType::UInt8 => ArrowType::UInt8,
        DataType::UInt16 => ArrowType::UInt16,
        DataType::UInt32 => ArrowType::UInt32,
        DataType::UInt64 => ArrowType::UInt64,
        DataType::Float32 => ArrowType::Float32,
        DataType::Float64 => ArrowType::Float64,
        DataType::Decimal { precision, scale } => ArrowType::Decimal128(*precision, *scale),
        DataType::String | DataType::Enum(_) => ArrowType::Utf8View,
        DataType::Binary => ArrowType::BinaryView,
        DataType::Date => ArrowType::Date32,
        DataType::Time => ArrowType::Time64(ArrowUnit::Microsecond),
        DataType::Timestamp { unit, zone } => {
            ArrowType::Timestamp(to_arrow_unit(*unit), zone.as_deref().map(Arc::from))
        }
        DataType::Interval => ArrowType::Interval(IntervalUnit::MonthDayNano),
        DataType::List(item) => {
            ArrowType::List(Arc::new(Field::new_list_field(to_arrow(item), true)))
        }
        DataType::Struct(fields) => ArrowType::Struct(
            fields
                .iter()
                .map(|(name, ty)| Field::new(name, to_arrow(ty), true))
                .collect(),
        ),
        DataType::Map(key, value) => {
            let entries = vec![
                Field::new("key", to_arrow(key), false),
                Field::new("value", to_arrow(value), true),
            ];
            ArrowType::Map(
                Arc::new(Field::new(
                    "entries",
                    ArrowType::Struct(entries.into()),
                    false,
                )),
                false,
            )
        }
        DataType::Json => json::layout(),
        DataType::Null | DataType::Unknown => ArrowType::Null,
    }
}

#[must_use]
pub fn to_arrow_field(column: &Column) -> Field {
    // A column of type null is always nullable.
    let ty = to_arrow(&column.ty);
    let nullable = column.nullable || ty == ArrowType::Null;
    Field::new(&column.name, ty, nullable)
}

/// Like [`to_arrow_schema`], but for type checks: the metadata of enum columns contains their
/// values.
#[must_use]
pub fn to_typed_schema(schema: &Schema) -> SchemaRef {
    let fields = schema.columns.iter().map(|column| {
        let field = to_arrow_field(column);
        match &column.ty {
            DataType::Enum(values) => {
                field.with_metadata([(ENUM_VALUES.to_owned(), values.join("\n"))].into())
            }
            _ => field,
        }
    });
    Arc::new(ArrowSchema::new(fields.collect::<Vec<_>>()))
}

#[must_use]
pub fn to_arrow_schema(schema: &Schema) -> SchemaRef {
    Arc::new(ArrowSchema::new(
        schema
            .columns
            .iter()
            .map(to_arrow_field)
            .collect::<Vec<_>>(),
    ))
}

/// The Runi type for an Arrow type. Accepts all layouts of text, binary values and lists, and
/// dictionaries. `None` for types that Runi does not support, such as unions and 256-bit decimals.
#[must_use]
pub fn from_arrow(ty: &ArrowType) -> Option<DataType> {
    Some(match ty {
        ArrowType::Null => DataType::Null,
        ArrowType::Boolean => DataType::Boolean,
        ArrowType::Int8 => DataType::Int8,
        ArrowType::Int16 => DataType::Int16,
        ArrowType::Int32 => DataType::Int32,
        ArrowType::Int64 => DataType::Int64,
        ArrowType::UInt8 => DataType::UInt8,
        ArrowType::UInt16 => DataType::UInt16,
        ArrowType::UInt32 => DataType::UInt32,
        ArrowType::UInt64 => DataType::UInt64,
        ArrowType::Float16 | ArrowType::Float32 => DataType::Float32,
        ArrowType::Float64 => DataType::Float64,
        ArrowType::Decimal32(precision, scale)
        | ArrowType::Decimal64(precision, scale)
        | ArrowType::Decimal128(precision, scale) => DataType::Decimal {
            precision: *precision,
            scale: *scale,
        },
        ArrowType::Decimal256(precision, scale) if *precision <= 38 => DataType::Decimal {
            precision: *precision,
            scale: *scale,
        },
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View => DataType::String,
        ArrowType::Binary
        | ArrowType::LargeBinary
        | ArrowType::BinaryView
        | ArrowType::FixedSizeBinary(_) => DataType::Binary,
        ArrowType::Date32 | ArrowType::Date64 => DataType::Date,
        ArrowType::Time32(_) | ArrowType::Time64(_) => DataType::Time,
        ArrowType::Timestamp(unit, zone) => DataType::Timestamp {
            unit: from_arrow_unit(*unit),
            zone: zone.as_deref().map(|zone| canonical_zone(zone).to_owned()),
        },
        ArrowType::Interval(_) | ArrowType::Duration(_) => DataType::Interval,
        ArrowType::List(item)
        | ArrowType::LargeList(item)
        | ArrowType::ListView(item)
        | ArrowType::LargeListView(item)
        | ArrowType::FixedSizeList(item, _) => {
            DataType::List(Box::new(from_arrow(item.data_type())?))
        }
        ty if json::is_json(ty) => DataType::Json,
        ArrowType::Struct(fields) => DataType::Struct(
            fields
                .iter()
                .map(|field| Some((field.name().clone(), from_arrow(field.data_type())?)))
                .collect::<Option<_>>()?,
        ),
        ArrowType::Map(entries, _) => match entries.data_type() {
            ArrowType::Struct(fields) => match fields.as_ref() {
                [key, value] => DataType::Map(
                    Box::new(from_arrow(key.data_type())?),
                    Box::new(from_arrow(value.data_type())?),
                ),
                _ => return None,
            },
            _ => return None,
        },
        ArrowType::Dictionary(_, value) => from_arrow(value)?,
        ArrowType::RunEndEncoded(_, value) => from_arrow(value.data_type())?,
        ArrowType::Decimal256(..) | ArrowType::Union(..) => return None,
    })
}

/// The name of a type in messages.
pub fn type_name(ty: &ArrowType) -> String {
    from_arrow(ty).map_or_else(|| ty.to_string(), |ty| ty.to_string())
}

/// The Arrow layout that the engine uses for this type. Some functions return a different one, and
/// need a cast.
pub fn canonical_layout(ty: &ArrowType) -> ArrowType {
    from_arrow(ty).map_or_else(|| ty.clone(), |ty| to_arrow(&ty))
}

fn to_arrow_unit(unit: TimeUnit) -> ArrowUnit {
    match unit {
        TimeUnit::Second => ArrowUnit::Second,
        TimeUnit::Millisecond => ArrowUnit::Millisecond,
        TimeUnit::Microsecond => ArrowUnit::Microsecond,
        TimeUnit::Nanosecond => ArrowUnit::Nanosecond,
    }
}

fn from_arrow_unit(unit: ArrowUnit) -> TimeUnit {
    match unit {
        ArrowUnit::Second => TimeUnit::Second,
        ArrowUnit::Millisecond => TimeUnit::Millisecond,
        ArrowUnit::Microsecond => TimeUnit::Microsecond,
        ArrowUnit::Nanosecond => TimeUnit::Nanosecond,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every_type() -> Vec<DataType> {
        let timestamp = |unit, zone: Option<&str>| DataType::Timestamp {
            unit,
            zone: zone.map(str::to_owned),
        };
        vec![
            DataType::Boolean,
            DataType::Int8,
            DataType::UInt64,
            DataType::Float32,
            DataType::Decimal {
                precision: 18,
                scale: 6,
            },
            DataType::String,
            DataType::Binary,
            DataType::Date,
            DataType::Time,
            timestamp(TimeUnit::Microsecond, Some("UTC")),
            timestamp(TimeUnit::Second, None),
            timestamp(TimeUnit::Nanosecond, Some("Europe/Paris")),
            DataType::Interval,
            DataType::List(Box::new(DataType::Struct(vec![
                ("id".into(), DataType::String),
                ("n".into(), DataType::Int64),
            ]))),
            DataType::Map(Box::new(DataType::String), Box::new(DataType::Int32)),
            DataType::Json,
            DataType::Null,
        ]
    }

    #[test]
    fn types_can_be_converted_to_arrow_and_back() {
        for ty in every_type() {
            assert_eq!(from_arrow(&to_arrow(&ty)), Some(ty));
        }
    }

    #[test]
    fn other_arrow_layouts_are_supported() {
        let dictionary =
            ArrowType::Dictionary(Box::new(ArrowType::Int32), Box::new(ArrowType::Utf8));
        for ty in [
            ArrowType::Utf8,
            ArrowType::LargeUtf8,
            ArrowType::Utf8View,
            dictionary,
        ] {
            assert_eq!(from_arrow(&ty), Some(DataType::String));
        }
        let utc = from_arrow(&ArrowType::Timestamp(
            ArrowUnit::Microsecond,
            Some("+00:00".into()),
        ));
        assert_eq!(
            utc,
            Some(DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".into())
            })
        );
        assert_eq!(from_arrow(&ArrowType::Decimal256(60, 2)), None);
    }

    #[test]
    fn widening_loses_nothing() {
        let decimal = |precision, scale| DataType::Decimal { precision, scale };
        let enumeration = |values: &[&str]| {
            DataType::Enum(values.iter().map(|value| (*value).to_owned()).collect())
        };

        let yes = [
            (DataType::Int32, DataType::Int64),
            (DataType::UInt32, DataType::Int64),
            (DataType::Int32, DataType::Float64),
            (DataType::Int64, decimal(19, 0)),
            (DataType::Int64, decimal(38, 6)),
            (decimal(10, 2), decimal(12, 4)),
            (decimal(2, 1), DataType::Float64),
            (enumeration(&["a"]), DataType::String),
            (enumeration(&["a"]), enumeration(&["a", "b"])),
            (DataType::Null, DataType::Date),
        ];
        for (from, to) in yes {
            assert!(widens(&from, &to), "{from} fits {to}");
        }

        let no = [
            (DataType::Int64, DataType::Int32),
            (DataType::Int64, DataType::UInt64),
            (DataType::UInt64, DataType::Int64),
            (DataType::Int64, DataType::Float64),
            (DataType::Int64, decimal(18, 0)),
            (decimal(12, 4), decimal(12, 2)),
            (DataType::Float64, decimal(38, 10)),
            (DataType::String, enumeration(&["a"])),
            (enumeration(&["a", "b"]), enumeration(&["a"])),
            (
                DataType::Date,
                DataType::Timestamp {
                    unit: TimeUnit::Microsecond,
                    zone: None,
                },
            ),
        ];
        for (from, to) in no {
            assert!(!widens(&from, &to), "{from} does not fit {to}");
        }
    }
}
