//! The [table features] that a Delta table must declare.
//!
//! [table features]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#table-features

use deltalake_core::DeltaResult;
use deltalake_core::kernel::transaction::TableReference;
use deltalake_core::kernel::{
    EagerSnapshot, Metadata, Protocol, StructType, contains_timestampntz,
};
use deltalake_core::table::state::DeltaTableState;
use serde_json::json;

/// Spark needs this feature for columns that must not be null.
const INVARIANTS: &str = "invariants";

/// Upgrades `protocol` if a type at any depth of `schema` needs it. Readers reject a table whose
/// protocol lacks such a feature.
pub(super) fn for_schema(protocol: &Protocol, schema: &StructType) -> DeltaResult<Protocol> {
    if contains_timestampntz(schema.fields()) {
        require_feature(protocol, "timestampNtz")
    } else {
        Ok(protocol.clone())
    }
}

/// Adds a feature that both readers and writers must support, unless `protocol` has it.
pub(super) fn require_feature(protocol: &Protocol, feature: &str) -> DeltaResult<Protocol> {
    let mut declared = protocol.reader_features().into_iter().flatten();
    if declared.any(|declared| declared.to_string() == feature) {
        return Ok(protocol.clone());
    }

    // Legacy protocol versions imply the first two writer features.
    with_features(protocol, |readers, writers| {
        readers.push(feature.to_owned());
        writers.extend(["appendOnly", INVARIANTS, feature].map(str::to_owned));
    })
}

/// Upgrades to a protocol with table features. `change` receives the reader and the writer
/// features.
fn with_features(
    protocol: &Protocol,
    change: impl FnOnce(&mut Vec<String>, &mut Vec<String>),
) -> DeltaResult<Protocol> {
    let [mut readers, mut writers] =
        [protocol.reader_features(), protocol.writer_features()].map(|features| {
            features
                .into_iter()
                .flatten()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
        });
    change(&mut readers, &mut writers);
    for features in [&mut readers, &mut writers] {
        features.sort_unstable();
        features.dedup();
    }
    Ok(serde_json::from_value(
        json!({"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": readers, "writerFeatures": writers}),
    )?)
}

/// A view of a table that delta-rs accepts for a commit. Tables with deletion vectors usually
/// declare the `invariants` feature, for which delta-rs requires its own query engine. Tables that
/// really have an invariant are rejected separately.
pub(super) struct WithoutInvariants<'a> {
    state: &'a DeltaTableState,
    protocol: Protocol,
}

impl<'a> WithoutInvariants<'a> {
    pub(super) fn new(state: &'a DeltaTableState) -> DeltaResult<Self> {
        let protocol = match state.protocol().reader_features() {
            Some(_) => with_features(state.protocol(), |_, writers| {
                writers.retain(|feature| feature != INVARIANTS)
            })?,
            None => state.protocol().clone(),
        };
        Ok(Self { state, protocol })
    }
}

impl TableReference for WithoutInvariants<'_> {
    fn config(&self) -> &buoyant_kernel::table_properties::TableProperties {
        self.state.table_config()
    }

    fn protocol(&self) -> &Protocol {
        &self.protocol
    }

    fn metadata(&self) -> &Metadata {
        self.state.metadata()
    }

    fn eager_snapshot(&self) -> &EagerSnapshot {
        self.state.snapshot()
    }
}
