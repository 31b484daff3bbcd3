//! The data types of contracts.
//!
//! See the [Arrow columnar format](https://arrow.apache.org/docs/format/Columnar.html).

use serde::{Deserialize, Serialize};
use std::fmt;

/// The names of the types, without parameters.
#[rustfmt::skip]
pub const NAMES: &[&str] = &[
    "boolean", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "float32",
    "float64", "decimal", "string", "binary", "date", "time", "timestamp", "enum", "list", "struct",
    "map", "json",
];

/// The resolution of a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeUnit {
    #[serde(rename = "s")]
    Second,
    #[serde(rename = "ms")]
    Millisecond,
    /// The default.
    #[serde(rename = "us")]
    Microsecond,
    #[serde(rename = "ns")]
    Nanosecond,
}

/// A type without nullability, which is a property of fields and columns.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataType {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    UInt8,
    UInt16,
    UInt32,
    UInt64,
    Float32,
    Float64,
    /// An exact number with `precision` digits (1 to 38).
    Decimal {
        precision: u8,
        /// The number of decimal places.
        scale: i8,
    },
    String,
    Binary,
    Date,
    /// A time of day, in microseconds.
    Time,
    /// A point in time. Without a zone, it is local time.
    Timestamp {
        unit: TimeUnit,
        /// `UTC`, an offset or an IANA name.
        zone: Option<String>,
    },
    /// A duration (SQL `interval`), only inside expressions.
    Interval,
    /// One of the listed strings.
    Enum(Vec<String>),
    /// Elements of one type, which may be null.
    List(Box<DataType>),
    /// Named fields, which may be null.
    Struct(Vec<(String, DataType)>),
    /// A map with string-like keys.
    Map(Box<DataType>, Box<DataType>),
    /// The SQL type of a bare `null`.
    Null,
    /// An unknown type after an earlier error. It is compatible with everything, so that one
    /// mistake gives one diagnostic.
    Unknown,
    /// Any JSON value. Its kind may differ from row to row.
    Json,
}

impl DataType {
    #[must_use]
    pub fn is_numeric(&self) -> bool {
        self.is_integer() || matches!(self, Self::Float32 | Self::Float64 | Self::Decimal { .. })
    }

    /// Whether the type is or contains an `enum(…)`.
    #[must_use]
    pub fn has_enum(&self) -> bool {
        self.has(|ty| matches!(ty, Self::Enum(_)))
    }

    /// The type as SQL sees it, with `string` for each `enum(…)` in it.
    #[must_use]
    pub fn without_enums(&self) -> Self {
        match self {
            Self::Enum(_) => Self::String,
            Self::List(item) => Self::List(Box::new(item.without_enums())),
            Self::Map(key, value) => Self::Map(
                Box::new(key.without_enums()),
                Box::new(value.without_enums()),
            ),
            Self::Struct(fields) => Self::Struct(
                fields
                    .iter()
                    .map(|(name, ty)| (name.clone(), ty.without_enums()))
                    .collect(),
            ),
            other => other.clone(),
        }
    }

    /// Whether the type is or contains `json`.
    #[must_use]
    pub fn has_json(&self) -> bool {
        self.has(|ty| matches!(ty, Self::Json))
    }

    fn has(&self, is_wanted: fn(&Self) -> bool) -> bool {
        match self {
            Self::List(item) => item.has(is_wanted),
            Self::Map(key, value) => key.has(is_wanted) || value.has(is_wanted),
            Self::Struct(parts) => parts.iter().any(|(_, part)| part.has(is_wanted)),
            _ => is_wanted(self),
        }
    }

    #[must_use]
    pub fn is_integer(&self) -> bool {
        matches!(
            self,
            Self::Int8
                | Self::Int16
                | Self::Int32
                | Self::Int64
                | Self::UInt8
                | Self::UInt16
                | Self::UInt32
                | Self::UInt64
        )
    }

    /// The minimum and maximum of an integer type.
    #[must_use]
    pub fn integer_bounds(&self) -> Option<(i128, i128)> {
        Some(match self {
            Self::Int8 => (i8::MIN.into(), i8::MAX.into()),
            Self::Int16 => (i16::MIN.into(), i16::MAX.into()),
            Self::Int32 => (i32::MIN.into(), i32::MAX.into()),
            Self::Int64 => (i64::MIN.into(), i64::MAX.into()),
            Self::UInt8 => (0, u8::MAX.into()),
            Self::UInt16 => (0, u16::MAX.into()),
            Self::UInt32 => (0, u32::MAX.into()),
            Self::UInt64 => (0, u64::MAX.into()),
            _ => return None,
        })
    }

    /// Whether both types have the same values: they differ at most in the name of a time zone.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Timestamp {
                    unit,
                    zone: Some(zone),
                },
                Self::Timestamp {
                    unit: other_unit,
                    zone: Some(other),
                },
            ) => unit == other_unit && canonical_zone(zone) == canonical_zone(other),
            (Self::List(item), Self::List(other)) => item.is_equivalent(other),
            (Self::Map(key, value), Self::Map(other_key, other_value)) => {
                key.is_equivalent(other_key) && value.is_equivalent(other_value)
            }
            (Self::Struct(fields), Self::Struct(others)) => {
                let is_same =
                    |((name, ty), (other_name, other)): (&(String, Self), &(String, Self))| {
                        name == other_name && ty.is_equivalent(other)
                    };
                fields.len() == others.len() && fields.iter().zip(others).all(is_same)
            }
            _ => self == other,
        }
    }

    /// Whether SQL treats the type as text.
    #[must_use]
    pub fn is_textual(&self) -> bool {
        matches!(self, Self::String | Self::Enum(_))
    }

    /// Whether `@range` supports the type.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        self.is_numeric()
            || matches!(
                self,
                Self::Date | Self::Time | Self::Timestamp { .. } | Self::Unknown
            )
    }
}

/// Normalizes the aliases of UTC to `UTC`, and returns other zone names unchanged.
#[must_use]
pub fn canonical_zone(zone: &str) -> &str {
    match zone {
        "+00:00" | "-00:00" | "Z" | "utc" | "UCT" | "Universal" | "Zulu" | "Etc/UTC"
        | "Etc/UCT" | "Etc/Universal" | "Etc/Zulu" => "UTC",
        other => other,
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean => f.write_str("boolean"),
            Self::Int8 => f.write_str("int8"),
            Self::Int16 => f.write_str("int16"),
            Self::Int32 => f.write_str("int32"),
            Self::Int64 => f.write_str("int64"),
            Self::UInt8 => f.write_str("uint8"),
            Self::UInt16 => f.write_str("uint16"),
            Self::UInt32 => f.write_str("uint32"),
            Self::UInt64 => f.write_str("uint64"),
            Self::Float32 => f.write_str("float32"),
            Self::Float64 => f.write_str("float64"),
            Self::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            Self::String => f.write_str("string"),
            Self::Binary => f.write_str("binary"),
            Self::Date => f.write_str("date"),
            Self::Time => f.write_str("time"),
            Self::Timestamp { unit, zone } => {
                let unit = match unit {
                    TimeUnit::Second => Some("s"),
                    TimeUnit::Millisecond => Some("ms"),
                    TimeUnit::Microsecond => None,
                    TimeUnit::Nanosecond => Some("ns"),
                };
                let parameters: Vec<&str> = zone.as_deref().into_iter().chain(unit).collect();
                if parameters.is_empty() {
                    f.write_str("timestamp")
                } else {
                    write!(f, "timestamp({})", parameters.join(", "))
                }
            }
            Self::Interval => f.write_str("interval"),
            Self::Enum(values) => write!(f, "enum({})", values.join(", ")),
            Self::List(item) => write!(f, "list<{item}>"),
            Self::Struct(fields) => {
                let fields: Vec<String> = fields
                    .iter()
                    .map(|(name, ty)| format!("{name}: {ty}"))
                    .collect();
                write!(f, "struct<{}>", fields.join(", "))
            }
            Self::Map(key, value) => write!(f, "map<{key}, {value}>"),
            Self::Json => f.write_str("json"),
            Self::Null => f.write_str("null"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

/// Whether every value of type `from` can be stored in a column of type `to`, without loss and
/// without a cast that can fail.
#[must_use]
pub fn widens(from: &DataType, to: &DataType) -> bool {
    use DataType::{
        Binary, Boolean, Date, Decimal, Enum, Float32, Float64, Interval, Json, List, Map, Null,
        String, Struct, Time, Timestamp, Unknown,
    };
    if let Some((min, max)) = from.integer_bounds() {
        return match to {
            Unknown => true,
            // All integers up to 2^24 have an exact 32-bit float, and all integers up to 2^53 an
            // exact 64-bit float.
            Float32 => max < 1 << 24,
            Float64 => max < 1 << 53,
            Decimal { precision, scale } => {
                let digits = max.ilog10() as i16 + 1;
                *scale >= 0 && i16::from(*precision) - i16::from(*scale) >= digits
            }
            to => to
                .integer_bounds()
                .is_some_and(|(to_min, to_max)| to_min <= min && max <= to_max),
        };
    }

    match (from, to) {
        (Unknown | Null, _) | (_, Unknown) => true,
        (Boolean, Boolean)
        | (Binary, Binary)
        | (Date, Date)
        | (Time, Time)
        | (Interval, Interval)
        | (String | Enum(_), String) => true,
        (Json, Json) => true,
        (Enum(from), Enum(to)) => from.iter().all(|value| to.contains(value)),
        (Float32, Float32 | Float64) | (Float64, Float64) => true,
        (
            Decimal {
                precision: p1,
                scale: s1,
            },
            Decimal {
                precision: p2,
                scale: s2,
            },
        ) => s1 <= s2 && i16::from(*p1) - i16::from(*s1) <= i16::from(*p2) - i16::from(*s2),
        // A 64-bit float keeps 15 decimal digits, and a 32-bit float keeps 6.
        (Decimal { precision, .. }, Float64) => *precision <= 15,
        (Decimal { precision, .. }, Float32) => *precision <= 6,
        (Timestamp { unit: u1, zone: z1 }, Timestamp { unit: u2, zone: z2 }) => {
            u1 <= u2 && z1 == z2
        }
        (List(from), List(to)) => widens(from, to),
        (Struct(from), Struct(to)) => {
            from.len() == to.len()
                && from
                    .iter()
                    .zip(to)
                    .all(|((n1, t1), (n2, t2))| n1 == n2 && widens(t1, t2))
        }
        (Map(k1, v1), Map(k2, v2)) => widens(k1, k2) && widens(v1, v2),
        _ => false,
    }
}
