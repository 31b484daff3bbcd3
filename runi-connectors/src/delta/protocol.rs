//! The [table features] that a Delta table must declare.
//!
//! [table features]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#table-features

use super::error::IncompatibleTable;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::transaction::PROTOCOL;
use deltalake_core::kernel::{Protocol, StructType, contains_timestampntz};
use deltalake_core::table::config::TablePropertiesExt;
use serde_json::json;

const APPEND_ONLY: &str = "appendOnly";

/// Spark needs this feature for columns that must not be null. Tables that really have an invariant
/// are rejected separately.
const INVARIANTS: &str = "invariants";

/// The features that a table may require of this writer.
const WRITER_FEATURES: [&str; 8] = [
    APPEND_ONLY,
    "checkpointProtection",
    "deletionVectors",
    INVARIANTS,
    "timestampNtz",
    "v2Checkpoint",
    "variantType",
    "variantType-preview",
];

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
        writers.extend([APPEND_ONLY, INVARIANTS, feature].map(str::to_owned));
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

/// Rejects a protocol that asks more of a writer than this one does. delta-rs has a similar check,
/// but only for a table whose files are all listed.
pub(super) fn check_supported(protocol: &Protocol) -> Result<(), IncompatibleTable> {
    let unsupported = IncompatibleTable::UnsupportedProtocol;
    PROTOCOL
        .can_read_from_protocol(protocol)
        .map_err(|error| unsupported(error.to_string()))?;

    // Versions 3 to 6 imply features such as check constraints.
    let version = protocol.min_writer_version();
    if !matches!(version, 0..=2 | 7) {
        return Err(unsupported(format!(
            "the table needs Delta writer version {version}, which is not supported"
        )));
    }

    let mut features = writer_features(protocol);
    match features.find(|feature| !WRITER_FEATURES.contains(&feature.as_str())) {
        Some(feature) => Err(unsupported(format!(
            "the table has the feature `{feature}`, which is not supported"
        ))),
        None => Ok(()),
    }
}

/// Whether writers must not delete or update rows.
pub(super) fn is_append_only(config: &TableConfiguration) -> bool {
    let protocol = config.protocol();
    let has_feature = protocol.min_writer_version() == 2
        || writer_features(protocol).any(|feature| feature == APPEND_ONLY);

    has_feature && config.table_properties().append_only()
}

fn writer_features(protocol: &Protocol) -> impl Iterator<Item = String> {
    let features = protocol.writer_features().into_iter().flatten();
    features.map(ToString::to_string)
}
