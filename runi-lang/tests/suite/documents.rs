//! Stored documents stay readable, and digests of contracts never change.

use crate::support::{engine, repository_path};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, parse};
use runi_lang::workspace::Workspace;
use runi_model::ir::Pipeline;
use runi_model::record::RunRecord;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Fails if a document changes when it is read and written again.
fn assert_unchanged<T: Serialize + DeserializeOwned>(text: &str) {
    let stored: Value = serde_json::from_str(text).unwrap();
    let read: T = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), stored);
}

#[test]
fn documents_of_version_1_are_still_read() {
    assert_unchanged::<Vec<Pipeline>>(include_str!("documents/pipelines-v1.json"));
    assert_unchanged::<RunRecord>(include_str!("documents/run-v1.json"));
}

#[test]
fn the_error_for_a_later_version_names_both_versions() {
    let later =
        include_str!("documents/run-v1.json").replacen("\"version\": 1", "\"version\": 2", 1);
    let error = serde_json::from_str::<RunRecord>(&later)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("version 2") && error.contains("reads version 1"),
        "{error}"
    );
}

#[test]
fn pipelines_of_the_fixtures_round_trip() {
    for fixture in ["fixtures/flights", "fixtures/trades"] {
        let mut workspace = Workspace::open(&repository_path(fixture), None).unwrap();
        workspace.check(engine).unwrap();
        let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
        assert!(!pipelines.is_empty());
        for pipeline in pipelines {
            let text = serde_json::to_string(&pipeline).unwrap();
            assert_eq!(serde_json::from_str::<Pipeline>(&text).unwrap(), pipeline);
        }
    }
}

/// Contracts are compared by this digest. If the test fails, a field was renamed, moved, or written
/// although it is empty. Restore the order, and do not write defaults of new fields.
#[test]
fn the_digest_of_a_contract_never_changes() {
    let text = include_str!("syntax_data/trade.contract");
    let (file, _) = lower::contracts("contracts/trade.contract", &parse(text, FileKind::Contract));
    let digests: Vec<String> = file
        .contracts
        .iter()
        .map(|contract| contract.hash())
        .collect();
    assert_eq!(
        digests,
        ["blake3:29143b6b0704715969461fa4015e07c78e5e71cb970c52d20d3a585c3dc2491a"]
    );
}
