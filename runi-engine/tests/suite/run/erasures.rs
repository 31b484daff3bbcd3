//! Erasures that stop after their search.

use super::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::erase::{ErasureRequest, ErasureStatus, erase};
use runi_engine::run::RunOptions;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

#[test]
fn an_interrupted_erasure_returns_a_partial_report() {
    let second_sink = (
        r#"type=json, path="out/bad.jsonl", on=invalid"#,
        r#"type=csv, path="out/copy.csv""#,
    );
    let fixture = Fixture::rows_with("id,name\n1,ann\n2,bob\n", &[second_sink]);
    fixture.run_all().succeeds();
    let options = RunOptions::new(fixture.root(), "test", file_connectors());
    let request = ErasureRequest {
        id: None,
        contract: "Row".to_owned(),
        field: "name".to_owned(),
        value: "ann".to_owned(),
        with: BTreeSet::new(),
        is_one_person: true,
        keeps_going: false,
        assumed_deleted: Vec::new(),
        is_preview: false,
        other_readers: Vec::new(),
    };

    // Deletions wait for this lock, so the signal arrives between the start record and them.
    let lock = runi_io::rewrites::lock(fixture.root(), "").unwrap();
    let log = fixture.path(".runi/erasures.jsonl");
    let interrupt = Arc::clone(&options.interrupt);
    let signal = std::thread::spawn(move || {
        while !log.exists() {
            std::thread::sleep(Duration::from_millis(2));
        }
        interrupt.store(true, SeqCst);
        drop(lock);
    });
    let report = erase(&fixture.pipelines(), &request, &options).unwrap();
    signal.join().unwrap();

    assert_eq!(report.status, ErasureStatus::Interrupted);
    assert!(fixture.text(".runi/erasures.jsonl").contains(&report.id));
    for path in ["out/rows.csv", "out/copy.csv"] {
        let target = report.locations.iter().find(|target| target.path == path);
        let target = target.unwrap();
        assert_eq!((target.found.rows, target.removed), (1, 0), "{path}");
        assert!(!target.problems.is_empty(), "{path}");
        assert!(fixture.text(path).contains("ann"), "{path}");
    }
}
