//! Deletes the rows of a fixture without Runi, as a user would.

use super::fixture::Fixture;
use futures::TryStreamExt;
use object_store::aws::AmazonS3Builder;
use object_store::{ObjectStore, ObjectStoreExt};
use runi_io::connector::STATE_DIRECTORY;
use runi_model::ir::StorageFormat;
use std::fs;
use std::process::Command;

/// Deletes a file, all partitions, or a whole Delta table.
pub(super) fn delete_files(fixture: &Fixture) {
    if let Some(key) = fixture.location.path.strip_prefix("s3://bucket/") {
        return delete_objects(key, fixture.location.format != StorageFormat::Delta);
    }

    let path = fixture.root().join(&fixture.location.path);
    if fixture.location.format == StorageFormat::Delta {
        fs::remove_dir_all(path).unwrap();
    } else if path.is_file() {
        fs::remove_file(path).unwrap();
    } else {
        let entries = fs::read_dir(path).unwrap().map(Result::unwrap);
        for partition in entries.filter(|entry| entry.file_name() != STATE_DIRECTORY) {
            fs::remove_dir_all(partition.path()).unwrap();
        }
    }
}

fn delete_objects(key: &str, keeps_state: bool) {
    let path = object_store::path::Path::from(key);
    let deleted = runi_io::runtime::wait(async move {
        let store = AmazonS3Builder::from_env()
            .with_bucket_name("bucket")
            .build()?;
        let objects: Vec<_> = store.list(Some(&path)).try_collect().await?;
        for object in objects {
            if !keeps_state || !object.location.as_ref().contains(STATE_DIRECTORY) {
                store.delete(&object.location).await?;
            }
        }
        store.delete(&path).await
    });
    deleted.unwrap().unwrap();
}

#[cfg(feature = "sqlite")]
pub(super) fn delete_from_sqlite(fixture: &Fixture) {
    let database = rusqlite::Connection::open(fixture.root().join("shop.db")).unwrap();
    database.execute_batch(&delete_statement(fixture)).unwrap();
}

pub(super) fn delete_from_duckdb(fixture: &Fixture) {
    run(Command::new("duckdb")
        .arg(fixture.root().join("shop.db"))
        .arg(delete_statement(fixture)));
}

pub(super) fn delete_from_postgres(fixture: &Fixture) {
    run(Command::new("psql")
        .arg(std::env::var("RUNI_TEST_DATABASE_URL").unwrap())
        .args(["--no-psqlrc", "--command", &delete_statement(fixture)]));
}

#[cfg(feature = "mysql")]
pub(super) fn delete_from_mysql(fixture: &Fixture) {
    let url = url::Url::parse(&std::env::var("RUNI_TEST_DATABASE_URL").unwrap()).unwrap();
    run(Command::new("mariadb")
        .args(["--no-defaults", "--host=127.0.0.1"])
        .arg(format!("--port={}", url.port().unwrap()))
        .arg(format!("--user={}", url.username()))
        .arg(format!("--execute={}", delete_statement(fixture)))
        .arg(url.path().trim_start_matches('/')));
}

fn delete_statement(fixture: &Fixture) -> String {
    let table = fixture.location.path.rsplit('/').next().unwrap();
    format!("delete from {table}")
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
