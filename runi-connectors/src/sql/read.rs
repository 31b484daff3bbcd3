//! Reads a table. One query copies its rows to a local file, so the database is only locked for as
//! long as this takes, and a run that reads the source twice gets the same rows.

use super::endpoint::{DatabaseEndpoint, TableAddress};
use super::session::{ColumnDomain, RelationColumn, SessionAccess, SqlRelation, SqlSession};
use super::{SqlConnectorState, narrow_read, spelling, values};
use crate::common::connections::in_use;
use crate::common::narrow_read::NarrowRead;
use arrow::array::{AsArray, Date32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, TimeUnit};
use runi_formats::pgcopy::{CopyColumns, CopyEncoding};
use runi_io::StorageError;
use runi_io::dataset::LOAD_COLUMN;
use runi_io::source::{
    ColumnComparison, Comparator, DataFile, OpenSource, ReadAt, ReadOptions, SourceSpec,
};
use runi_io::temp::TempDirectory;
use runi_model::ir::DatabaseSystem;
use runi_model::sql::{literal, quote_name};
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};

/// The transaction in which the sources of a run are copied, so that all of them see the same state
/// of a database.
pub(super) type SqlSnapshot = Mutex<Option<Box<dyn SqlSession>>>;

/// The rows of a table: for each, the number of its cells, and the length and the text of each
/// cell.
#[derive(Debug)]
pub(super) struct CopiedRows {
    file: File,
    bytes: u64,
    query: CopyQuery,
    _directory: TempDirectory,
}

/// The name of a column, and the type that it is read for. Without one, it is not read.
type CopiedColumn = (String, Option<DataType>);

/// The rows and columns to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CopyQuery {
    /// The name in SQL.
    table: String,
    columns: Vec<CopiedColumn>,
    conditions: Vec<String>,
    /// See [`NarrowRead::violation`].
    violation: Option<String>,
}

impl CopyQuery {
    /// The part of the statement after `from`.
    fn table_and_filter(&self) -> String {
        if self.conditions.is_empty() {
            self.table.clone()
        } else {
            format!("{} where {}", self.table, self.conditions.join(" and "))
        }
    }

    /// Whether the result has the same rows as that of `other`, and all of its columns.
    fn covers(&self, other: &Self) -> bool {
        let mut both = self.columns.iter().zip(&other.columns);
        self.conditions == other.conditions
            && self.columns.len() == other.columns.len()
            && both
                .all(|(own, wanted)| own.0 == wanted.0 && (wanted.1.is_none() || own.1 == wanted.1))
    }

    /// The query for the used rows and `columns`. It also returns the rows that may violate the
    /// contract: a separate query for them would need a snapshot, which not every table has.
    fn narrowed(&self, narrow: &NarrowRead, columns: Vec<CopiedColumn>) -> Self {
        let mut conditions = self.conditions.clone();
        if !narrow.predicates.is_empty() {
            let used = narrow.predicates.join(" and ");
            conditions.push(match &narrow.violation {
                Some(violation) => format!("({used} or {violation})"),
                None => used,
            });
        }

        Self {
            table: self.table.clone(),
            columns,
            conditions,
            violation: narrow.violation.clone(),
        }
    }
}

fn typed_columns(names: &[String], matched: &CopyColumns) -> Vec<CopiedColumn> {
    let types = matched.types().map(Option::<&DataType>::cloned);
    names.iter().cloned().zip(types).collect()
}

pub(super) fn open(
    spec: &SourceSpec<'_>,
    shared: &SqlConnectorState,
    sources: &[TableAddress],
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let address = TableAddress::of(spec.location)?;
    let endpoint = shared
        .existing(&address)?
        .ok_or_else(|| address.missing(spec.name))?;

    let locks = address.snapshot_locks(sources);
    let snapshot = in_use(
        &shared.snapshots,
        (endpoint.key.clone(), locks.clone()),
        || Ok(SqlSnapshot::default()),
    )?;
    let mut kept = runi_model::lock(&snapshot);
    // After an error, the session is not put back.
    let mut session = match kept.take() {
        Some(session) => session,
        None => {
            let mut session =
                shared.connect_until(&endpoint, SessionAccess::Read, spec.interrupt)?;
            session
                .lock_for_snapshot(&locks)
                .map_err(address.failed("read"))?;
            session
        }
    };

    let Some(mut relation) = session
        .describe(&address.table)
        .map_err(address.failed("read"))?
    else {
        *kept = Some(session);
        return Err(address.missing(spec.name));
    };
    session
        .check_snapshot(&address.table)
        .map_err(address.failed("read"))?;

    if !spec.wants_load_column() {
        relation.columns.retain(|column| column.name != LOAD_COLUMN);
    }

    let names = field_names(spec, &address, &relation);
    let mut matched = CopyColumns::new(spec, names.clone())?;
    let full = CopyQuery {
        table: session.name(&address.table),
        columns: typed_columns(&names, &matched),
        conditions: conditions(&relation, &names, spec),
        violation: None,
    };
    let narrow = narrow_read::plan(spec, address.system, &relation, &matched);
    let narrowed = narrow.as_ref().map(|narrow| {
        let mut remaining = matched.clone();
        narrow.apply(&mut remaining);
        full.narrowed(narrow, typed_columns(&names, &remaining))
    });

    let key = (
        endpoint.key.clone(),
        address.target(),
        format!(
            "{}\0{}\0{}",
            spec.name,
            spec.contract.map_or("", |contract| &contract.name),
            full.table_and_filter()
        ),
    );
    let earlier = runi_model::lock(&shared.copies)
        .get(&key)
        .and_then(Weak::upgrade)
        .filter(|copied| copied.query.covers(&full) || narrowed.as_ref() == Some(&copied.query));
    let copied = match earlier {
        Some(copied) => copied,
        None => {
            let directory = TempDirectory::create(&shared.root)?;
            let mut copier = TableCopier {
                session: &mut *session,
                system: address.system,
                relation: &relation,
                interrupt: spec.interrupt,
            };
            let copied = copier.copy(&full, narrowed, directory);
            let copied = Arc::new(copied.map_err(address.failed("read"))?);

            let mut copies = runi_model::lock(&shared.copies);
            copies.retain(|_, copied| copied.strong_count() > 0);
            copies.insert(key, Arc::downgrade(&copied));
            copied
        }
    };
    if let Some(narrow) = narrow.filter(|_| !copied.query.covers(&full)) {
        narrow.apply(&mut matched);
    }

    *kept = Some(session);
    drop(kept);
    Ok(read_copy(spec, matched, copied, snapshot, options))
}

fn read_copy(
    spec: &SourceSpec<'_>,
    columns: CopyColumns,
    copied: Arc<CopiedRows>,
    snapshot: Arc<SqlSnapshot>,
    options: &ReadOptions,
) -> OpenSource {
    let bytes = copied.bytes;
    let encodings = vec![CopyEncoding::Text; copied.query.columns.len()];
    let rows = CopiedRowsReader {
        copied,
        snapshot: Mutex::new(Some(snapshot)),
    };

    let file = DataFile::fixed(&spec.location.path, bytes, rows);
    columns.open(spec, encodings, file, options)
}

/// The name that each column has in the contract, where it may differ in case or be an old name.
pub(super) fn field_names(
    spec: &SourceSpec<'_>,
    address: &TableAddress,
    relation: &SqlRelation,
) -> Vec<String> {
    let known = spec.contract.iter().flat_map(|contract| {
        let fields = contract.fields.iter().map(|field| &field.name);
        fields.chain(contract.renamed.iter().map(|rule| &rule.from))
    });
    spelling::fields(address.system, relation, &known.collect::<Vec<_>>())
}

/// Copies a table to a local file.
struct TableCopier<'a> {
    session: &'a mut dyn SqlSession,
    system: DatabaseSystem,
    relation: &'a SqlRelation,
    interrupt: &'a AtomicBool,
}

impl TableCopier<'_> {
    /// Copies the result of `narrowed`, or that of `full` if a row may violate the contract.
    fn copy(
        &mut self,
        full: &CopyQuery,
        narrowed: Option<CopyQuery>,
        directory: TempDirectory,
    ) -> io::Result<CopiedRows> {
        // The file has no name, so nobody else can read it.
        let mut file = tempfile::tempfile_in(directory.path())?;

        let query = match narrowed {
            Some(narrowed) if !self.has_invalid_text(full)? && self.write(&narrowed, &file)? => {
                narrowed
            }
            _ => {
                file.set_len(0)?;
                file.rewind()?;
                self.write(full, &file)?;
                full.clone()
            }
        };
        Ok(CopiedRows {
            bytes: file.metadata()?.len(),
            file,
            query,
            _directory: directory,
        })
    }

    fn has_invalid_text(&mut self, query: &CopyQuery) -> io::Result<bool> {
        if self.system != DatabaseSystem::Sqlite {
            return Ok(false);
        }

        let columns = self.relation.columns.iter().zip(&query.columns);
        let texts: Vec<String> = columns
            .filter(|(_, (_, ty))| *ty == Some(DataType::Utf8View))
            .map(|(column, _)| quote_name(&column.name))
            .collect();
        let from = query.table_and_filter();
        narrow_read::has_invalid_text(&mut *self.session, &texts, &from, self.interrupt)
    }

    /// Writes the result of `query`. Returns `false` if the file is incomplete, because a row has
    /// matched [`CopyQuery::violation`].
    fn write(&mut self, query: &CopyQuery, file: &File) -> io::Result<bool> {
        let mut selected = Vec::new();
        for (column, (_, ty)) in self.relation.columns.iter().zip(&query.columns) {
            selected.push(match ty {
                Some(_) => self.session.selected(column)?,
                None => "null".to_owned(),
            });
        }
        if let Some(violation) = &query.violation {
            selected.push(format!("case when {violation} then 'invalid' end"));
        }
        let from = query.table_and_filter();
        let sql = format!("select {} from {from}", selected.join(", "));

        let interrupt = self.interrupt;
        let mut to = BufWriter::with_capacity(256 << 10, file);
        let mut is_complete = true;
        self.session.query_until(&sql, interrupt, &mut |cells| {
            if interrupt.load(Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }

            // The rest of the result is still received, so that the session stays usable.
            is_complete &= cells.get(query.columns.len()).is_none_or(Option::is_none);
            if is_complete {
                write_row(&mut to, cells, &query.columns)?;
            }
            Ok(())
        })?;

        to.flush()?;
        Ok(is_complete)
    }
}

fn write_row(
    to: &mut impl Write,
    cells: &[Option<&[u8]>],
    columns: &[CopiedColumn],
) -> io::Result<()> {
    let count = i16::try_from(columns.len()).map_err(io::Error::other)?;
    to.write_all(&count.to_be_bytes())?;

    for (cell, (_, ty)) in cells.iter().zip(columns) {
        let digits = cell
            .filter(|_| *ty == Some(DataType::BinaryView))
            .map(hex::encode);
        let text = digits.as_deref().map(str::as_bytes).or(*cell);
        let length = text
            .map_or(Ok(-1), |text| i32::try_from(text.len()))
            .map_err(io::Error::other)?;
        to.write_all(&length.to_be_bytes())?;
        to.write_all(text.unwrap_or_default())?;
    }
    Ok(())
}

/// The predicates to push down, unless the skipped rows could be duplicates of others.
/// `names` are the columns' names in the scenario.
fn conditions(relation: &SqlRelation, names: &[String], spec: &SourceSpec<'_>) -> Vec<String> {
    let is_unique = |key: &[String]| !relation.keys_are_hints && relation.is_unique(key);
    let has_no_duplicates = spec
        .contract
        .is_some_and(|contract| contract.unique_columns().all(is_unique));
    let needed: Vec<&ColumnComparison> = if has_no_duplicates {
        spec.scope().iter().collect()
    } else {
        spec.pruning_predicates().collect()
    };

    let of_column = |comparison: &ColumnComparison| {
        let at = names.iter().position(|name| *name == comparison.column)?;
        let column = relation.columns.get(at)?;
        let condition = condition(column, comparison)?;
        let name = quote_name(&column.name);

        Some(match column.values {
            _ if !comparison.or_null => condition,
            // MySQL has zero dates, which belong in the quarantine.
            ColumnDomain::Dates | ColumnDomain::LocalTimes | ColumnDomain::Instants => {
                format!("({condition} or {name} is null or {name} < '0001-01-01')")
            }
            _ => format!("({condition} or {name} is null)"),
        })
    };
    needed.into_iter().filter_map(of_column).collect()
}

/// `None` if the database may compare the values differently from Runi.
pub(super) fn condition(column: &RelationColumn, comparison: &ColumnComparison) -> Option<String> {
    let name = quote_name(&column.name);
    let operator = comparison.operator.sql();
    let value = &comparison.value;
    let time = |value: &dyn arrow::array::Array| {
        let text = values::first_text(value)?;
        // Each system writes the years before 1 and after 9999 in its own way.
        (text.starts_with(|c: char| c.is_ascii_digit()) && !text.starts_with("0000"))
            .then(|| literal(&text))
    };

    let constant = match (column.values, value.data_type()) {
        (ColumnDomain::Integers, ty) if ty.is_integer() => values::first_text(value)?,
        (ColumnDomain::Mixed, DataType::Date32 | DataType::Timestamp(..))
            if !matches!(
                comparison.operator,
                Comparator::Less | Comparator::LessOrEqual
            ) =>
        {
            // A string can have any UTC offset, so only its date is usable. Numbers and signed
            // years sort before all dates.
            let day = cast(value, &DataType::Date32)
                .ok()?
                .as_primitive::<Date32Type>()
                .values()
                .first()?
                .checked_sub(2)?;
            return Some(format!(
                "({name} >= {} or {name} < '0000-')",
                time(&Date32Array::from(vec![day]))?
            ));
        }
        (_, DataType::Timestamp(TimeUnit::Nanosecond, _)) => return None,
        (ColumnDomain::Dates, DataType::Date32)
        | (ColumnDomain::Instants, DataType::Timestamp(..)) => time(value)?,
        (ColumnDomain::LocalTimes, DataType::Timestamp(_, zone))
            if zone.as_deref().is_none_or(|zone| zone == "UTC") =>
        {
            time(value)?
        }
        _ => return None,
    };
    Some(format!("{name} {operator} {constant}"))
}

/// Ends the transaction of the sources, because it would block a change, or not see it.
pub(super) fn end_snapshot(shared: &SqlConnectorState, endpoint: &DatabaseEndpoint) {
    let snapshots: Vec<_> = runi_model::lock(&shared.snapshots)
        .iter()
        .filter(|((key, _), _)| *key == endpoint.key)
        .filter_map(|(_, snapshot)| snapshot.upgrade())
        .collect();
    for snapshot in snapshots {
        *runi_model::lock(&snapshot) = None;
    }
}

/// Lets sources that are opened from now on see the new rows of a table.
pub(super) fn invalidate(
    shared: &SqlConnectorState,
    endpoint: &DatabaseEndpoint,
    address: &TableAddress,
) {
    end_snapshot(shared, endpoint);
    let changed = address.target();
    runi_model::lock(&shared.copies)
        .retain(|(key, target, _), _| *key != endpoint.key || *target != changed);
}

struct CopiedRowsReader {
    copied: Arc<CopiedRows>,
    /// A run opens all sources before it reads one. So the snapshot ends when each of its sources
    /// has been read from.
    snapshot: Mutex<Option<Arc<SqlSnapshot>>>,
}

impl ReadAt for CopiedRowsReader {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        *runi_model::lock(&self.snapshot) = None;
        self.copied.file.read_at(buffer, offset)
    }
}
