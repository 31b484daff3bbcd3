//! Reads a location from start to end, outside of a run.

use super::registry::Connectors;
use crate::error::StorageError;
use crate::source::{DecodedBatch, InputFile, OpenSource, ReadOptions, SourceSpec};
use crate::types::from_arrow;
use arrow::datatypes::Schema;
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;

/// A contract without rules, to read what a sink has written.
pub fn contract_of(name: &str, schema: &Schema) -> Contract {
    let fields = schema.fields().iter().map(|field| {
        Field::new(
            field.name(),
            from_arrow(field.data_type()).unwrap_or(DataType::String),
        )
    });
    Contract {
        fields: fields.collect(),
        ..Contract::new(name)
    }
}

/// Reads exactly this location, ignoring any output redirect. See [`drain`].
pub fn read_all<E: From<StorageError>>(
    connectors: &Connectors,
    spec: &SourceSpec<'_>,
    each: &mut dyn FnMut(DecodedBatch) -> Result<(), E>,
) -> Result<Vec<InputFile>, E> {
    let key = connectors.key(spec.location)?;
    drain(
        connectors.get(spec.location)?.read(
            &SourceSpec {
                key: key.as_ref(),
                ..*spec
            },
            &ReadOptions::default(),
        ),
        each,
    )
}

/// Calls `each` with every batch, and returns the files that were read. A missing location has
/// none.
pub fn drain<E: From<StorageError>>(
    source: Result<OpenSource, StorageError>,
    each: &mut dyn FnMut(DecodedBatch) -> Result<(), E>,
) -> Result<Vec<InputFile>, E> {
    let source = match source {
        Err(StorageError::NoInput { .. }) => return Ok(Vec::new()),
        source => source?,
    };
    while let Some(mut piece) = source.reader.next()? {
        while let Some(decoded) = piece.next_batch()? {
            each(decoded)?;
        }
    }
    Ok(source.reader.finish()?)
}
