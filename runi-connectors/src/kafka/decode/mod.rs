//! Converts the messages of a topic to batches.
//!
//! Each value becomes a JSON object first, whatever its format and the version of its schema. So
//! all formats have the types, the drift and the quarantine of JSON lines.

mod avro;
mod batch;
mod envelope;
mod fetched;
mod protobuf;
mod text;

pub(crate) use envelope::DELETED;
pub(crate) use fetched::FetchedMessages;
pub(crate) use protobuf::BUILT_IN;

use super::registry::{RegisteredSchema, SchemaRegistry};
use arrow::datatypes::SchemaRef;
use envelope::EnvelopePart;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use runi_formats::json::SAMPLE;
use runi_formats::text::{FileHead, RecordSpan, TextFormat};
use runi_io::StorageError;
use runi_io::source::{ReadOptions, SchemaDrift, SourcePiece, SourceSpec};
use runi_model::ir::{MessageFormat, TopicOptions};
use runi_model::lock;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex};

/// The maximum size of a value in bytes, before and after conversion to JSON.
const MAX_VALUE: usize = 16 << 20;

/// Why a message cannot be read as a row. The text continues "the record …".
#[derive(Debug, thiserror::Error)]
enum PoisonMessage {
    #[error("has more than 16 MiB")]
    TooLarge,
    #[error("is not UTF-8")]
    NotUtf8,
    #[error("contains a NUL byte")]
    NulByte,
    #[error("is a tombstone, but the contract has no field `_deleted boolean`")]
    Tombstone,
    #[error("has a header that is too large, or whose name is not UTF-8")]
    InvalidHeader,
    #[error("has a key that {0}")]
    InvalidKey(Box<Self>),
    #[error("does not start with the ID of a schema, which `format={format}` needs")]
    MissingSchemaId { format: &'static str },
    #[error("has a schema that the registry does not know: {id}")]
    UnknownSchema { id: u32 },
    #[error("has a schema for another format than `{format}`: {id}")]
    WrongFormat { format: &'static str, id: u32 },
    #[error("has a schema that cannot be read: {0}")]
    InvalidSchema(String),
    #[error("does not match its Avro schema: {0}")]
    Avro(#[from] avro::AvroError),
    #[error("names a message that its Protobuf schema does not have")]
    UnknownMessageType,
    #[error("does not match its Protobuf schema: {0}")]
    Protobuf(#[from] prost_reflect::prost::DecodeError),
    #[error(transparent)]
    Json(#[from] runi_io::json::JsonScanError),
}

impl From<PoisonMessage> for runi_formats::text::RecordRejection {
    fn from(poison: PoisonMessage) -> Self {
        Self::Malformed(poison.to_string())
    }
}

/// The schema with which a message was written.
#[derive(Debug)]
pub(crate) enum WriterSchema {
    Json,
    Avro(Box<avro::AvroDecoder>),
    Protobuf(FileDescriptor),
    /// The schema cannot be parsed, for this reason.
    Invalid(String),
}

impl WriterSchema {
    pub(crate) fn new(schema: &RegisteredSchema) -> Self {
        match schema.format {
            MessageFormat::Json => Ok(Self::Json),
            MessageFormat::Avro => {
                avro::AvroDecoder::new(schema).map(|reader| Self::Avro(Box::new(reader)))
            }
            MessageFormat::Protobuf => protobuf::compile(schema).map(Self::Protobuf),
        }
        .unwrap_or_else(|error| Self::Invalid(error.to_string()))
    }

    /// The first message type of a Protobuf schema.
    pub(crate) fn first_message(&self) -> Option<MessageDescriptor> {
        if let Self::Protobuf(file) = self {
            file.messages().next()
        } else {
            None
        }
    }

    /// A Protobuf field whose number differs in `next`.
    pub(crate) fn moved_field(&self, next: &Self) -> Option<String> {
        protobuf::moved_field(&self.first_message()?, &next.first_message()?)
    }

    fn to_json(&self, body: &[u8], out: &mut Vec<u8>) -> Result<(), PoisonMessage> {
        match self {
            Self::Json => text::copy(body, out),
            Self::Avro(reader) => reader.to_json(body, out),
            Self::Protobuf(file) => protobuf::to_json(file, body, out),
            Self::Invalid(why) => Err(PoisonMessage::InvalidSchema(why.clone())),
        }
    }
}

/// Splits a message in the Confluent wire format into its schema ID and its body.
fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let ([0, id @ ..], body) = bytes.split_first_chunk::<5>()? else {
        return None;
    };
    Some((u32::from_be_bytes(*id), body))
}

/// Converts the values of messages to JSON.
#[derive(Debug)]
struct ValueDecoder {
    format: MessageFormat,
    registry: Option<Arc<SchemaRegistry>>,
    /// A cache that includes unknown IDs, so that the registry is asked only once.
    writers: Mutex<FxHashMap<u32, Option<Arc<WriterSchema>>>>,
}

impl ValueDecoder {
    fn writer(&self, id: u32) -> Result<Option<Arc<WriterSchema>>, StorageError> {
        let mut writers = lock(&self.writers);
        if let Some(known) = writers.get(&id) {
            return Ok(known.clone());
        }
        let found = self
            .registry
            .as_ref()
            .map_or(Ok(None), |registry| registry.writer(id))?;
        writers.insert(id, found.clone());
        Ok(found)
    }

    /// Converts a value to JSON. Only a registry error fails the run, because it says nothing about
    /// the message.
    fn to_json(
        &self,
        value: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Result<(), PoisonMessage>, StorageError> {
        let format = self.format.name();
        let framed = unframe(value);
        if value.len() > MAX_VALUE {
            return Ok(Err(PoisonMessage::TooLarge));
        }
        if self.format == MessageFormat::Json {
            return Ok(text::copy(framed.map_or(value, |(_, body)| body), out));
        }

        let Some((id, body)) = framed else {
            return Ok(Err(PoisonMessage::MissingSchemaId { format }));
        };
        let Some(writer) = self.writer(id)? else {
            return Ok(Err(PoisonMessage::UnknownSchema { id }));
        };

        Ok(match (&*writer, self.format) {
            (WriterSchema::Avro(_), MessageFormat::Avro)
            | (WriterSchema::Protobuf(_), MessageFormat::Protobuf)
            | (WriterSchema::Invalid(_), _) => writer.to_json(body, out),
            _ => Err(PoisonMessage::WrongFormat { format, id }),
        })
    }
}

/// What all pieces of a source share.
#[derive(Debug)]
pub(crate) struct MessageDecoder {
    source: Arc<str>,
    address: String,
    schema: SchemaRef,
    batch_rows: usize,
    values: ValueDecoder,
    objects: Arc<dyn TextFormat>,
    /// The fields that other parts of a message fill, by their index.
    parts: Vec<(usize, EnvelopePart)>,
}

impl MessageDecoder {
    /// Creates a decoder, and returns the drift of the `first` messages.
    ///
    /// # Errors
    /// When the contract does not allow this drift, or the registry fails.
    pub(crate) fn new(
        spec: &SourceSpec<'_>,
        topic: &TopicOptions,
        registry: Option<Arc<SchemaRegistry>>,
        first: Option<&FetchedMessages>,
        options: &ReadOptions,
    ) -> Result<(Self, Vec<SchemaDrift>), StorageError> {
        let values = ValueDecoder {
            format: topic.format,
            registry,
            writers: Mutex::default(),
        };
        let mut head = FileHead::default();
        for value in first
            .into_iter()
            .flat_map(FetchedMessages::values)
            .take(SAMPLE)
        {
            let start = head.data.len() as u32;
            if values.to_json(value, &mut head.data)?.is_ok() {
                head.records.push(RecordSpan {
                    start,
                    end: head.data.len() as u32,
                });
            }
            // A small message can be large as JSON.
            if head.data.len() > MAX_VALUE {
                break;
            }
        }

        let fields = || {
            spec.contract
                .into_iter()
                .flat_map(|contract| &contract.fields)
                .map(|field| field.name.as_str())
        };
        let parts = fields()
            .enumerate()
            .filter_map(|(at, name)| Some((at, EnvelopePart::of(name, topic)?)))
            .collect();
        let elsewhere: Vec<&str> = fields()
            .filter(|name| EnvelopePart::of(name, topic).is_some())
            .collect();

        let (schema, objects, drift) = runi_formats::json::open(spec, &head, &elsewhere)?;
        let source = spec.name.into();
        let address = spec.location.path.clone();
        let batch_rows = options.rows_for(&schema);
        Ok((
            Self {
                source,
                address,
                schema,
                batch_rows,
                values,
                objects,
                parts,
            },
            drift,
        ))
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    pub(crate) fn piece(
        self: &Arc<Self>,
        seq: u64,
        messages: FetchedMessages,
    ) -> Box<dyn SourcePiece> {
        Box::new(batch::MessageBatches {
            decoder: Arc::clone(self),
            seq,
            messages,
            next: 0,
        })
    }

    pub(crate) fn late_drift(&self) -> Vec<SchemaDrift> {
        self.objects.late_drift()
    }
}

/// Why a schema from the registry cannot be parsed.
#[derive(Debug, thiserror::Error)]
enum WriterSchemaError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Avro(#[from] apache_avro::Error),
    #[error(transparent)]
    Protobuf(#[from] protox::Error),
    #[error("it is not valid Avro")]
    ParserPanicked,
    #[error("it is too large")]
    TooLarge,
    #[error("it is empty")]
    Empty,
}
