//! Reads Avro [object container files](https://avro.apache.org/docs/1.12.0/specification/#object-container-files).
//! Their blocks are found in order, and decoded in parallel.

mod container;
mod limits;
mod unions;

pub use container::{AvroFileError, AvroHeader};

use crate::detect::explain_file;
use crate::typed::{InputDigest, TypedColumns, TypedFile, TypedPiece, guarded, input_file};
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::Schema;
use container::AvroBlock;
use runi_io::StorageError;
use runi_io::source::drift::ColumnMatch;
use runi_io::source::{
    BlobReader, DataFile, InputFile, OpenSource, ReadOptions, SourcePiece, SourceReader, SourceSpec,
};
use runi_io::types::from_arrow;
use runi_model::lock;
use runi_model::types::DataType;
use std::io::{BufReader, Seek, SeekFrom};
use std::sync::{Arc, Mutex};

/// # Errors
/// When a file is not valid Avro, or the contract does not allow its drift.
pub(crate) fn open(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let mut columns = TypedColumns::new(spec, &files);
    let mut opened = Vec::with_capacity(files.len());

    for file in files {
        let file = InputDigest::prepare(spec, file);
        let header = guarded(spec.name, &file.name, || {
            AvroHeader::read(file.open()?.reader()).map_err(|error| {
                match explain_file(spec, &file) {
                    Some(problem) => spec.bad_input(&file.name, problem),
                    None => storage_error(spec.name, &file.name, error),
                }
            })
        })?;

        check_unions(spec, &file.name, header.schema())?;
        if let Some(layout) = columns.add(&file, header.schema())? {
            opened.push(AvroFile {
                digest: InputDigest::new(spec, &file),
                header: Arc::new(header),
                typed: Arc::new(TypedFile {
                    source: spec.name.into(),
                    display_name: Arc::clone(&file.name),
                    layout,
                }),
                file,
            });
        }
    }

    let (schema, drift) = columns.finish()?;
    let reader = AvroReader {
        files: opened,
        batch_rows: options.rows_for(&schema),
        piece_bytes: options.chunk_bytes,
        position: Mutex::default(),
    };
    Ok(OpenSource {
        schema,
        drift,
        rows: None,
        reader: Box::new(reader),
    })
}

/// Rejects a union of several types unless its field is `json`. Any other type would get the JSON
/// text, in which strings have quotes.
fn check_unions(spec: &SourceSpec<'_>, file: &str, schema: &Schema) -> Result<(), StorageError> {
    let Some(contract) = spec.contract else {
        return Ok(());
    };

    let names: Vec<String> = schema.fields().iter().map(|it| it.name().clone()).collect();
    let targets = ColumnMatch::by_name(contract, &names).read_fields(contract);
    for (column, target) in schema.fields().iter().zip(targets) {
        if let Some(field) = target.and_then(|index| contract.fields.get(index))
            && let Some(actual) = from_arrow(runi_io::json::restored(column).data_type())
            && retypes_json(&field.ty, &actual)
        {
            let message = format!(
                "has a union of several types in `{}`; declare that union as `json`",
                column.name()
            );
            return Err(spec.bad_input(file, message));
        }
    }
    Ok(())
}

/// Whether `declared` has another type in a place where `actual` has `json`.
fn retypes_json(declared: &DataType, actual: &DataType) -> bool {
    match (declared, actual) {
        (_, DataType::Json) => !matches!(declared, DataType::Json),
        (DataType::List(declared), DataType::List(actual))
        | (DataType::Map(_, declared), DataType::Map(_, actual)) => retypes_json(declared, actual),
        (DataType::Struct(declared), DataType::Struct(actual)) => {
            declared.iter().any(|(name, ty)| {
                let found = actual.iter().find(|(other, _)| other == name);
                found.is_some_and(|(_, other)| retypes_json(ty, other))
            })
        }
        _ => false,
    }
}

fn storage_error(source: &str, file: &str, error: AvroFileError) -> StorageError {
    match error {
        AvroFileError::Io(error) => StorageError::io("read", file)(error),
        error => StorageError::BadInput {
            source_name: source.to_owned(),
            file: file.to_owned(),
            message: error.to_string(),
        },
    }
}

struct AvroFile {
    file: DataFile,
    digest: InputDigest,
    header: Arc<AvroHeader>,
    typed: Arc<TypedFile>,
}

struct AvroReader {
    files: Vec<AvroFile>,
    batch_rows: usize,
    piece_bytes: usize,
    position: Mutex<ReadPosition>,
}

#[derive(Default)]
struct ReadPosition {
    /// The number of records in each completed file. The next file is the current one.
    completed: Vec<u64>,
    input: Option<BufReader<BlobReader>>,
    /// The number of records in the previous blocks of the current file.
    records: u64,
    /// The size of all previous blocks.
    bytes: u64,
    seq: u64,
}

impl AvroReader {
    /// The blocks of the next piece of a file. There are none at its end.
    fn next_blocks(
        &self,
        file: &AvroFile,
        position: &mut ReadPosition,
    ) -> Result<Vec<AvroBlock>, AvroFileError> {
        let input = match &mut position.input {
            Some(input) => input,
            none => {
                let mut reader = file.file.try_open()?.reader();
                reader.seek(SeekFrom::Start(file.header.size()))?;
                none.insert(BufReader::with_capacity(256 << 10, reader))
            }
        };

        let (mut blocks, mut bytes, mut records) = (Vec::new(), 0, 0);
        while bytes < self.piece_bytes
            && records < self.batch_rows
            && let Some(block) = file.header.next_block(input)?
        {
            if block.records > 0 {
                bytes += block.bytes.len();
                records += block.records as usize;
                blocks.push(block);
            } else {
                // The count may be damaged.
                file.header.decode(&block)?;
            }
        }

        position.bytes += bytes as u64;
        Ok(blocks)
    }
}

/// Returns the columns that the contract reads.
fn decode(
    header: &AvroHeader,
    typed: &TypedFile,
    blocks: &[AvroBlock],
) -> Result<RecordBatch, AvroFileError> {
    let mut batches = Vec::with_capacity(blocks.len());
    for block in blocks {
        let batch = header.decode(block)?.project(&typed.layout.roots);
        batches.push(batch.map_err(|_| AvroFileError::Damaged)?);
    }

    let schema = batches.first().ok_or(AvroFileError::Damaged)?.schema();
    concat_batches(&schema, &batches).map_err(|_| AvroFileError::Damaged)
}

impl SourceReader for AvroReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let mut position = lock(&self.position);

        while let Some(file) = self.files.get(position.completed.len()) {
            let (header, typed) = (Arc::clone(&file.header), Arc::clone(&file.typed));
            let blocks = self.next_blocks(file, &mut position);
            let blocks = blocks.map_err(|it| storage_error(&typed.source, &file.file.name, it))?;
            if blocks.is_empty() {
                let records = std::mem::take(&mut position.records);
                position.completed.push(records);
                position.input = None;
                continue;
            }

            let (seq, first_record) = (position.seq, position.records + 1);
            position.seq += 1;
            position.records += blocks.iter().map(|it| u64::from(it.records)).sum::<u64>();

            let mut blocks = Some(blocks);
            let read = Box::new(move || {
                let batch = blocks.take().map(|blocks| decode(&header, &typed, &blocks));
                let failed = |error| storage_error(&typed.source, &typed.display_name, error);
                batch.transpose().map_err(failed)
            });
            let typed = Arc::clone(&file.typed);
            let piece = TypedPiece::new(typed, seq, first_record, self.batch_rows, read);
            return Ok(Some(Box::new(piece)));
        }
        Ok(None)
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;

        let position = lock(&self.position);
        let files = self.files.iter().zip(&position.completed);
        files
            .map(|(file, records)| input_file(&file.file, &file.digest, *records))
            .collect()
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.files
            .iter()
            .try_for_each(|file| file.file.check_unchanged(&file.typed.source))
    }

    fn progress(&self) -> (u64, u64) {
        let total = self.files.iter().map(|file| file.file.bytes).sum();
        (lock(&self.position).bytes, total)
    }
}
