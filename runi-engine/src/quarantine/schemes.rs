//! The `hash_schemes` column, which identifies the keys and masks of the hashes in a record.
//!
//! A quarantine outlives the upstream rows that it copies. After a key rotation, only this column
//! shows that a record cannot be matched by an erasure, or replayed beside the new hashes.

use crate::lineage::ColumnSchemes;
use runi_io::StorageError;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The value of the column for each source and stage whose records have hashes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StageSchemes(BTreeMap<String, String>);

impl StageSchemes {
    pub(crate) fn new(by_stage: &BTreeMap<String, ColumnSchemes>) -> Self {
        let hashed = by_stage.iter().filter(|(_, columns)| !columns.is_empty());
        let values = hashed.map(|(stage, columns)| (stage.clone(), json!(columns).to_string()));
        Self(values.collect())
    }

    pub(super) fn of(&self, stage: &str) -> Option<&str> {
        self.0.get(stage).map(String::as_str)
    }
}

/// Parses a value of the column. A null means that the record has no hashes.
///
/// # Errors
/// If another tool has changed the value.
pub(crate) fn parse_schemes(value: Option<String>) -> Result<ColumnSchemes, StorageError> {
    let Some(json) = value.filter(|json| !json.is_empty()) else {
        return Ok(ColumnSchemes::new());
    };

    let context = "cannot read the `hash_schemes` of a quarantined record";
    serde_json::from_str(&json).map_err(StorageError::context(context))
}
