//! Reads a table. One query copies its rows to a local Arrow file, so that a run which reads the
//! source twice gets the same rows.

use super::session::{AdbcSession, quoted};
use super::{AdbcConnector, AdbcError, anomalies};
use crate::common::narrow_read::{ColumnFacts, NarrowRead, StoredType};
use arrow::array::{Array, ArrayRef, NullArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use arrow::ipc::writer::StreamWriter;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use runi_formats::typed::SourceFields;
use runi_formats::uuids::with_uuid_strings;
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::digests::version_digest;
use runi_io::source::{
    ColumnComparison, DataFile, InputFile, OpenSource, ReadAt, ReadOptions, SourcePiece,
    SourceReader, SourceSpec, WARN_ABOUT_DRIFT, drift,
};
use runi_io::temp::TempDirectory;
use runi_model::contract::Contract;
use runi_model::ir::TableName;
use runi_model::lock;
use runi_model::sql::quote_name;
use std::fs::File;
use std::io::{self, BufWriter};
use std::sync::{Arc, Weak};

/// The address of a table, and the name of its source.
pub(super) type CopyKey = (String, String);

/// The result of a query, as an Arrow IPC stream in an unnamed file.
#[derive(Debug)]
pub(super) struct CopiedTable {
    file: File,
    bytes: u64,
    rows: u64,
    /// All columns of the table.
    schema: SchemaRef,
    query: TableQuery,
    _directory: TempDirectory,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct TableQuery {
    /// The columns that the contract reads.
    columns: Vec<String>,
    /// The conditions for the rows that the run is about.
    scope: Vec<String>,
    /// See [`anomalies::dimension_probe`].
    probe: Option<String>,
    /// What else the query leaves out.
    narrowing: Option<Narrowing>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Narrowing {
    read: NarrowRead,
    /// The columns of [`NarrowRead::omitted_fields`].
    omitted_columns: Vec<String>,
}

pub(super) fn open(
    connector: &AdbcConnector,
    spec: &SourceSpec<'_>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let key = (spec.location.path.clone(), spec.name.to_owned());
    let earlier = lock(&connector.copies).get(&key).and_then(Weak::upgrade);
    let copied = match earlier {
        Some(copied)
            if copied
                .query
                .covers(&TableQuery::plan(spec, &copied.schema)?) =>
        {
            copied
        }
        _ => Arc::new(fetch(connector, spec)?),
    };
    lock(&connector.copies).insert(key, Arc::downgrade(&copied));

    // Drift is a property of the table, and not of the selected columns.
    let (_, drift) = SourceFields::new(spec, &spec.location.path, &copied.schema)?;
    let lenient = spec.contract.map(|contract| Contract {
        drift: WARN_ABOUT_DRIFT,
        ..contract.clone()
    });
    let copy_spec = SourceSpec {
        contract: lenient.as_ref(),
        ..*spec
    };

    let content = CopyContent(Arc::clone(&copied));
    let file = DataFile::fixed(&spec.location.path, copied.bytes, content);
    let source = runi_formats::ipc::open(&copy_spec, vec![file], options)?;
    Ok(OpenSource {
        schema: source.schema,
        drift: drift::check(spec, drift)?,
        rows: Some(copied.rows),
        reader: Box::new(CopyReader {
            inner: source.reader,
            copied,
        }),
    })
}

fn fetch(connector: &AdbcConnector, spec: &SourceSpec<'_>) -> Result<CopiedTable, StorageError> {
    let address = &spec.location.path;
    let no_input = || StorageError::NoInput {
        source_name: spec.name.to_owned(),
        pattern: address.clone(),
        nearest: None,
    };

    let table = TableName::of_address(address).ok_or_else(no_input)?;
    let mut session = connector.settings.connect(spec.location, spec.interrupt)?;
    let schema = session.schema(&table, spec.interrupt);
    let schema = schema.map_err(|error| error.into_storage_error(address))?;
    let schema = schema.ok_or_else(no_input)?;
    anomalies::check_table(&schema).map_err(StorageError::io("read", address.as_str()))?;

    let mut query = TableQuery::plan(spec, &schema)?;
    let directory = TempDirectory::create(&connector.settings.root)?;
    let failed = |error| StorageError::io("write", directory.path())(error);

    loop {
        let file = tempfile::tempfile_in(directory.path()).map_err(failed)?;
        match query.copy(&mut session, &table, spec, &file) {
            Ok(Some(rows)) => {
                return Ok(CopiedTable {
                    bytes: file.metadata().map_err(failed)?.len(),
                    file,
                    rows,
                    schema,
                    query,
                    _directory: directory,
                });
            }
            Ok(None) => query.narrowing = None,
            // ADBC does not tell the dialect, and some compare no dates with strings.
            Err(AdbcError::Driver(_)) if query.has_conditions() => {
                tracing::warn!(
                    address,
                    "the database rejects a filter, so all rows are read"
                );
                (query.scope, query.narrowing) = (Vec::new(), None);
            }
            Err(error) => return Err(without_values(error, spec).into_storage_error(address)),
        }
    }
}

fn without_values(mut error: AdbcError, spec: &SourceSpec<'_>) -> AdbcError {
    if let AdbcError::Driver(error) = &mut error
        && spec.has_sensitive_fields()
    {
        error.message = format!(
            "the query has failed (SQLSTATE `{}`); the driver's message is hidden, because it may \
             quote a sensitive value",
            error.sqlstate
        );
    }
    error
}

impl TableQuery {
    /// # Errors
    /// When the contract does not allow the drift of the table.
    fn plan(spec: &SourceSpec<'_>, schema: &Schema) -> Result<Self, StorageError> {
        let (matched, drift) = SourceFields::new(spec, &spec.location.path, schema)?;
        drift::check(spec, drift)?;

        // Each column that is read, with the name of its field.
        let fields = matched.schema.fields().iter().zip(&matched.columns);
        let columns: Vec<(&String, &FieldRef)> = fields
            .filter_map(|(field, name)| {
                Some((field.name(), schema.fields().find(name.as_ref()?)?.1))
            })
            .collect();
        let translate = |comparison: &ColumnComparison| {
            let (_, column) = columns.iter().find(|(it, _)| **it == comparison.column)?;
            condition(column, comparison)
        };

        let facts = columns.iter().filter_map(|(field, column)| {
            Some(ColumnFacts {
                name: column.name(),
                field: spec.contract?.field(field)?,
                ty: stored_type(column),
                // Many warehouses do not enforce their constraints.
                is_not_null: false,
                anomaly: None,
                size: None,
            })
        });
        let facts: Vec<ColumnFacts<'_>> = facts.collect();
        let narrowing = NarrowRead::plan(spec, &facts, &[], |_, it| translate(it)).map(|read| {
            let omitted = facts.iter();
            let omitted = omitted.filter(|it| read.omitted_fields.contains(&it.field.name));
            Narrowing {
                omitted_columns: omitted.map(|it| it.name.to_owned()).collect(),
                read,
            }
        });

        Ok(Self {
            columns: columns.iter().map(|(_, it)| it.name().clone()).collect(),
            scope: spec.pruning_predicates().filter_map(translate).collect(),
            probe: anomalies::dimension_probe(columns.iter().map(|(_, it)| it.as_ref())),
            narrowing,
        })
    }

    /// Whether the result can stand in for that of `other`.
    fn covers(&self, other: &Self) -> bool {
        let has_rows = self.scope == other.scope || self.scope.is_empty();
        let has_columns = other.columns.iter().all(|it| self.columns.contains(it));
        self == other || (self.narrowing.is_none() && has_rows && has_columns)
    }

    fn has_conditions(&self) -> bool {
        !self.scope.is_empty() || self.narrowing.is_some()
    }

    fn is_omitted(&self, column: &String) -> bool {
        let narrowing = self.narrowing.as_ref();
        narrowing.is_some_and(|it| it.omitted_columns.contains(column))
    }

    /// The last column of the result is not null in the rows that may violate the contract. A separate
    /// query for them would need a snapshot.
    fn sql(&self, table: &TableName) -> String {
        let read = self.narrowing.as_ref().map(|narrowing| &narrowing.read);
        let violation = read.and_then(|read| read.violation.as_deref());
        let violation = violation.unwrap_or("1 = 0");

        let columns = self.columns.iter().filter(|it| !self.is_omitted(it));
        let mut selected: Vec<String> = columns.map(|column| quote_name(column)).collect();
        selected.extend(self.probe.clone());
        if read.is_some() || selected.is_empty() {
            selected.push(format!(
                "case when {violation} then 1 end as runi_violation"
            ));
        }

        let mut conditions = self.scope.clone();
        if let Some(read) = read.filter(|read| !read.predicates.is_empty()) {
            let used = read.predicates.join(" and ");
            conditions.push(format!("({used} or {violation})"));
        }

        let sql = format!("select {} from {}", selected.join(", "), quoted(table));
        match conditions.as_slice() {
            [] => sql,
            all => format!("{sql} where {}", all.join(" and ")),
        }
    }

    /// Writes the result to `file`, and returns the number of rows. `None` if the query was narrowed,
    /// but a row may violate the contract.
    fn copy(
        &self,
        session: &mut AdbcSession,
        table: &TableName,
        spec: &SourceSpec<'_>,
        file: &File,
    ) -> Result<Option<u64>, AdbcError> {
        let mut writer = None;
        let mut write = |batch: &RecordBatch| {
            let batch = with_uuid_strings(self.with_all_columns(batch)?)?;
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(StreamWriter::try_new(
                    BufWriter::new(file),
                    &batch.schema(),
                )?),
            };
            writer.write(&batch)?;
            writer.flush()
        };

        let (mut rows, mut is_valid) = (0, true);
        let sql = session.in_dialect(&self.sql(table))?;
        let connection = &mut session.connection;
        let schema = connection.query(&sql, spec.interrupt, &mut |batch| {
            let violations = batch.columns().last().filter(|_| self.narrowing.is_some());
            is_valid &= violations.is_none_or(|it| it.logical_null_count() == it.len());
            rows += batch.num_rows() as u64;

            // The rest of the result is still received, so that the connection stays usable.
            if is_valid {
                anomalies::check_batch(&batch)?;
                write(&batch).map_err(io::Error::other)?;
            }
            Ok(())
        })?;

        if rows == 0 {
            write(&RecordBatch::new_empty(schema)).map_err(io::Error::other)?;
        }
        Ok(is_valid.then_some(rows))
    }

    /// Adds nulls for the omitted columns, and removes the column of the violations.
    fn with_all_columns(&self, batch: &RecordBatch) -> arrow::error::Result<RecordBatch> {
        let mut fetched = batch.schema_ref().fields().iter().zip(batch.columns());
        let mut fields = Vec::new();
        let mut arrays: Vec<ArrayRef> = Vec::new();

        for name in &self.columns {
            if !self.is_omitted(name)
                && let Some((field, array)) = fetched.next()
            {
                fields.push(Field::clone(field).with_name(name).with_nullable(true));
                arrays.push(Arc::clone(array));
            } else {
                fields.push(Field::new(name, DataType::Null, true));
                arrays.push(Arc::new(NullArray::new(batch.num_rows())));
            }
        }
        batch_of(Arc::new(Schema::new(fields)), arrays, batch.num_rows())
    }
}

fn stored_type(column: &Field) -> StoredType {
    let ty = column.data_type();
    let bits = ty.primitive_width().unwrap_or_default() as u32 * 8;
    match *ty {
        DataType::Boolean => StoredType::Boolean,
        _ if ty.is_signed_integer() => StoredType::signed(bits),
        _ if ty.is_unsigned_integer() => StoredType::unsigned(bits),
        DataType::Decimal128(precision, scale) => StoredType::Decimal { precision, scale },
        DataType::Float32 => StoredType::Float32,
        DataType::Float64 => StoredType::Float64,
        _ if ty.is_string() => StoredType::Text,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => StoredType::Binary,
        DataType::Date32 => StoredType::Date,
        DataType::Timestamp(TimeUnit::Nanosecond, _) => StoredType::Other,
        DataType::Timestamp(_, None) => StoredType::LocalTime,
        DataType::Timestamp(_, Some(_)) => StoredType::Instant,
        _ => StoredType::Other,
    }
}

/// `None` if a database may compare the values differently from Runi, as with strings and floats.
fn condition(column: &Field, comparison: &ColumnComparison) -> Option<String> {
    let value = &comparison.value;
    let constant = match (stored_type(column), value.data_type()) {
        (StoredType::Integer { .. }, ty) if ty.is_integer() => first_text(value)?,
        (StoredType::Date, DataType::Date32) => temporal_literal(value, "")?,
        (_, DataType::Timestamp(TimeUnit::Nanosecond, _)) => return None,
        (StoredType::LocalTime, DataType::Timestamp(_, None)) => temporal_literal(value, "")?,
        (StoredType::Instant, DataType::Timestamp(unit, Some(_))) => {
            // A direct cast would return the local time.
            let utc = cast(value, &DataType::Int64).ok()?;
            temporal_literal(
                &cast(&utc, &DataType::Timestamp(*unit, None)).ok()?,
                "+00:00",
            )?
        }
        _ => return None,
    };

    let name = quote_name(column.name());
    let condition = format!("{name} {} {constant}", comparison.operator.sql());
    Some(if comparison.or_null {
        format!("({condition} or {name} is null)")
    } else {
        condition
    })
}

fn first_text(values: &dyn Array) -> Option<String> {
    let options = FormatOptions::new().with_timestamp_format(Some("%Y-%m-%d %H:%M:%S%.f"));
    let texts = ArrayFormatter::try_new(values, &options).ok()?;
    texts.value(0).try_to_string().ok()
}

/// `None` outside of the years 1 to 9999, which each database writes in its own way.
fn temporal_literal(values: &dyn Array, offset: &str) -> Option<String> {
    let text = first_text(values)?;
    let is_portable = text.starts_with(|c: char| c.is_ascii_digit()) && !text.starts_with("0000");
    is_portable.then(|| format!("'{text}{offset}'"))
}

struct CopyContent(Arc<CopiedTable>);

impl ReadAt for CopyContent {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.file.read_at(buffer, offset)
    }
}

/// Tells the engine what the query has left out.
struct CopyReader {
    inner: Box<dyn SourceReader>,
    copied: Arc<CopiedTable>,
}

impl SourceReader for CopyReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        self.inner.next()
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        let mut inputs = self.inner.finish()?;
        if self.copied.query.narrowing.is_some() {
            for input in &mut inputs {
                input.digest = version_digest(blake3::hash(input.digest.as_bytes()));
            }
        }
        Ok(inputs)
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
        self.inner.progress()
    }

    fn omitted_fields(&self) -> &[String] {
        let narrowing = self.copied.query.narrowing.as_ref();
        narrowing.map_or(&[], |narrowing| &narrowing.read.omitted_fields)
    }
}
