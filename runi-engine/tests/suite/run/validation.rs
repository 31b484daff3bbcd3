//! A reader skips the rules that a validation record proves, and has the same result as without it.

use super::support::Fixture;
use crate::sink::tables::active_files;
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_io::dataset::{DatasetState, Fingerprint, Resolution};
use runi_io::digests::is_version_digest;
use runi_io::secret::SecretOrigin;
use runi_model::record::{RunRecord, RunStatus};
use std::collections::BTreeSet;

const DELTA: &str = r#"type=delta, path="stored""#;
const PARQUET: &str = r#"type=parquet, path="stored.parquet""#;
const STATE: &str = "_runi/stored.parquet.state";

const FIELDS: &str = "id int64 @required
  n int64 @range(min=0)
  code string @length(max=2)
  @rule \"ordered\": n <= id";
const ALL_RULES: [&str; 4] = ["required:id", "range:n", "length:code", "rule:ordered"];

/// The scenario `load` writes a dataset as `Stored`, and `export` reads it as `Read`.
struct Chain {
    fixture: Fixture,
    hashes_inputs: bool,
    pushdown: bool,
}

impl Chain {
    fn new(location: &str, mode: &str) -> Self {
        let feature = format!(
            "Feature: F\n\nScenario: Load\n  \
             @source(type=csv, path=\"in.csv\", contract=Raw)\n  \
             @sink({location}, contract=Stored{mode})\n  \
             @sink(type=json, path=\"rejected.jsonl\", on=invalid)\n\n\
             Scenario: Export\n  @source({location}, contract=Read) as stored\n  \
             @sink(type=csv, path=\"out.csv\", allow_empty=true)\n  \
             @sink(type=json, path=\"invalid.jsonl\", on=invalid)\n"
        );
        let chain = Self {
            fixture: Fixture::new(&[("features/f.dsl", &feature)]),
            hashes_inputs: false,
            pushdown: true,
        };

        chain.declare("Raw", "id int64 @required\n  n int64\n  code string");
        chain.declare("Stored", FIELDS);
        chain.declare("Read", FIELDS);
        chain
    }

    fn declare(&self, contract: &str, fields: &str) {
        self.fixture.write(
            &format!("contracts/{}.contract", contract.to_lowercase()),
            format!("Contract: {contract}\n  {fields}\n"),
        );
    }

    #[track_caller]
    fn run(&self, slug: &str, resolution: Resolution) -> RunRecord {
        let mut pipelines = self.fixture.pipelines().into_iter();
        let pipeline = pipelines.find(|pipeline| pipeline.slug == slug).unwrap();
        let options = RunOptions {
            resolution,
            hashes_inputs: self.hashes_inputs,
            pushdown: self.pushdown,
            secrets: pipeline
                .secrets()
                .map(|reference| (reference.clone(), SecretOrigin::Test))
                .collect(),
            ..RunOptions::new(self.fixture.root(), "test", file_connectors())
        };

        let outcome = run(&pipeline, &options);
        let status = outcome.record.status;
        assert_eq!(status, RunStatus::Succeeded, "{:?}", outcome.error);
        outcome.record
    }

    #[track_caller]
    fn load(&self, rows: &str, resolution: Resolution) {
        self.fixture.write("in.csv", format!("id,n,code\n{rows}\n"));
        self.run("load", resolution);
    }

    /// Runs `export`, and asserts which rules it skips and how many rows it quarantines.
    #[track_caller]
    fn assert_export(&self, skipped: &[&str], quarantined: u64) -> RunRecord {
        let record = self.run("export", Resolution::Strict);
        let found = record.skipped_rules.get("stored").cloned();
        assert_eq!(found.unwrap_or_default(), skipped);
        assert_eq!(record.rows_quarantined(), quarantined);
        record
    }

    /// Edits the state of the Parquet file, as anybody can who may write to its directory.
    fn forge(&self, edit: impl FnOnce(&mut DatasetState)) {
        let mut state = DatasetState::decode(&self.fixture.bytes(STATE)).unwrap();
        edit(&mut state);
        self.fixture.write(STATE, state.encode());
    }

    /// Makes the code `éé` in a data file too long, without changing the size of the file.
    fn lengthen_code(&self, path: &str) {
        let mut file = self.fixture.bytes(path);
        while let Some(at) = file.windows(4).position(|it| it == "éé".as_bytes()) {
            file[at..at + 4].copy_from_slice(b"long");
        }
        self.fixture.write(path, file);
    }
}

#[test]
fn the_result_is_the_same_with_and_without_a_record() {
    let chain = Chain::new(PARQUET, "");
    chain.declare(
        "Read",
        &FIELDS.replace("id int64", "id int64 @range(max=5)"),
    );
    chain.load("1,1,a\n2,-1,b\n3,1,long\n4,9,d\n6,,", Resolution::Strict);

    let result = |skipped: &[&str]| {
        let mut record = chain.assert_export(skipped, 1);
        for stage in &mut record.stages {
            stage.busy_ms = 0;
        }
        (
            record.stages,
            record.verdicts,
            chain.fixture.text("out.csv"),
        )
    };
    let with_record = result(&ALL_RULES);

    chain.forge(|state| state.validation = None);
    assert_eq!(result(&[]), with_record);
}

#[test]
fn appends_keep_the_record_only_if_they_enforce_the_same_rules() {
    let chain = Chain::new(DELTA, ", mode=append");
    chain.load("1,1,a", Resolution::Strict);
    chain.load("2,1,b", Resolution::Strict);
    chain.assert_export(&ALL_RULES, 0);

    chain.declare("Stored", &FIELDS.replace("min=0", "min=-9"));
    chain.load("3,-1,c", Resolution::Strict);
    chain.assert_export(&[], 1);

    // Adopting rows does not check them.
    chain.declare("Stored", FIELDS);
    chain.load("4,1,d", Resolution::Adopt);
    chain.assert_export(&[], 1);

    chain.load("5,1,e", Resolution::FullRefresh);
    chain.assert_export(&ALL_RULES, 0);
}

#[test]
fn a_record_does_not_cover_rewritten_files() {
    let chain = Chain::new(DELTA, ", mode=append");
    chain.load("1,1,a", Resolution::Strict);
    chain.load("2,1,b", Resolution::Strict);

    chain.fixture.maintain("stored", MaintenanceTask::Compact);
    chain.assert_export(&[], 0);
}

#[test]
fn warnings_masks_and_the_clock_prove_nothing() {
    let chain = Chain::new(PARQUET, "");
    let fields = format!("{FIELDS}\n  @rule \"past\": id < date_part('year', now())");
    chain.declare("Read", &fields);
    chain.declare(
        "Stored",
        &fields
            .replace("min=0", "min=0, on_fail=warn")
            .replace("max=2)", "max=2) @pii(code) @mask(hash)"),
    );
    chain.load("1,-1,\n2,1,b\n3,1,", Resolution::Strict);

    chain.assert_export(&["required:id", "rule:ordered"], 2);
}

#[test]
fn a_forged_record_is_ignored() {
    let chain = Chain::new(PARQUET, "");
    chain.load("1,1,a", Resolution::Strict);
    let mut authentic = None;
    chain.forge(|state| authentic.clone_from(&state.validation));

    chain.forge(|state| {
        let rules = &mut state.validation.as_mut().unwrap().rules;
        rules.insert(Fingerprint::of(["another rule"]));
    });
    chain.assert_export(&[], 0);

    // Only the signed witness shows that this record belongs to another one.
    chain.declare("Stored", &FIELDS.replace("min=0", "min=-9"));
    chain.load("1,-1,a", Resolution::Strict);
    let mut copied = authentic.unwrap();
    copied.bytes = chain.fixture.bytes("stored.parquet").len() as u64;
    chain.forge(|state| state.validation = Some(copied));

    chain.assert_export(&[], 1);
    assert_eq!(chain.fixture.lines("invalid.jsonl").len(), 1);
}

#[test]
fn a_record_cannot_be_moved_with_the_witness_of_another_file() {
    let chain = Chain::new(PARQUET, "");
    chain.load("1,1,éé", Resolution::Strict);
    let authentic = DatasetState::decode(&chain.fixture.bytes(STATE)).unwrap();

    chain.declare("Stored", &FIELDS.replace("max=2", "max=9"));
    chain.load("1,1,long", Resolution::Strict);
    let bytes = chain.fixture.bytes("stored.parquet").len() as u64;
    chain.forge(|state| {
        let witness = state.witness.take();
        *state = authentic;
        state.witness = witness;
        state.validation.as_mut().unwrap().bytes = bytes;
    });

    chain.assert_export(&[], 1);
}

#[test]
fn a_record_is_ignored_without_pushdown() {
    let mut chain = Chain::new(PARQUET, "");
    chain.load("1,1,a", Resolution::Strict);
    chain.assert_export(&ALL_RULES, 0);

    chain.pushdown = false;
    chain.assert_export(&[], 0);

    chain.pushdown = true;
    let disabled = "contract=Read, pushdown=false";
    chain
        .fixture
        .replace("features/f.dsl", "contract=Read", disabled);
    chain.assert_export(&[], 0);
}

#[test]
fn a_record_needs_no_hash_and_is_ignored_after_a_foreign_write() {
    let chain = Chain::new(PARQUET, "");
    chain.load("1,1,éé", Resolution::Strict);
    let record = chain.assert_export(&ALL_RULES, 0);
    assert!(is_version_digest(&record.inputs[0].digest));

    chain.lengthen_code("stored.parquet");
    chain.assert_export(&[], 1);
}

#[test]
fn hashes_reveal_an_overwritten_data_file() {
    let mut chain = Chain::new(DELTA, "");
    chain.hashes_inputs = true;
    chain.load("1,1,éé", Resolution::Strict);
    chain.assert_export(&ALL_RULES, 0);

    let files = active_files(&chain.fixture.path("stored"));
    chain.lengthen_code(&format!("stored/{}", files[0]));
    chain.assert_export(&[], 1);
}

const KEYED: &str = "@key(id)\n  id int64 @required\n  n int64 @unique\n  code string";

fn keyed_chain(location: &str, mode: &str) -> Chain {
    let chain = Chain::new(location, mode);
    chain.declare("Stored", KEYED);
    chain.declare("Read", KEYED);
    chain
}

#[test]
fn an_overwrite_proves_keys_until_the_next_append() {
    let chain = keyed_chain(DELTA, "");
    chain.load("1,1,a\n2,2,b\n2,3,c", Resolution::Strict);
    chain.assert_export(&["required:id", "key:id", "unique:n"], 0);

    let append = "contract=Stored, mode=append";
    chain
        .fixture
        .replace("features/f.dsl", "contract=Stored", append);
    chain.load("1,4,d", Resolution::Strict);
    chain.assert_export(&["required:id"], 2);
}

#[test]
fn keys_with_warnings_or_masks_prove_nothing() {
    let chain = keyed_chain(PARQUET, "");
    chain.declare("Stored", &KEYED.replace("(id)", "(id, on_fail=warn)"));
    chain.load("1,1,a\n1,2,b", Resolution::Strict);
    chain.assert_export(&["required:id", "unique:n"], 2);

    let chain = keyed_chain(PARQUET, "");
    let fields = format!("{KEYED} @unique");
    chain.declare("Read", &fields);
    chain.declare("Stored", &format!("{fields} @pii(code) @mask(hash)"));
    chain.load("1,1,a\n2,2,b", Resolution::Strict);
    chain.assert_export(&["required:id", "key:id", "unique:n"], 0);
}

#[test]
fn the_keys_of_another_record_are_ignored() {
    let chain = keyed_chain(PARQUET, "");
    chain.load("1,1,a", Resolution::Strict);
    let mut keys = BTreeSet::new();
    chain.forge(|state| keys.clone_from(&state.validation.as_ref().unwrap().keys));

    chain.declare("Stored", &KEYED.replace("(id)", "(id, on_fail=warn)"));
    chain.load("1,1,a\n1,2,b", Resolution::Strict);
    chain.forge(|state| state.validation.as_mut().unwrap().keys = keys);
    chain.assert_export(&[], 2);
}

#[test]
fn a_reader_by_name_skips_the_rules_of_an_inferred_contract() {
    let feature = "Feature: F\n\nScenario: keyed\n  \
                   @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                   @do select id from rows\n  @sink(key=id)\n\n\
                   Scenario: plain\n  \
                   @source(type=csv, path=\"in.csv\", contract=Row) as rows\n  \
                   @do select id, 5 as n from rows\n  @sink\n\n\
                   Scenario: joined\n  \
                   @do select keyed.id, plain.n from keyed join plain on keyed.id = plain.id\n  \
                   @sink\n";
    let fixture = Fixture::new(&[
        (
            "contracts/r.contract",
            "Contract: Row\n  id int64 @required\n",
        ),
        ("features/f.dsl", feature),
        ("in.csv", "id\n1\n2\n"),
    ]);

    let records = fixture.run_all().succeeds().records;
    let skipped = &records.last().unwrap().skipped_rules;
    assert_eq!(skipped["keyed"], ["required:id", "key:id"]);
    assert_eq!(skipped["plain"], ["required:id", "required:n"]);
}
