//! Messages of one partition, as the brokers have sent them.

use super::envelope::HEADERS;
use super::{text, unframe};
use rdkafka::message::Headers;
use runi_formats::typed::guarded;
use runi_io::json::JsonScanner;
use runi_io::source::{ReadOptions, RecordStamp};
use runi_model::contract::Contract;
use runi_model::types::DataType;
use std::collections::BTreeMap;
use std::ops::Range;

/// Writes bytes as a JSON string.
type WriteText = fn(&[u8], &mut Vec<u8>);

#[derive(Debug, Clone)]
pub(crate) struct FetchedMessages {
    pub(crate) partition: i32,
    pub(super) list: Vec<FetchedMessage>,
    data: Vec<u8>,
    /// The size of the keys and the values. Headers do not count, because the pieces must not
    /// depend on the contract.
    size: usize,
    limits: ReadOptions,
    /// Formats a header value. `None` if headers are not read.
    header_value: Option<WriteText>,
}

#[derive(Debug, Clone)]
pub(super) struct FetchedMessage {
    pub(super) offset: u64,
    /// In milliseconds since 1970.
    pub(super) timestamp: Option<i64>,
    pub(super) key: Option<Range<usize>>,
    /// `None` for a tombstone.
    pub(super) value: Option<Range<usize>>,
    /// The headers as a JSON object. `None` if a name is not UTF-8, or headers are not read.
    pub(super) headers: Option<Range<usize>>,
}

impl FetchedMessages {
    /// An empty buffer for the messages of a source with this contract.
    pub(crate) fn for_source(contract: Option<&Contract>, options: &ReadOptions) -> Self {
        let header_value =
            contract
                .and_then(|contract| contract.field(HEADERS))
                .map(|field| -> WriteText {
                    match &field.ty {
                        DataType::Map(_, value) if **value == DataType::Binary => text::hex,
                        _ => |bytes, out| text::string(&String::from_utf8_lossy(bytes), out),
                    }
                });
        Self {
            partition: 0,
            list: Vec::new(),
            data: Vec::new(),
            size: 0,
            limits: *options,
            header_value,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.len() > 0
            && (self.len() >= self.limits.batch_rows || self.size >= self.limits.chunk_bytes)
    }

    /// Adds a message, and returns the next offset.
    pub(crate) fn push(&mut self, message: &impl rdkafka::Message) -> u64 {
        let start = self.data.len();
        let [key, value] = [message.key(), message.payload()].map(|bytes| {
            let start = self.data.len();
            self.data.extend_from_slice(bytes?);
            Some(start..self.data.len())
        });
        self.size += self.data.len() - start;

        let headers = self.header_value.and_then(|write| {
            // `rdkafka` panics if the name of a header is not UTF-8. Of several headers with one
            // name, the last one counts.
            let all = || {
                Ok(message
                    .headers()
                    .into_iter()
                    .flat_map(Headers::iter)
                    .map(|header| (header.key, header.value))
                    .collect())
            };
            let headers: BTreeMap<&str, Option<&[u8]>> = guarded("", "", all).ok()?;
            let (start, out) = (self.data.len(), &mut self.data);
            out.push(b'{');
            for (name, value) in headers {
                text::key(name, out);
                if let Some(value) = value {
                    write(value, out)
                } else {
                    out.extend(text::NULL)
                }
            }
            out.push(b'}');
            Some(start..out.len())
        });

        let offset = message.offset().cast_unsigned();
        self.list.push(FetchedMessage {
            offset,
            timestamp: message.timestamp().to_millis(),
            key,
            value,
            headers,
        });
        offset + 1
    }

    /// All keys, values and headers.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.data
    }

    /// The stamp of the last message.
    pub(crate) fn last_stamp(&self) -> Option<RecordStamp> {
        let message = self.list.last()?;
        Some(RecordStamp {
            offset: message.offset,
            timestamp: message.timestamp,
            bytes: message.value.as_ref().map_or(0, |value| value.len() as u64),
        })
    }

    /// A hash of the partition and the offsets.
    pub(crate) fn offsets_hash(&self) -> u64 {
        let add = |hash: u64, message: &FetchedMessage| {
            (hash ^ message.offset)
                .wrapping_mul(0x9E37_79B9_7F4A_7C15)
                .rotate_left(23)
        };
        self.list.iter().fold(
            u64::from(self.partition.cast_unsigned()) << 32 | 1 << 63,
            add,
        )
    }

    pub(super) fn part(&self, range: &Option<Range<usize>>) -> Option<&[u8]> {
        self.data.get(range.clone()?)
    }

    /// The message values, skipping tombstones.
    pub(super) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.list
            .iter()
            .filter_map(|message| self.part(&message.value))
    }

    /// The values that are JSON objects, without the ID of a schema.
    pub(crate) fn json_objects(&self) -> impl Iterator<Item = &[u8]> {
        let is_object = |text: &&[u8]| {
            text.len() <= super::MAX_VALUE
                && str::from_utf8(text).is_ok()
                && JsonScanner::new(text, 0, text.len())
                    .record(&mut ())
                    .is_ok()
        };
        self.values()
            .map(|value| unframe(value).map_or(value, |(_, body)| body))
            .filter(is_object)
    }
}
