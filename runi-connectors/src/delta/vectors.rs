//! Merge-on-read deletes: a deletion vector tells readers to skip rows, without rewriting their
//! file.

use super::DeltaSinkTable;
use super::data_file::add_action;
use super::deletion_vector::VectorFile;
use super::old_files::OldFile;
use super::protocol::require_feature;
use super::references::is_canonical;
use super::step::write_synced;
use super::storage::FilePlacement;
use crate::common::staging::FileFactory;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::DeltaResult;
use deltalake_core::kernel::{Add, DeletionVectorDescriptor, Metadata, MetadataExt, Protocol};
use deltalake_core::table::state::DeltaTableState;
use runi_io::StorageError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The property of a table that allows writers to add vectors.
const PROPERTY: &str = "delta.enableDeletionVectors";

const FEATURE: &str = "deletionVectors";

/// A file is rewritten once more than one in this many of its rows is deleted, to keep reads fast.
const DELETED_SHARE: usize = 4;

/// The new vectors of a commit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct DeletionVectors {
    /// The files that have them: one for each task.
    pub(super) files: Vec<FilePlacement>,
    /// For each data file, its vector and the number of its rows, including deleted ones.
    of_files: BTreeMap<String, (DeletionVectorDescriptor, usize)>,
}

impl DeletionVectors {
    /// Whether this file stays in the table.
    pub(super) fn has(&self, file: &OldFile) -> bool {
        self.of_files.contains_key(&file.name)
    }

    /// Adds the vectors of other data files.
    pub(super) fn extend(&mut self, other: Self) {
        self.files.extend(other.files);
        self.of_files.extend(other.of_files);
    }

    /// Adds the files again, with their new vectors.
    pub(super) fn actions(&self, state: &DeltaTableState) -> Vec<Add> {
        if self.of_files.is_empty() {
            return Vec::new();
        }

        let files = state.log_data();
        let changed = files.iter().filter_map(|file| {
            let (vector, rows) = self.of_files.get(&*file.path())?;
            let stats = file.stats().and_then(|text| with_wide_bounds(&text, *rows));
            let stats = stats
                .unwrap_or_else(|| json!({"numRecords": rows, "tightBounds": false}).to_string());
            Some(Add {
                deletion_vector: Some(vector.clone()),
                stats: Some(stats),
                ..add_action(&file)
            })
        });
        changed.collect()
    }
}

/// Sets `tightBounds` to false, because a bound may come from a deleted row. Returns `None` if the
/// statistics lack the row count that the protocol requires. This edits the text, because a parser
/// would round decimals.
fn with_wide_bounds(text: &str, rows: usize) -> Option<String> {
    let parse = |text: &str| serde_json::from_str::<Map<String, Value>>(text).ok();
    let edited = match parse(text)?.contains_key("tightBounds") {
        true => text.replace(r#""tightBounds":true"#, r#""tightBounds":false"#),
        false => format!(
            r#"{},"tightBounds":false}}"#,
            text.trim_end().strip_suffix('}')?
        ),
    };
    let found = parse(&edited)?;
    (*found.get("numRecords")? == rows && *found.get("tightBounds")? == false).then_some(edited)
}

impl DeltaSinkTable {
    /// Whether a commit to this version may add vectors.
    pub(super) fn allows_vectors(&self, state: &DeltaTableState) -> bool {
        self.deletion_vectors || are_enabled(state.snapshot().table_configuration())
    }

    /// Writes deletion vectors for the matched rows, skipping files that should be rewritten
    /// instead.
    pub(super) fn vectors(
        &self,
        files: &[OldFile],
        staging: &mut dyn FileFactory,
    ) -> Result<DeletionVectors, StorageError> {
        let mut output = VectorFile::new();
        let vector = |file: &OldFile| {
            // delta-rs would respell an absolute path when it adds the file again.
            if !is_canonical(&file.name) {
                return None;
            }

            let deleted = Some(file.deleted_or_found())
                .filter(|deleted| deleted.count() <= file.stored_rows() / DELETED_SHARE)?;
            Some((
                file.name.clone(),
                (output.add(deleted)?, file.stored_rows()),
            ))
        };

        let of_files: BTreeMap<_, _> = files.iter().filter_map(vector).collect();
        if of_files.is_empty() {
            return Ok(DeletionVectors::default());
        }

        let (staged, file) = staging.create()?;
        write_synced(file, &output.bytes).map_err(StorageError::io("write", &self.path))?;
        Ok(DeletionVectors {
            files: vec![(staged, output.name())],
            of_files,
        })
    }
}

pub(super) fn are_enabled(config: &TableConfiguration) -> bool {
    let is_set = config
        .metadata()
        .configuration()
        .get(PROPERTY)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    is_set
        && config
            .protocol()
            .reader_features()
            .into_iter()
            .flatten()
            .any(|feature| feature.to_string() == FEATURE)
}

/// The protocol and the metadata of a table that can have vectors.
pub(super) fn enable(protocol: &Protocol, metadata: Metadata) -> DeltaResult<(Protocol, Metadata)> {
    Ok((
        require_feature(protocol, FEATURE)?,
        metadata.add_config_key(PROPERTY.to_owned(), "true".to_owned())?,
    ))
}
