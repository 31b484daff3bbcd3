//! Finds values that the format of a sink cannot store. Their rows are quarantined, because any
//! replacement would be a different value.

use crate::quarantine::QuarantineReason;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float16Type, Float32Type, Float64Type, SchemaRef};
use memchr::memchr;
use runi_io::batches::rows_containing;
use runi_io::display::out_of_range;
use runi_model::contract::Mask;
use runi_model::ir::{DataLocation, NonFiniteFloats, SinkColumn, StorageFormat};
use serde::{Deserialize, Serialize};

/// Why a value cannot be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum UnstorableReason {
    /// JSON has no NaN and no infinity. Lists, structs and maps are also JSON in CSV files and in
    /// databases.
    NotFinite,
    /// PostgreSQL strings cannot contain NUL.
    ZeroByte,
    /// A date or time that has no text form, such as DuckDB's `infinity`.
    OutOfRange,
}

impl UnstorableReason {
    pub(crate) const ALL: [Self; 3] = [Self::NotFinite, Self::ZeroByte, Self::OutOfRange];

    /// The ID and the title of the rule that such a value breaks.
    pub(crate) fn rule(self) -> (&'static str, &'static str) {
        match self {
            Self::NotFinite => ("finite", "all floats are finite"),
            Self::ZeroByte => ("zero_byte", "no string has a zero byte"),
            Self::OutOfRange => ("date_range", "all dates and times are in range"),
        }
    }

    fn reason(self, column: &str, store: &str) -> QuarantineReason {
        let (title, error) = match self {
            Self::NotFinite => (
                "is finite",
                format!("NaN or infinity, which {store} does not support"),
            ),
            Self::ZeroByte => (
                "has no zero byte",
                "a zero byte, which PostgreSQL cannot store".to_owned(),
            ),
            Self::OutOfRange => (
                "is in the range of dates and times",
                "a date or time that is out of range, such as `infinity`".to_owned(),
            ),
        };
        QuarantineReason {
            rule: format!("{}:{column}", self.rule().0),
            title: format!("{column} {title}"),
            error: format!("`{column}` contains {error}"),
        }
    }

    /// Whether a column can hold such values when it is written.
    fn concerns(self, format: &StorageFormat, ty: &DataType, mask: Option<&Mask>) -> bool {
        let capabilities = format.capabilities();
        let lacks_floats = match capabilities.non_finite_floats {
            NonFiniteFloats::Anywhere => false,
            NonFiniteFloats::TopLevel => ty.is_nested(),
            NonFiniteFloats::Nowhere => true,
        };

        // Formats that restrict floats do so because their values are sent as text or JSON.
        let is_written_as_text = match format {
            StorageFormat::Postgres { .. } => ty.is_nested(),
            _ => capabilities.non_finite_floats != NonFiniteFloats::Anywhere,
        };

        match self {
            Self::NotFinite => {
                lacks_floats
                    && contains(ty, DataType::is_floating)
                    && !mask.is_some_and(Mask::hides_infinity)
            }
            // A missing row must not reveal what a mask hides.
            Self::ZeroByte => !capabilities.stores_nul && contains(ty, is_text) && mask.is_none(),
            Self::OutOfRange => {
                is_written_as_text && contains(ty, DataType::is_temporal) && mask.is_none()
            }
        }
    }
}

/// Checks the columns of a sink for one kind of unstorable value.
#[derive(Debug)]
pub(crate) struct StorabilityCheck {
    pub(crate) problem: UnstorableReason,
    columns: Vec<usize>,
    /// The name of the format or database, for messages.
    store: String,
}

impl StorabilityCheck {
    /// Creates the checks that apply to a sink's columns.
    pub(crate) fn for_sink(
        location: &DataLocation,
        written: &[SinkColumn],
        schema: &SchemaRef,
    ) -> Vec<Self> {
        let mask = |name: &str| {
            written
                .iter()
                .find(|column| column.name == name)?
                .mask
                .as_ref()
        };

        let with = |problem: UnstorableReason| {
            let fields = schema.fields().iter().enumerate();
            let fields = fields.filter(|(_, field)| {
                problem.concerns(&location.format, field.data_type(), mask(field.name()))
            });
            let store = if let StorageFormat::Database { system, .. } = location.format {
                system.to_string()
            } else {
                "JSON".to_owned()
            };
            Self {
                problem,
                store,
                columns: fields.map(|(at, _)| at).collect(),
            }
        };

        UnstorableReason::ALL
            .into_iter()
            .map(with)
            .filter(|found| !found.columns.is_empty())
            .collect()
    }

    /// The rows with an unstorable value. `None` if there are none.
    pub(crate) fn broken(&self, batch: &RecordBatch) -> Option<BooleanBuffer> {
        let columns = self
            .columns
            .iter()
            .filter_map(|at| batch.columns().get(*at));
        let broken = columns
            .filter_map(|column| unstorable_values(column, self.problem))
            .reduce(|all, column| &all | &column)?;
        (broken.count_set_bits() > 0).then_some(broken)
    }

    /// One quarantine reason per unstorable column of a row.
    pub(crate) fn reasons(&self, batch: &RecordBatch, row: usize) -> Vec<QuarantineReason> {
        let broken = |at: &&usize| {
            batch
                .columns()
                .get(**at)
                .and_then(|column| unstorable_values(&column.slice(row, 1), self.problem))
                .is_some_and(|b| b.value(0))
        };
        let fields = self
            .columns
            .iter()
            .filter(broken)
            .filter_map(|at| batch.schema_ref().fields().get(*at));
        fields
            .map(|field| self.problem.reason(field.name(), &self.store))
            .collect()
    }
}

fn is_text(ty: &DataType) -> bool {
    ty.is_string() || matches!(ty, DataType::Dictionary(_, values) if values.is_string())
}

/// Whether `is_wanted` holds for any leaf of a type.
fn contains(ty: &DataType, is_wanted: fn(&DataType) -> bool) -> bool {
    match ty {
        DataType::List(item) | DataType::Map(item, _) => contains(item.data_type(), is_wanted),
        DataType::Struct(parts) => parts
            .iter()
            .any(|part| contains(part.data_type(), is_wanted)),
        ty => is_wanted(ty),
    }
}

/// The values that are unstorable or contain an unstorable value. `None` if the type has no such
/// values.
fn unstorable_values(array: &ArrayRef, problem: UnstorableReason) -> Option<BooleanBuffer> {
    rows_containing(array, &|part| unstorable_leaves(part, problem))
}

/// Like [`unstorable_values`], but does not look inside lists, structs and maps.
fn unstorable_leaves(array: &dyn Array, problem: UnstorableReason) -> Option<BooleanBuffer> {
    Some(match array.data_type() {
        DataType::Float16 if problem == UnstorableReason::NotFinite => {
            let values = array.as_primitive::<Float16Type>().values();
            BooleanBuffer::collect_bool(array.len(), |row| {
                values.get(row).is_some_and(|value| !value.is_finite())
            })
        }
        DataType::Float32 if problem == UnstorableReason::NotFinite => {
            let values = array.as_primitive::<Float32Type>().values();
            BooleanBuffer::collect_bool(array.len(), |row| {
                values.get(row).is_some_and(|value| !value.is_finite())
            })
        }
        DataType::Float64 if problem == UnstorableReason::NotFinite => {
            let values = array.as_primitive::<Float64Type>().values();
            BooleanBuffer::collect_bool(array.len(), |row| {
                values.get(row).is_some_and(|value| !value.is_finite())
            })
        }
        ty if problem == UnstorableReason::ZeroByte && is_text(ty) => {
            let texts = cast(array, &DataType::Utf8View).ok()?;
            let texts = texts.as_string_view();
            BooleanBuffer::collect_bool(array.len(), |row| {
                memchr(0, texts.value(row).as_bytes()).is_some()
            })
        }
        ty if problem == UnstorableReason::ZeroByte && runi_io::json::is_json(ty) => {
            // After two backslashes, `u0000` is plain text.
            let has_zero = |text: &str| {
                text.contains(r"\u0000") && text.split(r"\\").any(|part| part.contains(r"\u0000"))
            };
            runi_io::json::texts(array)
                .ok()?
                .iter()
                .map(|text| text.is_some_and(has_zero))
                .collect()
        }
        _ if problem == UnstorableReason::OutOfRange => out_of_range(array)?,
        _ => return None,
    })
}
