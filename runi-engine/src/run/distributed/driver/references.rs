//! Moves the values of a referenced column from the tree that collects them to the trees that check
//! them, when one runs on the driver and the other on executors.

use super::DistributedRun;
use crate::error::EngineError;
use crate::run::build::ReferencedColumn;
use crate::run::connect::missing;
use crate::run::distributed::segments::Segment;
use crate::run::execution::Execution;
use crate::run::tree::ReferenceCollector;
use runi_model::lock;

impl DistributedRun {
    /// The values of a referenced column whose tree has ended. If that has run on the driver, they
    /// are staged now.
    pub(super) fn staged_references(
        &self,
        execution: &Execution,
        column: &ReferencedColumn,
    ) -> Result<Vec<Segment>, EngineError> {
        let mut references = lock(&self.references);
        let is_staged = self.placement.is_on_executors(execution.root(column.0)?);
        if is_staged || references.contains_key(column) {
            return Ok(references.get(column).cloned().unwrap_or_default());
        }

        let values = execution
            .reference_sets
            .get(column)
            .and_then(|(set, _)| set.get());
        let values = values.ok_or_else(|| missing("a reference"))?;
        let mut writer = self.placement.segment_writer();
        let identities: Vec<u128> = values.identities().collect();
        for chunk in identities.chunks(execution.read.batch_rows) {
            writer.write(&ReferenceCollector::encode(chunk.iter().copied())?)?;
        }

        let segments = writer.finish()?;
        references.insert(column.clone(), segments.clone());
        Ok(segments)
    }

    /// Loads the referenced values that executors have collected for a tree that runs on the driver.
    pub(in crate::run) fn load_references(
        &self,
        execution: &Execution,
        tree: usize,
    ) -> Result<(), EngineError> {
        for column in execution.referenced_columns(tree) {
            if self.placement.is_on_executors(execution.root(column.0)?) {
                let segments = self.staged_references(execution, &column)?;
                execution.load_references(&column, &self.placement.staging, &segments)?;
            }
        }
        Ok(())
    }
}

impl Execution {
    /// The columns of other trees that the contracts of `tree` may refer to.
    pub(super) fn referenced_columns(&self, tree: usize) -> Vec<ReferencedColumn> {
        let awaited = self
            .layout
            .trees
            .get(tree)
            .map_or(&[][..], |it| &it.waits_for);
        let columns = self.reference_sets.keys();
        columns
            .filter(|(owner, _)| awaited.contains(owner))
            .cloned()
            .collect()
    }
}
