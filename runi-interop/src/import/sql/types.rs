//! Converts SQL types.

use super::maps::PARTS;
use crate::import::MAX_DEPTH;
use crate::names::UniqueNames;
use crate::sql::DdlDialect;
use runi_model::types::{DataType, TimeUnit};
use sqlparser::ast::{
    ArrayElemTypeDef, BinaryLength, CharacterLength, DataType as Sql, EnumMember, ExactNumberInfo,
    ObjectName, StructField, TimezoneInfo,
};
use std::collections::HashMap;

/// The type of a column, the constraints that it implies, and messages for losses.
#[derive(Debug)]
pub(super) struct ColumnType {
    pub(super) ty: DataType,
    pub(super) length: Option<u64>,
    /// The least and the greatest value, if `ty` is wider.
    pub(super) range: Option<(i32, i32)>,
    pub(super) format: Option<&'static str>,
    pub(super) required: bool,
    pub(super) losses: Vec<String>,
}

impl ColumnType {
    fn of(ty: DataType) -> Self {
        Self {
            ty,
            length: None,
            range: None,
            format: None,
            required: false,
            losses: Vec::new(),
        }
    }

    fn lossy(ty: DataType, message: impl Into<String>) -> Self {
        Self {
            losses: vec![message.into()],
            ..Self::of(ty)
        }
    }
}

/// The meaning of types, which depends on the dialect and on the types that the text defines.
pub(super) struct SqlTypeMapper {
    pub(super) dialect: DdlDialect,
    /// The values of each `create type … as enum`, by the name in lower case.
    pub(super) enums: HashMap<String, Vec<String>>,
}

impl SqlTypeMapper {
    pub(super) fn read(&self, sql: &Sql) -> ColumnType {
        self.nested(sql, 0)
    }

    #[expect(clippy::too_many_lines, reason = "one match arm per type")]
    fn nested(&self, sql: &Sql, depth: usize) -> ColumnType {
        if depth > MAX_DEPTH {
            return ColumnType::lossy(
                DataType::String,
                "the type is nested too deeply; it is read as `string`",
            );
        }

        match sql {
            Sql::Character(length) | Sql::Char(length) => text(*length, Some(1)),
            Sql::CharacterVarying(length)
            | Sql::CharVarying(length)
            | Sql::Varchar(length)
            | Sql::Nvarchar(length) => text(*length, None),
            Sql::String(length)
            | Sql::Clob(length)
            | Sql::CharacterLargeObject(length)
            | Sql::CharLargeObject(length) => ColumnType {
                length: *length,
                ..ColumnType::of(DataType::String)
            },
            Sql::FixedString(length) => ColumnType {
                length: Some(*length),
                ..ColumnType::of(DataType::String)
            },
            Sql::TinyText => ColumnType {
                length: Some(255),
                ..ColumnType::of(DataType::String)
            },
            Sql::MediumText => {
                ColumnType::lossy(DataType::String, "the size of `mediumtext` is dropped")
            }
            Sql::Text | Sql::LongText => ColumnType::of(DataType::String),
            Sql::Uuid => ColumnType {
                format: Some("uuid"),
                ..ColumnType::of(DataType::String)
            },
            Sql::JSON | Sql::JSONB => ColumnType::of(DataType::Json),
            Sql::Varbinary(Some(BinaryLength::IntegerLength { length })) => sized(Some(*length)),
            Sql::TinyBlob => sized(Some(255)),
            Sql::MediumBlob => sized(Some((1 << 24) - 1)),
            Sql::Varbinary(_) | Sql::LongBlob | Sql::Bytea => ColumnType::of(DataType::Binary),
            Sql::Binary(length) | Sql::Blob(length) | Sql::Bytes(length) => sized(*length),
            Sql::Numeric(info) | Sql::Decimal(info) | Sql::Dec(info) => self.decimal(info),
            Sql::DecimalUnsigned(info) | Sql::DecUnsigned(info) => unsigned(self.decimal(info)),
            Sql::BigNumeric(info) | Sql::BigDecimal(info) => match info {
                ExactNumberInfo::None => ColumnType::lossy(
                    DataType::Decimal {
                        precision: 38,
                        scale: 18,
                    },
                    "the number can have 76 digits; it is read as `decimal(38, 18)`",
                ),
                info => self.decimal(info),
            },
            Sql::TinyInt(_) => ColumnType::of(DataType::Int8),
            Sql::TinyIntUnsigned(_) | Sql::UTinyInt | Sql::UInt8 => ColumnType::of(DataType::UInt8),
            Sql::SmallInt(_) | Sql::Int2(_) | Sql::Int16 => ColumnType::of(DataType::Int16),
            Sql::SmallIntUnsigned(_) | Sql::USmallInt | Sql::Int2Unsigned(_) | Sql::UInt16 => {
                ColumnType::of(DataType::UInt16)
            }
            // In SQLite, the name of a type does not limit its values.
            Sql::MediumInt(_) if self.dialect != DdlDialect::Sqlite => ColumnType {
                range: Some((-(1 << 23), (1 << 23) - 1)),
                ..ColumnType::of(DataType::Int32)
            },
            Sql::MediumIntUnsigned(_) => ColumnType {
                range: Some((0, (1 << 24) - 1)),
                ..ColumnType::of(DataType::UInt32)
            },
            Sql::Int(_) | Sql::Integer(_) | Sql::Int4(_) | Sql::Int32 | Sql::MediumInt(_) => {
                match self.dialect {
                    // An SQLite integer has 64 bits, whatever it is called.
                    DdlDialect::Sqlite if matches!(sql, Sql::Integer(_)) => {
                        ColumnType::of(DataType::Int64)
                    }
                    DdlDialect::BigQuery => ColumnType::of(DataType::Int64),
                    _ => ColumnType::of(DataType::Int32),
                }
            }
            Sql::IntUnsigned(_) | Sql::IntegerUnsigned(_) | Sql::Int4Unsigned(_) | Sql::UInt32 => {
                ColumnType::of(DataType::UInt32)
            }
            Sql::BigInt(_) | Sql::Int8(_) | Sql::Int64 | Sql::Signed | Sql::SignedInteger => {
                ColumnType::of(DataType::Int64)
            }
            Sql::BigIntUnsigned(_)
            | Sql::UBigInt
            | Sql::Int8Unsigned(_)
            | Sql::UInt64
            | Sql::Unsigned
            | Sql::UnsignedInteger => ColumnType::of(DataType::UInt64),
            Sql::HugeInt
            | Sql::UHugeInt
            | Sql::Int128
            | Sql::UInt128
            | Sql::Int256
            | Sql::UInt256 => ColumnType::lossy(
                DataType::Decimal {
                    precision: 38,
                    scale: 0,
                },
                format!("`{sql}` is read as `decimal(38, 0)`"),
            ),
            Sql::Float(info) => match (info, self.dialect) {
                (ExactNumberInfo::Precision(25..), _) => ColumnType::of(DataType::Float64),
                (ExactNumberInfo::Precision(_), _)
                | (_, DdlDialect::MySql | DdlDialect::Spark | DdlDialect::DuckDb) => {
                    ColumnType::of(DataType::Float32)
                }
                _ => ColumnType::of(DataType::Float64),
            },
            Sql::Real if self.dialect == DdlDialect::Sqlite => ColumnType::of(DataType::Float64),
            Sql::Real | Sql::Float4 | Sql::Float32 => ColumnType::of(DataType::Float32),
            Sql::Double(_) | Sql::DoublePrecision | Sql::Float8 | Sql::Float64 => {
                ColumnType::of(DataType::Float64)
            }
            Sql::FloatUnsigned(_) | Sql::RealUnsigned => {
                unsigned(ColumnType::of(DataType::Float32))
            }
            Sql::DoubleUnsigned(_) | Sql::DoublePrecisionUnsigned => {
                unsigned(ColumnType::of(DataType::Float64))
            }
            Sql::Bool | Sql::Boolean => ColumnType::of(DataType::Boolean),
            Sql::Bit(None | Some(1)) => ColumnType::of(DataType::Boolean),
            Sql::Date | Sql::Date32 => ColumnType::of(DataType::Date),
            Sql::Time(_, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => ColumnType::lossy(
                DataType::Time,
                "a `time` has no offset, so values with one are quarantined; read the column as \
                 `string` to keep them",
            ),
            Sql::Time(..) => ColumnType::of(DataType::Time),
            Sql::Datetime(precision) | Sql::TimestampNtz(precision) => {
                timestamp(unit(*precision), None)
            }
            Sql::Datetime64(precision, zone) => timestamp(unit(Some(*precision)), zone.as_deref()),
            Sql::Timestamp(precision, zone) => {
                let instant = match zone {
                    TimezoneInfo::WithTimeZone | TimezoneInfo::Tz => true,
                    TimezoneInfo::WithoutTimeZone => false,
                    TimezoneInfo::None => matches!(
                        self.dialect,
                        DdlDialect::BigQuery | DdlDialect::Spark | DdlDialect::MySql
                    ),
                };
                timestamp(unit(*precision), instant.then_some("UTC"))
            }
            Sql::Enum(members, _) => {
                let values = members.iter().map(|member| match member {
                    EnumMember::Name(name) | EnumMember::NamedValue(name, _) => name.clone(),
                });
                ColumnType::of(DataType::Enum(values.collect()))
            }
            Sql::Nullable(inner) | Sql::LowCardinality(inner) => self.nested(inner, depth + 1),
            Sql::Array(
                ArrayElemTypeDef::AngleBracket(item)
                | ArrayElemTypeDef::SquareBracket(item, _)
                | ArrayElemTypeDef::Parenthesis(item),
            ) => self.wrap([item.as_ref()], depth, |mut types| {
                DataType::List(Box::new(types.remove(0)))
            }),
            Sql::Map(key, value) => self.wrap([key.as_ref(), value.as_ref()], depth, map_of),
            Sql::Struct(fields, _) if is_map(fields) => {
                self.wrap(fields.iter().map(|field| &field.field_type), depth, map_of)
            }
            Sql::Struct(fields, _) | Sql::Tuple(fields) if !fields.is_empty() => {
                let mut names = UniqueNames::default();
                let named = fields.iter().enumerate().map(|(i, field)| {
                    names.unique(
                        field
                            .field_name
                            .as_ref()
                            .map_or_else(|| format!("f{}", i + 1), |name| name.value.clone()),
                    )
                });
                let named: Vec<String> = named.collect();
                self.wrap(
                    fields.iter().map(|field| &field.field_type),
                    depth,
                    |types| DataType::Struct(named.into_iter().zip(types).collect()),
                )
            }
            Sql::Custom(name, args) => self.custom(name, args),
            other => ColumnType::lossy(
                DataType::String,
                format!("the type `{other}` is not supported; it is read as `string`"),
            ),
        }
    }

    /// A type that contains others. Everything about those apart from their types is lost.
    fn wrap<'t>(
        &self,
        parts: impl IntoIterator<Item = &'t Sql>,
        depth: usize,
        make: impl FnOnce(Vec<DataType>) -> DataType,
    ) -> ColumnType {
        let (mut types, mut losses) = (Vec::new(), Vec::new());
        for part in parts {
            let column_type = self.nested(part, depth + 1);
            losses.extend(column_type.losses);
            if let Some(length) = column_type.length {
                losses.push(format!(
                    "the length {length} is dropped: nested values keep only their type"
                ));
            }
            if let Some(format) = column_type.format {
                losses.push(format!(
                    "the format `{format}` is dropped: nested values keep only their type"
                ));
            }
            types.push(column_type.ty);
        }

        ColumnType {
            losses,
            ..ColumnType::of(make(types))
        }
    }

    fn decimal(&self, info: &ExactNumberInfo) -> ColumnType {
        let (precision, scale) = match info {
            ExactNumberInfo::Precision(precision) => (*precision, 0),
            ExactNumberInfo::PrecisionAndScale(precision, scale) => (*precision, *scale),
            ExactNumberInfo::None => {
                return match self.dialect {
                    DdlDialect::MySql | DdlDialect::Spark => ColumnType::of(DataType::Decimal {
                        precision: 10,
                        scale: 0,
                    }),
                    DdlDialect::DuckDb => ColumnType::of(DataType::Decimal {
                        precision: 18,
                        scale: 3,
                    }),
                    DdlDialect::Snowflake => ColumnType::of(DataType::Decimal {
                        precision: 38,
                        scale: 0,
                    }),
                    DdlDialect::BigQuery => ColumnType::of(DataType::Decimal {
                        precision: 38,
                        scale: 9,
                    }),
                    // A quotient has at least 16 significant digits, and often 20 places.
                    DdlDialect::Postgres => ColumnType::lossy(
                        DataType::Decimal {
                            precision: 38,
                            scale: 20,
                        },
                        "the number has no precision; it is read as `decimal(38, 20)`, and a value \
                         with more than 18 digits before or 20 after the point is quarantined",
                    ),
                    _ => ColumnType::lossy(
                        DataType::Decimal {
                            precision: 38,
                            scale: 9,
                        },
                        "the number has no precision; it is read as `decimal(38, 9)`",
                    ),
                };
            }
        };

        match (u8::try_from(precision), i8::try_from(scale)) {
            (Ok(precision @ 1..=38), Ok(scale @ 0..)) if scale.unsigned_abs() <= precision => {
                ColumnType::of(DataType::Decimal { precision, scale })
            }
            _ => ColumnType::lossy(
                DataType::String,
                format!(
                    "`decimal({precision}, {scale})` is read as `string`: contracts support at \
                     most 38 digits"
                ),
            ),
        }
    }

    fn custom(&self, name: &ObjectName, args: &[String]) -> ColumnType {
        let last_part = super::last_part(name);
        let lower = last_part.to_lowercase();
        if let Some(values) = self.enums.get(&lower) {
            return ColumnType::of(DataType::Enum(values.clone()));
        }

        let number = |at: usize| args.get(at).and_then(|arg| arg.trim().parse::<u64>().ok());
        let serial = |ty| ColumnType {
            required: true,
            ..ColumnType::lossy(
                ty,
                format!("the automatic numbering of `{last_part}` is dropped"),
            )
        };

        match lower.as_str() {
            "number" | "numeric" | "decimal" => match (number(0), number(1)) {
                (Some(precision), scale) => self.decimal(&ExactNumberInfo::PrecisionAndScale(
                    precision,
                    i64::try_from(scale.unwrap_or(0)).unwrap_or(i64::MAX),
                )),
                (None, _) => ColumnType::of(DataType::Decimal {
                    precision: 38,
                    scale: 0,
                }),
            },
            "serial" | "serial4" => serial(DataType::Int32),
            "bigserial" | "serial8" => serial(DataType::Int64),
            "smallserial" | "serial2" => serial(DataType::Int16),
            "byteint" | "tinyint" | "byte" => ColumnType::of(DataType::Int8),
            "short" => ColumnType::of(DataType::Int16),
            "long" => ColumnType::of(DataType::Int64),
            "utinyint" => ColumnType::of(DataType::UInt8),
            "usmallint" => ColumnType::of(DataType::UInt16),
            "uinteger" => ColumnType::of(DataType::UInt32),
            "ubigint" => ColumnType::of(DataType::UInt64),
            "string" | "citext" | "name" => ColumnType {
                length: number(0),
                ..ColumnType::of(DataType::String)
            },
            "timestamp_s" => timestamp(TimeUnit::Second, None),
            "timestamp_ms" => timestamp(TimeUnit::Millisecond, None),
            "timestamp_us" | "timestamp_ntz" => timestamp(unit(number(0)), None),
            "timestamp_ns" => timestamp(TimeUnit::Nanosecond, None),
            "timestamp_tz" | "timestamp_ltz" | "timestamptz" => {
                timestamp(unit(number(0)), Some("UTC"))
            }
            "datetime" | "datetime2" => timestamp(unit(number(0)), None),
            "json" | "jsonb" | "variant" => ColumnType::of(DataType::Json),
            "year" => ColumnType::of(DataType::Int16),
            _ => ColumnType::lossy(
                DataType::String,
                format!("the type `{last_part}` is not supported; it is read as `string`"),
            ),
        }
    }
}

fn text(length: Option<CharacterLength>, missing: Option<u64>) -> ColumnType {
    let length = match length {
        Some(CharacterLength::IntegerLength { length, .. }) => Some(length),
        Some(CharacterLength::Max) => None,
        None => missing,
    };
    ColumnType {
        length,
        ..ColumnType::of(DataType::String)
    }
}

fn sized(length: Option<u64>) -> ColumnType {
    match length {
        Some(length) => ColumnType::lossy(
            DataType::Binary,
            format!("the size of {length} bytes is dropped"),
        ),
        None => ColumnType::of(DataType::Binary),
    }
}

fn timestamp(unit: TimeUnit, zone: Option<&str>) -> ColumnType {
    ColumnType::of(DataType::Timestamp {
        unit,
        zone: zone.map(str::to_owned),
    })
}

/// Builds a map from `types`, which holds the key type and the value type.
fn map_of(mut types: Vec<DataType>) -> DataType {
    let value = types.remove(1);
    DataType::Map(Box::new(types.remove(0)), Box::new(value))
}

fn unsigned(mut column_type: ColumnType) -> ColumnType {
    column_type
        .losses
        .push("`unsigned` is dropped: contracts support it only for integers".to_owned());
    column_type
}

/// The unit for a number of fractional digits.
fn unit(precision: Option<u64>) -> TimeUnit {
    match precision {
        Some(0) => TimeUnit::Second,
        Some(1..=3) => TimeUnit::Millisecond,
        Some(7..) => TimeUnit::Nanosecond,
        _ => TimeUnit::Microsecond,
    }
}

fn is_map(fields: &[StructField]) -> bool {
    let named = |at: usize, name: &str| {
        fields.get(at).is_some_and(|f| {
            f.field_name
                .as_ref()
                .is_some_and(|ident| ident.value == name)
        })
    };
    fields.len() == 2 && named(0, PARTS[0]) && named(1, PARTS[1])
}
