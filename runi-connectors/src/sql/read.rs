//! Reads a table. One query copies its rows to a local file, so the database is only locked for as
//! long as this takes, and a run that reads the source twice gets the same rows.

use super::endpoint::{DatabaseEndpoint, TableAddress};
use super::session::{ColumnDomain, RelationColumn, SessionAccess, SqlRelation, SqlSession};
use super::{SqlConnectorState, spelling, values};
use crate::common::connections::in_use;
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
use runi_model::sql::{literal, quote_name};
use std::fs::File;
use std::io::{self, BufWriter, Write};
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
    /// The names of the columns, and the types that they were read for.
    columns: Vec<(String, Option<DataType>)>,
    _directory: TempDirectory,
}

impl CopiedRows {
    fn has(&self, columns: &[(String, Option<DataType>)]) -> bool {
        let mut both = self.columns.iter().zip(columns);
        self.columns.len() == columns.len()
            && both
                .all(|(own, wanted)| own.0 == wanted.0 && (wanted.1.is_none() || own.1 == wanted.1))
    }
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
    let matched = CopyColumns::new(spec, names.clone())?;

    let from = format!(
        "{}{}",
        session.name(&address.table),
        conditions(&relation, &names, spec)
    );
    let columns: Vec<_> = names
        .into_iter()
        .zip(matched.types().map(Option::<&DataType>::cloned))
        .collect();
    let key = (
        endpoint.key.clone(),
        address.target(),
        format!(
            "{}\0{}\0{from}",
            spec.name,
            spec.contract.map_or("", |contract| &contract.name)
        ),
    );

    let earlier = runi_model::lock(&shared.copies)
        .get(&key)
        .and_then(Weak::upgrade)
        .filter(|copied| copied.has(&columns));
    let copied = match earlier {
        Some(copied) => copied,
        None => {
            let directory = TempDirectory::create(&shared.root)?;
            let copied = Arc::new(
                copy(
                    &mut *session,
                    &relation,
                    columns,
                    &from,
                    directory,
                    spec.interrupt,
                )
                .map_err(address.failed("read"))?,
            );
            let mut copies = runi_model::lock(&shared.copies);
            copies.retain(|_, copied| copied.strong_count() > 0);
            copies.insert(key, Arc::downgrade(&copied));
            copied
        }
    };

    *kept = Some(session);
    drop(kept);
    let bytes = copied.bytes;
    let encodings = vec![CopyEncoding::Text; copied.columns.len()];
    let rows = CopiedRowsReader {
        copied,
        snapshot: Mutex::new(Some(snapshot)),
    };
    Ok(matched.open(
        spec,
        encodings,
        DataFile::fixed(&spec.location.path, bytes, rows),
        options,
    ))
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

fn copy(
    session: &mut dyn SqlSession,
    relation: &SqlRelation,
    columns: Vec<(String, Option<DataType>)>,
    from: &str,
    directory: TempDirectory,
    interrupt: &AtomicBool,
) -> io::Result<CopiedRows> {
    let selected = |(column, (_, ty)): (&RelationColumn, &(_, Option<_>))| {
        ty.as_ref()
            .map_or(Ok("null".to_owned()), |_| session.selected(column))
    };
    let selected = relation
        .columns
        .iter()
        .zip(&columns)
        .map(selected)
        .collect::<io::Result<Vec<_>>>()?;
    let count = i16::try_from(columns.len()).map_err(io::Error::other)?;

    // The file has no name, so nobody else can read it.
    let mut to = BufWriter::with_capacity(256 << 10, tempfile::tempfile_in(directory.path())?);
    session.query_until(
        &format!("select {} from {from}", selected.join(", ")),
        interrupt,
        &mut |cells| {
            if interrupt.load(Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            to.write_all(&count.to_be_bytes())?;
            for (cell, (_, ty)) in cells.iter().zip(&columns) {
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
        },
    )?;

    let file = to.into_inner()?;
    Ok(CopiedRows {
        bytes: file.metadata()?.len(),
        file,
        columns,
        _directory: directory,
    })
}

/// The `where` clause for pushed-down predicates, unless the skipped rows could be duplicates of
/// others. `names` are the columns' names in the scenario.
fn conditions(relation: &SqlRelation, names: &[String], spec: &SourceSpec<'_>) -> String {
    let is_unique = |key: &[String]| !relation.keys_are_hints && relation.is_unique(key);
    let has_no_duplicates = spec
        .contract
        .is_some_and(|contract| contract.unique_columns().all(is_unique));
    let needed: Vec<&ColumnComparison> = if has_no_duplicates {
        spec.needed.iter().collect()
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
    let conditions: Vec<String> = needed.into_iter().filter_map(of_column).collect();
    if conditions.is_empty() {
        String::new()
    } else {
        format!(" where {}", conditions.join(" and "))
    }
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
