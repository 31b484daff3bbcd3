//! The conformance suite that every connector passes.
//!
//! To add a connector, write a function that returns its [`Fixture`], and list it below. Those
//! marked `#[ignore]` need a server or a program, and `tests/oracles/databases/test_conformance.py`
//! runs them.

#![cfg(unix)]

mod checks;
mod fixture;

use fixture::{Fixture, unique_name};
use runi_connectors::postgres::PostgresConnector;
use runi_connectors::sql::SqlConnector;
use runi_connectors::{DatabaseLogin, file_connectors};
use runi_io::secret::SecretOrigins;
use runi_model::ir::{DataLocation, DatabaseSystem, StorageFormat, WriteMode, database};
use std::collections::BTreeMap;

/// Defines a module with one test per check for each `name: fixture;`.
macro_rules! conformance {
    ($($(#[$attribute:meta])* $name:ident: $fixture:expr;)*) => {$(
        mod $name {
            check!($(#[$attribute])* a_missing_location_is_no_input, $fixture);
            check!($(#[$attribute])* rows_round_trip, $fixture);
            check!($(#[$attribute])* uncommitted_rows_are_invisible, $fixture);
            check!($(#[$attribute])* an_abort_leaves_no_rows_or_locks, $fixture);
            check!($(#[$attribute])* a_commit_can_be_repeated, $fixture);
            check!($(#[$attribute])* another_process_completes_a_commit, $fixture);
            check!($(#[$attribute])* a_concurrent_writer_is_rejected_or_serialized, $fixture);
            check!($(#[$attribute])* a_late_recovery_keeps_newer_rows, $fixture);
            check!($(#[$attribute])* a_new_run_sees_a_commit_while_an_older_run_reads, $fixture);
            check!($(#[$attribute])* a_checkpoint_commits_with_its_rows, $fixture);
            check!($(#[$attribute])* markers_belong_to_their_writer, $fixture);
            check!($(#[$attribute])* an_erasure_deletes_only_matching_rows, $fixture);
        }
    )*};
}

macro_rules! check {
    ($(#[$attribute:meta])* $check:ident, $fixture:expr) => {
        $(#[$attribute])*
        #[test]
        fn $check() {
            use super::*;
            checks::$check(&$fixture);
        }
    };
}

conformance! {
    local_file: files("out", StorageFormat::parquet(), WriteMode::OVERWRITE);
    local_partitions: files("out", StorageFormat::parquet(), WriteMode::OVERWRITE).partitioned();
    delta_append: files("out", StorageFormat::Delta, WriteMode::Append);
    delta_overwrite: files("out", StorageFormat::Delta, WriteMode::OVERWRITE);
    #[cfg(feature = "sqlite")]
    sqlite: database_file(DatabaseSystem::Sqlite);
    #[cfg(feature = "kafka")]
    kafka: topic();

    #[ignore = "needs the DuckDB CLI"]
    duckdb: database_file(DatabaseSystem::DuckDb);
    #[ignore = "needs PostgreSQL"]
    postgres_append: postgres_table(WriteMode::Append);
    #[ignore = "needs PostgreSQL"]
    postgres_overwrite: postgres_table(WriteMode::OVERWRITE);
    #[ignore = "needs MySQL or MariaDB"]
    #[cfg(feature = "mysql")]
    mysql: mysql_table();
    #[ignore = "needs S3"]
    s3_file: files("s3://bucket", StorageFormat::parquet(), WriteMode::OVERWRITE);
    #[ignore = "needs S3"]
    s3_partitions: files("s3://bucket", StorageFormat::parquet(), WriteMode::OVERWRITE).partitioned();
    #[ignore = "needs S3"]
    s3_delta: files("s3://bucket", StorageFormat::Delta, WriteMode::Append);
}

fn files(directory: &str, format: StorageFormat, mode: WriteMode) -> Fixture {
    let location = DataLocation::new(format!("{directory}/{}", unique_name()), format);
    Fixture::new(location.clone(), mode, move |_| {
        file_connectors().get(&location).unwrap().clone()
    })
}

fn database_file(system: DatabaseSystem) -> Fixture {
    let format = StorageFormat::Database {
        system,
        connection: None,
    };
    Fixture::new(
        DataLocation::new("shop.db/orders", format),
        WriteMode::Append,
        |root| SqlConnector::new(BTreeMap::new(), SecretOrigins::new(), root.to_owned()).into(),
    )
}

/// The address of the database in `$RUNI_TEST_DATABASE_URL`, and its connection `shop`.
fn server() -> (String, BTreeMap<String, DatabaseLogin>) {
    let url = std::env::var("RUNI_TEST_DATABASE_URL").unwrap();
    (
        database(&url).unwrap(),
        [(
            "shop".to_owned(),
            DatabaseLogin {
                url,
                password: None,
            },
        )]
        .into(),
    )
}

fn postgres_table(mode: WriteMode) -> Fixture {
    let (database, logins) = server();
    let format = StorageFormat::Postgres {
        connection: "shop".to_owned(),
    };
    let location = DataLocation::new(format!("{database}/public.{}", unique_name()), format);
    Fixture::new(location, mode, move |root| {
        PostgresConnector::new(logins.clone(), SecretOrigins::new(), root.to_owned()).into()
    })
}

#[cfg(feature = "mysql")]
fn mysql_table() -> Fixture {
    let (database, logins) = server();
    let format = StorageFormat::Database {
        system: DatabaseSystem::MySql,
        connection: Some("shop".to_owned()),
    };
    let location = DataLocation::new(format!("{database}/{}", unique_name()), format);
    Fixture::new(location, WriteMode::Append, move |root| {
        SqlConnector::new(logins.clone(), SecretOrigins::new(), root.to_owned()).into()
    })
}

#[cfg(feature = "kafka")]
fn topic() -> Fixture {
    use rdkafka::mocking::MockCluster;
    use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as UNKNOWN;
    use runi_connectors::kafka::{KafkaConnector, KafkaLogin};
    use runi_model::ir::{KafkaUrl, MessageFormat, TopicOptions};

    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("orders", 2, 1).unwrap();
    // The mock would create any topic on first use.
    cluster.topic_error("orders_missing", UNKNOWN).unwrap();
    // The closure owns the cluster, which thus lives as long as the fixture.
    let brokers =
        move || KafkaUrl::parse(&format!("kafka://{}", cluster.bootstrap_servers())).unwrap();

    let topic = TopicOptions {
        connection: "bus".to_owned(),
        format: MessageFormat::Json,
        key: None,
    };
    let location = topic.at(&brokers(), "orders").unwrap();
    Fixture::new(location, WriteMode::Append, move |root| {
        let login = KafkaLogin {
            brokers: brokers(),
            password: None,
            registry: None,
            registry_password: None,
        };
        KafkaConnector::new(
            [("bus".to_owned(), login)].into(),
            SecretOrigins::new(),
            root.to_owned(),
        )
        .into()
    })
}
