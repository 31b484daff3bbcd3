//! The conformance suite that every connector passes.
//!
//! To add a connector, write a function that returns its [`Fixture`], and list it below. Those
//! marked `#[ignore]` need a server or an external tool. The pytest suite runs them through
//! `tests/oracles/support/conformance.py`.

#![cfg(unix)]

mod checks;
#[cfg(feature = "sqlite")]
mod database_state;
mod fixture;
mod load;
mod other_tools;
mod state_checks;
mod state_files;

use fixture::OptionalTrait::{self, Changes, Discovery, Eraser, Maintenance, State};
use fixture::{Fixture, unique_name};
use load::replace_by;
use runi_connectors::adbc::DriverHost;
use runi_connectors::plugin::PluginConnector;
use runi_connectors::postgres::PostgresConnector;
use runi_connectors::sql::SqlConnector;
use runi_connectors::{DatabaseLogin, file_connectors};
use runi_io::StorageError;
use runi_io::secret::{SecretOrigin, SecretOrigins};
use runi_model::ir::{
    DataLocation, DatabaseSystem, Plugin, PluginFiles, PluginLimits, PluginProgram, PluginType,
    StorageFormat, WriteMode, database,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Defines a module with one test per check for each `name: fixture;`.
macro_rules! conformance {
    ($($(#[$attribute:meta])* $name:ident: $fixture:expr;)*) => {$(
        mod $name {
            check!($(#[$attribute])* the_connector_has_the_declared_traits, $fixture);
            check!($(#[$attribute])* a_missing_location_is_no_input, $fixture);
            check!($(#[$attribute])* rows_round_trip, $fixture);
            check!($(#[$attribute])* uncommitted_rows_are_invisible, $fixture);
            check!($(#[$attribute])* an_abort_leaves_no_rows_or_locks, $fixture);
            check!($(#[$attribute])* a_commit_can_be_repeated, $fixture);
            check!($(#[$attribute])* another_process_completes_a_commit, $fixture);
            check!($(#[$attribute])* a_concurrent_writer_is_rejected_or_serialized, $fixture);
            check!($(#[$attribute])* a_late_recovery_keeps_newer_rows, $fixture);
            check!($(#[$attribute])* a_new_run_sees_a_commit_while_an_older_run_reads, $fixture);
            check!($(#[$attribute])* one_commit_covers_two_outputs, $fixture);
            check!($(#[$attribute])* an_upsert_replaces_rows_with_the_same_key, $fixture);
            check!($(#[$attribute])* a_log_is_read_by_offset, $fixture);
            check!($(#[$attribute])* a_written_dataset_is_discovered, $fixture);
            check!($(#[$attribute])* an_erasure_deletes_only_matching_rows, $fixture);

            check_state!($(#[$attribute])* a_missing_dataset_has_no_state, $fixture);
            check_state!($(#[$attribute])* the_state_commits_with_its_rows, $fixture);
            check_state!($(#[$attribute])* recovery_commits_the_rows_and_the_state_once, $fixture);
            check_state!($(#[$attribute])* a_superseded_load_changes_nothing, $fixture);
            check_state!($(#[$attribute])* a_repeated_batch_adds_no_rows, $fixture);
            check_state!($(#[$attribute])* changed_code_replaces_the_last_load, $fixture);
            check_state!($(#[$attribute])* row_changes_are_exact, $fixture);
            check_state!($(#[$attribute])* an_upsert_counts_its_updates, $fixture);
            check_state!($(#[$attribute])* an_interval_replaces_its_own_rows, $fixture);
            check_state!($(#[$attribute])* intervals_commute, $fixture);
            check_state!($(#[$attribute])* an_interval_cannot_delete_the_rows_of_another, $fixture);
            check_state!($(#[$attribute])* intervals_with_their_own_outputs_share_a_state, $fixture);
            check_state!($(#[$attribute])* a_checkpoint_commits_with_its_rows, $fixture);
            check_state!($(#[$attribute])* a_changed_key_is_rejected, $fixture);
            check_state!($(#[$attribute])* a_changed_mask_is_rejected_if_rows_are_kept, $fixture);
            check_state!($(#[$attribute])* a_full_refresh_deletes_all_rows_and_checkpoints, $fixture);
            check_state!($(#[$attribute])* emptying_a_dataset_must_be_allowed, $fixture);
            check_state!($(#[$attribute])* an_emptied_dataset_is_loaded_again, $fixture);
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

macro_rules! check_state {
    ($(#[$attribute:meta])* $check:ident, $fixture:expr) => {
        $(#[$attribute])*
        #[test]
        fn $check() {
            use super::*;
            let fixture = $fixture;
            if fixture.traits.contains(&State) {
                state_checks::$check(&fixture);
            }
        }
    };
}

conformance! {
    local_file: files("out", StorageFormat::parquet(), WriteMode::OVERWRITE);
    local_partitions: files("out", StorageFormat::parquet(), WriteMode::OVERWRITE).partitioned();
    local_replaced_partitions: files("out", StorageFormat::parquet(), replace_by("id")).partitioned();
    delta_append: files("out", StorageFormat::Delta, WriteMode::Append);
    delta_overwrite: files("out", StorageFormat::Delta, WriteMode::OVERWRITE);
    #[cfg(feature = "sqlite")]
    sqlite: database_file(DatabaseSystem::Sqlite).emptied_by(other_tools::delete_from_sqlite);
    #[cfg(feature = "kafka")]
    kafka: topic();

    #[ignore = "needs the DuckDB CLI"]
    duckdb: database_file(DatabaseSystem::DuckDb).emptied_by(other_tools::delete_from_duckdb);
    #[ignore = "needs PostgreSQL"]
    postgres_append: postgres_table(WriteMode::Append);
    #[ignore = "needs PostgreSQL"]
    postgres_overwrite: postgres_table(WriteMode::OVERWRITE);
    #[ignore = "needs MySQL or MariaDB"]
    #[cfg(feature = "mysql")]
    mysql: mysql_table().emptied_by(other_tools::delete_from_mysql);
    #[ignore = "needs a Snowflake emulator"]
    snowflake: snowflake_table();
    #[ignore = "needs PyArrow"]
    plugin: plugin_location();
    #[ignore = "needs S3"]
    s3_file: files("s3://bucket", StorageFormat::parquet(), WriteMode::OVERWRITE);
    #[ignore = "needs S3"]
    s3_partitions: files("s3://bucket", StorageFormat::parquet(), WriteMode::OVERWRITE).partitioned();
    #[ignore = "needs S3"]
    s3_replaced_partitions: files("s3://bucket", StorageFormat::parquet(), replace_by("id")).partitioned();
    #[ignore = "needs S3"]
    s3_delta: files("s3://bucket", StorageFormat::Delta, WriteMode::Append);
}

const SQL_TRAITS: &[OptionalTrait] = &[State, Eraser, Discovery];

fn files(directory: &str, format: StorageFormat, mode: WriteMode) -> Fixture {
    let traits: &[OptionalTrait] = match format {
        StorageFormat::Delta => &[State, Eraser, Maintenance],
        _ => &[State],
    };
    let location = DataLocation::new(format!("{directory}/{}", unique_name()), format);
    Fixture::new(location.clone(), mode, traits, move |_| {
        file_connectors().get(&location).unwrap().clone()
    })
    .emptied_by(other_tools::delete_files)
}

fn database_file(system: DatabaseSystem) -> Fixture {
    let format = StorageFormat::Database {
        system,
        connection: None,
    };
    Fixture::new(
        DataLocation::new("shop.db/orders", format),
        WriteMode::Append,
        SQL_TRAITS,
        |root| sql_connector(BTreeMap::new(), SecretOrigins::new(), root),
    )
}

fn sql_connector(
    logins: BTreeMap<String, DatabaseLogin>,
    secrets: SecretOrigins,
    root: &std::path::Path,
) -> runi_io::connector::Connector {
    SqlConnector::new(logins, secrets, root.to_owned(), DriverHost::InProcess).into()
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
    let traits = &[State, Changes, Eraser, Discovery];
    Fixture::new(location, mode, traits, move |root| {
        PostgresConnector::new(logins.clone(), SecretOrigins::new(), root.to_owned()).into()
    })
    .emptied_by(other_tools::delete_from_postgres)
}

#[cfg(feature = "mysql")]
fn mysql_table() -> Fixture {
    let (database, logins) = server();
    let format = StorageFormat::Database {
        system: DatabaseSystem::MySql,
        connection: Some("shop".to_owned()),
    };
    let location = DataLocation::new(format!("{database}/{}", unique_name()), format);
    Fixture::new(location, WriteMode::Append, SQL_TRAITS, move |root| {
        sql_connector(logins.clone(), SecretOrigins::new(), root)
    })
}

fn snowflake_table() -> Fixture {
    let (database, mut logins) = server();
    let reference = "secret://shop".to_owned();
    logins.get_mut("shop").unwrap().password = Some(reference.clone());
    let origin = SecretOrigin::Variable("RUNI_TEST_PASSWORD".to_owned());
    let secrets = SecretOrigins::from([(reference, origin)]);

    let format = StorageFormat::Database {
        system: DatabaseSystem::Snowflake,
        connection: Some("shop".to_owned()),
    };
    let location = DataLocation::new(format!("{database}/public.{}", unique_name()), format);
    Fixture::new(location, WriteMode::Append, SQL_TRAITS, move |root| {
        sql_connector(logins.clone(), secrets.clone(), root)
    })
}

/// A location of `plugin.py`, which stores its rows in `$RUNI_TEST_DIRECTORY`.
fn plugin_location() -> Fixture {
    let library = include_bytes!("../../../../runi-plugin/template/python/runi_plugin.py");
    let files = [
        ("main.py".to_owned(), include_bytes!("plugin.py").to_vec()),
        ("runi_plugin.py".to_owned(), library.to_vec()),
    ];
    let plugin = Arc::new(Plugin {
        name: "batches".to_owned(),
        digest: String::new(),
        program: PluginProgram::Command(vec!["python3".to_owned(), "main.py".to_owned()]),
        limits: PluginLimits {
            fuel: 60_000_000_000,
            ..PluginLimits::default()
        },
        hosts: Vec::new(),
        files: PluginFiles(Arc::new(files.into())),
    });

    let directory = std::env::var("RUNI_TEST_DIRECTORY").unwrap();
    let connector = PluginType {
        plugin: Arc::clone(&plugin),
        name: "batches".to_owned(),
        reads: true,
        options: [("directory".to_owned(), directory)].into(),
        secrets: BTreeMap::new(),
    };
    let location = DataLocation::new(
        format!("plugin://batches/{}", unique_name()),
        StorageFormat::Plugin(connector),
    );
    let mut fixture = Fixture::new(location, WriteMode::Append, &[], move |root| {
        PluginConnector::new(vec![Arc::clone(&plugin)], root.to_owned(), |_| None).into()
    });
    // The plugin protocol has no error kinds, so a plugin reports this like any other failure.
    fixture.is_missing = |error| matches!(error, StorageError::Plugin { .. });
    fixture
}

#[cfg(feature = "kafka")]
fn topic() -> Fixture {
    use rdkafka::mocking::MockCluster;
    use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as UNKNOWN;
    use runi_connectors::kafka::{KafkaConnector, KafkaLogin};
    use runi_model::ir::{KafkaUrl, MessageFormat, TopicOptions};

    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("orders", 2, 1).unwrap();
    cluster.create_topic("orders_second", 2, 1).unwrap();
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
    let traits = &[OptionalTrait::Log, Discovery];
    Fixture::new(location, WriteMode::Append, traits, move |root| {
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
