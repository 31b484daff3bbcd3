//! Delta tables on the local disk. Each write is one commit. Except for appends, it writes the whole table again.

use crate::files::{Format, read_parquet, write_beside};
use crate::paths;
use crate::rows::{self, cast, conform};
use crate::sink::{Mode, Output};
use crate::sql::Engine;
use anyhow::{Context, Result, anyhow, bail, ensure};
use datafusion::arrow::array::{BooleanArray, RecordBatch, StringArray, new_null_array};
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{Field, Schema};
use deltalake_core::kernel::engine::arrow_conversion::{TryIntoArrow, TryIntoKernel};
use deltalake_core::kernel::transaction::{CommitBuilder, TableReference};
use deltalake_core::kernel::{Action, StructType, Transaction};
use deltalake_core::operations::create::CreateBuilder;
use deltalake_core::protocol::{DeltaOperation, SaveMode};
use deltalake_core::writer::{DeltaWriter, RecordBatchWriter};
use deltalake_core::{DeltaTable, open_table};
use std::io::Error;
use std::path::Path;
use std::sync::Arc;
use url::Url;

/// The column in which `runi run` stores the interval of each row.
const LOAD_COLUMN: &str = "_runi_load";

/// The file in a table with the keys and the times of the changes that may have left no row, so that a late change cannot undo them.
const TOMBSTONES: &str = "_tombstones/keys.parquet";

/// What the next commit writes.
pub(crate) struct Commit {
    rows: RecordBatch,
    tombstones: Option<RecordBatch>,
}

fn url(path: &str) -> Result<Url> {
    Url::from_directory_path(std::fs::canonicalize(path)?).map_err(|()| anyhow!("the path is invalid"))
}

async fn open(path: &str) -> Result<Option<DeltaTable>> {
    Ok(if paths::resolve(Path::new(path).join("_delta_log"))?.is_dir() { Some(open_table(url(path)?).await?) } else { None })
}

pub(crate) async fn read(path: &str) -> Result<Vec<RecordBatch>> {
    batches(path, &open(path).await?.context("it is not a Delta table")?)
}

fn batches(path: &str, table: &DeltaTable) -> Result<Vec<RecordBatch>> {
    let state = table.snapshot()?;
    let mapping = state.metadata().configuration().get("delta.columnMapping.mode");
    ensure!(mapping.is_none_or(|mode| mode == "none"), "tables with column mapping cannot be read");
    let schema: Schema = state.schema().as_ref().try_into_arrow()?;
    let mut files: Vec<_> = state.log_data().into_iter().collect();
    files.sort_by_key(|file| (file.modification_time(), file.path().into_owned()));
    let mut batches = Vec::new();
    for file in files {
        ensure!(file.deletion_vector_descriptor().is_none(), "tables with deletion vectors cannot be read");
        let partition = file.partition_values_map();
        for batch in read_parquet(&paths::resolve(format!("{path}/{}", file.path()))?)? {
            let mut columns = Vec::new();
            for field in schema.fields().iter().filter(|field| field.name() != LOAD_COLUMN) {
                // The other columns are those of the partition, and those that the table got later.
                let values = match (batch.column_by_name(field.name()), partition.get(field.name())) {
                    (Some(values), _) => cast(values, field.data_type())?,
                    (None, Some(Some(text))) => cast(&StringArray::from(vec![text.as_str(); batch.num_rows()]), field.data_type())?,
                    (None, _) => new_null_array(field.data_type(), batch.num_rows()),
                };
                columns.push((field.name().clone(), values));
            }
            batches.push(rows::batch(columns, batch.num_rows())?);
        }
    }
    Ok(batches)
}

fn columns(output: &Output) -> Result<StructType> {
    Ok(output.batch.schema_ref().as_ref().try_into_kernel()?)
}

/// Fails if the table has other columns, or rules that this writer does not check.
fn check(output: &Output, table: &DeltaTable) -> Result<()> {
    let (ours, theirs, metadata) = (columns(output)?, table.snapshot()?.schema(), table.snapshot()?.metadata());
    let is_known = |name: &str, ty| theirs.field(name).is_some_and(|field| field.data_type() == ty);
    let is_same = ours.fields().len() == theirs.fields().len() && ours.fields().all(|field| is_known(field.name(), field.data_type()));
    let is_same = is_same && metadata.partition_columns() == output.sink.partition;
    ensure!(is_same, "the table has other columns or partitions; write to a new table");
    let has_constraints = metadata.configuration().keys().any(|key| key.starts_with("delta.constraints."));
    ensure!(!has_constraints, "the table has constraints, which this sink cannot check");
    Ok(())
}

/// Fails if an earlier run has appended the same interval.
async fn check_interval(output: &Output, table: &DeltaTable) -> Result<()> {
    let Some(interval) = output.sink.interval else { return Ok(()) };
    let log = table.log_store();
    let is_new = table.snapshot()?.transaction_version(log.as_ref(), interval).await?.is_none();
    ensure!(is_new, "it already has the rows of `{interval}`; to load them again, delete the table");
    Ok(())
}

/// Computes the next commit. It changes nothing, so that a problem with one table leaves the others as they are.
pub(crate) fn prepare(output: &Output, engine: &Engine) -> Result<Commit> {
    let (sink, schema) = (&output.sink, output.batch.schema());
    let table = engine.runtime.block_on(open(&sink.path))?;
    let stored = match &table {
        Some(table) => {
            check(output, table)?;
            engine.runtime.block_on(check_interval(output, table))?;
            Arc::new(table.snapshot()?.schema().as_ref().try_into_arrow()?)
        }
        None => {
            columns(output)?;
            let is_free = !Path::new(&sink.path).exists() || std::fs::read_dir(&sink.path)?.next().is_none();
            ensure!(is_free, Error::other("it has other files, and is not a Delta table; use an empty directory"));
            Arc::clone(&schema)
        }
    };
    let (rows, tombstones) = match sink.mode {
        Mode::Overwrite | Mode::Append => (output.batch.clone(), None),
        Mode::Merge(..) | Mode::History(_) => combine(output, table.as_ref(), engine)?,
    };
    Ok(Commit { rows: conform(&rows, stored)?, tombstones })
}

/// All rows of a table that merges or keeps history, and its tombstones if its changes have an order.
fn combine(output: &Output, table: Option<&DeltaTable>, engine: &Engine) -> Result<(RecordBatch, Option<RecordBatch>)> {
    let (sink, schema) = (&output.sink, output.batch.schema());
    let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let file = paths::resolve(format!("{}/{TOMBSTONES}", sink.path))?;
    let mut tombstones = if table.is_some() && file.exists() { read_parquet(&file)? } else { Vec::new() };
    let kept = table.map_or(Ok(Vec::new()), |table| batches(&sink.path, table))?;
    engine.register("kept", &padded(&kept, &schema)?)?;
    engine.register("tombstones", &padded(&tombstones, &schema)?)?;

    let mut changes = vec![output.batch.clone()];
    changes.extend(output.deletes.iter().cloned());
    let retractions = retractions(output, &changes, engine)?;
    changes.extend(retractions.iter().cloned());
    let changes = padded(&changes, &schema)?;
    let is_deleted: Vec<bool> = (0..changes.num_rows()).map(|row| row >= output.batch.num_rows()).collect();
    let mut added = rows::columns(&changes);
    added.push((DELETED.to_owned(), Arc::new(BooleanArray::from(is_deleted))));
    engine.register("added", &rows::batch(added, changes.num_rows())?)?;

    let rows = match sink.mode {
        Mode::Merge(key, None) => return Ok((engine.select(&merge(&names, key, None))?, None)),
        Mode::Merge(key, order) => {
            tombstones.extend(output.deletes.iter().cloned().chain(retractions.filter(|_| sink.remembers_retractions)));
            engine.select(&merge(&names, key, order))?
        }
        Mode::History(key) => {
            tombstones.push(changes);
            engine.select(&history(&names, key))?
        }
        Mode::Overwrite | Mode::Append => bail!("the sink has no key"),
    };
    engine.register("tombstones", &padded(&tombstones, &schema)?)?;
    let columns = listed(&sink.mode.change_columns(), |name| name, ", ");
    Ok((rows, Some(engine.select(&format!("select distinct {columns} from tombstones"))?)))
}

/// The delivered keys that none of the `written` rows has, each with its greatest ordering value.
fn retractions(output: &Output, written: &[RecordBatch], engine: &Engine) -> Result<Option<RecordBatch>> {
    if output.delivered.is_empty() {
        return Ok(None);
    }
    engine.register("delivered", &padded(&output.delivered, output.batch.schema_ref())?)?;
    engine.register("written", &padded(written, output.batch.schema_ref())?)?;

    let (key, latest) = match output.sink.mode {
        Mode::Merge(key, Some(order)) => (key.to_vec(), format!(", max({0}) as {0}", quoted(order))),
        mode => (mode.change_columns(), String::new()),
    };
    let same_key = listed(&key, |name| format!("delivered.{name} = written.{name}"), " and ");
    let (has_key, key) = (listed(&key, |name| format!("{name} is not null"), " and "), listed(&key, |name| name, ", "));
    let sql = format!(
        "with missing as (select delivered.* from delivered left anti join written on {same_key})
        select {key}{latest} from missing where {has_key} group by {key}"
    );
    engine.select(&sql).map(Some)
}

/// One batch with the columns of `schema`. Those that a part lacks are null.
fn padded(parts: &[RecordBatch], schema: &Schema) -> Result<RecordBatch> {
    let fields: Vec<Field> = schema.fields().iter().map(|field| Field::new(field.name(), field.data_type().clone(), true)).collect();
    let schema = Arc::new(Schema::new(fields));
    let mut batches = Vec::new();
    for part in parts {
        let mut columns = Vec::new();
        for field in schema.fields() {
            columns.push(match part.column_by_name(field.name()) {
                Some(values) => cast(values, field.data_type())?,
                None => new_null_array(field.data_type(), part.num_rows()),
            });
        }
        batches.push(RecordBatch::try_new(Arc::clone(&schema), columns)?);
    }
    Ok(concat_batches(&schema, &batches)?)
}

pub(crate) async fn commit(output: &Output, commit: &Commit) -> Result<()> {
    let (sink, is_append) = (&output.sink, matches!(output.sink.mode, Mode::Append));
    let table = match open(&sink.path).await? {
        Some(table) => table,
        None => {
            std::fs::create_dir_all(&sink.path)?;
            let create = CreateBuilder::new().with_location(url(&sink.path)?).with_columns(columns(output)?.fields().cloned());
            create.with_partition_columns(sink.partition.iter().copied()).await?
        }
    };
    // If the commit fails, running again repeats these changes.
    if let Some(tombstones) = commit.tombstones.as_ref().filter(|tombstones| tombstones.num_rows() > 0) {
        let target = paths::resolve(format!("{}/{TOMBSTONES}", sink.path))?;
        write_beside(TOMBSTONES, &target, &Format::Parquet, tombstones)?.persist(&target).map_err(|failure| failure.error)?;
    }
    let (state, mut writer) = (table.snapshot()?, RecordBatchWriter::for_table(&table)?);
    if commit.rows.num_rows() > 0 {
        writer.write(conform(&commit.rows, writer.arrow_schema())?).await?;
    }
    let mut actions: Vec<Action> = writer.flush().await?.into_iter().map(Action::Add).collect();
    actions.extend(state.log_data().into_iter().filter(|_| !is_append).map(|file| Action::Remove(file.remove_action(true))));
    actions.extend(sink.interval.map(|interval| Action::Txn(Transaction::new(interval, 1))));
    let mode = if is_append { SaveMode::Append } else { SaveMode::Overwrite };
    let operation = DeltaOperation::Write { mode, partition_by: None, predicate: None };
    CommitBuilder::default().with_actions(actions).build(Some(state as &dyn TableReference), table.log_store(), operation).await?;
    Ok(())
}

/// The column of `added` that says whether a row only removes others.
const DELETED: &str = "runi:deleted";

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn listed<'n>(names: impl IntoIterator<Item = &'n &'n str>, each: impl Fn(String) -> String, separator: &str) -> String {
    names.into_iter().map(|name| each(quoted(name))).collect::<Vec<_>>().join(separator)
}

fn merge(columns: &[&str], key: &[&str], order: Option<&str>) -> String {
    let all = listed(columns, |name| name, ", ");
    let same_key = listed(key, |name| format!("(added.{name} is not distinct from kept.{name})"), " and ");
    // Null is older than any value.
    let is_older = |order: String| format!("and (kept.{order} is null or kept.{order} <= added.{order})");
    let is_older = order.map(quoted).map(is_older).unwrap_or_default();
    let is_newer = |order: &str| format!("kept.{order} is not null and (added.{order} is null or kept.{order} > added.{order})");
    let is_obsolete = |order: String| format!("left anti join tombstones as kept on {same_key} and {}", is_newer(&order));
    let without_obsolete = order.map(quoted).map(is_obsolete).unwrap_or_default();
    format!(
        r#"with fresh as (select added.* from added {without_obsolete}),
        staying as (select kept.* from kept left anti join fresh as added on {same_key} {is_older})
        select {all} from staying
        union all select {all} from fresh as added left anti join staying as kept on {same_key} where not "{DELETED}""#
    )
}

/// Sorts the old versions, their ends and the new rows of each key by time, and derives all versions again. Each tombstone
/// repeats the state of its key at its time, and so ends a late version.
fn history(columns: &[&str], key: &[&str]) -> String {
    let values = || columns.iter().filter(|name| !["valid_from", "valid_to"].contains(name));
    let qualified = |name: &&str| format!("{}.{}", if key.contains(name) { "tombstones" } else { "kept" }, quoted(name));
    let confirmed = values().map(qualified).collect::<Vec<_>>().join(", ");
    let same_key = listed(key, |name| format!("kept.{name} = tombstones.{name}"), " and ");
    let (all, key) = (listed(values(), |name| name, ", "), listed(key.iter().filter(|name| **name != "valid_from"), |name| name, ", "));
    let by_time = format!("(partition by {key} order by valid_from)");
    let changed = listed(values(), |name| format!("({name} is distinct from lag({name}) over {by_time})"), " or ");
    format!(
        r#"with events as (
          select {all}, valid_from, "{DELETED}", 1 as "runi:rank" from added
          union all select {all}, valid_from, false, 2 from kept
          union all select {all}, valid_to, true, 3 from kept where valid_to is not null
          union all select {confirmed}, tombstones.valid_from, kept.valid_from is null, 4 from tombstones left join kept
            on {same_key} and kept.valid_from <= tombstones.valid_from and (kept.valid_to is null or kept.valid_to > tombstones.valid_from)
        ), ranked as (
          select *, row_number() over (partition by {key}, valid_from order by "runi:rank") as "runi:place" from events
        ), compared as (
          select *, "{DELETED}" or lag("{DELETED}", 1, true) over {by_time} or {changed} as "runi:changed"
          from ranked where "runi:place" = 1
        ), versions as (
          select *, lead(valid_from) over {by_time} as valid_to from compared where "runi:changed"
        )
        select {all}, valid_from, valid_to from versions where not "{DELETED}""#
    )
}
