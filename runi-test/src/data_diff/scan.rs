//! Reads the shared columns of a table on all cores, and hashes its rows.

use super::columns::SharedColumn;
use super::tables::StoredTable;
use ahash::RandomState;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::compute::filter;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use rayon::iter::{IntoParallelRefIterator, ParallelBridge, ParallelIterator};
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_io::source::{ReadOptions, SourcePiece, SourceSpec};
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::schema::{Column, Schema};
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The values of the shared columns in some rows.
#[derive(Clone)]
pub(super) struct ColumnValues {
    pub(super) columns: Vec<ArrayRef>,
    pub(super) rows: usize,
}

impl ColumnValues {
    /// Encodes the columns at `positions`, so that rows can be sorted as bytes.
    pub(super) fn encode(&self, positions: &[usize]) -> Result<Rows, ArrowError> {
        // Without any column, there would be no rows.
        let constant: ArrayRef = Arc::new(BooleanArray::new_null(self.rows));
        let chosen = positions.iter().filter_map(|it| self.columns.get(*it));
        let columns: Vec<ArrayRef> = chosen.cloned().chain([constant]).collect();

        let fields = columns
            .iter()
            .map(|it| SortField::new(it.data_type().clone()));
        RowConverter::new(fields.collect())?.convert_columns(&columns)
    }

    /// One hash for each row, of the columns at `positions`.
    pub(super) fn hashes(
        &self,
        positions: impl IntoIterator<Item = usize>,
        hasher: &RandomState,
    ) -> Result<Vec<u64>, ArrowError> {
        let mut hashes = vec![0; self.rows];
        for position in positions {
            let Some(column) = self.columns.get(position) else {
                continue;
            };

            let data = column.to_data();
            if let Some(texts) = column.as_string_view_opt() {
                mix(&mut hashes, column, texts.bytes_iter(), hasher);
            } else if let Some(width) = column.data_type().primitive_width()
                && let Some(buffer) = data.buffers().first()
            {
                let values = buffer.chunks_exact(width).skip(data.offset());
                mix(&mut hashes, column, values, hasher);
            } else {
                let rows = self.encode(&[position])?;
                mix(&mut hashes, column, rows.iter().map(|it| it.data()), hasher);
            }
        }
        Ok(hashes)
    }

    /// A copy of the selected rows, which does not keep the others in memory.
    pub(super) fn filter(&self, selected: &BooleanArray) -> Result<Self, ArrowError> {
        let copy = |column: &ArrayRef| filter(column, selected).map(compact);
        Ok(Self {
            columns: self.columns.iter().map(copy).collect::<Result<_, _>>()?,
            rows: selected.true_count(),
        })
    }

    /// The size in bytes. Batches share the buffers of their strings.
    fn size(&self) -> usize {
        let size = |column: &ArrayRef| match column.as_string_view_opt() {
            Some(texts) => texts.views().inner().len() + texts.total_buffer_bytes_used(),
            None => column.get_array_memory_size(),
        };
        self.columns.iter().map(size).sum()
    }
}

/// Copies the strings of a column into a single buffer.
pub(super) fn compact(column: ArrayRef) -> ArrayRef {
    match column.as_string_view_opt() {
        Some(texts) => Arc::new(texts.gc()),
        None => column,
    }
}

fn mix<'v>(
    hashes: &mut [u64],
    column: &dyn Array,
    values: impl Iterator<Item = &'v [u8]>,
    hasher: &RandomState,
) {
    let nulls = column.nulls();
    for (row, (hash, value)) in hashes.iter_mut().zip(values).enumerate() {
        let is_valid = nulls.is_none_or(|nulls| nulls.is_valid(row));
        *hash = hasher.hash_one((*hash, is_valid.then_some(value)));
    }
}

#[derive(Clone)]
pub(super) struct HashedBatch {
    pub(super) values: ColumnValues,
    /// The hash of each whole row.
    pub(super) hashes: Vec<u64>,
}

/// What a scan does with each batch, on any thread and in any order.
type BatchVisitor<'v> = dyn Fn(&HashedBatch) -> Result<ControlFlow<()>, ArrowError> + Sync + 'v;

/// Why a scan ends before the last batch.
enum ScanEnd {
    Break,
    Failed(EngineError),
}

impl<E: Into<EngineError>> From<E> for ScanEnd {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// One side of a comparison, which can be scanned several times.
pub(super) struct TableScan<'a> {
    /// `None` has no rows.
    pub(super) table: Option<&'a StoredTable>,
    pub(super) columns: &'a [SharedColumn],
    pub(super) hasher: &'a RandomState,
    pub(super) options: &'a RunOptions,
    /// All batches, if the first scan has found room for them.
    pub(super) cache: Option<Vec<HashedBatch>>,
}

impl TableScan<'_> {
    /// The first scan. Returns the sorted hashes of all rows, and the size of the table in bytes.
    pub(super) fn load(&mut self) -> Result<(Vec<u64>, usize), EngineError> {
        // The other table and the differing rows need memory, too.
        let budget = self.options.memory_limit / 4;
        let loaded = Mutex::new((Vec::new(), 0, Some(Vec::new())));

        let _ = self.for_each(&|batch| {
            let size = batch.values.size();
            let (hashes, bytes, cache) = &mut *lock(&loaded);
            hashes.extend_from_slice(&batch.hashes);
            *bytes += size;
            match cache {
                Some(batches) if *bytes <= budget => batches.push(batch.clone()),
                _ => *cache = None,
            }
            Ok(ControlFlow::Continue(()))
        })?;

        let (mut hashes, bytes, cache) = into_inner(loaded);
        self.cache = cache;
        rayon::slice::ParallelSliceMut::par_sort_unstable(hashes.as_mut_slice());
        Ok((hashes, bytes))
    }

    pub(super) fn for_each(
        &self,
        visit: &BatchVisitor<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let step = |batch: &HashedBatch| {
            if self.options.interrupt.load(Relaxed) {
                return Err(EngineError::Interrupted.into());
            }
            match visit(batch).map_err(failed)? {
                ControlFlow::Continue(()) => Ok(()),
                ControlFlow::Break(()) => Err(ScanEnd::Break),
            }
        };

        let result = match (&self.cache, self.table) {
            (Some(batches), _) => batches.par_iter().try_for_each(step),
            (None, Some(table)) => self.read(table, &step),
            (None, None) => Ok(()),
        };
        match result {
            Ok(()) => Ok(ControlFlow::Continue(())),
            Err(ScanEnd::Break) => Ok(ControlFlow::Break(())),
            Err(ScanEnd::Failed(error)) => Err(error),
        }
    }

    fn read(
        &self,
        table: &StoredTable,
        step: &(dyn Fn(&HashedBatch) -> Result<(), ScanEnd> + Sync),
    ) -> Result<(), ScanEnd> {
        let names = runi_io::types::to_arrow_schema(&table.renamed_schema());
        let contract = reading_contract(&table.schema);
        let spec = SourceSpec {
            hashes_content: false,
            interrupt: &self.options.interrupt,
            ..SourceSpec::of(
                "output",
                &table.location,
                Some(&contract),
                &self.options.root,
            )
        };
        let source = self
            .options
            .connectors
            .read(&spec, &ReadOptions::default())?;

        let decode = |mut piece: Box<dyn SourcePiece>| {
            while let Some(decoded) = piece.next_batch()? {
                if !decoded.failures.is_empty() || !decoded.malformed.is_empty() {
                    let problem = "has values that do not fit the types of its columns";
                    return Err(spec.bad_input(&table.location.path, problem).into());
                }

                let batch = &decoded.rows.batch;
                let columns = self.columns.iter();
                let columns = columns.map(|it| it.values(batch.column(names.index_of(&it.name)?)));
                let values = ColumnValues {
                    columns: columns.collect::<Result<_, _>>().map_err(failed)?,
                    rows: batch.num_rows(),
                };
                let hashes = values.hashes(0..self.columns.len(), self.hasher);
                let hashes = hashes.map_err(failed)?;
                step(&HashedBatch { values, hashes })?;
            }
            Ok(())
        };
        let reader = &source.reader;
        let pieces = std::iter::from_fn(|| reader.next().transpose());
        pieces.par_bridge().try_for_each(|piece| decode(piece?))
    }
}

fn reading_contract(schema: &Schema) -> Contract {
    let field = |column: &Column| {
        let mut field = Field::new(&column.name, column.ty.clone());
        // Labels stop the errors of a source from quoting its content.
        field.sensitivity.pii = Some("other".to_owned());
        field
    };

    Contract {
        fields: schema.columns.iter().map(field).collect(),
        drift: DriftPolicy {
            retyped: OnFail::Warn,
            ..DriftPolicy::default()
        },
        ..Contract::new("Output")
    }
}

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn into_inner<T>(shared: Mutex<T>) -> T {
    shared.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Arrow's own message may quote a value.
pub(super) fn failed(_: ArrowError) -> EngineError {
    EngineError::context("cannot compare the rows")(
        "a value does not fit the type of the other table",
    )
}
