//! Stored rows keep their labels when the code changes, until they are masked or adopted.

use super::support::Fixture;
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_engine::run::{
    MaskedDataset, MaskingMode, RunOptions, StreamMode, StreamRunner, mask_stored_rows, run,
};
use runi_engine::{EngineError, SourceProbe};
use runi_io::dataset::{DatasetState, Fingerprint, Resolution};
use runi_io::secret::SecretOrigin;
use runi_model::ir::Pipeline;
use runi_model::probe::{DataProbe, ProbeQuery, ProbeTarget, RuleName};
use runi_model::record::{RunRecord, RunStatus};
use std::path::PathBuf;
use std::time::Duration;

const LABELS: &str = "@pii(email) @access(support)";
const HASHED: &str = "@pii(email) @mask(hash)";

const NEW_FILES: &str = r#"@source(type=csv, path="in/*.csv", contract=Person, since=last)"#;
const ONE_FILE: &str = r#"@source(type=csv, path="in/2026-01-01.csv", contract=Person)"#;
const DAYS: &str = "@source(type=csv, path=\"in/${start}.csv\", contract=Person)\n  @interval(day)";

const DELTA: &str = r#"type=delta, path="out/people""#;
const LOG: &str = "out/people/_delta_log";
const DELTA_STATES: &str = "out/people/_delta_log/_runi";
const FILE: &str = r#"type=csv, path="out/people.csv""#;
const DIRECTORY: &str = r#"type=csv, path="out/people""#;
const BY_DAY: &str = ", mode=replace, partition=day";

/// A workspace whose scenario `load` stores people with their labels.
struct People {
    fixture: Fixture,
    /// The arguments of a source that reads the stored rows.
    location: &'static str,
}

impl People {
    fn new(source: &str, location: &'static str, mode: &str) -> Self {
        let sink = format!("@sink({location}, contract=Stored{mode})");
        let feature = format!("Feature: Load\n\nScenario: Load\n  {source}\n  {sink}\n");
        let people = Self {
            fixture: Fixture::new(&[("features/load.dsl", &feature)]),
            location,
        };

        people.declare("Person", LABELS);
        people.declare("Stored", LABELS);
        people.declare("Open", "");
        people.arrive(1, "ann");
        people
    }

    fn declare(&self, contract: &str, annotations: &str) {
        let fields = format!("id int64 @required\n  day date\n  email string {annotations}");
        self.fixture.write(
            &format!("contracts/{}.contract", contract.to_lowercase()),
            format!("Contract: {contract}\n  {fields}\n"),
        );
    }

    /// Changes the annotations of the stored field, and adds `export`, which expects no labels.
    fn edit(&self, annotations: &str) {
        self.declare("Stored", annotations);
        if annotations.is_empty() {
            self.declare("Person", "");
        }

        let source = format!("@source({}, contract=Open)", self.location);
        let sink = r#"@sink(type=csv, path="public.csv")"#;
        self.fixture.write(
            "features/export.dsl",
            format!("Feature: Export\n\nScenario: Export\n  {source}\n  {sink}\n"),
        );
    }

    fn arrive(&self, day: u32, name: &str) {
        self.fixture.write(
            &format!("in/2026-01-0{day}.csv"),
            format!("id,day,email\n{day},2026-01-0{day},{name}@example.com\n"),
        );
    }

    fn scenario(&self, slug: &str) -> (Pipeline, RunOptions) {
        let pipeline = self.fixture.selected_pipelines(&[slug]).remove(0);

        let root = self.fixture.root();
        let connectors = all_connectors(&ConnectorSettings::new(root.to_owned()));
        let mut options = RunOptions::new(root, "test", connectors);
        options.secrets = pipeline
            .secrets()
            .map(|reference| (reference.clone(), SecretOrigin::Test))
            .collect();
        (pipeline, options)
    }

    /// Runs `load`, for this day of January if it has intervals.
    #[track_caller]
    fn load(&self, day: u32, resolution: Resolution) -> RunRecord {
        let (mut pipeline, mut options) = self.scenario("load");
        if pipeline.interval.is_some() {
            pipeline = pipeline.during(format!("2026-01-0{day}").parse().unwrap());
        }
        options.resolution = resolution;

        let outcome = run(&pipeline, &options);
        let status = outcome.record.status;
        assert_eq!(status, RunStatus::Succeeded, "{:?}", outcome.error);
        outcome.record
    }

    fn mask(&self, mode: MaskingMode) -> Result<Vec<MaskedDataset>, EngineError> {
        let (pipeline, options) = self.scenario("load");
        mask_stored_rows(&pipeline, &options, mode)
    }

    /// `runi table mask load --adopt --yes`.
    fn mask_the_rest(&self) -> Result<Vec<MaskedDataset>, EngineError> {
        let (pipeline, mut options) = self.scenario("load");
        options.resolution = Resolution::Adopt;
        mask_stored_rows(&pipeline, &options, MaskingMode::Apply)
    }

    /// Runs `export`, and returns its addresses in the order of their IDs.
    fn export(&self) -> Result<Vec<String>, EngineError> {
        let (pipeline, options) = self.scenario("export");
        if let Some(error) = run(&pipeline, &options).error {
            return Err(error);
        }

        let mut lines = self.fixture.lines("public.csv").split_off(1);
        lines.sort();
        let address = |line: &String| line.rsplit(',').next().unwrap().to_owned();
        Ok(lines.iter().map(address).collect())
    }

    #[track_caller]
    fn assert_export_refused(&self, command: &str) {
        let error = self.export().unwrap_err();
        assert_eq!(error.code(), "E0850", "{error}");
        assert!(error.to_string().contains(command), "{error}");
        assert!(!self.fixture.exists("public.csv"));
    }

    /// Stores a row before anybody knows that its address is sensitive, and then adds a mask.
    fn label_late(&self) {
        self.edit("");
        self.load(1, Resolution::Strict);
        self.declare("Person", LABELS);
        self.edit(HASHED);
    }

    /// The files in a directory of the workspace.
    fn files_in(&self, directory: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.fixture.path(directory)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_file()).collect()
    }

    fn log_contains(&self, text: &str) -> bool {
        let entries = self.files_in(LOG).into_iter();
        entries
            .map(|entry| std::fs::read(entry).unwrap())
            .any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    }
}

#[track_caller]
fn assert_hashes(addresses: &[String], rows: usize) {
    assert_eq!(addresses.len(), rows, "{addresses:?}");
    assert!(addresses.iter().all(|it| it.len() == 64), "{addresses:?}");
}

#[test]
fn a_new_mask_does_not_unlabel_stored_rows() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    people.assert_export_refused("`runi table mask load`");

    let masked = people.mask(MaskingMode::Apply).unwrap();
    assert!(masked[0].keeps_versions);
    assert_hashes(&people.export().unwrap(), 1);

    // The checkpoint has survived, so only the new file is read.
    people.arrive(2, "ann");
    people.load(2, Resolution::Strict);
    let addresses = people.export().unwrap();
    assert_hashes(&addresses, 2);
    assert_eq!(addresses[0], addresses[1]);
}

#[test]
fn masked_rows_still_belong_to_their_intervals() {
    for (location, mode) in [
        (DELTA, ", mode=append"),
        (r#"type=sqlite, path="a.db", table=people"#, ", mode=append"),
        (
            r#"type=parquet, path="out/people""#,
            ", mode=replace, partition=day",
        ),
    ] {
        let people = People::new(DAYS, location, mode);
        people.arrive(2, "bob");
        people.load(1, Resolution::Strict);
        people.load(2, Resolution::Strict);
        people.edit(HASHED);

        let preview = people.mask(MaskingMode::Preview).unwrap();
        assert_eq!((preview[0].rows, preview[0].columns["email"]), (2, "hash"));
        people.assert_export_refused("`runi table mask load`");
        assert_eq!(people.mask(MaskingMode::Apply).unwrap(), preview);
        assert!(people.mask(MaskingMode::Apply).unwrap().is_empty());

        people.arrive(1, "bob");
        people.load(1, Resolution::Strict);
        let addresses = people.export().unwrap();
        assert_hashes(&addresses, 2);
        assert_eq!(addresses[0], addresses[1], "{location}");
    }
}

#[test]
fn an_interrupted_mask_is_finished_without_its_journal() {
    for masked_days in [0, 1] {
        let people = People::new(DAYS, DIRECTORY, BY_DAY);
        people.arrive(2, "ann");
        people.load(1, Resolution::Strict);
        people.load(2, Resolution::Strict);
        people.edit(HASHED);

        let partitions = [1, 2].map(|day| format!("out/people/day=2026-01-0{day}/part-runi.csv"));
        let unmasked = partitions.each_ref().map(|path| people.fixture.text(path));
        let state_path = "out/people/_runi/state";
        let state = people.fixture.text(state_path);
        let read_state = || {
            let text = people.fixture.text(state_path);
            let state = DatasetState::decode_unless_damaged(text.as_bytes());
            state.unwrap().unwrap()
        };
        let writers = read_state().writers;

        // Recreate the files that a kill leaves behind.
        people.mask(MaskingMode::Apply).unwrap();
        let mut column = read_state().layout.column("email").unwrap().clone();
        let labels = people.scenario("load").0.sinks[0].masked_labels();
        column.labels.clone_from(&labels["email"].labels);
        let files = partitions
            .each_ref()
            .map(|path| Fingerprint::of([path.trim_start_matches("out/people/")]));
        let claims = serde_json::json!([{
            "commit": "00000000-0000-0000-0000-000000000001",
            "writer": "",
            "scope": {"masks": {"files": files, "columns": [column]}},
        }]);
        people
            .fixture
            .write(state_path, format!("claims {claims}\n{state}"));
        for (path, text) in partitions.iter().zip(&unmasked).skip(masked_days) {
            people.fixture.write(path, text.as_str());
        }
        assert_eq!(people.export().unwrap_err().code(), "E0850");

        if masked_days == 0 {
            people.mask(MaskingMode::Apply).unwrap();
        } else {
            let error = people.mask(MaskingMode::Apply).unwrap_err().to_string();
            assert!(error.contains("`runi table mask load --adopt`"), "{error}");
            people.mask_the_rest().unwrap();
        }

        let addresses = people.export().unwrap();
        assert_hashes(&addresses, 2);
        assert_eq!(addresses[0], addresses[1]);
        for (id, writer) in read_state().writers {
            assert_eq!(writer.intervals, writers[&id].intervals);
        }
    }
}

#[test]
fn an_overwritten_file_keeps_its_labels_until_its_writer_runs() {
    let people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    people.assert_export_refused("`email`");

    people.load(1, Resolution::Strict);
    assert_hashes(&people.export().unwrap(), 1);
}

#[test]
fn a_removed_label_stays_until_the_rows_are_adopted_or_reloaded() {
    for resolution in [Resolution::Adopt, Resolution::FullRefresh] {
        let people = People::new(NEW_FILES, DELTA, ", mode=append");
        people.load(1, Resolution::Strict);
        people.edit("");
        people.arrive(2, "bob");
        people.load(2, Resolution::Strict);
        people.assert_export_refused("`runi run load --adopt`");

        people.load(2, resolution);
        let addresses = people.export().unwrap();
        assert_eq!(addresses, ["ann@example.com", "bob@example.com"]);
    }
}

#[test]
fn adopting_a_mask_keeps_the_labels_of_unmasked_rows() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    people.arrive(2, "bob");

    let notices = people.load(2, Resolution::Adopt).notices;
    let is_warning = |notice: &String| notice.contains("may have unmasked values of `email`");
    assert!(notices.iter().any(is_warning), "{notices:?}");
    people.assert_export_refused("`runi run load --full-refresh`");

    // Masking all rows would hash the new one twice.
    let error = people.mask(MaskingMode::Apply).unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");

    people.load(2, Resolution::FullRefresh);
    assert_hashes(&people.export().unwrap(), 2);
}

#[cfg(unix)]
#[test]
fn a_dataset_whose_state_may_not_be_read_is_not_read() {
    let people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);

    // Access through a link is denied even for root.
    let (state, moved) = (
        people.fixture.path("out/_runi"),
        people.fixture.path("moved"),
    );
    std::fs::rename(&state, &moved).unwrap();
    std::os::unix::fs::symlink(moved, state).unwrap();

    let error = people.export().unwrap_err();
    assert_eq!(error.code(), "E0868", "{error}");
    assert!(!people.fixture.exists("public.csv"));
}

#[test]
fn the_samples_of_a_probe_hide_stored_labels() {
    let people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.edit("");
    people.declare("Stored", "@length(max=3)");

    let (pipeline, options) = people.scenario("load");
    let sink = &pipeline.sinks[0];
    let target = ProbeTarget {
        name: &sink.name,
        location: &sink.location,
        contract: &sink.contract.as_ref().unwrap().contract,
        before: None,
        sensitive: &[],
        root: &options.root,
    };
    let rules = vec![RuleName {
        field: "email".to_owned(),
        rule: "length".to_owned(),
    }];

    let probe = SourceProbe(options.connectors.clone());
    let results = probe.run_queries(&target, &[ProbeQuery::Broken { rules }]);
    let result = results.unwrap().remove(0).unwrap();
    assert_eq!(result.violating, 1);
    assert!(!format!("{result:?}").contains("ann@"), "{result:?}");
}

#[test]
fn a_stream_compares_the_labels_for_each_batch() {
    let people = People::new(ONE_FILE, FILE, "");
    people.edit("");
    people.load(1, Resolution::Strict);
    people.fixture.write("events/1.csv", "id\n1\n");
    people
        .fixture
        .write("contracts/event.contract", "Contract: Event\n  id int64\n");
    people.fixture.write(
        "features/export.dsl",
        format!(
            "Feature: Export\n\nScenario: Export\n  \
             @source(type=csv, path=\"events/*.csv\", contract=Event, stream=true) as events\n  \
             @source({FILE}, contract=Open) as people\n  @step(name=Join)\n    \
             @do select e.id, p.email from events e join people p on e.id = p.id\n  \
             @sink(type=delta, path=\"public\", mode=append)\n"
        ),
    );

    let (pipeline, options) = people.scenario("export");
    let mut stream = StreamRunner::new(&pipeline, options, StreamMode::Continuous);
    let mut next_error = || {
        let outcome = (0..1_000).find_map(|_| stream.step(Duration::from_millis(10), &mut |_| {}));
        outcome.unwrap().error.map(|error| error.code())
    };
    assert_eq!(next_error(), None);

    // The writer is deployed again while the stream keeps its code.
    std::fs::remove_file(people.fixture.path("features/export.dsl")).unwrap();
    people.declare("Person", LABELS);
    people.declare("Stored", LABELS);
    people.load(1, Resolution::Strict);
    people.fixture.write("events/2.csv", "id\n1\n");

    assert_eq!(next_error(), Some("E0850"));
}

#[test]
fn a_file_that_another_tool_has_changed_is_not_masked() {
    let people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    people.fixture.replace("out/people.csv", "ann", "somebody");

    let before = people.fixture.contents("out");
    let error = people.mask(MaskingMode::Apply).unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");
    assert_eq!(people.fixture.contents("out"), before);
}

#[test]
fn a_damaged_state_stops_readers_until_the_file_is_written_again() {
    let people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);

    let path = "out/_runi/people.csv.state";
    let state = people.fixture.text(path);
    people.fixture.write(path, state.replace('\n', "\r\n"));
    people.assert_export_refused("`email`");

    people.fixture.write(path, format!("{state}x"));
    assert_eq!(people.export().unwrap_err().code(), "E0868");
    let error = people.mask(MaskingMode::Apply).unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");

    people.load(1, Resolution::Strict);
    assert_hashes(&people.export().unwrap(), 1);
}

#[test]
fn a_data_file_is_read_only_if_its_table_has_no_labels() {
    for (labels, folder) in [(LABELS, ""), (LABELS, "_change_data/"), ("", "")] {
        let people = People::new(ONE_FILE, DELTA, "");
        people.declare("Person", labels);
        people.declare("Stored", labels);
        people.load(1, Resolution::Strict);

        let mut files = people.files_in("out/people").into_iter();
        let file = files.find(|path| path.extension().is_some_and(|it| it == "parquet"));
        let path = format!("out/people/{folder}one.parquet");
        let copy = people.fixture.path(&path);
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::copy(file.unwrap(), &copy).unwrap();

        // The reader knows nothing about the writer.
        let source = format!("@source(type=parquet, path=\"{path}\", contract=Open)");
        let sink = r#"@sink(type=csv, path="public.csv")"#;
        people.fixture.write(
            "features/load.dsl",
            format!("Feature: Export\n\nScenario: Export\n  {source}\n  {sink}\n"),
        );

        if labels.is_empty() {
            assert_eq!(people.export().unwrap(), ["ann@example.com"]);
        } else {
            people.assert_export_refused("part of the Delta table `out/people`");
            people.assert_export_refused("move a file that does not belong to the table");
        }
    }
}

#[test]
fn rows_whose_state_was_deleted_are_not_read() {
    for (location, mode, state) in [
        (FILE, "", "out/_runi"),
        (DIRECTORY, BY_DAY, "out/people/_runi"),
    ] {
        let people = People::new(ONE_FILE, location, mode);
        people.load(1, Resolution::Strict);
        people.edit(HASHED);
        std::fs::remove_dir_all(people.fixture.path(state)).unwrap();

        let error = people.export().unwrap_err();
        assert_eq!(error.code(), "E0868", "{error}");
        assert!(error.to_string().contains("`runi run load --adopt`"));

        people.load(1, Resolution::Adopt);
        people.mask_the_rest().unwrap();
        assert_hashes(&people.export().unwrap(), 1);
    }
}

#[test]
fn outputs_of_intervals_that_predate_their_state_are_not_trusted() {
    let mut people = People::new(DAYS, r#"type=csv, path="out/${start}.csv""#, "");
    people.arrive(2, "bob");
    people.load(1, Resolution::Strict);
    people.location = r#"type=csv, path="out/*.csv""#;
    people.edit(HASHED);
    std::fs::remove_dir_all(people.fixture.path("out/_runi")).unwrap();
    assert_eq!(people.export().unwrap_err().code(), "E0868");

    people.load(2, Resolution::FullRefresh);
    people.assert_export_refused("`runi run load --start 2026-01-01 --end 2026-01-01`");
    let error = people.mask(MaskingMode::Apply).unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");

    people.load(1, Resolution::Strict);
    assert!(people.mask(MaskingMode::Apply).unwrap().is_empty());
    assert_hashes(&people.export().unwrap(), 2);
}

#[test]
fn masked_rows_are_kept_after_their_state_is_lost() {
    for (mask, mode) in [
        (HASHED, ", mode=append"),
        (HASHED, ", mode=append, partition=email"),
        ("@pii(email) @mask(tokenise)", ", mode=append"),
        ("@pii(email) @mask(encrypt)", ", mode=append"),
    ] {
        let people = People::new(ONE_FILE, DELTA, mode);
        people.edit(mask);
        people.load(1, Resolution::Strict);
        let before = people.export().unwrap();
        std::fs::remove_file(people.fixture.path("public.csv")).unwrap();
        std::fs::remove_dir_all(people.fixture.path(DELTA_STATES)).unwrap();

        // The source no longer has the first row.
        let rows = "id,day,email\n2,2026-01-02,bob@example.com\n";
        people.fixture.write("in/2026-01-01.csv", rows);
        people.load(1, Resolution::Adopt);
        people.assert_export_refused("`runi table mask load --adopt`");
        let error = people.mask(MaskingMode::Apply).unwrap_err();
        assert!(error.to_string().contains("mask load --adopt`"), "{error}");

        people.mask_the_rest().unwrap();
        assert_eq!(people.export().unwrap()[0], before[0], "{mask}{mode}");
    }
}

#[test]
fn only_the_unmasked_values_of_a_partly_masked_column_change() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    people.arrive(2, "ann");
    people.load(2, Resolution::Adopt);

    people.mask_the_rest().unwrap();
    let addresses = people.export().unwrap();
    assert_hashes(&addresses, 2);
    assert_eq!(addresses[0], addresses[1]);
}

#[test]
fn the_results_of_another_mask_are_not_masked_again() {
    let people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.edit(HASHED);
    people.load(1, Resolution::Strict);
    std::fs::remove_dir_all(people.fixture.path(DELTA_STATES)).unwrap();
    people.edit("@pii(email) @mask(tokenise)");
    people.load(1, Resolution::Adopt);

    let error = people.mask_the_rest().unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");
    assert!(error.to_string().contains("another mask (hash)"), "{error}");
}

#[test]
fn partitions_without_their_state_are_not_read_after_a_label_was_removed() {
    let people = People::new(ONE_FILE, DIRECTORY, BY_DAY);
    people.load(1, Resolution::Strict);
    people.edit("");
    std::fs::remove_dir_all(people.fixture.path("out/people/_runi")).unwrap();

    assert_eq!(people.export().unwrap_err().code(), "E0868");
}

#[test]
fn the_checksum_of_a_table_does_not_depend_on_labeled_values() {
    let checksum = |name: &str, is_late: bool| {
        let people = People::new(NEW_FILES, DELTA, ", mode=append");
        people.arrive(1, name);
        if is_late {
            people.declare("Person", "");
            people.declare("Stored", "");
        }
        people.load(1, Resolution::Strict);
        let earlier = people.files_in(DELTA_STATES);

        people.declare("Person", LABELS);
        people.declare("Stored", LABELS);
        people.arrive(2, name);
        people.load(2, Resolution::Strict);

        let mut states = people.files_in(DELTA_STATES).into_iter();
        let latest = states.find(|path| !earlier.contains(path)).unwrap();
        let state = DatasetState::decode_unless_damaged(&std::fs::read(latest).unwrap());
        let witness = state.unwrap().unwrap().witness.unwrap();
        let witness: serde_json::Value = serde_json::from_str(&witness).unwrap();
        witness["checksum"]["sum"].as_u64().unwrap()
    };

    assert_eq!(checksum("ann", false), checksum("bob", true));
}

#[test]
fn the_state_of_a_dataset_is_not_a_source() {
    let mut people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.location = r#"type=csv, path="out/_runi/people.csv.state""#;
    people.edit(LABELS);

    let error = people.export().unwrap_err().to_string();
    assert!(error.contains("the state of a dataset"), "{error}");
}

#[test]
fn a_partly_masked_key_is_not_masked() {
    let people = People::new(NEW_FILES, DELTA, ", mode=merge");
    people.declare("Person", &format!("@required {LABELS}"));
    people.declare("Stored", &format!("@required {LABELS}\n  @key(email)"));
    people.load(1, Resolution::Strict);
    people.edit(&format!("@required {HASHED}\n  @key(email)"));
    people.arrive(2, "ann");
    people.load(2, Resolution::Adopt);

    let error = people.mask_the_rest().unwrap_err();
    assert!(error.to_string().contains("duplicates"), "{error}");
}

#[test]
fn a_late_mask_is_not_trusted_in_any_storage() {
    for (location, mode, mask) in [
        (FILE, "", HASHED),
        (FILE, "", "@mask(hash)"),
        (DIRECTORY, BY_DAY, HASHED),
        (
            r#"type=sqlite, path="a.db", table=people"#,
            ", mode=append",
            HASHED,
        ),
    ] {
        let people = People::new(ONE_FILE, location, mode);
        people.label_late();
        people.edit(mask);
        people.assert_export_refused("`runi table mask load`");
    }
}

#[cfg(unix)]
#[test]
fn a_late_mask_is_not_trusted_through_a_link() {
    let mut people = People::new(ONE_FILE, FILE, "");
    people.label_late();
    std::os::unix::fs::symlink("out", people.fixture.path("alias")).unwrap();
    people.location = r#"type=csv, path="alias/people.csv""#;
    people.edit(HASHED);

    people.assert_export_refused("`runi table mask load`");
}

#[test]
fn adopting_a_lost_state_does_not_trust_the_masks() {
    let people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);
    std::fs::remove_dir_all(people.fixture.path(DELTA_STATES)).unwrap();
    assert_eq!(people.export().unwrap_err().code(), "E0868");

    people.load(1, Resolution::Adopt);
    people.assert_export_refused("`runi run load --full-refresh`");

    people.load(1, Resolution::FullRefresh);
    assert_hashes(&people.export().unwrap(), 1);
}

#[cfg(unix)]
#[test]
fn a_pipe_in_place_of_a_state_does_not_block_a_reader() {
    let people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    people.edit(HASHED);

    for state in people.files_in(DELTA_STATES) {
        std::fs::remove_file(&state).unwrap();
        let created = std::process::Command::new("mkfifo").arg(state).status();
        assert!(created.unwrap().success());
    }
    people.export().unwrap_err();
}

#[test]
fn the_log_has_no_value_of_a_labeled_column() {
    let people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.load(1, Resolution::Strict);
    assert!(people.log_contains("2026-01-01") && !people.log_contains("ann@"));
}

#[test]
fn a_late_mask_is_not_trusted_and_a_vacuum_scrubs_the_log() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.label_late();
    people.assert_export_refused("`runi table mask load`");

    people.mask(MaskingMode::Apply).unwrap();
    assert_hashes(&people.export().unwrap(), 1);
    assert!(people.log_contains("ann@"));

    std::thread::sleep(Duration::from_millis(5));
    let keep = runi_model::scalar::Duration { ms: 0 };
    people
        .fixture
        .maintain("out/people", MaintenanceTask::Vacuum(Some(keep)));
    assert!(!people.log_contains("ann@"));
    assert_hashes(&people.export().unwrap(), 1);
}

#[test]
fn adopting_a_late_mask_labels_the_unmasked_rows() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.label_late();
    people.arrive(2, "bob");
    people.load(2, Resolution::Adopt);
    people.assert_export_refused("`runi run load --full-refresh`");
}

#[test]
fn a_late_mask_follows_a_rename() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.label_late();

    let rename = "@renamed_from(email, to=mail, until=2099-01-01)";
    for (contract, annotations) in [("Person", LABELS), ("Stored", HASHED)] {
        let fields = format!("id int64 @required\n  day date\n  mail string {annotations}");
        people.fixture.write(
            &format!("contracts/{}.contract", contract.to_lowercase()),
            format!("Contract: {contract}\n  {rename}\n  {fields}\n"),
        );
    }
    people.assert_export_refused("`runi table mask load`");
}

#[test]
fn copies_from_before_an_upstream_mask_are_sensitive() {
    for is_late in [true, false] {
        let mut people = People::new(ONE_FILE, FILE, "");
        people.location = r#"type=delta, path="out/copy""#;
        let source = format!("@source({FILE}, contract=Open)");
        let sink = format!("@sink({}, contract=Open, mode=append)", people.location);
        let feature = format!("Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n");
        people.fixture.write("features/copy.dsl", feature);

        let load_and_copy = |name, resolution| {
            people.arrive(1, name);
            people.load(1, Resolution::Strict);
            let (pipeline, mut options) = people.scenario("copy");
            options.resolution = resolution;
            let error = run(&pipeline, &options).error;
            assert!(error.is_none(), "{error:?}");
        };

        people.edit(if is_late { "" } else { HASHED });
        load_and_copy("ann", Resolution::Strict);
        people.declare("Person", LABELS);
        people.edit(HASHED);
        if !is_late {
            load_and_copy("bob", Resolution::Strict);
            assert_hashes(&people.export().unwrap(), 2);
            continue;
        }

        people.assert_export_refused("`runi run copy --full-refresh`");
        for (name, resolution) in [("bob", Resolution::Strict), ("cy", Resolution::Adopt)] {
            load_and_copy(name, resolution);
            people.assert_export_refused("`runi run copy --full-refresh`");
        }
        load_and_copy("dee", Resolution::FullRefresh);
        assert_hashes(&people.export().unwrap(), 1);
    }
}

#[test]
fn dropping_a_column_after_a_late_label_is_reported() {
    let people = People::new(NEW_FILES, DELTA, ", mode=append");
    people.label_late();
    people.fixture.write(
        "contracts/stored.contract",
        "Contract: Stored\n  id int64 @required\n  day date\n",
    );

    people.arrive(2, "bob");
    let notices = people.load(2, Resolution::Strict).notices;
    let names_column = |notice: &String| notice.contains("no longer writes `email`");
    assert!(notices.iter().any(names_column), "{notices:?}");
}

#[test]
fn the_log_of_a_table_is_not_a_source() {
    let mut people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.edit("");
    people.load(1, Resolution::Strict);
    people.location = r#"type=json, path="out/people/_delta_log/*.json""#;
    people.edit("");

    let error = people.export().unwrap_err();
    assert!(
        error.to_string().contains("the log of a Delta table"),
        "{error}"
    );
}

#[cfg(unix)]
#[test]
fn a_link_to_the_log_of_a_table_is_not_a_source() {
    let entry = "out/people/_delta_log/00000000000000000000.json";
    let cases = [
        (
            "out/people/_delta_log",
            "log",
            r#"type=json, path="log/*.json""#,
        ),
        (entry, "entry.json", r#"type=json, path="entry.json""#),
    ];

    for (target, link, location) in cases {
        let mut people = People::new(ONE_FILE, DELTA, ", mode=append");
        people.edit("");
        people.load(1, Resolution::Strict);
        std::os::unix::fs::symlink(target, people.fixture.root().join(link)).unwrap();
        people.location = location;
        people.edit("");

        let error = people.export().unwrap_err().to_string();
        assert!(error.contains("the log of a Delta table"), "{error}");
    }
}

#[test]
fn a_reader_with_another_format_gets_the_labels_in_every_field() {
    let mut people = People::new(ONE_FILE, FILE, "");
    people.load(1, Resolution::Strict);
    people.location = r#"type=fixed_width, path="out/people.csv", widths="40""#;
    people.edit(HASHED);
    people
        .fixture
        .write("contracts/open.contract", "Contract: Open\n  line string\n");

    people.assert_export_refused("`Open.line`");
}

#[cfg(unix)]
#[test]
fn labels_are_found_through_partitions_and_links() {
    let mut people = People::new(ONE_FILE, DIRECTORY, BY_DAY);
    people.load(1, Resolution::Strict);
    std::fs::remove_file(people.fixture.path("features/load.dsl")).unwrap();
    let file = people
        .fixture
        .path("out/people/day=2026-01-01/part-runi.csv");
    std::os::unix::fs::symlink(file, people.fixture.path("link.csv")).unwrap();

    for location in [
        r#"type=csv, path="out/people/day=2026-01-01""#,
        r#"type=csv, path="out/people/day=2026-01-01/part-runi.csv""#,
        r#"type=csv, path="out/*/*/*.csv""#,
        r#"type=csv, path="l*.csv""#,
    ] {
        people.location = location;
        people.edit("");
        people.assert_export_refused("`email`");
    }

    // An incremental source skips this link, and reads the other one.
    std::os::unix::fs::symlink("nowhere", people.fixture.path("lost.csv")).unwrap();
    people.location = r#"type=csv, path="l*.csv", since=last"#;
    people.edit("");
    people.fixture.replace(
        "features/export.dsl",
        r#"type=csv, path="public.csv""#,
        r#"type=delta, path="public", mode=append"#,
    );
    people.assert_export_refused("`email`");
}

#[test]
fn another_mask_is_not_reported_as_applied() {
    let people = People::new(ONE_FILE, DELTA, ", mode=append");
    people.edit(HASHED);
    people.load(1, Resolution::Strict);
    people.edit("@pii(email) @mask(redact)");

    let error = people.mask(MaskingMode::Preview).unwrap_err();
    assert!(error.to_string().contains("another mask (hash)"), "{error}");
}

#[test]
fn the_tombstones_of_a_labeled_key_are_encrypted() {
    let people = People::new(ONE_FILE, DELTA, r#", mode=merge, delete="id = 1""#);
    let rows = "id,day,email\n1,2026-01-01,ann@example.com\n2,2026-01-01,bob@example.com\n";
    people.fixture.write("in/2026-01-01.csv", rows);
    people.fixture.write(
        "contracts/stored.contract",
        format!(
            "Contract: Stored\n  @key(email, duplicates=keep_last, order=id)\n  \
             id int64 @required\n  day date\n  email string @required {LABELS}\n"
        ),
    );
    people.declare("Person", &format!("@required {LABELS}"));
    people.load(1, Resolution::Strict);

    let bytes = std::fs::read(&people.files_in(DELTA_STATES)[0]).unwrap();
    let tombstones = DatasetState::decode(&bytes).unwrap().tombstones.unwrap();
    assert_eq!(tombstones.0[0], 1, "the first byte marks the encryption");
}
