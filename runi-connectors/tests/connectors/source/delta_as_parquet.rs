//! A Parquet source rejects the data files of a Delta table, on disk and in an object store.

use runi_connectors::object::{ObjectStores, StoreSettings};
use runi_connectors::{file_connectors, file_connectors_with};
use runi_io::connector::{Connectors, StateTarget};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::ir::{DataLocation, StorageFormat};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use tempfile::tempdir;
use url::Url;

const FILES: [&str; 3] = [
    "lake/t/_delta_log/00000000000000000000.json",
    "lake/t/day=1/a.parquet",
    "lake/t2/day=1/b.parquet",
];

fn assert_only_delta_is_rejected(connectors: &Connectors, root: &Path, prefix: &str) {
    // The files are empty, so a source that accepts them fails later and names the file.
    for (path, expected) in [
        ("lake/t", "`type=delta`"),
        ("lake/t/", "`type=delta`"),
        ("lake", "`type=delta`"),
        ("lake/t/day=1", "`type=delta`"),
        ("lake/t/day=1/*.parquet", "`type=delta`"),
        ("lake/t/*/*.parquet", "`type=delta`"),
        ("**/*.parquet", "`type=delta`"),
        ("lake/t2", "day=1/b.parquet"),
        ("lake/t2/day=1", "day=1/b.parquet"),
        ("lake/**/b*", "day=1/b.parquet"),
    ] {
        let location = DataLocation::new(format!("{prefix}{path}"), StorageFormat::parquet());
        let spec = SourceSpec::of("rows", &location, None, root);
        let source = connectors.read(&spec, &ReadOptions::default());
        let error = source.err().unwrap().to_string();
        assert!(error.contains(expected), "{path}: {error}");
    }
}

#[test]
fn on_disk() {
    let root = tempdir().unwrap();
    for file in FILES.map(|file| root.path().join(file)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "").unwrap();
    }

    assert_only_delta_is_rejected(&file_connectors(), root.path(), "");
}

/// Answers S3's `ListObjectsV2` with [`FILES`], and any other request with 404.
fn s3_response(target: &str) -> String {
    if !target.contains("list-type=2") {
        return "HTTP/1.0 404 Not Found\r\n\r\n".to_owned();
    }

    let url = Url::parse(&format!("http://localhost{target}")).unwrap();
    let (_, prefix) = url
        .query_pairs()
        .find(|(name, _)| name == "prefix")
        .unwrap_or_default();
    let mut response = "HTTP/1.0 200 OK\r\n\r\n<ListBucketResult>".to_owned();
    for key in FILES.iter().filter(|key| key.starts_with(&*prefix)) {
        response += &format!(
            "<Contents><Key>{key}</Key><Size>0</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        );
    }
    response + "</ListBucketResult>"
}

/// Connectors for a store that answers each request target with `respond`.
fn connectors_for(respond: impl Fn(&str) -> String + Send + 'static) -> Connectors {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let response = respond(head[0].split(' ').nth(1).unwrap());
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    let settings = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_SKIP_SIGNATURE", "true"),
    ];
    let stores = ObjectStores::new(StoreSettings {
        values: settings
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..StoreSettings::default()
    });

    file_connectors_with(&stores)
}

#[test]
fn in_an_object_store() {
    let connectors = connectors_for(s3_response);
    assert_only_delta_is_rejected(&connectors, tempdir().unwrap().path(), "s3://bucket/");
}

#[test]
fn a_log_is_found_in_a_store_that_refuses_listings() {
    const READABLE: [&str; 2] = [
        "/bucket/new/_delta_log/00000000000000000000.json",
        "/bucket/old/_delta_log/_last_checkpoint",
    ];

    for (listing, missing) in [
        ("401 Unauthorized", "401 Unauthorized"),
        ("403 Forbidden", "403 Forbidden"),
        ("404 Not Found", "404 Not Found"),
        ("405 Method Not Allowed", "404 Not Found"),
    ] {
        let connectors = connectors_for(move |target| {
            let status = if target.contains("list-type=2") {
                listing
            } else if READABLE.contains(&target) {
                "200 OK"
            } else {
                missing
            };
            format!("HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n")
        });

        for (directory, is_table) in [("new", true), ("old", true), ("files", false)] {
            let log = format!("s3://bucket/{directory}/_delta_log");
            let location = DataLocation::new(log, StorageFormat::parquet());
            let target = StateTarget {
                root: Path::new("."),
                location: &location,
            };
            let store = connectors.get(&location).unwrap().state().unwrap();

            let found = store.is_delta_log(&target).unwrap();
            assert_eq!(found, is_table, "{listing}: {directory}");
            // A refused listing must not pass for an empty one.
            assert!(store.has_objects_below(&target).is_err(), "{listing}");
        }
    }
}
