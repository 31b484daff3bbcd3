//! The Kafka clients of one connection: configuration, errors and metadata requests.

use super::registry::SchemaRegistry;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, DeliveryResult, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};
use runi_http::RetryPolicy;
use runi_io::source::PartitionOffsets;
use runi_io::{RETRY_HINT, StorageError};
use runi_model::diagnostics::kafka::{ACCESS_DENIED, BROKERS_UNREACHABLE};
use runi_model::error::MissingFeature;
use runi_model::ir::KafkaUrl;
use runi_model::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The delays serve as request timeouts. They start short, because librdkafka waits for the whole
/// timeout even after authentication has failed.
const METADATA_RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(300));
const METADATA_ATTEMPTS: usize = 6;

/// The grace period for a restart when all brokers are down.
pub(super) const RESTART: Duration = Duration::from_millis(1500);

/// Collects what librdkafka reports, which it would print otherwise.
#[derive(Debug, Default)]
pub(super) struct ClientEvents(pub(super) Mutex<ReportedErrors>);

#[derive(Debug, Default)]
pub(super) struct ReportedErrors {
    /// Why the last connection has failed.
    pub(super) reason: Option<String>,
    /// Why the last login has failed.
    pub(super) denial: Option<String>,
    pub(super) all_are_down: bool,
    /// The offset of the most recent end-of-partition event.
    pub(super) end: Option<u64>,
    /// The first message that was not delivered.
    pub(super) undelivered: Option<KafkaError>,
}

impl ClientContext for ClientEvents {
    fn log(&self, _: RDKafkaLogLevel, _: &str, message: &str) {
        tracing::debug!(message, "librdkafka");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let mut reported = lock(&self.0);
        match error.rdkafka_error_code() {
            // `rdkafka` has this offset only in the text.
            Some(Code::PartitionEOF) => {
                reported.end = reason
                    .split_once("at offset ")
                    .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok())
            }
            Some(Code::AllBrokersDown) => reported.all_are_down = true,
            Some(Code::Authentication | Code::SaslAuthenticationFailed) => {
                reported.denial = Some(without_state(reason))
            }
            // The consumer needs the name of a group, but never uses it.
            Some(Code::GroupAuthorizationFailed) => {}
            _ => reported.reason = Some(without_state(reason)),
        }
    }
}

/// Strips the connection state that librdkafka appends to an error.
fn without_state(reason: &str) -> String {
    reason.split(" (after ").next().unwrap_or(reason).to_owned()
}

impl ConsumerContext for ClientEvents {}

impl ProducerContext for ClientEvents {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            lock(&self.0)
                .undelivered
                .get_or_insert_with(|| error.clone());
        }
    }
}

/// The brokers of a connection.
pub(super) struct KafkaCluster {
    connection: String,
    pub(super) brokers: KafkaUrl,
    /// The client configuration, including the password.
    config: ClientConfig,
    /// Only used for metadata, because a request would queue behind each fetch on the same
    /// connection.
    metadata_client: BaseConsumer<ClientEvents>,
    pub(super) producer: Mutex<Option<BaseProducer<ClientEvents>>>,
    pub(super) registry: Option<Arc<SchemaRegistry>>,
}

impl fmt::Debug for KafkaCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("connection", &self.connection)
            .finish_non_exhaustive()
    }
}

impl KafkaCluster {
    pub(super) fn new(
        connection: &str,
        brokers: &KafkaUrl,
        password: Option<&[u8]>,
        registry: Option<Arc<SchemaRegistry>>,
    ) -> Result<Self, StorageError> {
        if (brokers.tls || brokers.sasl != "plain") && !cfg!(feature = "kafka-tls") {
            return Err(MissingFeature::new("kafka-tls", "TLS or SCRAM for Kafka").into());
        }

        let protocol = match (&brokers.user, brokers.tls) {
            (None, false) => "plaintext",
            (None, true) => "ssl",
            (Some(_), false) => "sasl_plaintext",
            (Some(_), true) => "sasl_ssl",
        };

        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", brokers.servers.join(","))
            .set("security.protocol", protocol)
            .set("client.id", "runi");
        config
            .set("allow.auto.create.topics", "false")
            .set("enable.metrics.push", "false")
            .set("reconnect.backoff.max.ms", "1000");
        config
            .set("log_level", "0")
            .set_log_level(RDKafkaLogLevel::Emerg);

        if let Some(user) = &brokers.user {
            config
                .set("sasl.mechanism", brokers.sasl.to_ascii_uppercase())
                .set("sasl.username", user);
            config.set(
                "sasl.password",
                String::from_utf8_lossy(password.unwrap_or_default()),
            );
        }
        if brokers.tls {
            // The bundled OpenSSL does not know where the system keeps its certificates.
            config.set(
                "ssl.ca.location",
                std::env::var("SSL_CERT_FILE").unwrap_or_else(|_| "probe".to_owned()),
            );
        }

        let metadata_client = client(&config, &[("isolation.level", "read_committed")])?;
        let (connection, brokers) = (connection.to_owned(), brokers.clone());
        Ok(Self {
            connection,
            brokers,
            config,
            metadata_client,
            producer: Mutex::default(),
            registry,
        })
    }

    /// Creates another client with these additional settings.
    pub(super) fn client<T: FromClientConfigAndContext<ClientEvents>>(
        &self,
        settings: &[(&str, &str)],
    ) -> Result<T, StorageError> {
        client(&self.config, settings)
    }

    /// The error for a request that has failed, with what its client has reported meanwhile.
    pub(super) fn failure(
        &self,
        error: Option<&KafkaError>,
        events: &ClientEvents,
    ) -> StorageError {
        let ReportedErrors { reason, denial, .. } = std::mem::take(&mut *lock(&events.0));
        let code = error.and_then(KafkaError::rdkafka_error_code);
        let unauthorized = code.filter(|code| {
            matches!(
                code,
                Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed
            )
        });
        let connection = &self.connection;
        if let Some(why) = denial.or_else(|| unauthorized.map(|code| code.to_string())) {
            let message = format!(
                "the brokers of `{connection}` deny access: {why}; correct the user or its \
                 password, or give it the right"
            );
            return StorageError::environment(ACCESS_DENIED.id, message);
        }
        let why = reason
            .or_else(|| code.map(|code| code.to_string()))
            .unwrap_or_else(|| "they do not respond".to_owned());
        let message = format!(
            "cannot use the brokers of `{connection}`: {why}; correct its `url` in `Runi.toml`, \
             or {RETRY_HINT}"
        );
        StorageError::environment(BROKERS_UNREACHABLE.id, message)
    }

    /// Retries a metadata request until it succeeds, or until a retry cannot help.
    fn request_metadata<T>(
        &self,
        request: impl Fn(Duration) -> KafkaResult<T>,
    ) -> Result<T, StorageError> {
        let (events, start, mut last) = (self.metadata_client.context(), Instant::now(), None);
        for timeout in METADATA_RETRY.backoff().take(METADATA_ATTEMPTS) {
            let sent_at = Instant::now();
            let response = request(timeout);
            while self.metadata_client.poll(Duration::ZERO).is_some() {}
            let mut reported = lock(&events.0);
            let error = match response {
                Ok(response) => {
                    *reported = ReportedErrors::default();
                    return Ok(response);
                }
                Err(error) => last.insert(error),
            };
            let is_denied = reported.denial.is_some()
                || error.rdkafka_error_code() == Some(Code::TopicAuthorizationFailed);
            if is_denied || reported.all_are_down && start.elapsed() > RESTART {
                break;
            }
            drop(reported);
            std::thread::sleep((timeout / 4).saturating_sub(sent_at.elapsed()));
        }
        Err(self.failure(last.as_ref(), events))
    }

    /// The names of all topics, except internal ones.
    pub(super) fn topics(&self) -> Result<Vec<String>, StorageError> {
        let metadata =
            self.request_metadata(|timeout| self.metadata_client.fetch_metadata(None, timeout))?;
        let mut names: Vec<String> = metadata
            .topics()
            .iter()
            .map(|topic| topic.name().to_owned())
            .collect();
        names.retain(|name| !name.starts_with('_'));
        names.sort_unstable();
        Ok(names)
    }

    /// The partition IDs of a topic, or `None` if it does not exist.
    pub(super) fn partitions(&self, topic: &str) -> Result<Option<Vec<i32>>, StorageError> {
        self.request_metadata(|timeout| {
            let metadata = self.metadata_client.fetch_metadata(Some(topic), timeout)?;
            let Some(found) = metadata.topics().first() else {
                return Ok(None);
            };
            match found.error().map(Code::from) {
                None => Ok(Some(
                    found
                        .partitions()
                        .iter()
                        .map(|partition| partition.id())
                        .collect(),
                )),
                Some(Code::UnknownTopicOrPartition | Code::UnknownTopic) => Ok(None),
                Some(code) => Err(KafkaError::MetadataFetch(code)),
            }
        })
    }

    /// The last stable offset of each partition, which an open transaction holds back.
    pub(super) fn ends(
        &self,
        topic: &str,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, u64>, StorageError> {
        self.bounds(topic, partitions, Offset::End)
    }

    /// The offsets from the oldest message of each partition to its end.
    pub(super) fn until(
        &self,
        topic: &str,
        ends: &BTreeMap<i32, u64>,
    ) -> Result<PartitionOffsets, StorageError> {
        let starts = self.bounds(
            topic,
            &ends.keys().copied().collect::<Vec<_>>(),
            Offset::Beginning,
        )?;
        Ok(starts
            .into_iter()
            .map(|(partition, start)| {
                (
                    partition,
                    start..ends.get(&partition).map_or(start, |end| start.max(*end)),
                )
            })
            .collect())
    }

    fn bounds(
        &self,
        topic: &str,
        partitions: &[i32],
        bound: Offset,
    ) -> Result<BTreeMap<i32, u64>, StorageError> {
        self.request_metadata(|timeout| {
            let mut list = TopicPartitionList::new();
            partitions
                .iter()
                .try_for_each(|partition| list.add_partition_offset(topic, *partition, bound))?;

            // The protocol has special timestamps for both bounds, so one request per broker is
            // enough.
            let response = self.metadata_client.offsets_for_times(list, timeout)?;
            let elements = response.elements();
            let offsets = elements.iter().map(|element| {
                element.error()?;
                let offset = element
                    .offset()
                    .to_raw()
                    .and_then(|offset| u64::try_from(offset).ok());
                Ok((
                    element.partition(),
                    offset.ok_or(KafkaError::OffsetFetch(Code::LeaderNotAvailable))?,
                ))
            });
            offsets.collect()
        })
    }
}

fn client<T: FromClientConfigAndContext<ClientEvents>>(
    config: &ClientConfig,
    settings: &[(&str, &str)],
) -> Result<T, StorageError> {
    let mut config = config.clone();
    for (name, value) in settings {
        config.set(*name, *value);
    }
    config
        .create_with_context(ClientEvents::default())
        .map_err(|error| {
            // A configuration error includes the value, which may be the password.
            let why = if let KafkaError::ClientConfig(_, _, name, _) = &error {
                format!("`{name}` is invalid")
            } else {
                error.to_string()
            };
            StorageError::environment(
                BROKERS_UNREACHABLE.id,
                format!("cannot start a Kafka client: {why}"),
            )
        })
}
