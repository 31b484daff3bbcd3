//! The columns that Runi can add to each row of a sink.

use super::SinkNode;
use crate::types::{DataType, TimeUnit};

/// A nullable column that describes how a row was written. Sources do not report it as drift.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataColumn {
    /// The ID in the run record.
    Run,
    /// The sink's contract, as `NAME@HASH`.
    Contract,
    /// The start of the run.
    LoadedAt,
    /// The source or step that sent the row to the sink.
    Stage,
    /// The `@version` of the sink's contract.
    ContractVersion,
    /// The file or table that the row was read from, with sensitive path segments redacted. Null
    /// after a `select`.
    Source,
    /// The number of the record in [`Self::Source`], from 1.
    SourceRow,
}

impl MetadataColumn {
    pub const ALL: [Self; 7] = [
        Self::Run,
        Self::Contract,
        Self::LoadedAt,
        Self::Stage,
        Self::ContractVersion,
        Self::Source,
        Self::SourceRow,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Run => "_runi_run",
            Self::Contract => "_runi_contract",
            Self::LoadedAt => "_runi_loaded_at",
            Self::Stage => "_runi_stage",
            Self::ContractVersion => "_runi_contract_version",
            Self::Source => "_runi_source",
            Self::SourceRow => "_runi_source_row",
        }
    }

    #[must_use]
    pub fn data_type(self) -> DataType {
        match self {
            Self::LoadedAt => DataType::Timestamp {
                unit: TimeUnit::Microsecond,
                zone: Some("UTC".to_owned()),
            },
            Self::SourceRow => DataType::Int64,
            _ => DataType::String,
        }
    }

    /// Whether `name` is that of a metadata column.
    #[must_use]
    pub fn is_reserved(name: &str) -> bool {
        Self::ALL.iter().any(|column| column.name() == name)
    }

    /// Whether only record-level lineage adds it, and `metadata=true` does not.
    #[must_use]
    pub fn is_lineage(self) -> bool {
        !matches!(self, Self::Run | Self::Contract | Self::LoadedAt)
    }
}

impl SinkNode {
    /// The columns that follow [`SinkNode::columns`] in the output. A sink that passes on such a
    /// column of its source keeps that value.
    pub fn metadata_columns(&self) -> impl Iterator<Item = MetadataColumn> {
        MetadataColumn::ALL.into_iter().filter(|column| {
            self.metadata
                && (self.record_lineage || !column.is_lineage())
                && self.columns.iter().all(|own| own.name != column.name())
        })
    }
}
