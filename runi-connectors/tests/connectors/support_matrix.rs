//! Generates `docs/reference/support.md` from the capabilities of the connectors.

use TestedAgainst::{Emulator, Nothing, Real};
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_model::ir::{
    DataLocation, DatabaseSystem, HttpRequest, MessageFormat, StorageFormat, TopicOptions,
};
use std::fs;
use std::path::{Path, PathBuf};

const HEADER: &str = "\
# Support matrix

This page is generated from the capabilities of the connectors.

A connector is **experimental** unless the test suite runs it against the real system. It may fail on behavior that an emulator lacks, so try it on a copy of your data first.

| System | Source | Sink | Checkpoints | Offsets or CDC | Erasure | Discovery | Maintenance | Tested against | Status |
|---|---|---|---|---|---|---|---|---|---|
";

const FOOTER: &str = "
- **Checkpoints:** a sink commits its [state](../guides/datasets.md) together with its rows.
- **Offsets or CDC:** a [stream](../guides/streams.md) can follow the system's log.
- **Erasure:** [`runi privacy erase`](../guides/erasure.md) deletes rows in place.
- **Discovery:** `runi contract gen --connection` lists and describes the datasets.
- **Maintenance:** `runi table` compacts, vacuums and restores.

Delta tables in an object store have the status of that store. The capabilities of a [plugin](../guides/plugins.md) connector depend on the plugin.
";

/// What the tests in `tests/oracles` use.
enum TestedAgainst {
    Real(&'static str),
    Emulator(&'static str),
    Nothing,
}

/// Each system, with an example of its locations.
fn systems() -> Vec<(&'static str, DataLocation, TestedAgainst)> {
    let file = |path: &str| DataLocation::new(path, StorageFormat::parquet());
    let connection = || "shop".to_owned();
    let table = |system| {
        let connection = Some(connection());
        DataLocation::new("shop/t", StorageFormat::Database { system, connection })
    };

    let mut api = file("https://example.com/t");
    api.shape.http = Some(HttpRequest::default());
    let postgres = StorageFormat::Postgres {
        connection: connection(),
    };
    let kafka = StorageFormat::Kafka(TopicOptions {
        connection: connection(),
        format: MessageFormat::Json,
        key: None,
    });

    vec![
        (
            "[Local files](formats.md)",
            file("t"),
            Real("the file system"),
        ),
        (
            "[Delta Lake](delta.md)",
            DataLocation::new("t", StorageFormat::Delta),
            Real("Trino and delta-rs"),
        ),
        ("MinIO", file("s3://b/t"), Real("MinIO")),
        ("Amazon S3", file("s3://b/t"), Emulator("MinIO and moto")),
        ("Azure Blob Storage", file("az://b/t"), Emulator("Azurite")),
        (
            "Google Cloud Storage",
            file("gs://b/t"),
            Emulator("moto, behind a proxy"),
        ),
        (
            "[HTTP APIs](http.md)",
            api,
            Emulator("a scripted web server"),
        ),
        (
            "[PostgreSQL](language/sources.md#databases)",
            DataLocation::new("postgres://db/shop/t", postgres),
            Real("PostgreSQL"),
        ),
        (
            "[MariaDB](databases.md)",
            table(DatabaseSystem::MySql),
            Real("MariaDB"),
        ),
        (
            "[MySQL](databases.md)",
            table(DatabaseSystem::MySql),
            Emulator("MariaDB"),
        ),
        (
            "[SQLite](databases.md)",
            table(DatabaseSystem::Sqlite),
            Real("SQLite"),
        ),
        (
            "[DuckDB](databases.md)",
            table(DatabaseSystem::DuckDb),
            Real("DuckDB"),
        ),
        (
            "[Snowflake](snowflake.md)",
            table(DatabaseSystem::Snowflake),
            Emulator("fakesnow, with the official driver"),
        ),
        (
            "[ADBC](adbc.md): PostgreSQL",
            table(DatabaseSystem::Adbc),
            Real("PostgreSQL, with the official driver"),
        ),
        (
            "[ADBC](adbc.md): BigQuery, Flight SQL and others",
            table(DatabaseSystem::Adbc),
            Nothing,
        ),
        (
            "[Kafka](kafka.md)",
            DataLocation::new("kafka://b/t", kafka),
            Emulator("librdkafka's mock brokers"),
        ),
    ]
}

fn row(system: &str, connector: &Connector, tested: &TestedAgainst) -> String {
    let yes = |has_capability: bool| if has_capability { "yes" } else { "" };
    let sink = connector.sink().map_or("", |_| match connector.delivery() {
        DeliveryGuarantee::ExactlyOnce => "exactly once",
        DeliveryGuarantee::AtLeastOnce => "at least once",
    });
    let (tested, status) = match tested {
        Real(name) => ((*name).to_owned(), "stable"),
        Emulator(name) => (format!("an emulator: {name}"), "experimental"),
        Nothing => ("nothing".to_owned(), "experimental"),
    };

    let cells = [
        system,
        yes(connector.source().is_some()),
        sink,
        yes(connector.state().is_some()),
        yes(connector.log().is_some() || connector.changes().is_some()),
        yes(connector.eraser().is_some()),
        yes(connector.discovery().is_some()),
        yes(connector.maintenance().is_some()),
        &tested,
        status,
    ];
    format!("| {} |\n", cells.join(" | "))
}

#[test]
fn the_page_is_current() {
    let connectors = all_connectors(&ConnectorSettings::new(PathBuf::new()));
    let rows: String = systems()
        .iter()
        .map(|(system, location, tested)| row(system, connectors.get(location).unwrap(), tested))
        .collect();
    let page = format!("{HEADER}{rows}{FOOTER}");

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/support.md");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let current = fs::read_to_string(path).unwrap();
    assert_eq!(current, page, "run this test with `UPDATE=1`");
}
