//! Reads Arrow IPC. Batches of the file format are decoded in parallel. The stream format can only
//! be read in order.

use super::messages::{check_size, message, next_message};
use crate::detect::explain_file;
use crate::typed::{InputDigest, TypedColumns, TypedFile, TypedPiece, guarded, input_file};
use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow::ipc::convert::fb_to_schema;
use arrow::ipc::reader::{FileDecoder, StreamDecoder, read_footer_length};
use arrow::ipc::{Block, root_as_footer};
use parquet::file::reader::Length;
use runi_io::source::{
    BlobReader, DataFile, InputFile, OpenFile, OpenSource, ReadOptions, SourcePiece, SourceReader,
    SourceSpec,
};
use runi_io::{StorageError, library_message};
use runi_model::lock;
use std::io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::sync::{Arc, Mutex};

const MAGIC: &[u8] = b"ARROW1";

/// Opens Arrow IPC files, whatever the format of the source's location.
///
/// # Errors
/// When a file is not valid Arrow IPC, or the contract does not allow its drift.
pub fn open(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let mut columns = TypedColumns::new(spec, &files);
    let mut opened = Vec::with_capacity(files.len());
    for file in files {
        let file = InputDigest::prepare(spec, file);
        let failed = |error: ArrowError| match error {
            // These errors mean that a length or an offset in the file is wrong.
            ArrowError::IoError(_, source)
                if !matches!(source.kind(), UnexpectedEof | InvalidInput | InvalidData) =>
            {
                StorageError::io("read", &*file.name)(source)
            }
            error => {
                let problem = explain_file(spec, &file).unwrap_or_else(|| {
                    format!("cannot be read as Arrow IPC: {}", library_message(&error))
                });
                spec.bad_input(&file.name, problem)
            }
        };

        let open = file.open()?;
        let (body, schema) = guarded(spec.name, &file.name, || {
            IpcBody::open(&open).map_err(failed)
        })?;
        let Some(layout) = columns.add(&file, &schema)? else {
            continue;
        };
        let typed = Arc::new(TypedFile {
            source: spec.name.into(),
            display_name: Arc::clone(&file.name),
            layout,
        });
        opened.push(IpcFile {
            digest: InputDigest::new(spec, &file),
            file,
            typed,
            body,
        });
    }

    let (schema, drift) = columns.finish()?;
    let bytes = opened.iter().map(|file| file.file.bytes).sum();
    let rows = opened.iter().map(|file| file.body.rows()).sum();
    let state = Mutex::new(IpcReadState {
        file: 0,
        batch: 0,
        seq: 0,
        records: 0,
        stream: None,
        read: Vec::new(),
    });

    let reader = IpcReader {
        files: opened,
        batch_rows: options.rows_for(&schema),
        bytes,
        state,
    };
    Ok(OpenSource {
        schema,
        drift,
        rows,
        reader: Box::new(reader),
    })
}

struct IpcFile {
    file: DataFile,
    digest: InputDigest,
    typed: Arc<TypedFile>,
    body: IpcBody,
}

enum IpcBody {
    /// The file format. Each batch has a position and a number of rows.
    Blocks {
        decoder: Arc<FileDecoder>,
        blocks: Vec<(Block, u64)>,
    },
    Stream,
}

impl IpcBody {
    fn open(file: &OpenFile) -> Result<(Self, Schema), ArrowError> {
        let mut reader = file.reader();
        let mut magic = [0; 6];
        if file.len() < 10 || reader.read_exact(&mut magic).is_err() || magic != MAGIC {
            return Ok((Self::Stream, first_schema(BufReader::new(file.reader()))?));
        }

        let mut trailer = [0; 10];
        reader.seek(SeekFrom::End(-10))?;
        reader.read_exact(&mut trailer)?;
        let length = read_footer_length(trailer)?;
        let mut footer = vec![0; length.min(file.len() as usize)];
        reader.seek(SeekFrom::End(-10 - footer.len() as i64))?;
        reader.read_exact(&mut footer)?;

        let invalid = |error: &dyn std::fmt::Display| ArrowError::ParseError(error.to_string());
        let footer = root_as_footer(&footer).map_err(|error| invalid(&error))?;
        let schema = footer.schema();
        let schema = convert_schema(schema.ok_or_else(|| invalid(&"the footer has no schema"))?)?;

        let mut decoder = FileDecoder::new(Arc::new(schema.clone()), footer.version());
        for block in footer.dictionaries().iter().flatten() {
            decoder.read_dictionary(block, &read_block(file, block)?)?;
        }

        let mut blocks = Vec::new();
        for block in footer.recordBatches().iter().flatten() {
            blocks.push((*block, rows_of(file, block)?));
        }

        Ok((
            Self::Blocks {
                decoder: Arc::new(decoder),
                blocks,
            },
            schema,
        ))
    }

    fn rows(&self) -> Option<u64> {
        match self {
            Self::Blocks { blocks, .. } => Some(blocks.iter().map(|(_, rows)| rows).sum()),
            Self::Stream => None,
        }
    }
}

fn read_at(file: &OpenFile, offset: i64, length: i64) -> Result<Vec<u8>, ArrowError> {
    let wrong = || ArrowError::ParseError("a batch is outside of the file".to_owned());
    let offset = u64::try_from(offset).map_err(|_| wrong())?;
    let length = u64::try_from(length).map_err(|_| wrong())?;
    if offset
        .checked_add(length)
        .is_none_or(|end| end > file.len())
    {
        return Err(wrong());
    }
    let mut bytes = Vec::with_capacity(length as usize);
    let mut reader = file.reader();
    reader.seek(SeekFrom::Start(offset))?;
    reader.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read_block(file: &OpenFile, block: &Block) -> Result<Buffer, ArrowError> {
    let length = i64::from(block.metaDataLength()).saturating_add(block.bodyLength());
    let bytes = read_at(file, block.offset(), length)?;
    check_size(&bytes, usize::try_from(block.metaDataLength()).unwrap_or(0))?;
    Ok(Buffer::from_vec(bytes))
}

/// Reads the number of rows in a batch from its metadata.
fn rows_of(file: &OpenFile, block: &Block) -> Result<u64, ArrowError> {
    let head = read_at(file, block.offset(), i64::from(block.metaDataLength()))?;
    let batch = message(&head)?
        .header_as_record_batch()
        .ok_or_else(|| ArrowError::ParseError("a block is not a batch".to_owned()))?;
    u64::try_from(batch.length())
        .map_err(|_| ArrowError::ParseError("a batch has a negative length".to_owned()))
}

/// The end of a stream.
const END: [u8; 8] = [0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0];

fn first_schema(mut stream: impl Read) -> Result<Schema, ArrowError> {
    let first = next_message(&mut stream)?;
    let schema = first
        .as_deref()
        .map(message)
        .transpose()?
        .and_then(|first| first.header_as_schema());
    let missing = || ArrowError::ParseError("the stream does not start with a schema".to_owned());
    convert_schema(schema.ok_or_else(missing)?)
}

fn convert_schema(schema: arrow::ipc::Schema<'_>) -> Result<Schema, ArrowError> {
    // The decoder would not swap the bytes of the values.
    if !schema.endianness().equals_to_target_endianness() {
        let message = "it is big-endian; read and write it with pyarrow to convert it";
        return Err(ArrowError::IpcError(message.to_owned()));
    }
    Ok(fb_to_schema(schema))
}

/// The schema of a stream in memory. `None` if it is invalid.
pub(crate) fn stream_schema(bytes: &[u8]) -> Option<Schema> {
    guarded("", "", || Ok(first_schema(bytes).ok())).ok()?
}

/// The batches of a stream in memory. `None` if it is invalid. It stops after the batch with which
/// their size exceeds `limit`.
pub(crate) fn read_stream(bytes: &[u8], limit: u64) -> Option<Vec<RecordBatch>> {
    let read = || {
        let mut stream = IpcStream::new(bytes);
        let mut batches = Vec::new();
        let mut size = 0_u64;
        while size <= limit
            && let Some(batch) = stream.next().ok()?
        {
            size = batch
                .columns()
                .iter()
                .map(runi_io::batches::total_size)
                .fold(size, u64::saturating_add);
            batches.push(batch);
        }
        Some(batches)
    };
    guarded("", "", || Ok(read())).ok()?
}

struct IpcStream<R = BufReader<BlobReader>> {
    reader: R,
    decoder: StreamDecoder,
    /// The part of a message that is not decoded yet.
    rest: Buffer,
    has_ended: bool,
}

impl<R: Read> IpcStream<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            decoder: StreamDecoder::new(),
            rest: Buffer::default(),
            has_ended: false,
        }
    }

    fn next(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        loop {
            if let Some(batch) = self.decoder.decode(&mut self.rest)? {
                return Ok(Some(batch));
            }
            if self.has_ended {
                return Ok(None);
            }
            self.rest = match next_message(&mut self.reader)? {
                Some(message) => message,
                // The decoder returns a batch without values only when more bytes follow.
                None => {
                    self.has_ended = true;
                    Buffer::from(&END)
                }
            };
        }
    }
}

struct IpcReadState {
    file: usize,
    /// The index of the next batch in the file.
    batch: usize,
    seq: u64,
    /// The number of rows in the previous batches of the file.
    records: u64,
    stream: Option<IpcStream>,
    /// The number of rows in each completed file.
    read: Vec<u64>,
}

struct IpcReader {
    files: Vec<IpcFile>,
    batch_rows: usize,
    bytes: u64,
    state: Mutex<IpcReadState>,
}

impl IpcReader {
    /// The next batch of a file, and its number of rows.
    fn batch(
        &self,
        file: &IpcFile,
        state: &mut IpcReadState,
    ) -> Result<Option<(IpcBatch, u64)>, StorageError> {
        let context = || StorageError::context(format!("cannot read `{}`", file.file.name));
        guarded(&file.typed.source, &file.file.name, || match &file.body {
            IpcBody::Blocks { decoder, blocks } => {
                let Some((block, rows)) = blocks.get(state.batch) else {
                    return Ok(None);
                };
                Ok(Some((
                    IpcBatch::Encoded {
                        decoder: Arc::clone(decoder),
                        file: file.file.clone(),
                        block: *block,
                    },
                    *rows,
                )))
            }
            IpcBody::Stream => {
                let stream = match &mut state.stream {
                    Some(stream) => stream,
                    none => none.insert(IpcStream::new(BufReader::new(file.file.open()?.reader()))),
                };
                let batch = stream.next().map_err(context())?;
                Ok(batch
                    .map(|batch| (batch.num_rows() as u64, batch))
                    .map(|(rows, batch)| (IpcBatch::Decoded(batch), rows)))
            }
        })
    }
}

impl SourceReader for IpcReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let mut state = lock(&self.state);
        while let Some(file) = self.files.get(state.file) {
            if let Some((batch, rows)) = self.batch(file, &mut state)? {
                let typed = Arc::clone(&file.typed);
                let mut batch = Some(batch);
                let read = move || batch.take().map(|batch| batch.read(&typed)).transpose();
                let piece = TypedPiece::new(
                    Arc::clone(&file.typed),
                    state.seq,
                    state.records + 1,
                    self.batch_rows,
                    Box::new(read),
                );
                state.seq += 1;
                state.batch += 1;
                state.records += rows;
                return Ok(Some(Box::new(piece)));
            }
            let records = state.records;
            state.read.push(records);
            (state.file, state.batch, state.records, state.stream) = (state.file + 1, 0, 0, None);
        }
        Ok(None)
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;
        let state = lock(&self.state);
        self.files
            .iter()
            .zip(&state.read)
            .map(|(file, records)| input_file(&file.file, &file.digest, *records))
            .collect()
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.files
            .iter()
            .try_for_each(|file| file.file.check_unchanged(&file.typed.source))
    }

    fn progress(&self) -> (u64, u64) {
        let state = lock(&self.state);
        (
            self.files
                .iter()
                .take(state.file)
                .map(|file| file.file.bytes)
                .sum(),
            self.bytes,
        )
    }
}

/// A batch of a file. The stream format is decoded while it is read.
enum IpcBatch {
    Encoded {
        decoder: Arc<FileDecoder>,
        file: DataFile,
        block: Block,
    },
    Decoded(RecordBatch),
}

impl IpcBatch {
    fn read(self, typed: &TypedFile) -> Result<RecordBatch, StorageError> {
        let context = || StorageError::context(format!("cannot read `{}`", typed.display_name));
        let batch = match self {
            Self::Decoded(batch) => Some(batch),
            Self::Encoded {
                decoder,
                file,
                block,
            } => {
                let buffer = read_block(&file.open()?, &block).map_err(context())?;
                decoder
                    .read_record_batch(&block, &buffer)
                    .map_err(context())?
            }
        };
        let batch = batch.unwrap_or_else(|| RecordBatch::new_empty(Arc::new(Schema::empty())));
        batch.project(&typed.layout.roots).map_err(context())
    }
}
