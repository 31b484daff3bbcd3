//! JSON objects that are not lines of a file, such as the messages of a topic.

use super::extra::ExtraKeys;
use super::read::{differences, infer, keys_of, sample};
use super::records::JsonFormat;
use crate::text::{FileHead, TextFormat};
use arrow::datatypes::{DataType, SchemaRef};
use runi_io::StorageError;
use runi_io::source::{SchemaDrift, SourceSpec, contract_schema, drift};
use std::sync::Arc;

type OpenedJson = (SchemaRef, Arc<dyn TextFormat>, Vec<SchemaDrift>);

/// The schema, the format and the drift of objects that start with `head`. The fields in
/// `elsewhere` do not come from the objects.
///
/// # Errors
/// When the contract does not allow the drift.
pub fn open(
    spec: &SourceSpec<'_>,
    head: &FileHead,
    elsewhere: &[&str],
) -> Result<OpenedJson, StorageError> {
    let mut seen = sample(head);
    elsewhere
        .iter()
        .for_each(|name| seen.add(name, DataType::Null));
    let (schema, mut keys) = spec.contract.map_or_else(
        || infer(&seen),
        |contract| (contract_schema(contract), keys_of(contract)),
    );

    let drift = drift::check(
        spec,
        spec.contract
            .map(|contract| differences(contract, &keys, &seen, head))
            .unwrap_or_default(),
    )?;

    keys.ignore_others(&seen.keys);
    let format = JsonFormat::new(
        Arc::new(keys),
        schema.fields().len(),
        spec.contract.map(ExtraKeys::new),
    );
    Ok((schema, Arc::new(format), drift))
}
