//! A consumer that prefetches from all partitions, and returns one offset range at a time.

use super::client::{ClientEvents, KafkaCluster, RESTART, ReportedErrors};
use super::decode::FetchedMessages;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::OwnedMessage;
use rdkafka::{Message, Offset, TopicPartitionList};
use runi_io::StorageError;
use runi_io::source::PartitionOffsets;
use runi_model::diagnostics::kafka::OFFSETS_GONE;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SETTINGS: &[(&str, &str)] = &[
    // librdkafka needs a group to assign partitions. The consumer does not join it, and commits
    // nothing.
    ("group.id", "runi"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("auto.offset.reset", "error"),
    ("isolation.level", "read_committed"),
    ("enable.partition.eof", "true"),
    // These limit the memory for each partition.
    ("queued.max.messages.kbytes", "4096"),
    ("queued.min.messages", "20000"),
    // A partition that has room again waits for both of these.
    ("fetch.queue.backoff.ms", "5"),
    ("fetch.wait.max.ms", "50"),
];

/// How long a message that exists may take to arrive.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct MessageFetcher {
    /// Declared first, because their queues must be dropped before the consumer.
    cursors: BTreeMap<i32, PartitionCursor>,
    consumer: Arc<BaseConsumer<ClientEvents>>,
    cluster: Arc<KafkaCluster>,
    topic: String,
}

struct PartitionCursor {
    queue: PartitionQueue<ClientEvents>,
    /// All messages before this offset were handed out.
    next: u64,
    /// The queue has no more messages before this offset.
    drained: u64,
    /// A message from the queue that is after the end of the last range.
    early: Option<OwnedMessage>,
}

impl MessageFetcher {
    /// Reuses `earlier` if it stopped where the ranges start, to keep its prefetched messages.
    pub(super) fn at(
        cluster: &Arc<KafkaCluster>,
        topic: &str,
        offsets: &PartitionOffsets,
        earlier: Option<Self>,
    ) -> Result<Self, StorageError> {
        let mut starts = BTreeMap::new();
        if let Some(earlier) = earlier {
            starts.extend(
                earlier
                    .cursors
                    .iter()
                    .map(|(partition, cursor)| (*partition, cursor.next)),
            );
            if offsets.iter().all(|(partition, range)| {
                range.is_empty() || starts.get(partition) == Some(&range.start)
            }) {
                // The brokers may have gone down and recovered since the last read.
                while earlier.consumer.poll(Duration::ZERO).is_some() {}
                *lock(&earlier.consumer.context().0) = ReportedErrors::default();
                return Ok(earlier);
            }
        }

        starts.extend(
            offsets
                .iter()
                .map(|(partition, range)| (*partition, range.start)),
        );
        let consumer: Arc<BaseConsumer<ClientEvents>> = Arc::new(cluster.client(SETTINGS)?);
        let failed = |error: KafkaError| cluster.failure(Some(&error), consumer.context());

        let (mut cursors, mut assignment) = (BTreeMap::new(), TopicPartitionList::new());
        for (partition, start) in starts {
            // Before the assignment, so that no message goes to the common queue.
            let queue = consumer.split_partition_queue(topic, partition);
            let queue = queue.ok_or_else(|| {
                StorageError::bug("cannot read a topic", "a partition has no queue")
            })?;
            cursors.insert(
                partition,
                PartitionCursor {
                    queue,
                    next: start,
                    drained: start,
                    early: None,
                },
            );
            assignment
                .add_partition_offset(topic, partition, Offset::Offset(start.cast_signed()))
                .map_err(failed)?;
        }

        consumer.assign(&assignment).map_err(failed)?;
        Ok(Self {
            cursors,
            consumer,
            cluster: Arc::clone(cluster),
            topic: topic.to_owned(),
        })
    }

    /// Adds the next messages of their partition, until they are full or the range ends. Returns
    /// the offset at which the next ones start.
    ///
    /// A range need not have a message at its end, because compaction has removed it, or because
    /// the offset belongs to a transaction. Then a later message or the end of the partition proves
    /// that the range is complete.
    pub(super) fn fill(
        &mut self,
        messages: &mut FetchedMessages,
        end: u64,
    ) -> Result<u64, StorageError> {
        let Self {
            cursors,
            consumer,
            cluster,
            topic,
        } = self;
        let (partition, events) = (messages.partition, consumer.context());
        let cursor = cursors.get_mut(&partition).ok_or_else(|| {
            StorageError::bug("cannot read a topic", "a partition is not assigned")
        })?;
        while consumer.poll(Duration::ZERO).is_some() {}

        let mut waits_since = None;
        while cursor.next < end && !messages.is_full() {
            if let Some(early) = cursor
                .early
                .take_if(|early| early.offset().cast_unsigned() < end)
            {
                cursor.next = messages.push(&early);
                continue;
            }
            if cursor.drained >= end {
                cursor.next = end;
                break;
            }

            match cursor.queue.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => {
                    waits_since = None;
                    cursor.drained = message.offset().cast_unsigned() + 1;
                    if cursor.drained <= end {
                        cursor.next = messages.push(&message)
                    } else {
                        cursor.early = Some(message.detach())
                    }
                }
                Some(Err(KafkaError::PartitionEOF(_))) => {
                    cursor.drained = cursor.drained.max(lock(&events.0).end.take().unwrap_or(0))
                }
                Some(Err(error))
                    if matches!(
                        error.rdkafka_error_code(),
                        Some(Code::AutoOffsetReset | Code::OffsetOutOfRange)
                    ) =>
                {
                    let message = format!(
                        "partition {partition} of the topic `{topic}` does not have the offset \
                         {} any more, so messages would be missing; `runi run --accept-gaps` \
                         continues with what the topic has now",
                        cursor.next
                    );
                    return Err(StorageError::environment(OFFSETS_GONE.id, message));
                }
                // librdkafka retries transient errors itself. After any other, it could skip
                // messages.
                Some(Err(error)) => return Err(cluster.failure(Some(&error), events)),
                None => {
                    while consumer.poll(Duration::ZERO).is_some() {}
                    let waited = waits_since.get_or_insert_with(Instant::now).elapsed();
                    let reported = lock(&events.0);
                    let is_hopeless = waited > FETCH_TIMEOUT
                        || reported.denial.is_some()
                        || reported.all_are_down && waited > 2 * RESTART;
                    drop(reported);
                    if is_hopeless {
                        return Err(cluster.failure(None, events));
                    }
                }
            }
        }

        Ok(cursor.next)
    }
}
