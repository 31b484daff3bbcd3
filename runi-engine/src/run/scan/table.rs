//! A scanned source as a DataFusion table.

use super::ScannedSource;
use super::exec::SourceScanExec;
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Constraints, Result, Statistics};
use datafusion::datasource::TableType;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use runi_model::lock;
use runi_sql::scan_predicates;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

/// One view of one `select`, which may scan it several times.
#[derive(Debug)]
pub(crate) struct ScanTable {
    pub(crate) source: Arc<ScannedSource>,
    opened: Arc<OpenedSplits>,
}

/// The splits that any scan has opened, by index, each with the mask of its pages that were read.
#[derive(Debug, Default)]
pub(super) struct OpenedSplits(Mutex<BTreeMap<usize, Option<BooleanBuffer>>>);

impl OpenedSplits {
    /// Without `pages`, the whole split is read.
    pub(super) fn add(&self, split: usize, pages: Option<&BooleanBuffer>) {
        match lock(&self.0).entry(split) {
            Entry::Vacant(entry) => {
                entry.insert(pages.cloned());
            }
            Entry::Occupied(mut entry) => {
                let both = entry.get().as_ref().zip(pages);
                let union = both.map(|(before, pages)| before | pages);
                entry.insert(union);
            }
        }
    }
}

impl ScanTable {
    pub(crate) fn new(source: Arc<ScannedSource>) -> Self {
        Self {
            source,
            opened: Arc::default(),
        }
    }

    /// The numbers of valid rows that the scans have read, and that all of them have skipped.
    pub(crate) fn read_and_pruned(&self) -> (u64, u64) {
        let splits = self.source.catalog.splits();
        let rows = |(index, pages): (&usize, &Option<BooleanBuffer>)| {
            let split = splits.get(*index)?;
            let mask = self.source.mask(split, pages.as_ref());
            Some(mask.map_or(split.stored_rows(), |mask| mask.count_set_bits()) as u64)
        };

        let read: u64 = lock(&self.opened.0).iter().filter_map(rows).sum();
        (read, self.source.valid_rows() - read)
    }

    /// The average size of a row with these columns, in bytes.
    pub(crate) fn row_bytes(&self, columns: impl IntoIterator<Item = usize>) -> usize {
        let catalog = &self.source.catalog;
        let sizes = columns.into_iter().map(|it| catalog.decoded_bytes(it));
        (sizes.fold(0, u64::saturating_add) / catalog.rows().max(1)) as usize
    }
}

#[async_trait::async_trait]
impl TableProvider for ScanTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.source.catalog.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn constraints(&self) -> Option<&Constraints> {
        Some(&self.source.constraints)
    }

    fn statistics(&self) -> Option<Statistics> {
        Some(Statistics::clone(&self.source.statistics))
    }

    /// The optimizer has already pushed down what it could, so it only asks again if a later rule
    /// repeats that step.
    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        runi_sql::UnboundView(self.schema()).supports_filters_pushdown(filters)
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.schema();
        let all = || (0..schema.fields().len()).collect();
        Ok(Arc::new(SourceScanExec::new(
            Arc::clone(&self.source),
            Arc::clone(&self.opened),
            projection.cloned().unwrap_or_else(all),
            scan_predicates(session, &schema, filters),
            session.config().target_partitions(),
        )?))
    }
}
