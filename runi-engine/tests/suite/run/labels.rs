//! Stored rows keep their labels when the code changes, until they are masked or adopted.

use super::support::Fixture;
use runi_connectors::delta::MaintenanceTask;
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_engine::run::{
    MaskedDataset, MaskingMode, RunOptions, StreamMode, StreamRunner, mask_stored_rows, run,
};
use runi_engine::{EngineError, SourceProbe};
use runi_io::dataset::{DatasetState, Resolution};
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
        let mut pipelines = self.fixture.pipelines().into_iter();
        let pipeline = pipelines.find(|pipeline| pipeline.slug == slug).unwrap();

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
    let directory = r#"type=csv, path="out/people""#;
    let mut people = People::new(ONE_FILE, directory, ", mode=replace, partition=day");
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
