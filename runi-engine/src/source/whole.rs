//! Reads a place from its start to its end, outside of a run.

use super::{Decoded, InputFile, OpenSource, ReadOptions, SourceSpec};
use crate::connector::Connectors;
use crate::error::EngineError;
use crate::sql::types::from_arrow;
use arrow::datatypes::Schema;
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;

/// A contract without rules, to read what a sink has written.
pub(crate) fn contract_of(name: &str, schema: &Schema) -> Contract {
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

/// Reads exactly this location, even if the environment has a place of its own. See [`drain`].
pub(crate) fn read_all(
    connectors: &Connectors,
    spec: &SourceSpec<'_>,
    each: &mut dyn FnMut(Decoded) -> Result<(), EngineError>,
) -> Result<Vec<InputFile>, EngineError> {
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

/// Calls `each` with all batches, and returns the files. There are none if nothing exists at the place.
pub(crate) fn drain(
    source: Result<OpenSource, EngineError>,
    each: &mut dyn FnMut(Decoded) -> Result<(), EngineError>,
) -> Result<Vec<InputFile>, EngineError> {
    let source = match source {
        Err(EngineError::NoInput { .. }) => return Ok(Vec::new()),
        source => source?,
    };
    while let Some(mut piece) = source.reader.next()? {
        while let Some(decoded) = piece.next_batch()? {
            each(decoded)?;
        }
    }
    source.reader.finish()
}
