//! Loads the staged values that every process needs in full: those of referenced columns, and the
//! positions of the rows that direct scans skip.

use super::segments::{self, Segment};
use crate::error::EngineError;
use crate::run::build::ReferencedColumn;
use crate::run::connect::missing;
use crate::run::execution::Execution;
use crate::run::tree::ReferenceCollector;
use runi_io::staging::SharedStaging;
use runi_model::ir::NodeId;

impl Execution {
    /// Does nothing if the values of `column` are already loaded.
    pub(super) fn load_references(
        &self,
        column: &ReferencedColumn,
        staging: &SharedStaging,
        segments: &[Segment],
    ) -> Result<(), EngineError> {
        let (set, source) = self
            .reference_sets
            .get(column)
            .ok_or_else(|| missing("a reference"))?;
        if set.get().is_some() {
            return Ok(());
        }

        let collector = self.stages(column.0)?.collector(*source, &column.1);
        let mut values = collector
            .ok_or_else(|| missing("a reference"))?
            .empty_set()?;
        for batch in segments::read(staging, segments) {
            values.add_identities(ReferenceCollector::decode(&batch?));
        }
        set.get_or_init(|| values);
        Ok(())
    }

    /// Loading the same rows again changes nothing.
    pub(super) fn load_rejected_rows(
        &self,
        source: NodeId,
        staging: &SharedStaging,
        segments: &[Segment],
    ) -> Result<(), EngineError> {
        let contract = self.stages(self.layout.tree(source)?)?.root_contract();
        let rejected = contract.and_then(|contract| contract.rejected.as_ref());
        let rejected = rejected.ok_or_else(|| missing("a scan"))?;

        for batch in segments::read(staging, segments) {
            rejected.add(&batch?);
        }
        Ok(())
    }
}
