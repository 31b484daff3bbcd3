//! Store tests: openraft's storage conformance suite, and the `Barn` API.

use super::disk::DiskReserve;
use super::format::FORMAT;
use super::log::LogStore;
use super::peers::{BytesCodec, SENT_FORMAT, SNAPSHOT, TARGET, VOTE, encode};
use super::snapshot::SnapshotFile;
use super::state::{DATABASE, StateMachine};
use super::tls::{CertificateAuthority, NodeRole};
use super::{Barn, RaftTypes, Transaction};
use openraft::StorageError;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::testing::log::{StoreBuilder, Suite};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tower::ServiceExt;

struct Stores;

impl StoreBuilder<RaftTypes, LogStore, StateMachine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<RaftTypes>> {
        let directory = tempfile::tempdir().unwrap();
        let log = LogStore::open(
            &directory.path().join("log"),
            Arc::new(DiskReserve::open(directory.path())),
        )
        .unwrap();
        let state_machine = StateMachine::open(directory.path(), log.clone()).unwrap();
        Ok((directory, log, state_machine))
    }
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap()
}

#[test]
fn storage_passes_the_openraft_suite() {
    runtime().block_on(Suite::test_all(Stores)).unwrap();
}

pub(crate) async fn open(directory: &Path) -> Barn {
    let ca = CertificateAuthority::generate().unwrap();
    let identity = Arc::new(super::tls::tests::identity(
        &ca,
        NodeRole::Server { hosts: &[] },
    ));
    let barn = Barn::open(directory, identity, 1, Some("127.0.0.1:1"), false)
        .await
        .unwrap();
    barn.wait_for_leader(Duration::from_secs(10)).await.unwrap();
    barn
}

#[test]
fn a_transaction_needs_its_conditions_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let barn = open(directory.path()).await;
        let created = barn
            .commit(
                Transaction::default()
                    .require("a/1", 0)
                    .put_bytes("a/1", "x")
                    .put_bytes("a/2", "y")
                    .put_bytes("b", "z"),
            )
            .await
            .unwrap();
        assert!(created.committed);

        // The key already exists.
        let rejected = barn
            .commit(
                Transaction::default()
                    .require("a/1", 0)
                    .put_bytes("a/1", "other"),
            )
            .await
            .unwrap();
        assert_eq!(
            (rejected.committed, rejected.revision),
            (false, created.revision)
        );

        let changed = barn
            .commit(
                Transaction::default()
                    .require("a/1", created.revision)
                    .put_bytes("a/1", "new")
                    .remove("b"),
            )
            .await
            .unwrap();
        assert_eq!(
            (changed.committed, changed.revision),
            (true, created.revision + 1)
        );
        barn.close().await;
    });

    runtime().block_on(async {
        let barn = open(directory.path()).await;
        barn.catch_up().await.unwrap();
        let keys = |entries: Vec<super::RawEntry>| {
            entries
                .into_iter()
                .map(|entry| entry.key)
                .collect::<Vec<_>>()
        };

        let entries = barn.list("a/", "", 10).unwrap();
        let revision = barn.revision().unwrap();
        assert_eq!(
            (keys(entries), revision),
            (vec!["a/1".to_owned(), "a/2".to_owned()], 2)
        );
        assert_eq!(keys(barn.list("a/", "a/1", 10).unwrap()), ["a/2"]);
        assert_eq!(keys(barn.list_back("a/", "", 10).unwrap()), ["a/2", "a/1"]);
        assert_eq!(keys(barn.list_back("a/", "a/2", 10).unwrap()), ["a/1"]);
        assert_eq!(barn.get("a/1").unwrap().unwrap().value, b"new");
        assert_eq!(barn.get("b").unwrap(), None);

        // The change history does not survive a restart.
        assert_eq!(barn.changes(0, ""), None);
        barn.commit(Transaction::default().put_bytes("a/3", "z"))
            .await
            .unwrap();
        assert_eq!(
            barn.changes(revision, "a/")
                .unwrap()
                .iter()
                .map(|event| event.key.as_str())
                .collect::<Vec<_>>(),
            ["a/3"]
        );
        barn.close().await;
    });
}

#[test]
fn a_snapshot_waits_for_disk_space() {
    runtime().block_on(async {
        let (directory, _log, mut state_machine) = Stores.build().await.unwrap();
        assert!(
            state_machine
                .try_create_snapshot_builder(false)
                .await
                .is_some()
        );

        // Extend the file sparsely.
        let file = std::fs::File::options()
            .write(true)
            .open(directory.path().join(DATABASE))
            .unwrap();
        let size = file.metadata().unwrap().len();
        if let Err(error) = file.set_len(fs2::total_space(directory.path()).unwrap()) {
            // On a very large disk, no file can be as large as the disk.
            return assert!(
                matches!(
                    error.kind(),
                    std::io::ErrorKind::FileTooLarge | std::io::ErrorKind::InvalidInput
                ),
                "{error}"
            );
        }

        assert!(
            state_machine
                .try_create_snapshot_builder(false)
                .await
                .is_none()
        );
        file.set_len(size).unwrap();
    });
}

#[test]
fn a_disk_is_full_until_a_rejected_snapshot_fits() {
    let directory = tempfile::tempdir().unwrap();
    let disk = DiskReserve::open(directory.path());
    disk.require_space(u64::MAX);
    assert!(!disk.has_space() && *disk.is_full.borrow());
    disk.require_space(1);
    assert!(disk.has_space() && !*disk.is_full.borrow());
}

#[test]
fn a_server_installs_a_snapshot_and_discards_a_corrupt_one() {
    let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    runtime().block_on(async {
        let leader = open(first.path()).await;
        leader
            .commit(Transaction::default().put_bytes("a", "x"))
            .await
            .unwrap();
        let path = first.path().join("copy");
        std::fs::copy(leader.temporary_snapshot().await.unwrap(), path.clone()).unwrap();
        let vote = leader.raft.metrics().borrow_watched().vote;
        let header = encode(&(vote, SnapshotFile::open(path.clone()).unwrap().meta)).unwrap();

        let server = Barn::open(
            second.path(),
            Arc::clone(&leader.network.identity),
            2,
            None,
            false,
        )
        .await
        .unwrap();
        let send = async |copy: Vec<u8>| {
            let mut request =
                tonic::Request::new(futures::stream::iter([header.clone(), copy.into()]));
            request.metadata_mut().insert(TARGET, 2.into());
            request.metadata_mut().insert(SENT_FORMAT, FORMAT.into());
            tonic::client::Grpc::new(server.service())
                .client_streaming(request, SNAPSHOT.parse().unwrap(), BytesCodec)
                .await
        };

        let files = || std::fs::read_dir(second.path()).unwrap().count();
        let before = files();
        assert!(send(vec![0; 3]).await.is_err());
        assert_eq!(files(), before);

        send(std::fs::read(path).unwrap()).await.unwrap();
        assert_eq!(server.get("a").unwrap().unwrap().value, b"x");
        leader.close().await;
        server.close().await;
    });
}

#[test]
fn a_message_in_a_newer_format_is_rejected_unread() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let barn = open(directory.path()).await;
        for (format, is_rejected) in [(FORMAT, false), (FORMAT + 1, true)] {
            let request = http::Request::post(VOTE)
                .header(TARGET, 1)
                .header(SENT_FORMAT, format)
                .body(tonic::body::Body::empty());
            let response = barn.service().oneshot(request.unwrap()).await.unwrap();
            assert_eq!(
                tonic::Status::from_header_map(response.headers())
                    .unwrap()
                    .message()
                    .starts_with("E1302: "),
                is_rejected
            );
        }
        barn.close().await;
    });
}
