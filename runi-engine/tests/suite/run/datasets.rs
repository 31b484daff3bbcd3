//! A run compares its sinks with the state of their datasets, and the flags that repair them.

use super::support::Fixture;
use crate::sink::tables::{active_files, ids};
use runi_connectors::file_connectors;
use runi_engine::replay::QuarantineReplay;
use runi_engine::run::{RunOptions, RunOutcome, run, scenario_digest};
use runi_io::connector::StateTarget;
use runi_io::dataset::{DatasetState, Resolution, WriterState};
use runi_io::secret::SecretOrigin;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::{RowChanges, RunRecord, RunStatus};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const CONTRACTS: &str = "contracts/item.contract";
const FEATURE: &str = "features/load.dsl";

const ITEM: &str = "Contract: Item\n  id int64 @required\n";
const KEYED_ITEM: &str = "Contract: Item\n  @key(id)\n  id int64 @required\n";

const ONE_FILE: &str = r#"@source(type=csv, path="in/a.csv", contract=Item) as src"#;
const NEW_FILES: &str = r#"@source(type=csv, path="in/*.csv", contract=Item, since=last) as src"#;
const NEW_ROWS: &str = r#"@source(type=csv, path="in/a.csv", contract=Item, since=id) as src"#;
const STREAM: &str = r#"@source(type=csv, path="in/*.csv", contract=Item, stream=true) as src"#;
const DAYS: &str =
    "@source(type=csv, path=\"in/${start}.csv\", contract=Item) as src\n  @interval(day)";

fn table(name: &str, arguments: &str) -> String {
    format!("@sink(type=delta, path=\"out/{name}\", name={name}, contract=Item, {arguments})")
}

fn feature(scenario: &str, lines: &[&str]) -> String {
    format!(
        "Feature: {scenario}\n\nScenario: {scenario}\n  {}\n",
        lines.join("\n  ")
    )
}

/// A workspace with the scenario `load`.
fn fixture(contracts: &str, lines: &[&str]) -> Fixture {
    Fixture::new(&[(CONTRACTS, contracts), (FEATURE, &feature("Load", lines))])
}

fn arrive(fixture: &Fixture, name: &str, ids: &[i64]) {
    let rows: String = ids.iter().map(|id| format!("{id}\n")).collect();
    fixture.write(&format!("in/{name}.csv"), format!("id\n{rows}"));
}

fn rows(fixture: &Fixture, table: &str) -> Vec<i64> {
    ids(&fixture.path(&format!("out/{table}")))
}

/// One run of a scenario, which no planner can skip.
#[must_use]
struct Load {
    pipeline: Pipeline,
    options: RunOptions,
}

fn scenario(fixture: &Fixture, slug: &str) -> Load {
    let mut pipelines = fixture.pipelines().into_iter();
    let pipeline = pipelines.find(|pipeline| pipeline.slug == slug).unwrap();
    let mut options = RunOptions::new(fixture.root(), "test", file_connectors());
    options.secrets = pipeline
        .secrets()
        .map(|reference| (reference.clone(), SecretOrigin::Generated))
        .collect();
    options.stream.batch_records = 1;
    Load { pipeline, options }
}

fn load(fixture: &Fixture) -> Load {
    scenario(fixture, "load")
}

impl Load {
    /// Binds a day of January 2026.
    fn day(mut self, day: i64) -> Self {
        self.pipeline = self
            .pipeline
            .during(format!("2026-01-{day:02}").parse().unwrap());
        self
    }

    fn force(mut self) -> Self {
        self.options.force = true;
        self
    }

    fn full_refresh(mut self) -> Self {
        self.options.resolution = Resolution::FullRefresh;
        self
    }

    fn adopt(mut self) -> Self {
        self.options.resolution = Resolution::Adopt;
        self
    }

    fn accept_gaps(mut self) -> Self {
        self.options.stream.accepts_gaps = true;
        self
    }

    fn outcome(self) -> RunOutcome {
        run(&self.pipeline, &self.options)
    }

    #[track_caller]
    fn succeeds(self) -> RunRecord {
        let outcome = self.outcome();
        assert_eq!(
            outcome.record.status,
            RunStatus::Succeeded,
            "{:?}",
            outcome.error
        );
        outcome.record
    }

    /// Asserts an error with this code and these parts in its message.
    #[track_caller]
    fn fails(self, code: &str, parts: &[&str]) -> RunRecord {
        let outcome = self.outcome();
        let error = outcome.error.unwrap();
        assert_eq!(error.code(), code, "{error}");
        for part in parts {
            assert!(error.to_string().contains(part), "{error}");
        }
        outcome.record
    }

    fn state(&self) -> DatasetState {
        let location = self.pipeline.sinks[0].dataset_location();
        let target = StateTarget {
            root: &self.options.root,
            location: &location,
        };
        let connector = self.options.connectors.get(&location).unwrap();
        let stored = connector.state().unwrap().load(&target).unwrap();
        stored.state.unwrap()
    }
}

#[track_caller]
fn assert_notice(record: &RunRecord, parts: &[&str]) {
    let has_parts = |notice: &String| parts.iter().all(|part| notice.contains(part));
    assert!(record.notices.iter().any(has_parts), "{:?}", record.notices);
}

/// Commits `version` as another tool would, and removes all files except those in `kept`.
fn remove_files(fixture: &Fixture, version: u64, info: &Value, kept: &[String]) {
    let mut entry = format!("{}\n", json!({ "commitInfo": info }));
    for path in active_files(&fixture.path("out/dst")) {
        if !kept.contains(&path) {
            let file = json!({ "path": path, "dataChange": true, "deletionTimestamp": 0 });
            entry += &format!("{}\n", json!({ "remove": file }));
        }
    }
    fixture.write(&format!("out/dst/_delta_log/{version:020}.json"), entry);
}

#[test]
fn a_run_reports_what_it_did_to_its_target() {
    let fixture = fixture(KEYED_ITEM, &[ONE_FILE, &table("dst", "mode=merge")]);
    arrive(&fixture, "a", &[1, 2]);
    load(&fixture).succeeds();
    arrive(&fixture, "a", &[2, 3, 4]);

    let expected = RowChanges {
        inserted: 2,
        updated: 1,
        deleted: 0,
    };
    assert_eq!(load(&fixture).succeeds().changes["dst"], expected);
    assert!(load(&fixture).succeeds().changes.is_empty());
}

#[test]
fn a_narrower_key_is_rejected_before_a_source_is_read() {
    let contract =
        "Contract: Item\n  @key(id, line)\n  id int64 @required\n  line int64 @required\n";
    let fixture = fixture(contract, &[ONE_FILE, &table("dst", "mode=merge")]);
    fixture.write("in/a.csv", "id,line\n1,1\n1,2\n2,1\n2,2\n");
    load(&fixture).succeeds();

    fixture.replace(CONTRACTS, "@key(id, line)", "@key(id)");
    fixture.write("in/a.csv", "id,line\n1,3\n");
    let record = load(&fixture).fails("E0840", &["`runi run load --full-refresh`"]);
    assert!(record.stages.is_empty());
    load(&fixture).adopt().fails("E0840", &["the key is now"]);
    assert_eq!(rows(&fixture, "dst"), [1, 1, 2, 2]);

    load(&fixture).full_refresh().succeeds();
    load(&fixture).succeeds();
    assert_eq!(rows(&fixture, "dst"), [1]);
}

#[test]
fn another_mask_key_is_rejected_until_it_is_adopted() {
    let contracts = "Contract: Item\n  id int64 @required\n  email string @pii(email)\n\n\
        Contract: Masked\n  id int64 @required\n  email string @pii(email) @mask(hash)\n";

    for (source, sink) in [(NEW_FILES, "delta"), (STREAM, "delta"), (STREAM, "json")] {
        let sink = format!("@sink(type={sink}, path=\"out/dst\", contract=Masked, mode=append)");
        let fixture = fixture(contracts, &[source, &sink]);
        fixture.write("in/1.csv", "id,email\n1,a@example.com\n");
        load(&fixture).succeeds();

        std::fs::remove_dir_all(fixture.path(".runi")).unwrap();
        fixture.write("in/2.csv", "id,email\n2,a@example.com\n");
        let before = fixture.files("out");
        load(&fixture).fails("E0840", &["`email` were masked with a different key"]);
        assert_eq!(fixture.files("out"), before, "{sink}");

        load(&fixture).adopt().succeeds();
        load(&fixture).succeeds();
    }
}

#[test]
fn a_generated_key_does_not_overwrite_the_values_of_another_key() {
    for (format, mask) in [("parquet", "hash"), ("delta", "hash"), ("json", "encrypt")] {
        let contracts = format!(
            "Contract: Item\n  id int64 @required\n  email string @pii(email)\n\n\
             Contract: Masked\n  id int64 @required\n  email string @pii(email) @mask({mask})\n"
        );
        let sink = format!("@sink(type={format}, path=\"out/dst.{format}\", contract=Masked)");
        let fixture = fixture(&contracts, &[ONE_FILE, &sink]);
        fixture.write("in/a.csv", "id,email\n1,a@example.com\n");

        let with_key = |key: &str| {
            fixture.write("key", key.repeat(32));
            let mut provided = load(&fixture);
            for origin in provided.options.secrets.values_mut() {
                *origin = SecretOrigin::File("key".into());
            }
            provided
        };

        // A provided key may replace any other.
        load(&fixture).succeeds();
        with_key("a").succeeds();
        with_key("b").succeeds();

        let before = fixture.files("out");
        let advice = [
            "`email` were masked with a different key",
            "`runi runs trigger load`",
            "`runi run load --full-refresh`",
        ];
        load(&fixture).fails("E0840", &advice);
        assert_eq!(fixture.files("out"), before, "{sink}");

        load(&fixture).full_refresh().succeeds();
        load(&fixture).succeeds();

        // Another category changes the hashes, but not the generated key.
        fixture.write(CONTRACTS, contracts.replace("@pii(email)", "@pii(contact)"));
        load(&fixture).succeeds();
    }
}

#[test]
fn an_emptied_table_is_loaded_again() {
    for (contract, mode) in [(KEYED_ITEM, "mode=merge"), (ITEM, "mode=append")] {
        let fixture = fixture(contract, &[NEW_FILES, &table("dst", mode)]);
        arrive(&fixture, "1", &[1, 2]);
        load(&fixture).succeeds();

        let info = json!({ "timestamp": 0, "operation": "DELETE" });
        remove_files(&fixture, 1, &info, &[]);
        arrive(&fixture, "2", &[3]);

        assert_notice(&load(&fixture).succeeds(), &["`dst` was emptied"]);
        assert_eq!(rows(&fixture, "dst"), [1, 2, 3], "{mode}");
    }
}

#[test]
fn repeating_one_day_after_a_foreign_restore_does_not_hide_the_others() {
    let fixture = fixture(ITEM, &[DAYS, &table("dst", "mode=append")]);
    let mut first_files = Vec::new();
    for day in 1..=3 {
        arrive(&fixture, &format!("2026-01-0{day}"), &[day]);
        load(&fixture).day(day).succeeds();
        if day == 1 {
            first_files = active_files(&fixture.path("out/dst"));
        }
    }

    let info = json!({
        "timestamp": 0,
        "operation": "RESTORE",
        "operationParameters": { "version": "0" },
    });
    remove_files(&fixture, 3, &info, &first_files);
    load(&fixture).day(2).force().succeeds();

    let state = load(&fixture).state();
    let writer = state.writers.values().next().unwrap();
    let lost: Interval = "2026-01-03".parse().unwrap();
    assert!(!writer.intervals.contains_key(&lost));
    for day in 1..=3 {
        load(&fixture).day(day).succeeds();
    }
    assert_eq!(rows(&fixture, "dst"), [1, 2, 3]);
}

/// Loads two files into `dst`, and undoes the second load without saying to which version.
fn lose_second_batch(fixture: &Fixture, files: [&str; 2]) {
    arrive(fixture, files[0], &[1]);
    load(fixture).succeeds();
    let first_files = active_files(&fixture.path("out/dst"));
    arrive(fixture, files[1], &[2]);
    load(fixture).succeeds();

    let info = json!({
        "timestamp": 0,
        "operation": "RESTORE",
        "operationParameters": { "version": "99" },
    });
    remove_files(fixture, 2, &info, &first_files);
}

#[test]
fn a_checkpoint_that_may_skip_lost_rows_is_only_adopted_with_its_gaps() {
    let fixture = fixture(ITEM, &[NEW_FILES, &table("dst", "mode=append")]);
    lose_second_batch(&fixture, ["1", "2"]);
    arrive(&fixture, "3", &[3]);

    let skipped = ["the input of `src`", "2.csv`) would not be read again"];
    let command = "`runi run load --accept-gaps --adopt`";
    let parts = [skipped[0], skipped[1], command];
    load(&fixture).fails("E0841", &parts);
    load(&fixture).adopt().fails("E0841", &parts);
    load(&fixture).accept_gaps().fails("E0841", &parts);
    assert_eq!(rows(&fixture, "dst"), [1]);

    assert_notice(&load(&fixture).accept_gaps().adopt().succeeds(), &skipped);
    load(&fixture).adopt().succeeds();
    assert_eq!(rows(&fixture, "dst"), [1, 3]);
}

#[test]
fn appending_a_batch_again_is_only_suggested_for_the_only_append_of_a_scenario() {
    let dst = table("dst", "mode=append");
    for (mode, is_suggested) in [("mode=merge", true), ("mode=append", false)] {
        let fixture = fixture(KEYED_ITEM, &[ONE_FILE, &dst, &table("other", mode)]);
        lose_second_batch(&fixture, ["a", "a"]);

        let error = load(&fixture).outcome().error.unwrap().to_string();
        assert_eq!(error.contains("--force"), is_suggested, "{error}");

        let notices = load(&fixture).adopt().succeeds().notices;
        assert!(!notices.concat().contains("--force"), "{notices:?}");

        let record = load(&fixture).adopt().force().succeeds();
        assert_notice(&record, &["`dst` gets the input appended"]);
        assert_eq!(rows(&fixture, "dst"), [1, 2]);
        assert_eq!(rows(&fixture, "other"), [1, 2]);
    }
}

#[test]
fn the_duplicates_of_an_adoption_without_a_state_are_announced_and_reported() {
    let sinks = [table("other", "mode=merge"), table("dst", "mode=append")];
    let fixture = fixture(KEYED_ITEM, &[ONE_FILE, &sinks[0], &sinks[1]]);
    arrive(&fixture, "a", &[1]);
    load(&fixture).succeeds();
    for name in ["other", "dst"] {
        std::fs::remove_dir_all(fixture.path(&format!("out/{name}/_delta_log/_runi"))).unwrap();
    }

    load(&fixture).fails("E0841", &["`dst`", "may duplicate"]);

    let record = load(&fixture).adopt().succeeds();
    assert_notice(&record, &["`dst` has no record", "all input is appended"]);
    assert_eq!(rows(&fixture, "dst"), [1, 1]);
}

#[test]
fn all_intervals_record_the_same_code() {
    let sink = r#"@sink(type=csv, path="out/${start}.csv")"#;
    let fixture = fixture(ITEM, &[DAYS, sink]);
    for day in 1..=2 {
        arrive(&fixture, &format!("2026-01-0{day}"), &[day]);
        load(&fixture).day(day).succeeds();
    }

    let state = load(&fixture).state();
    let loads = &state.writers.values().next().unwrap().intervals;
    let codes: BTreeSet<_> = loads.values().map(|load| load.code).collect();
    assert_eq!((loads.len(), codes.len()), (2, 1));
}

#[test]
fn a_day_does_not_replace_the_rows_of_another_day() {
    let contract = "Contract: Item\n  id int64 @required\n  month date @required\n";
    let sink = table("dst", "mode=replace, partition=month");
    let fixture = fixture(contract, &[DAYS, &sink]);
    for day in 1..=2 {
        let text = format!("id,month\n{day},2026-01-01\n");
        fixture.write(&format!("in/2026-01-0{day}.csv"), text);
    }
    load(&fixture).day(1).succeeds();
    load(&fixture).day(1).force().succeeds();

    load(&fixture)
        .day(2)
        .fails("E0842", &["`allow_overlap=true`"]);
    assert_eq!(rows(&fixture, "dst"), [1]);

    fixture.replace(FEATURE, "=month", "=month, allow_overlap=true");
    load(&fixture).day(2).succeeds();
    assert_eq!(rows(&fixture, "dst"), [2]);
}

#[test]
fn a_table_is_only_emptied_on_request() {
    let file = r#"@sink(type=csv, path="out/copy.csv")"#;
    let fixture = fixture(ITEM, &[ONE_FILE, &table("dst", "mode=overwrite"), file]);
    arrive(&fixture, "a", &[1, 2]);
    load(&fixture).succeeds();

    arrive(&fixture, "a", &[]);
    load(&fixture).fails("E0842", &["empty by deleting 2 rows", "`allow_empty=true`"]);
    assert_eq!(rows(&fixture, "dst"), [1, 2]);
    assert_eq!(fixture.text("out/copy.csv"), "id\n1\n2\n");

    fixture.replace(FEATURE, "overwrite", "overwrite, allow_empty=true");
    assert_eq!(load(&fixture).succeeds().changes["dst"].deleted, 2);
    assert_eq!(fixture.text("out/copy.csv"), "id\n");
}

#[test]
fn a_file_is_not_emptied_because_all_rows_were_quarantined() {
    let file = r#"@sink(type=csv, path="out/copy.csv")"#;
    let quarantine = r#"@sink(type=json, path="out/invalid.jsonl", on=invalid)"#;
    let query = "@step(name=Sorted)\n    @do select id from src order by id";

    for lines in [
        [ONE_FILE, file, quarantine].as_slice(),
        [ONE_FILE, query, file, quarantine].as_slice(),
    ] {
        let fixture = fixture(ITEM, lines);
        for input in ["id\nx\n", "id\n1\n", "id\n", "id\ny\n", "id\n1\nx\n"] {
            fixture.write("in/a.csv", input);
            load(&fixture).succeeds();
        }

        fixture.write("in/a.csv", "id\nx\n2,3\n");
        load(&fixture).fails("E0842", &["were quarantined", "`allow_empty=true`"]);
        assert_eq!(fixture.text("out/copy.csv"), "id\n1\n");

        fixture.replace(FEATURE, "copy.csv\"", "copy.csv\", allow_empty=true");
        load(&fixture).succeeds();
        assert_eq!(fixture.text("out/copy.csv"), "id\n");
    }
}

#[test]
fn a_full_refresh_does_not_empty_an_output_because_all_rows_were_quarantined() {
    let delta = table("dst", "mode=append");
    let files = r#"@sink(type=csv, path="out/dst", mode=append)"#;
    let file = r#"@sink(type=csv, path="out/dst/copy.csv")"#;

    for (source, sink) in [
        (ONE_FILE, file),
        (ONE_FILE, delta.as_str()),
        (NEW_FILES, delta.as_str()),
        (STREAM, delta.as_str()),
        (STREAM, files),
    ] {
        let fixture = fixture(ITEM, &[source, sink]);
        let has_row = || {
            if sink == delta {
                return rows(&fixture, "dst") == [1];
            }
            let mut entries = std::fs::read_dir(fixture.path("out/dst")).unwrap();
            entries.any(|it| std::fs::read(it.unwrap().path()).is_ok_and(|it| it == b"id\n1\n"))
        };
        arrive(&fixture, "a", &[1]);
        load(&fixture).succeeds();

        fixture.replace(CONTRACTS, "@required", "@required @range(min=10)");
        let refresh = || load(&fixture).full_refresh();
        refresh().fails("E0842", &["were quarantined", "`allow_empty=true`"]);
        assert!(has_row(), "{source} {sink}");

        fixture.replace(FEATURE, sink, &sink.replace(')', ", allow_empty=true)"));
        refresh().succeeds();
        assert!(!has_row(), "{source} {sink}");
    }
}

#[test]
fn force_neither_duplicates_rows_nor_ignores_checkpoints() {
    for source in [ONE_FILE, NEW_FILES, NEW_ROWS, STREAM] {
        let fixture = fixture(ITEM, &[source, &table("dst", "mode=append")]);
        arrive(&fixture, "a", &[1, 2]);
        for _ in 0..3 {
            load(&fixture).force().succeeds();
            assert_eq!(rows(&fixture, "dst"), [1, 2], "{source}");
        }
    }
}

#[test]
fn a_full_refresh_replaces_rows_and_checkpoints() {
    for source in [NEW_FILES, NEW_ROWS, STREAM] {
        let fixture = fixture(ITEM, &[source, &table("dst", "mode=append")]);
        arrive(&fixture, "a", &[5, 6]);
        load(&fixture).succeeds();

        arrive(&fixture, "a", &[1, 5]);
        load(&fixture).full_refresh().succeeds();
        load(&fixture).succeeds();
        assert_eq!(rows(&fixture, "dst"), [1, 5], "{source}");
    }
}

#[test]
fn only_the_first_batch_of_a_stream_is_a_full_refresh() {
    let directory = r#"@sink(type=json, path="out/files", name=files, mode=append)"#;
    let fixture = fixture(ITEM, &[STREAM, &table("dst", "mode=append"), directory]);
    for id in 1..=3 {
        arrive(&fixture, &id.to_string(), &[id]);
        load(&fixture).succeeds();
    }

    std::fs::remove_file(fixture.path("in/1.csv")).unwrap();
    load(&fixture).full_refresh().accept_gaps().succeeds();
    load(&fixture).succeeds();

    let files = fixture.files("out/files");
    let parts = files.iter().filter(|name| name.contains("part-"));
    let lines: String = parts.map(|name| fixture.text(name)).collect();
    assert_eq!(lines, "{\"id\":2}\n{\"id\":3}\n");
    assert_eq!(rows(&fixture, "dst"), [2, 3]);
}

#[test]
fn a_full_refresh_does_not_drop_the_rows_of_archived_files() {
    for source in [NEW_FILES, STREAM] {
        let fixture = fixture(ITEM, &[source, &table("dst", "mode=append")]);
        for id in 1..=2 {
            arrive(&fixture, &id.to_string(), &[id]);
            load(&fixture).succeeds();
        }
        std::fs::remove_file(fixture.path("in/1.csv")).unwrap();

        load(&fixture)
            .full_refresh()
            .fails("E0870", &["`in/1.csv`", "--accept-gaps"]);
        assert_eq!(rows(&fixture, "dst"), [1, 2], "{source}");

        load(&fixture).full_refresh().accept_gaps().succeeds();
        assert_eq!(rows(&fixture, "dst"), [2], "{source}");
    }
}

#[test]
fn an_interval_without_input_is_loaded_as_empty_but_replaces_no_rows() {
    let fixture = fixture(ITEM, &[DAYS, &table("dst", "mode=append")]);
    let accepting = |day: i64| {
        let mut run = load(&fixture).day(day);
        run.options.accepts_missing_inputs = true;
        run
    };
    arrive(&fixture, "2026-01-01", &[1]);
    arrive(&fixture, "2026-01-03", &[3]);
    load(&fixture).day(1).succeeds();
    std::fs::remove_file(fixture.path("in/2026-01-01.csv")).unwrap();

    accepting(1).fails("E0802", &[]);
    load(&fixture).day(2).fails("E0802", &[]);
    accepting(2).succeeds();
    let writers = load(&fixture).state().writers;
    let writer = writers.values().next().unwrap();
    assert_eq!(writer.intervals.keys().count(), 2);
    assert_eq!(rows(&fixture, "dst"), [1]);
}

#[test]
fn an_outer_join_without_input_does_not_update_stored_rows() {
    let lines = [
        DAYS,
        r#"@source(type=csv, path="in/all.csv", contract=Item) as every"#,
        "@do select every.id from every left join src on src.id = every.id",
        &table("dst", "mode=merge, retract=false"),
    ];
    let fixture = fixture(KEYED_ITEM, &lines);
    arrive(&fixture, "all", &[1]);
    arrive(&fixture, "2026-01-01", &[1]);
    load(&fixture).day(1).succeeds();

    let mut accepting = load(&fixture).day(2);
    accepting.options.accepts_missing_inputs = true;
    accepting.fails("E0802", &[]);
}

#[test]
fn a_merge_adopts_its_intervals_after_the_workspace_is_renamed() {
    let fixture = fixture(KEYED_ITEM, &[DAYS, &table("dst", "mode=merge")]);
    for day in 1..=2 {
        arrive(&fixture, &format!("2026-01-{day:02}"), &[day]);
        load(&fixture).day(day).succeeds();
    }

    let mut renamed = load(&fixture).day(2).adopt();
    renamed.options.project = "renamed".to_owned();
    assert_notice(&renamed.succeeds(), &["continues the loads of"]);

    let writers = load(&fixture).state().writers;
    let counts = writers.values().map(|it| it.intervals.keys().count());
    assert_eq!(Vec::from_iter(counts), [2]);
}

#[test]
fn a_failed_full_refresh_changes_nothing() {
    let lines = [
        NEW_FILES,
        &table("dst", "mode=append"),
        r#"@sink(type=delta, path="out/bad", on=invalid, mode=append)"#,
        "@quality(max_invalid=50%)",
    ];
    let fixture = fixture(ITEM, &lines);
    fixture.write("in/a.csv", "id\n1\n2\nx\n");
    load(&fixture).succeeds();

    fixture.write("in/b.csv", "id\nx\nx\nx\nx\n");
    let record = load(&fixture).full_refresh().outcome().record;
    assert_eq!(record.status, RunStatus::Failed);

    arrive(&fixture, "b", &[3]);
    load(&fixture).succeeds();
    assert_eq!(rows(&fixture, "dst"), [1, 2, 3]);
    assert_eq!(fixture.table("out/bad").len(), 1 + 5);
}

#[test]
fn a_full_refresh_does_not_build_on_the_previous_output() {
    let lines = [
        NEW_FILES,
        "@source(type=previous, sink=dst, contract=Item) as known",
        "@step(name=Sum)",
        "  @do select coalesce(sum(id), 0) as id from (select id from src union all select id from known)",
        &table("dst", "mode=overwrite"),
    ];
    let fixture = fixture(ITEM, &lines);
    for id in [3, 4] {
        arrive(&fixture, &id.to_string(), &[id]);
        load(&fixture).succeeds();
    }

    load(&fixture).full_refresh().succeeds();
    assert_eq!(rows(&fixture, "dst"), [7]);
}

#[test]
fn a_full_refresh_makes_the_other_writers_and_intervals_load_again() {
    let sink = table("dst", "mode=append");
    let fixture = fixture(ITEM, &[DAYS, &sink]);
    let source = NEW_FILES.replace("in/*", "other/*");
    fixture.write("features/other.dsl", feature("Other", &[&source, &sink]));
    fixture.write("other/a.csv", "id\n9\n");
    let load_all = || {
        for day in 1..=2 {
            arrive(&fixture, &format!("2026-01-0{day}"), &[day]);
            load(&fixture).day(day).succeeds();
        }
        scenario(&fixture, "other").succeeds();
        assert_eq!(rows(&fixture, "dst"), [1, 2, 9]);
    };
    load_all();

    load(&fixture).day(1).full_refresh().succeeds();
    assert_eq!(rows(&fixture, "dst"), [1]);
    load_all();
}

#[test]
fn a_full_refresh_reopens_the_records_of_earlier_replays() {
    let fixture = fixture(ITEM, &[NEW_FILES, &table("dst", "mode=append")]);
    fixture.write("in/a.csv", "id\n1\nx\n");
    let replay = || {
        let Load { pipeline, options } = load(&fixture);
        let replay = QuarantineReplay::open(&pipeline, &options).unwrap();
        let corrected = replay.pending.iter().map(|record| {
            let cells = vec![("id".to_owned(), Some("2".to_owned()))];
            (record.id.clone(), cells)
        });
        replay.run(&corrected.collect()).unwrap().runs.len()
    };

    load(&fixture).succeeds();
    assert_eq!([replay(), replay()], [1, 0]);
    load(&fixture).full_refresh().succeeds();
    assert_eq!([replay(), replay()], [1, 0]);
    assert_eq!(rows(&fixture, "dst"), [1, 2]);
}

#[test]
fn a_replay_does_not_count_as_a_change_of_the_code() {
    let contract = format!("{KEYED_ITEM}  w int64\n");
    let fixture = fixture(&contract, &[NEW_FILES, &table("dst", "mode=merge")]);
    fixture.write("in/a.csv", "id,w\n1,1\n2,x\n");
    load(&fixture).succeeds();

    let Load { pipeline, options } = load(&fixture);
    let replay = QuarantineReplay::open(&pipeline, &options).unwrap();
    let cells = ["id", "w"].map(|name| (name.to_owned(), Some("2".to_owned())));
    let corrected = [(replay.pending[0].id.clone(), cells.to_vec())];
    let runs = replay.run(&corrected.into()).unwrap().runs;

    assert_eq!(runs[0].record.notices, [""; 0]);
    assert_eq!(rows(&fixture, "dst"), [1, 2]);
}

#[test]
fn a_new_field_is_filled_by_reading_a_cursor_source_again() {
    let fixture = fixture(KEYED_ITEM, &[NEW_ROWS, &table("dst", "mode=merge")]);
    arrive(&fixture, "a", &[1, 1000]);
    load(&fixture).succeeds();

    fixture.write(CONTRACTS, format!("{KEYED_ITEM}  w int64\n"));
    fixture.write("in/a.csv", "id,w\n1,7\n1000,7\n2000,7\n");
    assert_notice(&load(&fixture).succeeds(), &["read from the start"]);

    let stored = fixture.table("out/dst");
    let values: Vec<_> = stored.iter().map(|row| row["w"].as_deref()).collect();
    assert_eq!(values, [Some("7"); 3]);
    assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
}

#[test]
fn rows_that_a_reread_cannot_retract_are_reported_until_they_are_adopted() {
    let source = NEW_ROWS.replace("Item", "Event");
    let contracts =
        |rule: &str| format!("{KEYED_ITEM}\nContract: Event\n  id int64 @required{rule}\n");
    let fixture = fixture(&contracts(""), &[&source, &table("dst", "mode=merge")]);
    arrive(&fixture, "a", &[1, 1000]);
    load(&fixture).succeeds();

    fixture.write(CONTRACTS, contracts(" @range(min=5)"));
    let reread = load(&fixture).succeeds();
    assert_notice(&reread, &["read from the start"]);
    assert_notice(&reread, &["earlier version"]);

    let notices = load(&fixture).succeeds().notices.concat();
    assert!(notices.contains("earlier version") && !notices.contains("from the start"));

    load(&fixture).adopt().succeeds();
    assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
}

#[test]
fn appending_the_same_bytes_from_another_path_is_reported() {
    let sink = table("dst", "mode=append");
    let fixture = fixture(ITEM, &[ONE_FILE, &sink]);
    arrive(&fixture, "a", &[1]);
    load(&fixture).succeeds();

    arrive(&fixture, "b", &[1]);
    let moved = ONE_FILE.replace("a.csv", "b.csv");
    fixture.write(FEATURE, feature("Load", &[&moved, &sink]));
    assert_notice(&load(&fixture).succeeds(), &["the same input"]);
    assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
    assert_eq!(rows(&fixture, "dst"), [1, 1]);
}

/// If this digest changes, an upgrade treats stored rows as those of an edited scenario. Give a new
/// field of the IR a default that the digest omits, or exclude it in `scenario_digest`.
#[test]
fn the_digest_of_a_scenario_is_stable() {
    let fixture = fixture(KEYED_ITEM, &[NEW_ROWS, &table("dst", "mode=merge")]);
    arrive(&fixture, "a", &[1]);

    assert_eq!(
        scenario_digest(&load(&fixture).pipeline),
        "blake3:8255d21d49117b656a9db14c4c0ce8748c33327a6222f88eabab3c670e1b7953"
    );
}

#[test]
fn the_metadata_of_a_contract_is_not_code() {
    let fixture = fixture(ITEM, &[NEW_FILES, &table("dst", "mode=append")]);
    arrive(&fixture, "a", &[1]);
    load(&fixture).succeeds();
    let digest = scenario_digest(&load(&fixture).pipeline);

    fixture.write(
        CONTRACTS,
        "Contract: Item\n  \"\"\"Items.\"\"\"\n  @owner(crm)\n  @version(1.0.1)\n  \
         id int64 @required \"The ID.\"\n",
    );
    assert_eq!(scenario_digest(&load(&fixture).pipeline), digest);
    assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
}

#[test]
fn a_merge_warns_if_a_reloaded_interval_has_fewer_rows() {
    let fixture = fixture(KEYED_ITEM, &[DAYS, &table("dst", "mode=merge")]);
    arrive(&fixture, "2026-01-01", &[1, 2]);
    load(&fixture).day(1).succeeds();

    arrive(&fixture, "2026-01-01", &[1]);
    let record = load(&fixture).day(1).succeeds();
    assert_notice(
        &record,
        &["1 row for this interval instead of 2", "`mode=append`"],
    );
}

#[test]
fn appended_rows_of_older_code_are_reported_until_they_are_adopted() {
    let fixture = fixture(ITEM, &[NEW_FILES, &table("dst", "mode=append")]);
    arrive(&fixture, "a", &[1]);
    load(&fixture).succeeds();

    fixture.write(CONTRACTS, format!("{ITEM}  w int64\n"));
    fixture.write("in/b.csv", "id,w\n2,7\n");
    let refresh = "`runi run load --full-refresh`";
    assert_notice(&load(&fixture).succeeds(), &["gains `w`", refresh]);
    assert_notice(&load(&fixture).succeeds(), &["earlier version", refresh]);

    load(&fixture).adopt().succeeds();
    assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
    assert_eq!(rows(&fixture, "dst"), [1, 2]);
}

#[test]
fn a_key_in_a_later_file_is_a_newer_version() {
    let fields = "  id int64 @required\n  n int64 @range(min=0)\n";
    let contracts = format!("Contract: Item\n  @key(id)\n{fields}\nContract: Event\n{fields}");

    for source in [NEW_FILES.to_owned(), NEW_FILES.replace("Item", "Event")] {
        let fixture = fixture(&contracts, &[&source, &table("dst", "mode=merge")]);
        fixture.write("in/a.csv", "id,n\n1,1\n2,1\n3,1\n");
        // Only 1 has a valid newer version.
        fixture.write("in/b.csv", "id,n\n1,2\n2,-1\n3,2\n3,3\n4,1\n4,2\n");

        load(&fixture).succeeds();
        assert_eq!(rows(&fixture, "dst"), [1, 2, 3], "{source}");
    }
}

#[test]
fn a_key_in_several_files_fails_a_run_that_cannot_choose_a_version() {
    let fixture = fixture(KEYED_ITEM, &[NEW_FILES, &table("dst", "mode=append")]);
    arrive(&fixture, "a", &[1, 2]);
    arrive(&fixture, "b", &[2, 3]);
    load(&fixture).fails("E0852", &["several files"]);
}

#[test]
fn an_edited_merge_reports_its_older_rows_and_can_gain_a_column() {
    let sink = r#"@sink(type=delta, path="out/dst", name=dst, mode=merge, key=id)"#;
    let step = "@step(name=Pick)\n    @do select id from src where id > 0";
    let fixture = fixture(ITEM, &[ONE_FILE, step, sink]);
    arrive(&fixture, "a", &[1, 2]);
    load(&fixture).succeeds();

    fixture.replace(FEATURE, "id > 0", "id > 1");
    for _ in 0..2 {
        assert_notice(
            &load(&fixture).succeeds(),
            &["earlier version", "retract=true"],
        );
    }

    fixture.replace(FEATURE, "select id", "select id, id * 2 as b");
    assert_notice(&load(&fixture).succeeds(), &["gains `b`"]);
    assert_notice(&load(&fixture).adopt().succeeds(), &["count as current"]);
    assert_eq!(rows(&fixture, "dst"), [1, 2]);
}

#[test]
fn a_merge_that_replaces_every_row_reports_no_older_ones() {
    let step = "@step(name=Pick)\n    @do select id from src";
    let fixture = fixture(ITEM, &[ONE_FILE, step, "@sink(dst, mode=merge, key=id)"]);
    arrive(&fixture, "a", &[1, 2]);
    load(&fixture).succeeds();

    fixture.replace(FEATURE, "select id", "select id, id * 2 as b");
    for _ in 0..2 {
        assert_eq!(load(&fixture).succeeds().notices, Vec::<String>::new());
    }
    assert!(load(&fixture).state().incomplete_columns.is_empty());

    // As many rows are written as there are stored, but one of them is new.
    fixture.replace(FEATURE, "as b", "as b, id * 3 as c");
    arrive(&fixture, "a", &[2, 3]);
    assert_notice(&load(&fixture).succeeds(), &["gains `c`"]);
}

/// A workspace in which `load` writes `first`, `copy` copies it, and `mart` merges that copy.
fn chain(source_of_mart: &str) -> Fixture {
    let step = "@step(name=Pick)\n    @do select id from src";
    let fixture = fixture(ITEM, &[ONE_FILE, step, "@sink(first, key=id)"]);
    let copy = ["@source(first)", "@sink(second, key=id)"];
    fixture.write("features/copy.dsl", feature("Copy", &copy));
    let mart = [source_of_mart, "@sink(dst, mode=merge, key=id)"];
    fixture.write("features/mart.dsl", feature("Mart", &mart));
    fixture
}

/// Runs the scenarios of a [`chain`], and returns the record of the last one.
#[track_caller]
fn run_chain(fixture: &Fixture) -> RunRecord {
    load(fixture).succeeds();
    scenario(fixture, "copy").succeeds();
    scenario(fixture, "mart").succeeds()
}

#[test]
fn rows_of_older_upstream_code_are_reported_until_they_are_adopted() {
    let edits = [
        ("select id", "select id + 100 as id"),
        ("from src", "from src where id > 1"),
    ];
    for source in ["@source(second)", "@source(second, since=id)"] {
        for (old, new) in edits {
            let fixture = chain(source);
            arrive(&fixture, "a", &[1, 2]);
            run_chain(&fixture);

            fixture.replace(FEATURE, old, new);
            for _ in 0..2 {
                let parts = [
                    "earlier version",
                    "upstream",
                    "`runi run mart --full-refresh`",
                ];
                assert_notice(&run_chain(&fixture), &parts);
            }
            let has_older_rows = || {
                let writers = scenario(&fixture, "mart").state().writers;
                writers.values().any(WriterState::has_rows_of_older_code)
            };
            assert!(has_older_rows(), "{source}: {new}");

            scenario(&fixture, "mart").adopt().succeeds();
            assert!(!has_older_rows(), "{source}: {new}");
        }
    }
}

#[test]
fn another_value_of_an_upstream_variable_is_not_an_edit() {
    let fixture = chain("@source(second, since=id)");
    fixture.replace(FEATURE, "in/a.csv", "in/${name}.csv");
    fixture.replace(FEATURE, "from src", "from src where id >= $least");
    let manifest = std::fs::read_to_string(fixture.path("Runi.toml")).unwrap();

    for (name, id) in [("a", 1), ("b", 2), ("c", 3)] {
        let variables = format!("[vars]\nname = \"{name}\"\nleast = {id}\n");
        fixture.write("Runi.toml", format!("{manifest}\n{variables}"));
        arrive(&fixture, name, &[id]);

        let notices = run_chain(&fixture).notices.join("\n");
        assert!(!notices.contains("earlier version"), "{notices}");
    }
    assert_eq!(rows(&fixture, "dst"), [1, 2, 3]);
}

#[test]
fn new_upstream_rows_and_harmless_upstream_edits_are_not_reported() {
    let fixture = chain("@source(second)");
    arrive(&fixture, "a", &[1, 2]);
    run_chain(&fixture);

    fixture.replace(FEATURE, "from src", "from src where id > 0");
    assert_eq!(run_chain(&fixture).notices, Vec::<String>::new());

    arrive(&fixture, "a", &[3]);
    assert_eq!(run_chain(&fixture).notices, Vec::<String>::new());
    assert_eq!(rows(&fixture, "dst"), [1, 2, 3]);
}

#[test]
fn a_reader_rejects_the_location_that_a_change_of_the_mode_has_left_behind() {
    let (merge, overwrite) = ("@sink(dst, key=id, mode=merge)", "@sink(dst, key=id)");
    for (first, second) in [(merge, overwrite), (overwrite, merge)] {
        let fixture = fixture(ITEM, &[ONE_FILE, first]);
        let reader = ["@source(dst)", r#"@sink(type=delta, path="out/copy")"#];
        fixture.write("features/copy.dsl", feature("Copy", &reader));
        arrive(&fixture, "a", &[1]);
        load(&fixture).succeeds();

        fixture.replace(FEATURE, first, second);
        arrive(&fixture, "a", &[1, 2]);
        load(&fixture).succeeds();
        scenario(&fixture, "copy").succeeds();

        fixture.replace(FEATURE, second, first);
        scenario(&fixture, "copy").fails("E0841", &["outdated", "`runi run load`"]);
        assert_eq!(rows(&fixture, "copy"), [1, 2], "{first}");

        load(&fixture).succeeds();
        scenario(&fixture, "copy").succeeds();
        assert_eq!(rows(&fixture, "copy"), [1, 2], "{first}");
    }
}

#[test]
fn the_same_rows_in_another_arbitrary_order_keep_their_version() {
    let step = "@step(name=Pick)\n    @do select id from src where id + random() > 0";
    let fixture = fixture(ITEM, &[ONE_FILE, step, "@sink(dst)"]);
    let version = |ids: &[i64]| {
        arrive(&fixture, "a", ids);
        let mut parallel = load(&fixture);
        parallel.options.workers = Some(2);
        parallel.succeeds();
        load(&fixture).state().data_version
    };

    let original = version(&[1, 2]);
    assert_eq!(version(&[2, 1]), original);
    assert_ne!(version(&[2, 3]), original);

    fixture.replace(FEATURE, "> 0", "> 0 order by id");
    let ascending = version(&[1, 2]);
    fixture.replace(FEATURE, "order by id", "order by id desc");
    assert_ne!(version(&[1, 2]), ascending);
}

#[test]
fn a_new_table_beside_an_upsert_is_filled_unless_its_files_are_gone() {
    let contract = "Contract: Item\n  @key(id, duplicates=keep_last, order=n)\n  \
        id int64 @required\n  n int64 @required\n\n\
        Contract: Event\n  id int64 @required\n  n int64 @required\n";
    // The source of a stream cannot have a key without a window.
    let stream = STREAM.replace("Item", "Event");

    for source in [NEW_FILES, stream.as_str()] {
        let (first, second) = (table("dst", "mode=merge"), table("new", "mode=merge"));
        let fixture = fixture(contract, &[source, &first]);
        for id in 1..=2 {
            fixture.write(&format!("in/{id}.csv"), format!("id,n\n{id},1\n"));
            load(&fixture).succeeds();
        }
        fixture.write(FEATURE, feature("Load", &[source, &first, &second]));

        std::fs::rename(fixture.path("in/1.csv"), fixture.path("1.csv")).unwrap();
        load(&fixture).fails("E1801", &["`in/1.csv`"]);
        std::fs::rename(fixture.path("1.csv"), fixture.path("in/1.csv")).unwrap();

        load(&fixture).succeeds();
        assert_eq!(
            [rows(&fixture, "dst"), rows(&fixture, "new")],
            [[1, 2], [1, 2]],
            "{source}"
        );
        let records = fixture.records();
        let reread = records
            .iter()
            .find(|record| record.status == RunStatus::Succeeded && !record.notices.is_empty());
        assert_notice(reread.unwrap(), &["no checkpoint in common"]);
    }
}

#[test]
fn a_renamed_scenario_continues_from_its_checkpoint() {
    for source in [NEW_FILES, STREAM] {
        let lines = [source, &table("dst", "mode=append")];
        let fixture = fixture(ITEM, &lines);
        arrive(&fixture, "a", &[1]);
        load(&fixture).succeeds();

        fixture.write(FEATURE, feature("Import", &lines));
        arrive(&fixture, "b", &[2]);
        assert_notice(&scenario(&fixture, "import").succeeds(), &["`load`"]);
        assert_eq!(rows(&fixture, "dst"), [1, 2], "{source}");
    }
}

#[test]
fn rows_of_a_volatile_scenario_are_new_although_its_inputs_are_not() {
    let contracts = format!("{ITEM}\nContract: Seen\n  id int64 @required\n  at timestamp(UTC)\n");
    let lines = [
        ONE_FILE,
        "@step(name=Stamp)",
        "  @do at = now()",
        r#"@sink(type=parquet, path="out/mid.parquet", contract=Seen)"#,
    ];
    let fixture = fixture(&contracts, &lines);
    let lines = [
        r#"@source(type=parquet, path="out/mid.parquet", contract=Seen) as mid"#,
        r#"@sink(type=delta, path="out/dst", mode=append)"#,
    ];
    fixture.write("features/keep.dsl", feature("Keep", &lines));
    arrive(&fixture, "a", &[1]);

    for slug in ["load", "keep", "keep", "load", "keep"] {
        scenario(&fixture, slug).succeeds();
    }
    assert_eq!(rows(&fixture, "dst"), [1, 1]);
}

#[test]
fn only_a_sink_that_replaces_rows_can_allow_an_overlap() {
    let sink = table("dst", "mode=append, allow_overlap=true");
    fixture(ITEM, &[DAYS, &sink]).assert_rejected(&["`allow_overlap=` needs `mode=replace`"]);
}

#[test]
fn an_overwrite_of_another_workspace_fails_before_it_reads_a_source() {
    let fixture = fixture(ITEM, &[ONE_FILE, &table("dst", "mode=overwrite")]);
    arrive(&fixture, "a", &[1]);
    load(&fixture).succeeds();

    arrive(&fixture, "b", &[2]);
    fixture.replace(FEATURE, "in/a.csv", "in/b.csv");
    let mut other = load(&fixture);
    other.options.project = "other".to_owned();
    std::fs::remove_file(fixture.path("in/b.csv")).unwrap();

    other.fails("E0841", &[]);
    assert_eq!(rows(&fixture, "dst"), [1]);
}
