//! Stages the rows of a sink in a file of the workspace, from which a transaction copies them later.

use super::catalog;
use super::claim::Claim;
use super::columns::{self, StagedColumn};
use super::load::Load;
use super::session::refusal;
use super::transaction::Transaction;
use super::{Databases, Table, state};
use crate::connector::{Sink, staged};
use crate::error::EngineError;
use crate::sink::{Batch, FormatWriter, Published, SinkSpec, Staged, StagedOutput, TempDirectory};
use arrow::array::RecordBatch;
use runi_model::sql::quote_name;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

#[derive(Debug)]
struct TableSink {
    writer: FormatWriter,
    stage: Stage,
}

/// Dropping it removes the staged rows, unless a publish journal needs them.
#[derive(Debug)]
struct Stage {
    databases: Arc<Databases>,
    load: Load,
    interrupt: Arc<AtomicBool>,
    /// It has the changes of the load after they are prepared. The server undoes them when its last sink is dropped without a commit.
    transaction: Option<Arc<Transaction>>,
    directory: TempDirectory,
    claim: Claim,
}

/// Claims a table, and checks that it can take the rows.
pub(super) fn open(spec: &SinkSpec<'_>, connection: &str, table: Table, databases: &Arc<Databases>) -> Result<Box<dyn Sink>, EngineError> {
    let address = spec.location.path.as_str();
    let refused = |message: String| EngineError::sink(spec.name, message);
    let claim = Claim::take(databases, connection, address, &table)?;
    state::create(&claim.session, spec.name)?;
    let target = catalog::find(&claim.session, &table)?;
    if target.is_none() && claim.session.query("select 1 from pg_namespace where nspname = $1", &[&table.schema])?.is_empty() {
        let schema = &table.schema;
        return Err(refused(format!("the schema `{schema}` does not exist; create it with `create schema {}`", quote_name(schema))));
    }
    let columns = spec.schema.fields().iter().map(|field| StagedColumn::new(field)).collect::<Result<Vec<_>, _>>().map_err(refused)?;
    columns::compare(&columns, target.as_ref()).map_err(refused)?;

    let (writer, directory, file) = staged::create(spec, &databases.root)?;
    let load = Load::new(spec, connection, table, columns, file);
    let (databases, interrupt) = (Arc::clone(databases), Arc::clone(&spec.interrupt));
    Ok(Box::new(TableSink { writer, stage: Stage { databases, load, interrupt, transaction: None, directory, claim } }))
}

impl Sink for TableSink {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.writer.write(batch)
    }

    fn finish(self: Box<Self>) -> Result<Staged, EngineError> {
        let Self { writer, mut stage } = *self;
        let published = Published { path: stage.load.address.clone().into(), ..writer.finish()? };
        (stage.load.rows, stage.load.digest) = (published.rows, published.digest.clone());
        Ok(Box::new(StagedTable { published, stage }))
    }
}

#[derive(Debug)]
struct StagedTable {
    published: Published,
    stage: Stage,
}

impl StagedOutput for StagedTable {
    fn published(&self) -> Published {
        self.published.clone()
    }

    fn prepare(&mut self, batch: &Batch) -> Result<serde_json::Value, EngineError> {
        let Stage { databases, load, interrupt, transaction, claim, .. } = &mut self.stage;
        claim.check()?;
        let transaction = transaction.insert(Transaction::of(load, databases)?);
        if let Err(error) = transaction.prepare(load, batch, &databases.root, interrupt) {
            return Err(EngineError::sink(&load.sink, refusal(error)?));
        }
        serde_json::to_value(&*load).map_err(EngineError::engine("cannot plan a publish"))
    }

    fn keep(&mut self, is_needed: bool) {
        self.stage.directory.keep(is_needed);
    }
}
