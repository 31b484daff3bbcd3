//! Stored rows keep their labels when the code changes, until they are masked or adopted.

use super::support::Fixture;
use runi_connectors::{ConnectorSettings, all_connectors};
use runi_engine::EngineError;
use runi_engine::run::{MaskedDataset, MaskingMode, RunOptions, mask_stored_rows, run};
use runi_io::dataset::Resolution;
use runi_io::secret::SecretOrigin;
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, RunStatus};

const LABELS: &str = "@pii(email) @access(support)";
const HASHED: &str = "@pii(email) @mask(hash)";

const NEW_FILES: &str = r#"@source(type=csv, path="in/*.csv", contract=Person, since=last)"#;
const ONE_FILE: &str = r#"@source(type=csv, path="in/2026-01-01.csv", contract=Person)"#;
const DAYS: &str = "@source(type=csv, path=\"in/${start}.csv\", contract=Person)\n  @interval(day)";

const DELTA: &str = r#"type=delta, path="out/people""#;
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
    let is_warning = |notice: &String| notice.contains("keeps the unmasked values of `email`");
    assert!(notices.iter().any(is_warning), "{notices:?}");
    people.assert_export_refused("`runi run load --full-refresh`");

    // Masking all rows would hash the new one twice.
    let error = people.mask(MaskingMode::Apply).unwrap_err();
    assert_eq!(error.code(), "E0851", "{error}");

    people.load(2, Resolution::FullRefresh);
    assert_hashes(&people.export().unwrap(), 2);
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
