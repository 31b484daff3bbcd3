//! Reads an output back and decrypts its `@mask(encrypt)` fields.

use crate::error::EngineError;
use crate::mask::{EncryptionKey, decrypt};
use arrow::array::{ArrayRef, AsArray, RecordBatch, StringViewArray};
use arrow::json::WriterBuilder;
use arrow::json::writer::LineDelimited;
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::display::check_range;
use runi_io::rows::RowBatch;
use runi_io::source::{
    DecodedBatch, OpenSource, ReadOptions, SchemaDrift, SourcePiece, SourceSpec,
};
use runi_model::contract::{Contract, Mask};
use std::sync::Arc;

/// A reader that yields the rows of an output as plaintext.
pub struct Decryption<'a> {
    /// The view name, for messages.
    name: &'a str,
    contract: &'a Contract,
    keys: &'a [EncryptionKey],
    source: OpenSource,
    piece: Option<Box<dyn SourcePiece>>,
}

impl<'a> Decryption<'a> {
    /// Opens the files of `spec`, which were written by a sink with `contract`.
    ///
    /// # Errors
    ///
    /// If there is no file, or its columns do not match the contract.
    pub fn open(
        connectors: &Connectors,
        spec: &SourceSpec<'a>,
        contract: &'a Contract,
        keys: &'a [EncryptionKey],
    ) -> Result<Self, EngineError> {
        let spec = SourceSpec {
            contract: Some(contract),
            ..*spec
        };
        let source = connectors.read(&spec, &ReadOptions::default())?;
        Ok(Self {
            name: spec.name,
            contract,
            keys,
            source,
            piece: None,
        })
    }

    /// The differences between the columns of the files and the contract.
    #[must_use]
    pub fn drift(&self) -> &[SchemaDrift] {
        &self.source.drift
    }

    /// Returns the next batch of rows as JSON Lines, or `None` at the end.
    ///
    /// # Errors
    ///
    /// [`EngineError::Unreadable`] if a value cannot be decrypted, and [`StorageError::BadInput`]
    /// if a record was not written under this contract.
    pub fn next_lines(&mut self) -> Result<Option<String>, EngineError> {
        loop {
            let Some(piece) = &mut self.piece else {
                self.piece = self.source.reader.next()?;
                if self.piece.is_none() {
                    return Ok(self.source.reader.check_unchanged().map(|()| None)?);
                }
                continue;
            };
            match piece.next_batch()? {
                Some(decoded) => return self.lines(&decoded).map(Some),
                None => self.piece = None,
            }
        }
    }

    fn lines(&self, decoded: &DecodedBatch) -> Result<String, EngineError> {
        let rows = &decoded.rows;
        let bad = |file: &str, record: u64, why: &str| {
            EngineError::Storage(StorageError::BadInput {
                source_name: self.name.to_owned(),
                file: file.to_owned(),
                message: format!("was not written under this contract: record {record} {why}"),
            })
        };

        if let Some(record) = decoded.malformed.first() {
            return Err(bad(&record.file, record.number, &record.error));
        }
        if let Some(cells) = decoded.failures.first() {
            let (file, record) =
                record_position(rows, cells.rows.set_indices().next().unwrap_or(0));
            let field = self
                .contract
                .fields
                .get(cells.column)
                .map_or("", |field| &field.name);
            return Err(bad(
                &file,
                record,
                &format!("has a value in `{field}` of another type"),
            ));
        }

        let columns = self.contract.fields.iter().zip(rows.batch.columns()).map(
            |(field, column)| match field.sensitivity.mask {
                Some(Mask::Encrypt) => self.decrypt_column(&field.name, column, rows),
                _ => Ok(Arc::clone(column)),
            },
        );
        let columns: Vec<ArrayRef> = columns.collect::<Result<_, _>>()?;
        for (field, column) in self.contract.fields.iter().zip(&columns) {
            check_range(Some(field.name.as_str()), column)
                .map_err(EngineError::context("cannot write rows as JSON"))?;
        }
        let batch = RecordBatch::try_new(rows.batch.schema(), columns);

        let mut lines = Vec::new();
        let mut writer = WriterBuilder::new()
            .with_explicit_nulls(true)
            .with_encoder_factory(runi_io::json::encoders())
            .build::<_, LineDelimited>(&mut lines);
        batch
            .and_then(|batch| writer.write(&batch))
            .map_err(EngineError::context("cannot write rows as JSON"))?;
        drop(writer);
        String::from_utf8(lines).map_err(EngineError::context("cannot write rows as JSON"))
    }

    fn decrypt_column(
        &self,
        field: &str,
        column: &ArrayRef,
        rows: &RowBatch,
    ) -> Result<ArrayRef, EngineError> {
        let strings = column
            .as_string_view()
            .iter()
            .enumerate()
            .map(|(row, value)| {
                let text = value
                    .map(|value| decrypt(self.keys, &self.contract.name, field, value))
                    .transpose();
                text.map_err(|why| {
                    let (file, record) = record_position(rows, row);
                    EngineError::Unreadable {
                        file,
                        record,
                        field: field.to_owned(),
                        why,
                    }
                })
            });

        Ok(Arc::new(strings.collect::<Result<StringViewArray, _>>()?))
    }
}

/// The source file and record number of a row.
fn record_position(rows: &RowBatch, row: usize) -> (String, u64) {
    let origin = rows.origin.as_ref();
    origin.map_or_else(Default::default, |origin| {
        (
            origin.chunk.file.to_string(),
            origin.chunk.raw.number(origin.record(row)),
        )
    })
}
