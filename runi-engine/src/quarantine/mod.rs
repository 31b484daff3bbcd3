//! The quarantine stores rejected rows with their reasons.
//!
//! Each entry contains the run, the stage, the violated rules, the position in the source, and the
//! row itself. This is the original source record, or the current row if there was a `select`
//! before the stage.
//!
//! Sensitive cells are `***`, unless the herd allows raw rows. The labels of the *source* determine
//! which cells of its records are [sensitive](runi_io::redaction::SourcePrivacy).
//! The labels of the stage are not enough, because a step may have renamed or dropped the column.
//! All cells of an unknown source are hidden. Error messages never contain sensitive values, even
//! if raw rows are allowed.

mod builder;
mod cause;
mod examples;
mod schemes;

pub use builder::QuarantineBuilder;
pub use examples::{QuarantineExample, QuarantineExamples};
pub(crate) use schemes::{StageSchemes, parse_schemes};

use crate::error::EngineError;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_io::canonical::flatten;
use runi_model::ir::{
    Compression, DataLocation, NodeId, Pipeline, RowRoute, SinkNode, SourceOrigin, StorageFormat,
    WriteMode,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a row was quarantined.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct QuarantineReason {
    /// The name of the rule, such as `range:price`.
    pub rule: String,
    /// The condition that the row violates.
    pub title: String,
    /// The actual value. Never contains sensitive values.
    pub error: String,
}

/// Where a run writes its quarantine if the scenario has no sink for it.
pub(crate) fn default_location(slug: &str, run_id: &str) -> DataLocation {
    location_under("", slug, run_id)
}

/// Globs that match the [`default_location`] of every run, both local and in a cluster.
pub(crate) fn default_locations(project: &str, pipeline: &Pipeline) -> [DataLocation; 2] {
    ["", &format!("{}/", pipeline.cluster_state(project))]
        .map(|state| location_under(state, &pipeline.slug, "*"))
}

fn location_under(state: &str, slug: &str, run_id: &str) -> DataLocation {
    DataLocation::new(
        format!(".runi/{state}quarantine/{slug}/{run_id}.jsonl"),
        StorageFormat::Json {
            compression: Compression::None,
        },
    )
}

/// The sink for a file at [`default_location`].
pub(crate) fn default_sink(location: DataLocation) -> SinkNode {
    SinkNode {
        name: "quarantine".to_owned(),
        input: NodeId(0),
        route: RowRoute::Invalid,
        location,
        path_template: None,
        mode: WriteMode::OVERWRITE,
        allow_empty: false,
        allow_overlap: false,
        allow_late: false,
        allow_new_writer: false,
        upstream_masks: BTreeMap::new(),
        retractions: Vec::new(),
        duplicates_from: None,
        filter_fields: Vec::new(),
        has_inferred_contract: false,
        contract: None,
        partition: Vec::new(),
        metadata: false,
        record_lineage: false,
        inherits_metadata: false,
        deletion_vectors: false,
        time_travel: None,
        columns: Vec::new(),
        origin: SourceOrigin::default(),
    }
}

/// The columns of the quarantine in a format, which may not support lists.
pub(crate) fn schema_for(format: &StorageFormat) -> Result<SchemaRef, EngineError> {
    match format {
        StorageFormat::Csv(_) => Ok(flatten(&RecordBatch::new_empty(schema()))?.schema()),
        _ => Ok(schema()),
    }
}

/// The columns of the quarantine. `docs/reference/language/quality.md` describes them.
#[must_use]
pub fn schema() -> SchemaRef {
    let text = |name: &str| Field::new(name, DataType::Utf8View, false);
    let string_list = |name: &str| {
        Field::new(
            name,
            DataType::List(Arc::new(Field::new_list_field(DataType::Utf8View, true))),
            false,
        )
    };
    let number = |name: &str| Field::new(name, DataType::Int64, false);

    Arc::new(Schema::new(vec![
        text("run_id"),
        text("scenario"),
        text("stage"),
        string_list("rules"),
        string_list("titles"),
        string_list("errors"),
        text("contract").with_nullable(true),
        text("hash_schemes").with_nullable(true),
        text("source").with_nullable(true),
        text("file").with_nullable(true),
        number("row").with_nullable(true),
        number("line").with_nullable(true),
        text("record"),
    ]))
}
