//! Decides whether a query may leave out the rows and columns that a scenario does not use.
//!
//! That must not change the quarantine, which has whole records and their row numbers. So a read is
//! only narrowed if no row of the table violates the contract. The column types and constraints
//! prove part of this. The rest becomes a predicate that the database evaluates, and if any row
//! matches it, the connector reads everything.

use runi_formats::pgcopy::CopyColumns;
use runi_io::source::{ColumnComparison, SourceSpec};
use runi_model::contract::{Contract, Field, FieldRules};
use runi_model::sql::quote_name;
use runi_model::types::{DataType, TimeUnit};

/// The size in bytes up to which the values of a row certainly fit in a record, whose limit is
/// 16 MiB. Binary values double in size, because they are sent as hexadecimal digits.
const SAFE_ROW_BYTES: usize = 7 << 20;

/// Strings of at most this many characters fit in a record even in the widest table.
const SAFE_LENGTH: u32 = 512;

/// The values of a database column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredType {
    Boolean,
    Integer {
        min: i128,
        max: i128,
    },
    Decimal {
        precision: u8,
        scale: i8,
    },
    Float32,
    Float64,
    /// Valid UTF-8.
    Text,
    Binary,
    Date,
    /// A timestamp without a time zone, with at most microseconds.
    LocalTime,
    /// A timestamp with a time zone, with at most microseconds.
    Instant,
    /// Nothing is known about the values.
    Other,
}

impl StoredType {
    pub(crate) fn signed(bits: u32) -> Self {
        Self::Integer {
            min: -(1_i128 << (bits - 1)),
            max: (1_i128 << (bits - 1)) - 1,
        }
    }

    pub(crate) fn unsigned(bits: u32) -> Self {
        Self::Integer {
            min: 0,
            max: (1_i128 << bits) - 1,
        }
    }

    /// The values of a SQL type such as `numeric(10,2)`.
    pub(crate) fn decimal(ty: &str) -> Self {
        let parsed = type_arguments(ty)
            .and_then(|arguments| arguments.split_once(','))
            .and_then(|(precision, scale)| precision.parse().ok().zip(scale.parse().ok()));

        match parsed {
            Some((precision, 0)) => largest_integer(precision, 0)
                .map_or(Self::Other, |max| Self::Integer { min: -max, max }),
            Some((precision, scale)) => Self::Decimal { precision, scale },
            None => Self::Other,
        }
    }
}

/// The text between the parentheses of a SQL type.
pub(crate) fn type_arguments(ty: &str) -> Option<&str> {
    let (_, rest) = ty.split_once('(')?;
    rest.split_once(')').map(|(arguments, _)| arguments)
}

/// Whether a SQL type such as `varchar(20)` is too short to need [`ColumnFacts::size`].
pub(crate) fn is_short(ty: &str) -> bool {
    type_arguments(ty)
        .and_then(|length| length.parse::<u32>().ok())
        .is_some_and(|length| length <= SAFE_LENGTH)
}

/// The largest integer of a decimal type.
fn largest_integer(precision: u8, scale: i8) -> Option<i128> {
    let digits = precision.checked_sub(u8::try_from(scale).ok()?)?;
    Some(10_i128.checked_pow(digits.into())? - 1)
}

/// What a connector knows about a column that the contract reads.
#[derive(Debug)]
pub(crate) struct ColumnFacts<'a> {
    /// The name in the database.
    pub(crate) name: &'a str,
    pub(crate) field: &'a Field,
    pub(crate) ty: StoredType,
    /// Whether the database enforces `not null`.
    pub(crate) is_not_null: bool,
    /// A SQL predicate for the values that the column can hold although they are not of `ty`, such
    /// as NaN in a decimal. Dates outside of the years 1 to 9999 need none.
    pub(crate) anomaly: Option<String>,
    /// A SQL expression for an upper bound on the bytes of a value, if that can be long.
    pub(crate) size: Option<String>,
}

/// What a query may leave out, provided that no row matches [`NarrowRead::violation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NarrowRead {
    pub(crate) omitted_fields: Vec<String>,
    /// SQL predicates that all used rows satisfy.
    pub(crate) predicates: Vec<String>,
    /// A SQL predicate for the rows that may violate the contract. `None` if there cannot be any.
    pub(crate) violation: Option<String>,
}

impl NarrowRead {
    /// Returns `None` if nothing can be left out, or if only the engine can check the contract.
    ///
    /// `unique` has the columns of the enforced unique indexes. `translate` returns the SQL for a
    /// comparison on the column with the given name, unless the database would compare differently.
    pub(crate) fn plan(
        spec: &SourceSpec<'_>,
        columns: &[ColumnFacts<'_>],
        unique: &[Vec<String>],
        translate: impl Fn(&str, &ColumnComparison) -> Option<String>,
    ) -> Option<Self> {
        let (demand, contract) = spec.demand.zip(spec.contract)?;
        if demand.needs_whole_records
            || spec.wants_load_column()
            || !is_checkable(contract, columns, unique)
        {
            return None;
        }

        let omitted_fields: Vec<String> = columns
            .iter()
            .map(|column| &column.field.name)
            .filter(|name| demand.unused_fields.contains(*name))
            .filter(|name| !contract.is_key_field(name) && !contract.is_needed_by_deletes(name))
            .cloned()
            .collect();
        let predicates: Vec<String> = demand
            .predicates
            .iter()
            .filter(|comparison| !comparison.or_null)
            .filter_map(|comparison| {
                let mut columns = columns.iter();
                let column = columns.find(|column| column.field.name == comparison.column)?;
                translate(column.name, comparison)
            })
            .collect();
        if omitted_fields.is_empty() && predicates.is_empty() {
            return None;
        }

        let mut checks = Vec::new();
        for column in columns {
            checks.extend(violations(
                contract,
                column,
                SAFE_ROW_BYTES / columns.len(),
            )?);
        }
        Some(Self {
            omitted_fields,
            predicates,
            violation: any_of(&checks),
        })
    }

    /// Tells the reader what the query has left out.
    pub(crate) fn apply(&self, columns: &mut CopyColumns) {
        columns.omit(&self.omitted_fields);
        columns.has_unique_keys = true;
        columns.is_narrowed = true;
    }
}

/// Whether the contract only asks for types, values that are not null, and keys that the database
/// enforces.
fn is_checkable(contract: &Contract, columns: &[ColumnFacts<'_>], unique: &[Vec<String>]) -> bool {
    let is_checkable_field = |field: &Field| {
        let has_no_value_rules = matches!(
            field.rules,
            FieldRules {
                range: None,
                length: None,
                matches: None,
                format: None,
                required: _,
                unique: _,
                enumeration: _,
                conversion: _,
                ref nested,
            } if nested.is_empty()
        );
        let is_present = columns.iter().any(|column| column.field.name == field.name);
        has_no_value_rules && (is_present || !needs_value(contract, field))
    };

    // The text of different floats can be the same.
    let is_part_of = |key: &[String], name: &str| {
        columns.iter().any(|column| {
            column.name == name
                && key.contains(&column.field.name)
                && !matches!(column.ty, StoredType::Float32 | StoredType::Float64)
        })
    };
    let is_enforced = |key: &[String]| {
        unique
            .iter()
            .any(|index| index.iter().all(|name| is_part_of(key, name)))
    };

    contract.rules.is_empty()
        && contract.references.is_empty()
        && contract.freshness.is_none()
        && contract.fields.iter().all(is_checkable_field)
        && contract.unique_columns().all(is_enforced)
}

/// Whether a null may violate the contract. A unique index does not compare nulls.
fn needs_value(contract: &Contract, field: &Field) -> bool {
    field.is_required() || contract.is_key_field(&field.name)
}

/// The SQL predicates for the values of a column that may violate the contract. `None` if they
/// cannot be told apart from the others.
fn violations(
    contract: &Contract,
    column: &ColumnFacts<'_>,
    max_bytes: usize,
) -> Option<Vec<String>> {
    let name = quote_name(column.name);
    let mut checks = conversion_failures(&name, column.ty, &column.field.ty)?;

    checks.extend(column.anomaly.clone());
    if let Some(size) = &column.size {
        checks.push(format!("{size} > {max_bytes}"));
    }
    if !column.is_not_null && needs_value(contract, column.field) {
        checks.push(format!("{name} is null"));
    }
    Some(checks)
}

/// As [`violations`], for the values of type `stored` that cannot be converted to `wanted`.
fn conversion_failures(name: &str, stored: StoredType, wanted: &DataType) -> Option<Vec<String>> {
    let outside_of_calendar = |last: &str| {
        Some(vec![
            format!("{name} < '0001-01-01'"),
            format!("{name} > '{last}'"),
        ])
    };

    match (stored, wanted) {
        (StoredType::Boolean, DataType::Boolean)
        | (StoredType::Float32, DataType::Float32 | DataType::Float64)
        | (StoredType::Float64, DataType::Float64)
        | (StoredType::Text, DataType::String)
        | (StoredType::Binary, DataType::Binary) => Some(Vec::new()),
        (StoredType::Integer { min, max }, _) => {
            let (lowest, highest) = match *wanted {
                DataType::Decimal { precision, scale } => {
                    largest_integer(precision, scale).map(|largest| (-largest, largest))?
                }
                _ => wanted.integer_bounds()?,
            };
            let below = (min < lowest).then(|| format!("{name} < {lowest}"));
            let above = (max > highest).then(|| format!("{name} > {highest}"));
            Some(below.into_iter().chain(above).collect())
        }
        (
            StoredType::Decimal { precision, scale },
            DataType::Decimal {
                precision: to_precision,
                scale: to_scale,
            },
        ) => {
            let fits = scale <= *to_scale
                && largest_integer(precision, scale)? <= largest_integer(*to_precision, *to_scale)?;
            fits.then(Vec::new)
        }
        (StoredType::Date, DataType::Date) => outside_of_calendar("9999-12-31"),
        (
            StoredType::LocalTime | StoredType::Instant,
            DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone,
            },
        ) => {
            // A clock change makes some local times invalid.
            let is_unambiguous = match zone.as_deref() {
                None => stored == StoredType::LocalTime,
                Some(zone) => stored == StoredType::Instant || zone == "UTC",
            };
            outside_of_calendar("9999-12-31 23:59:59.999999").filter(|_| is_unambiguous)
        }
        _ => None,
    }
}

/// The disjunction of `checks`. A chain of `or` could exceed the maximum depth of an expression.
fn any_of(checks: &[String]) -> Option<String> {
    (!checks.is_empty()).then(|| {
        let branches = checks.join(" then 1 when ");
        format!("case when {branches} then 1 else 0 end = 1")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::Int64Array;
    use runi_io::source::{Comparator, SourceDemand};
    use runi_model::contract::{ContractRule, DuplicatePolicy, UniqueKey, ValueRange};
    use runi_model::ir::{DataLocation, StorageFormat};
    use std::path::Path;
    use std::sync::Arc;

    /// A table with two `bigint` columns, of which the scenario uses the rows with `id > 5`.
    struct Case {
        contract: Contract,
        demand: SourceDemand,
        is_not_null: bool,
        unique: Vec<Vec<String>>,
    }

    impl Case {
        fn new() -> Self {
            let fields = ["id", "unused"].map(|name| Field::new(name, DataType::Int64));
            Self {
                contract: Contract {
                    fields: fields.into(),
                    ..Contract::new("Row")
                },
                demand: SourceDemand {
                    unused_fields: ["unused".to_owned()].into(),
                    predicates: vec![ColumnComparison {
                        column: "id".to_owned(),
                        operator: Comparator::Greater,
                        value: Arc::new(Int64Array::from(vec![5])),
                        or_null: false,
                    }],
                    ..SourceDemand::default()
                },
                is_not_null: false,
                unique: Vec::new(),
            }
        }

        fn plan(&self) -> Option<NarrowRead> {
            let location = DataLocation::new("rows", StorageFormat::Arrow);
            let spec = SourceSpec {
                demand: Some(&self.demand),
                ..SourceSpec::of("rows", &location, Some(&self.contract), Path::new("."))
            };
            let fields = self.contract.fields.iter();
            let columns: Vec<_> = fields
                .map(|field| ColumnFacts {
                    name: &field.name,
                    field,
                    ty: StoredType::signed(64),
                    is_not_null: self.is_not_null,
                    anomaly: None,
                    size: None,
                })
                .collect();
            NarrowRead::plan(&spec, &columns, &self.unique, |name, _| {
                Some(format!("{name} > 5"))
            })
        }
    }

    #[test]
    fn the_database_only_checks_what_its_constraints_do_not_prove() {
        let mut case = Case::new();
        case.contract.fields[1].rules.required = Some(None);
        assert_eq!(
            case.plan().unwrap().violation.unwrap(),
            "case when \"unused\" is null then 1 else 0 end = 1"
        );

        case.is_not_null = true;
        let expected = NarrowRead {
            omitted_fields: vec!["unused".to_owned()],
            predicates: vec!["id > 5".to_owned()],
            violation: None,
        };
        assert_eq!(case.plan(), Some(expected));
    }

    #[test]
    fn a_key_needs_a_unique_index() {
        let mut case = Case::new();
        case.contract.keys.push(UniqueKey {
            columns: vec!["id".to_owned()],
            primary: true,
            duplicates: DuplicatePolicy::RejectAll,
            order: None,
            on_fail: None,
        });
        case.unique = vec![vec!["id".to_owned(), "unused".to_owned()]];
        assert_eq!(case.plan(), None);

        case.unique.push(vec!["id".to_owned()]);
        assert!(case.plan().is_some());
    }

    #[test]
    fn everything_is_read_if_the_engine_can_quarantine_a_row_or_nothing_is_saved() {
        let changes: [fn(&mut Case); 5] = [
            |case| case.demand.needs_whole_records = true,
            |case| case.contract.fields[0].rules.range = Some(ValueRange::default()),
            |case| case.contract.fields[1].ty = DataType::Date,
            |case| {
                case.contract.rules.push(ContractRule {
                    title: "positive".to_owned(),
                    sql: "id > 0".to_owned(),
                    on_fail: None,
                });
            },
            |case| {
                case.demand.unused_fields.clear();
                case.demand.predicates.clear();
            },
        ];

        for (index, change) in changes.into_iter().enumerate() {
            let mut case = Case::new();
            change(&mut case);
            assert_eq!(case.plan(), None, "change {index}");
        }
    }

    #[test]
    fn conversions_are_proven_checked_or_unknown() {
        let failures = |stored, wanted: DataType| {
            conversion_failures("c", stored, &wanted).map(|checks| checks.join(" or "))
        };
        let decimal = |precision, scale| DataType::Decimal { precision, scale };
        let money = StoredType::decimal("numeric(10,2)");
        let paris = DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: Some("Europe/Paris".to_owned()),
        };

        assert_eq!(failures(money, decimal(11, 3)).unwrap(), "");
        assert_eq!(
            failures(StoredType::signed(32), DataType::UInt8).unwrap(),
            "c < 0 or c > 255"
        );
        assert_eq!(
            failures(StoredType::unsigned(8), decimal(4, 2)).unwrap(),
            "c > 99"
        );
        assert!(failures(StoredType::Instant, paris.clone()).is_some());

        assert_eq!(failures(money, decimal(10, 3)), None);
        assert_eq!(failures(money, decimal(20, 1)), None);
        assert_eq!(failures(StoredType::LocalTime, paris), None);
        assert_eq!(failures(StoredType::Float64, DataType::Float32), None);
        assert_eq!(failures(StoredType::Text, DataType::Enum(vec![])), None);
    }
}
