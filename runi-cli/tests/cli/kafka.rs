//! Topics of Kafka, at the mock brokers of librdkafka. `tests/oracles/kafka` tests Avro and
//! Protobuf with other programs.

use crate::support::Space;
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use runi_connectors::kafka::{KafkaConnector, KafkaLogin};
use runi_engine::EngineError;
use runi_io::source::{LogConnection, LogSource, PartitionOffsets, ReadOptions, SourceSpec};
use runi_model::contract::{Contract, Field};
use runi_model::ir::{KafkaUrl, MessageFormat, TopicOptions};
use runi_model::types::DataType;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(120);

/// Nothing listens at this port.
const NOWHERE: &str = "127.0.0.1:1";

const CONTRACTS: &str = "Contract: Order\n  id  int64 @required\n  name  string\n\n\
    Contract: Message\n  id  int64 @required\n  name  string\n  _key  string\n  _headers  map<string, string>\n  _partition  int32 @required\n  \
    _offset  int64 @required\n  _timestamp  timestamp(UTC)\n  _deleted  boolean @required\n\n\
    Contract: Keyed\n  @key(id, duplicates=keep_last)\n  id  int64 @required\n  name  string\n";

struct Broker(MockCluster<'static, DefaultProducerContext>);

impl Broker {
    /// With the topic `orders`, which has two partitions.
    fn new() -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 2, 1).unwrap();
        Self(cluster)
    }

    fn producer(&self, settings: &[(&str, &str)]) -> BaseProducer {
        let mut config = ClientConfig::new();
        config.extend(
            settings
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        );
        config
            .set("bootstrap.servers", self.0.bootstrap_servers())
            .create()
            .unwrap()
    }

    /// Each message has a partition, a key and a value.
    fn send(&self, messages: &[(i32, &str, Option<&[u8]>)]) {
        let producer = self.producer(&[]);
        for (partition, key, value) in messages {
            let headers = OwnedHeaders::new().insert(Header {
                key: "from",
                value: Some("shop"),
            });
            let mut record = BaseRecord::<str, [u8]>::to("orders")
                .partition(*partition)
                .key(key)
                .timestamp(1_767_225_600_123)
                .headers(headers);
            record.payload = *value;
            producer.send(record).unwrap();
        }
        producer.flush(LONG).unwrap();
    }

    fn workspace(&self, scenario: &str) -> Space {
        workspace(
            &format!("url = \"kafka://{}\"", self.0.bootstrap_servers()),
            scenario,
        )
    }
}

fn workspace(connection: &str, scenario: &str) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        format!("[workspace]\nname = \"shop\"\n\n[env.dev.connections.bus]\n{connection}\n"),
    );
    space.write("contracts/all.contract", CONTRACTS);
    space.write(
        "features/load.dsl",
        format!(
            "Feature: Orders\n\nScenario: Load\n  {}\n",
            scenario.replace('\n', "\n  ")
        ),
    );
    space.write("in.csv", "id,name\n1,a\n2,\n3,c\n");
    space
}

fn load(arguments: &str) -> String {
    format!(
        "@source(type=kafka, connection=bus, topic=orders, {arguments}) as orders\n@sink(type=delta, path=\"out/orders\", mode=append)\n\
         @sink(type=delta, path=\"out/bad\", mode=append, on=invalid)"
    )
}

fn produce(arguments: &str) -> String {
    format!(
        "@source(type=csv, path=\"in.csv\", contract=Order) as orders\n@sink(type=kafka, connection=bus, topic=orders, {arguments})"
    )
}

/// Some columns of each row, in sorted lines.
fn lines(space: &Space, table: &str, columns: &[&str]) -> Vec<String> {
    let line = |row: &crate::support::Row| {
        columns
            .iter()
            .map(|name| row[*name].as_deref().unwrap_or("-"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut lines: Vec<String> = space.table(table).iter().map(line).collect();
    lines.sort();
    lines
}

#[test]
fn all_parts_of_a_message_are_columns_and_poison_is_quarantined() {
    let broker = Broker::new();
    broker.send(&[
        (0, "k1", Some(b"{\n  \"id\": 1,\n  \"name\": \"a\"\n}")),
        (0, "k2", Some(b"{\"id\": 2,")),
        (0, "k3", Some(b"\0\0\0\0\x07{\"id\":3,\"new\":true}")),
        (1, "k4", Some(b"\xff\0")),
        (1, "k5", Some(b"{\"id\":\"five\"}")),
        (1, "6", None),
        (1, "k7", Some(b"")),
    ]);
    let space = broker.workspace(&load("key=id, contract=Message"));
    let run = space.runi(&["run"]).exits(0);
    assert!(
        format!("{}{}", run.stdout, run.stderr).contains("column `new` is not in the contract")
    );
    let columns = ["id", "name", "_key", "_partition", "_offset", "_deleted"];
    assert_eq!(
        lines(&space, "out/orders", &columns),
        ["1 a k1 0 0 false", "3 - k3 0 2 false", "6 - 6 1 2 true"]
    );
    let row = &lines(&space, "out/orders", &["_headers", "_timestamp"])[0];
    assert!(
        row.contains("shop") && row.contains("00:00:00.123"),
        "{row}"
    );
    let topic = format!("kafka://{}/orders", broker.0.bootstrap_servers());
    assert_eq!(
        lines(&space, "out/bad", &["file", "row"]),
        ["0 1", "1 0", "1 1", "1 3"].map(|location| format!("{topic}/{location}"))
    );

    space
        .runi(&[
            "contract",
            "validate",
            "Order",
            "--connection",
            "bus",
            "--data",
            "orders",
        ])
        .exits(1)
        .stdout_has(&["5 of 7"]);
    space
        .runi(&[
            "contract",
            "gen",
            "--connection",
            "bus",
            "orders",
            "--out",
            "-",
        ])
        .exits(0)
        .stdout_has(&["Contract: Orders", "name", "new"]);
}

#[test]
fn windows_of_a_topic_are_written_once_over_several_runs() {
    let broker = Broker::new();
    broker.0.create_topic("counts", 1, 1).unwrap();
    let send = |events: &[(i32, &str)]| {
        let value = |time| format!("{{\"at\":\"2026-01-01T00:{time}Z\"}}");
        let values: Vec<_> = events
            .iter()
            .map(|(partition, time)| (*partition, value(time)))
            .collect();
        broker.send(
            &values
                .iter()
                .map(|(partition, value)| (*partition, "k", Some(value.as_bytes())))
                .collect::<Vec<_>>(),
        );
    };
    let space = broker.workspace(
        "@source(type=kafka, connection=bus, topic=orders, contract=Event) as events\n@window(1m, on=at, idle=1d)\n@step(name=Count)\n  \
         @do select extract(minute from window_start) as minute, count(*) as events from events group by window_start\n\
         @sink(type=delta, path=\"out/counts\", mode=append, name=delta)\n\
         @sink(type=sqlite, path=\"out/all.db\", table=counts, mode=append, name=database)\n\
         @sink(type=kafka, connection=bus, topic=counts, name=topic)\n@sink(type=delta, path=\"out/bad\", mode=append, on=invalid)",
    );
    space.write(
        "contracts/event.contract",
        "Contract: Event\n  at  timestamp(UTC) @required\n\nContract: Count\n  minute int32\n  events int64\n",
    );
    send(&[
        (0, "00:10"),
        (1, "00:20"),
        (0, "01:10"),
        (1, "01:20"),
        (0, "oo:ps"),
        (0, "02:10"),
    ]);
    space
        .runi(&["run", "-v"])
        .exits(0)
        .stdout_has(&["at least once"]);
    assert_eq!(lines(&space, "out/counts", &["minute", "events"]), ["0 2"]);
    send(&[(1, "01:30"), (1, "00:59"), (1, "02:20")]);
    space.runi(&["run"]).exits(0);
    space.runi(&["run"]).exits(0);
    space.runi(&["run", "--close"]).exits(0);
    let expected = ["0 2", "1 3", "2 2"];
    assert_eq!(lines(&space, "out/counts", &["minute", "events"]), expected);
    // The message without a time, and the late one.
    assert_eq!(lines(&space, "out/bad", &["row"]), ["2", "3"]);

    for (source, copy) in [
        ("type=sqlite, path=\"out/all.db\", table=counts", "sqlite"),
        ("type=kafka, connection=bus, topic=counts", "kafka"),
    ] {
        let sink = format!("@sink(type=delta, path=\"out/{copy}\", mode=append)");
        space.write(
            "features/load.dsl",
            format!("Feature: Copy\n\nScenario: Copy\n  @source({source}, contract=Count) as counts\n  {sink}\n"),
        );
        space.runi(&["run"]).exits(0);
        assert_eq!(
            lines(&space, &format!("out/{copy}"), &["minute", "events"]),
            expected,
            "{copy}"
        );
    }
}

#[test]
fn a_tombstone_deletes_its_row() {
    let broker = Broker::new();
    broker.send(&[
        (0, "{\"id\": 1}", None),
        (1, "4", Some(b"{\"name\":\"d\"}")),
    ]);
    let space = broker.workspace(
        "@source(type=csv, path=\"in.csv\", contract=Order) as orders\n@sink(type=delta, path=\"out/orders\", contract=Keyed, mode=merge)",
    );
    space.runi(&["run"]).exits(0);
    space.write(
        "features/load.dsl",
        "Feature: Orders\n\nScenario: Follow\n  @source(type=kafka, connection=bus, topic=orders, key=id, contract=Message) as orders\n  \
         @sink(type=delta, path=\"out/orders\", contract=Keyed, mode=merge, delete=\"_deleted\")\n",
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(
        lines(&space, "out/orders", &["id", "name"]),
        ["2 -", "3 c", "4 d"]
    );
}

#[test]
fn deletions_pass_through_topics() {
    let broker = Broker::new();
    broker.0.create_topic("copy", 1, 1).unwrap();
    // A key without the entry `id` must not show its other entries in its place.
    broker.send(&[
        (0, "1", None),
        (0, "2", Some(b"{}")),
        (0, "3", Some(b"{\"_deleted\":true}")),
        (0, "{\"mail\":\"ann\"}", None),
    ]);
    let space = broker.workspace(
        "@source(type=kafka, connection=bus, topic=orders, key=id, contract=Message) as orders\n\
         @sink(type=kafka, connection=bus, topic=copy, key=id)\n@sink(type=delta, path=\"out/bad\", mode=append, on=invalid)",
    );
    space.runi(&["run"]).exits(0);
    let errors = lines(&space, "out/bad", &["errors"]);
    assert!(
        errors.len() == 1 && !errors[0].contains("ann"),
        "{errors:?}"
    );

    // Only real tombstones are quarantined without the field `_deleted`.
    let reader = broker.workspace(&load("contract=Order").replace("topic=orders", "topic=copy"));
    reader.runi(&["run"]).exits(0);
    assert_eq!(lines(&reader, "out/orders", &["id"]), ["2"]);
    assert_eq!(lines(&reader, "out/bad", &["row"]), ["0", "2"]);
}

#[test]
fn ranges_end_at_gaps() {
    let broker = Broker::new();
    let brokers = KafkaUrl::parse(&format!("kafka://{}", broker.0.bootstrap_servers())).unwrap();
    let location = TopicOptions {
        connection: "bus".to_owned(),
        format: MessageFormat::Json,
        key: None,
    }
    .at(&brokers, "orders")
    .unwrap();
    let login = KafkaLogin {
        brokers,
        password: None,
        registry: None,
        registry_password: None,
    };
    let (space, contract) = (
        Space::empty(),
        Contract {
            fields: vec![Field::new("id", DataType::Int64)],
            ..Contract::new("Order")
        },
    );
    let kafka = KafkaConnector::new(
        [("bus".to_owned(), login)].into(),
        Default::default(),
        space.root().to_owned(),
    );
    let (contract, root) = (Some(&contract), space.root());
    let spec = SourceSpec::of("orders", &location, contract, root);
    let read =
        |log: &dyn LogConnection, offsets: PartitionOffsets| read_offsets(log, &spec, &offsets);
    let log = kafka.open_log(&spec).unwrap();
    assert_eq!(
        log.offsets(&PartitionOffsets::new(), Duration::ZERO)
            .unwrap(),
        [(0, 0..0), (1, 0..0)].into()
    );

    // The offsets 3, 6 and 8 are the markers of the transactions. The mock does not hide aborted
    // ones, so `tests/oracles/kafka` tests those.
    let producer = broker.producer(&[("transactional.id", "tests")]);
    producer.init_transactions(LONG).unwrap();
    for messages in [3, 2, 1] {
        producer.begin_transaction().unwrap();
        (0..messages).for_each(|_| {
            producer
                .send(
                    BaseRecord::<(), _>::to("orders")
                        .partition(0)
                        .payload("{\"id\":1}"),
                )
                .unwrap()
        });
        producer.commit_transaction(LONG).unwrap();
    }
    let all = log.offsets(&PartitionOffsets::new(), LONG).unwrap();
    assert_eq!(all, [(0, 0..9), (1, 0..0)].into());
    let ranges: [(_, &[u64]); 6] = [
        (0..1, &[0]),
        (1..4, &[1, 2]),
        (4..6, &[4, 5]),
        (6..7, &[]),
        (7..9, &[7]),
        (2..9, &[2, 4, 5, 7]),
    ];
    for (range, expected) in ranges {
        let found = read(&*log, [(0, range.clone()), (1, 0..0)].into()).unwrap();
        assert_eq!(
            found.iter().map(|(_, offset)| *offset).collect::<Vec<_>>(),
            expected,
            "{range:?}"
        );
    }

    broker.send(&[(1, "k", Some(b"{}")), (0, "k", Some(b"{}"))]);
    assert_eq!(
        log.offsets(&all, LONG).unwrap(),
        [(0, 0..10), (1, 0..1)].into()
    );
    assert_eq!(
        read(&*log, [(0, 9..10), (1, 0..1)].into()).unwrap(),
        [(0, 9), (1, 0)]
    );
    assert_eq!(
        read(&*log, [(1, 50..60)].into()).unwrap_err().code(),
        "E1903"
    );
}

/// The partition and offset of each record in `offsets`.
fn read_offsets(
    log: &dyn LogConnection,
    spec: &SourceSpec<'_>,
    offsets: &PartitionOffsets,
) -> Result<Vec<(i32, u64)>, EngineError> {
    let (source, mut found) = (
        log.read(
            spec,
            offsets,
            &ReadOptions {
                batch_rows: 2,
                ..ReadOptions::default()
            },
        )?,
        Vec::new(),
    );
    while let Some(mut piece) = source.reader.next()? {
        while let Some(decoded) = piece.next_batch()? {
            let raw = &decoded.rows.origin.as_ref().unwrap().chunk.raw;
            found.extend((0..decoded.rows.len()).map(|row| raw.offset(row).unwrap()));
        }
    }
    Ok(found)
}

#[test]
fn the_next_run_produces_what_the_brokers_have_rejected() {
    let broker = Broker::new();
    let space = broker.workspace(&produce("key=id"));
    broker.0.request_errors(
        RDKafkaApiKey::Produce,
        &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 20],
    );
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0815", "deny access"]);
    broker.0.clear_request_errors(RDKafkaApiKey::Produce);
    // Only the journal has the rows now.
    space.write("in.csv", "id,name\n4,d\n");
    space
        .runi(&["run", "-v"])
        .exits(0)
        .stdout_has(&["at least once"]);
    assert_eq!(space.leftovers(), [""; 0]);

    let reader = broker.workspace(&load("contract=Message"));
    reader.runi(&["run"]).exits(0);
    assert_eq!(
        lines(&reader, "out/orders", &["_key", "id", "name"]),
        ["1 1 a", "2 2 -", "3 3 c", "4 4 d"]
    );
    let headers = lines(&reader, "out/orders", &["_headers"]);
    assert!(
        headers.iter().all(|all| all.contains("runi-batch"))
            && headers.windows(2).all(|two| two[0] != two[1]),
        "{headers:?}"
    );
}

#[test]
fn no_table_gets_rows_that_a_topic_has_rejected() {
    let broker = Broker::new();
    let space = broker.workspace(&format!(
        "{}\n@sink(type=delta, path=\"out/copy\", mode=append)",
        produce("key=id")
    ));
    broker.0.request_errors(
        RDKafkaApiKey::Produce,
        &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 20],
    );
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0815", "out/copy"]);
    broker.0.clear_request_errors(RDKafkaApiKey::Produce);
    space.runi(&["run"]).exits(0);
    assert_eq!(lines(&space, "out/copy", &["id"]), ["1", "2", "3"]);
}

#[test]
fn problems_of_the_environment_have_codes_and_quarantine_nothing() {
    let broker = Broker::new();
    broker.send(&[(0, "k", Some(b"\0\0\0\0\x01\x02"))]);
    let url = format!("url = \"kafka://{}\"", broker.0.bootstrap_servers());
    let mut cases = vec![
        (
            format!("url = \"kafka://{NOWHERE}\""),
            load("contract=Order"),
            "E1901",
        ),
        (
            format!("{url}\nregistry = \"http://{NOWHERE}\""),
            load("format=avro, contract=Order"),
            "E1904",
        ),
        (
            url.clone(),
            load("contract=Order").replace("topic=orders", "topic=other"),
            "E0802",
        ),
        (
            url,
            produce("key=id").replace("topic=orders", "topic=other"),
            "--create --topic other",
        ),
    ];
    cases.extend((!cfg!(feature = "kafka-tls")).then(|| {
        (
            format!("url = \"kafka://{NOWHERE}?tls=true\""),
            load("contract=Order"),
            "kafka-tls",
        )
    }));
    for (connection, scenario, expected) in cases {
        let space = workspace(&connection, &scenario);
        let run = space.runi(&["run"]).exits(4).stderr_has(&[expected]);
        assert!(
            !run.stderr.contains("rdkafka") && !space.exists("out/bad/_delta_log"),
            "{}",
            run.stderr
        );
    }
}

#[test]
fn check_rejects_what_a_topic_cannot_hold() {
    let plain = "url = \"kafka://one,two:9093\"";
    let with_registry = "url = \"kafka://one\"\nregistry = \"http://one:8081\"";
    let secret = "Contract: Person\n  id  int64 @required\n  name  string @pii(name)\n  _key  string\n\n\
                  Contract: Dated\n  _timestamp  date\n\n\
                  Contract: Unique\n  @key(id)\n  id  int64 @required\n\n\
                  Contract: Hidden\n  id  int64 @required\n  name  string @pii(name) @mask(redact)\n";
    for (connection, scenario, expected) in [
        (plain, produce("mode=overwrite"), "can only add messages"),
        (
            plain,
            load("contract=Order").replacen("mode=append", "mode=merge, contract=Unique", 1),
            "`@key(id, duplicates=keep_last)`",
        ),
        (plain, produce("on=invalid"), "cannot be the quarantine"),
        (plain, produce("format=avro"), "needs a schema registry"),
        (plain, produce("format=xml"), "unknown format"),
        (plain, produce("key=nmae"), "nmae"),
        (
            plain,
            produce("key=name, contract=Hidden"),
            "cannot be the key",
        ),
        (
            plain,
            produce("key=name").replace("contract=Order", "contract=Person"),
            "the message key would reveal it",
        ),
        (
            plain,
            produce("key=id").replace("\n", "\n@interval(day)\n"),
            "cannot take messages back",
        ),
        (plain, load("contract=Dated"), "timestamp(UTC)"),
        (
            plain,
            load("key=name, contract=Person"),
            "only one of them is sensitive",
        ),
        (
            plain,
            load("contract=Order").replace("topic=orders", "topic=\"../x\""),
            "not a valid name",
        ),
        (
            with_registry,
            produce("format=protobuf").replace("\n", "\n@step(name=Nest)\n  @do deep = [[id]]\n"),
            "cannot be lists",
        ),
        (
            "url = \"postgres://db/shop\"",
            load("contract=Order"),
            "no connection `bus` to Kafka",
        ),
        (
            "url = \"kafka://ann:hunter2@one\"",
            load("contract=Order"),
            "must not contain the password",
        ),
        (
            "url = \"kafka://ann@one\"",
            load("contract=Order"),
            "`password`",
        ),
        (
            "url = \"kafka://one?plugin.library.paths=x\"",
            load("contract=Order"),
            "an address such as",
        ),
    ] {
        let space = workspace(connection, &scenario);
        space.write("contracts/people.contract", secret);
        space.runi(&["check"]).exits(1).stderr_has(&[expected]);
    }
    workspace(plain, &produce("key=id, mode=append"))
        .runi(&["check"])
        .exits(0);
}
