//! Produces staged messages, at least once: if this is interrupted, the next run produces all of
//! them again.

use super::KafkaConnector;
use super::client::{ClientEvents, ReportedErrors};
use super::encode::read_part;
use crate::common::staged;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;
use runi_model::lock;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader};
use std::time::Duration;

const SETTINGS: &[(&str, &str)] = &[
    // A repeated request neither duplicates nor reorders messages.
    ("enable.idempotence", "true"),
    // A key goes to the same partition as with the Java client.
    ("partitioner", "murmur2_random"),
    ("compression.type", "lz4"),
    ("message.max.bytes", "1048576"),
    ("message.timeout.ms", "30000"),
    ("queue.buffering.max.kbytes", "32768"),
];

/// The interval at which delivery reports are polled.
const PAUSE: Duration = Duration::from_millis(2);

/// A prepared delivery to a Kafka topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ProducePlan {
    pub(super) connection: String,
    pub(super) address: String,
    /// The staged messages, relative to the workspace.
    pub(super) file: String,
    pub(super) digest: String,
    pub(super) messages: u64,
    /// The ID in the registry.
    pub(super) schema: Option<u32>,
    /// The value of the header `runi-batch`.
    pub(super) batch: String,
}

pub(super) fn commit(
    plan: ProducePlan,
    kafka: &KafkaConnector,
) -> Result<CommitOutcome, StorageError> {
    if plan.messages == 0 {
        return Ok(CommitOutcome::Committed);
    }
    let unreadable = || StorageError::io("read", &plan.file);
    let path = runi_state::path_without_links(&kafka.root, &plan.file).map_err(unreadable())?;

    // A journal is replayed by every run until all of its outputs succeed, so skip messages that
    // were already produced.
    let receipt = path.with_extension("produced");
    if runi_io::path::exists(&receipt)? {
        return Ok(CommitOutcome::Committed);
    }

    let is_staged = plan.file.starts_with(".runi/");
    let file = if is_staged {
        staged::unchanged(&kafka.root, &plan.file, &plan.digest).map_err(unreadable())?
    } else {
        None
    };
    let Some(file) = file else {
        return Ok(CommitOutcome::conflict(
            "was not written: its staged messages are gone, or were changed",
        ));
    };

    let (cluster, topic) = kafka.find(&plan.connection, &plan.address)?;
    // This notices dead brokers much sooner than the producer.
    if cluster.partitions(topic)?.is_none() {
        return Ok(CommitOutcome::conflict(
            "was not written: the topic was deleted",
        ));
    }

    let mut idle = lock(&cluster.producer);
    // After an error it is dropped, together with the messages that it has not delivered.
    let producer = idle.take().map_or_else(|| cluster.client(SETTINGS), Ok)?;
    let Some(error) =
        produce(&producer, topic, &plan, BufReader::new(file)).map_err(unreadable())?
    else {
        *idle = Some(producer);
        if let Err(error) = File::create_new(&receipt) {
            tracing::warn!(%error, "cannot note that messages were produced");
        }
        return Ok(CommitOutcome::Committed);
    };

    match error.rdkafka_error_code() {
        Some(
            code @ (Code::MessageSizeTooLarge
            | Code::MessageBatchTooLarge
            | Code::InvalidRecord
            | Code::PolicyViolation),
        ) => Ok(CommitOutcome::conflict(format!(
            "may have received only some messages, because the brokers rejected one: {code}"
        ))),
        _ => Err(cluster.failure(Some(&error), producer.context())),
    }
}

/// Produces all messages and waits for their acknowledgements. Returns the first Kafka error.
fn produce(
    producer: &BaseProducer<ClientEvents>,
    topic: &str,
    plan: &ProducePlan,
    mut file: impl io::Read,
) -> io::Result<Option<KafkaError>> {
    *lock(&producer.context().0) = ReportedErrors::default();
    let poll = |timeout: Duration| {
        producer.poll(timeout);
        lock(&producer.context().0).undelivered.take()
    };

    let (mut key, mut value) = (Vec::new(), Vec::new());
    for number in 1..=plan.messages {
        key.clear();
        value.clear();
        value.extend(
            plan.schema
                .into_iter()
                .flat_map(|id| [0].into_iter().chain(id.to_be_bytes())),
        );
        let has_key = read_part(&mut file, &mut key)?;
        let has_value = read_part(&mut file, &mut value)?;

        let headers = OwnedHeaders::new_with_capacity(2)
            .insert(Header {
                key: "runi-batch",
                value: Some(&plan.batch),
            })
            .insert(Header {
                key: "runi-row",
                value: Some(&number.to_string()),
            });
        let mut record = BaseRecord::<[u8], [u8]>::to(topic).headers(headers);
        record.key = has_key.then_some(key.as_slice());
        record.payload = has_value.then_some(value.as_slice());

        while let Err((error, unsent)) = producer.send(record) {
            let is_full = error.rdkafka_error_code() == Some(Code::QueueFull);
            if let Some(error) = poll(PAUSE).or_else(|| (!is_full).then_some(error)) {
                return Ok(Some(error));
            }
            record = unsent;
        }
    }

    while producer.in_flight_count() > 0 {
        if let Some(error) = poll(PAUSE) {
            return Ok(Some(error));
        }
    }
    Ok(None)
}
