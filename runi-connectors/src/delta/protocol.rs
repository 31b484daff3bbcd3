//! The [table features] that a Delta table declares, and those that this writer honors.
//!
//! [table features]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#table-features

use super::error::IncompatibleTable;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{Protocol, StructType, contains_timestampntz};
use serde_json::json;
use std::collections::BTreeSet;

const APPEND_ONLY: &str = "appendOnly";
const CHANGE_DATA_FEED: &str = "changeDataFeed";
const COLUMN_MAPPING: &str = "columnMapping";
const IN_COMMIT_TIMESTAMP: &str = "inCommitTimestamp";

/// Spark also needs this feature for columns that must not be null.
const INVARIANTS: &str = "invariants";

/// The versions that list their features by name.
const READER_VERSION: i32 = 3;
const WRITER_VERSION: i32 = 7;

/// The features that earlier writer versions imply, each with the first such version.
const LEGACY_FEATURES: [(i32, &str); 7] = [
    (2, APPEND_ONLY),
    (2, INVARIANTS),
    (3, "checkConstraints"),
    (4, CHANGE_DATA_FEED),
    (4, "generatedColumns"),
    (5, COLUMN_MAPPING),
    (6, "identityColumns"),
];

/// The features that a table may require of this writer, besides the legacy ones. `constraints`
/// decides on the columns that have a default or an identity.
const SUPPORTED_FEATURES: [&str; 12] = [
    "allowColumnDefaults",
    "checkpointProtection",
    "deletionVectors",
    "domainMetadata",
    IN_COMMIT_TIMESTAMP,
    "timestampNtz",
    "typeWidening",
    "typeWidening-preview",
    "v2Checkpoint",
    "vacuumProtocolCheck",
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

/// Adds a feature that both readers and writers must support, unless `protocol` has it. The result
/// lists the features that a legacy version implies.
pub(super) fn require_feature(protocol: &Protocol, feature: &str) -> DeltaResult<Protocol> {
    let mut readers = reader_features(protocol);
    if !readers.insert(feature.to_owned()) {
        return Ok(protocol.clone());
    }

    let mut writers = writer_features(protocol);
    writers.extend([APPEND_ONLY, INVARIANTS, feature].map(str::to_owned));
    readers.extend(writers.get(COLUMN_MAPPING).cloned());

    Ok(serde_json::from_value(json!({
        "minReaderVersion": READER_VERSION,
        "minWriterVersion": WRITER_VERSION,
        "readerFeatures": readers,
        "writerFeatures": writers,
    }))?)
}

/// Rejects a protocol that asks more of a writer than this one does.
pub(super) fn check_supported(protocol: &Protocol) -> Result<(), IncompatibleTable> {
    let (reader, writer) = (protocol.min_reader_version(), protocol.min_writer_version());
    if reader > READER_VERSION || writer > WRITER_VERSION {
        return Err(IncompatibleTable::UnsupportedVersion { reader, writer });
    }

    let is_supported = |feature: &String| {
        SUPPORTED_FEATURES.contains(&feature.as_str())
            || LEGACY_FEATURES.iter().any(|(_, name)| name == feature)
    };
    let mut features = writer_features(protocol);
    features.extend(reader_features(protocol));
    features.retain(|feature| !is_supported(feature));

    if features.is_empty() {
        return Ok(());
    }
    Err(IncompatibleTable::UnsupportedFeatures(Vec::from_iter(
        features,
    )))
}

/// Whether writers must not delete or update rows.
pub(super) fn is_append_only(config: &TableConfiguration) -> bool {
    is_enabled(config, APPEND_ONLY, "delta.appendOnly")
}

/// Whether readers take the files that a commit adds and removes for its changed rows.
pub(super) fn has_change_feed(config: &TableConfiguration) -> bool {
    is_enabled(config, CHANGE_DATA_FEED, "delta.enableChangeDataFeed")
}

pub(super) fn has_commit_timestamps(config: &TableConfiguration) -> bool {
    is_enabled(
        config,
        IN_COMMIT_TIMESTAMP,
        "delta.enableInCommitTimestamps",
    )
}

fn is_enabled(config: &TableConfiguration, feature: &str, property: &str) -> bool {
    let value = config.metadata().configuration().get(property);
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        && writer_features(config.protocol()).contains(feature)
}

pub(super) fn reader_features(protocol: &Protocol) -> BTreeSet<String> {
    let listed = protocol.reader_features().into_iter().flatten();
    let implied = (protocol.min_reader_version() == 2).then(|| COLUMN_MAPPING.to_owned());
    listed.map(ToString::to_string).chain(implied).collect()
}

fn writer_features(protocol: &Protocol) -> BTreeSet<String> {
    let version = protocol.min_writer_version();
    if version >= WRITER_VERSION {
        let listed = protocol.writer_features().into_iter().flatten();
        return listed.map(ToString::to_string).collect();
    }

    let implied = LEGACY_FEATURES
        .iter()
        .filter(|(since, _)| *since <= version);
    implied.map(|(_, name)| (*name).to_owned()).collect()
}
