//! Builds a pipeline that checks a file against a contract, without a scenario.

use super::ContractEntry;
use super::column::{schema, sensitive_names};
use super::sources::columns;
use runi_model::ir::{
    CopyPolicy, DataLocation, Lookahead, NodeId, NodeKind, Pipeline, PipelineNode, QualityNode,
    SourceNode, SourceOrigin,
};
use runi_model::scalar::Percent;
use std::sync::Arc;

/// Builds a pipeline that reads `location` and writes nothing. Its run reports which rows break
/// which rule, and fails if there are any.
///
/// `data` is the name of the data in messages.
#[must_use]
pub fn validation(
    entry: &ContractEntry,
    location: DataLocation,
    data: &str,
    environment: &str,
) -> Pipeline {
    let cols = columns(entry, "data");
    let origin = SourceOrigin {
        path: entry.path.to_string(),
        offset: 0,
        line: 1,
    };

    let node = PipelineNode {
        id: NodeId(0),
        name: "data".to_owned(),
        schema: schema(&cols),
        sensitive: sensitive_names(&cols),
        kind: NodeKind::Source(SourceNode {
            location,
            contract: Some(Arc::clone(&entry.binding)),
            only_new: false,
            copies: CopyPolicy::default(),
            since: None,
            previous: false,
            has_inferred_contract: false,
            // The point is to check the values, and not what the file claims about them.
            disables_pushdown: true,
            is_materialized_step: false,
            is_confined_to_interval: false,
            time_columns: Vec::new(),
            lookahead: Lookahead::None,
        }),
        contract: None,
        origin: SourceOrigin::default(),
    };

    let scenario = format!("{data} against {}", entry.binding.contract.name);
    Pipeline {
        feature: "contract validate".to_owned(),
        slug: "validate".to_owned(),
        nodes: vec![node],
        quality: vec![QualityNode {
            of: None,
            max_invalid: Some(Percent { ppm: 0 }),
            min_rows: None,
            origin: SourceOrigin::default(),
        }],
        ..Pipeline::new(scenario, origin, environment)
    }
}
