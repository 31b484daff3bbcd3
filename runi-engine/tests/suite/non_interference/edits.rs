//! Non-interference across edits: a stored name that has had labels never reaches a reader without
//! them, whichever edits, repairs, failing runs and lost states come in between.

use super::generator::Generator;
use super::{MANIFEST, shown};
use crate::run::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::{MaskingMode, RunOptions, mask_stored_rows, run};
use runi_io::dataset::Resolution;
use runi_io::secret::SecretOrigin;
use runi_lang::workspace::{MemoryTree, Workspace};
use runi_model::ir::Pipeline;
use runi_sql::DataFusionEngine;
use std::sync::Arc;

const LABELS: &str = "@pii(name) @access(support)";

/// The location and the write mode of the stored rows.
const TARGETS: [(&str, &str); 3] = [
    (r#"type=delta, path="stored""#, ", mode=append"),
    (r#"type=delta, path="stored""#, ", mode=merge"),
    (r#"type=csv, path="stored.csv""#, ""),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    Labeled,
    Masked,
    /// New names are public.
    Unlabeled,
}

const MASKED_OR_NOT: &[Version] = &[Version::Masked, Version::Unlabeled];

/// Once no state has the labels, only the code shows that the names are sensitive.
const ONLY_MASKED: &[Version] = &[Version::Masked];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Nothing,
    Load(Resolution),
    FailingLoad,
    MaskRows(Resolution),
    DeleteState,
}

/// The scenario that stores people and, unless they have labels, the one that exports them.
fn compile(version: Version, (location, mode): (&str, &str)) -> Vec<Pipeline> {
    let (read, stored) = match version {
        Version::Labeled => (LABELS, LABELS),
        Version::Masked => (LABELS, "@pii(name) @mask(redact)"),
        Version::Unlabeled => ("", ""),
    };
    let contract = |(name, annotations): (&str, &str)| {
        format!("Contract: {name}\n  @key(id)\n  id int64 @required\n  name string {annotations}\n")
    };
    let contracts = [("Person", read), ("Stored", stored), ("Open", "")].map(contract);
    let contracts = contracts.join("\n");

    let mut feature = format!(
        "Feature: F\n\nScenario: Load\n  \
         @source(type=csv, path=\"people.csv\", contract=Person)\n  \
         @quality(max_invalid=0%)\n  \
         @sink({location}, contract=Stored{mode})\n  \
         @sink(type=json, path=\"invalid.jsonl\", on=invalid)\n"
    );
    if version != Version::Labeled {
        feature += &format!(
            "\nScenario: Export\n  @source({location}, contract=Open)\n  \
             @sink(type=csv, path=\"public.csv\")\n"
        );
    }

    let files = [
        ("Runi.toml", MANIFEST),
        ("contracts/c.contract", contracts.as_str()),
        ("features/f.dsl", feature.as_str()),
        ("people.csv", ""),
    ];
    let mut workspace = Workspace::with_tree(Arc::new(MemoryTree::new(files)), None).unwrap();
    let report = workspace
        .check(|| DataFusionEngine::shared().clone())
        .unwrap();
    assert!(!report.has_errors(), "{:#?}", report.diagnostics);

    // A command that selects only the reader must know as much as one that selects both.
    let engine = &**DataFusionEngine::shared();
    let mut pipelines = Vec::new();
    for pipeline in workspace.pipelines(engine, &[]).unwrap() {
        let alone = workspace.pipelines(engine, std::slice::from_ref(&pipeline.slug));
        pipelines.extend(alone.unwrap());
        assert_eq!(pipelines.last(), Some(&pipeline));
    }
    pipelines
}

fn steps(seed: u64) -> Vec<(Version, Action)> {
    let mut generator = Generator::new(seed);
    let load = Action::Load(Resolution::Strict);
    let (mut steps, mut versions) = match seed % 3 {
        0 => (vec![(Version::Labeled, load)], MASKED_OR_NOT),
        // The names turn out to be sensitive after they were stored.
        1 => (
            vec![
                (Version::Unlabeled, load),
                (Version::Masked, Action::Nothing),
            ],
            ONLY_MASKED,
        ),
        _ => (
            vec![
                (Version::Labeled, load),
                (Version::Masked, Action::DeleteState),
            ],
            ONLY_MASKED,
        ),
    };

    while steps.len() < 5 {
        let version = generator.pick(versions);
        let action = generator.pick(&[
            Action::Nothing,
            Action::Load(Resolution::Strict),
            Action::Load(Resolution::Adopt),
            Action::Load(Resolution::FullRefresh),
            Action::FailingLoad,
            Action::MaskRows(Resolution::Strict),
            Action::MaskRows(Resolution::Adopt),
            Action::DeleteState,
        ]);

        // This is how a user declares that the stored names are public.
        if (version, action) == (Version::Unlabeled, Action::Load(Resolution::Adopt)) {
            continue;
        }
        if action == Action::DeleteState {
            versions = ONLY_MASKED;
            steps.push((Version::Masked, action));
        } else {
            steps.push((version, action));
        }
    }
    steps
}

/// Performs the steps with `secret` as the labeled name, and returns everything that leaves.
/// `versions` has the pipelines of each [`Version`].
fn observe(steps: &[(Version, Action)], versions: &[Vec<Pipeline>], secret: &str) -> String {
    let fixture = Fixture::new(&[]);
    let options = |pipeline: &Pipeline, resolution| RunOptions {
        workers: Some(1),
        resolution,
        secrets: pipeline
            .secrets()
            .map(|reference| (reference.clone(), SecretOrigin::Test))
            .collect(),
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    let observe_run = |pipeline: &Pipeline, resolution, output: &str| {
        let record = run(pipeline, &options(pipeline, resolution)).record;
        let text = std::fs::read_to_string(fixture.path(output)).unwrap_or_default();
        // Remove the output, so that no later step shows the ID of this run.
        std::fs::remove_file(fixture.path(output)).ok();

        // The files of a table are read in any order.
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        let code = record.error.as_ref().map(|error| &error.code);
        let message = record.error.as_ref().map(|error| &error.message);
        let seen = format!("{code:?} {message:?}\n{}\n{lines:?}\n", shown(&record));
        seen.replace(&record.run_id, "RUN")
    };

    let mut seen = String::new();
    for (id, &(version, action)) in steps.iter().enumerate() {
        let (load, readers) = versions[version as usize].split_first().unwrap();
        let name = match version {
            Version::Unlabeled if id > 0 => "public",
            Version::Labeled | Version::Masked | Version::Unlabeled => secret,
        };

        match action {
            Action::Nothing => {}
            Action::Load(resolution) => {
                fixture.write("people.csv", format!("id,name\n{id},{name}\n"));
                seen += &observe_run(load, resolution, "invalid.jsonl");
            }
            Action::FailingLoad => {
                let rows = format!("id,name\n{id},{name}\nx,{name}\n9,{name},{name}\n");
                fixture.write("people.csv", rows);
                seen += &observe_run(load, Resolution::Strict, "invalid.jsonl");
            }
            Action::DeleteState => {
                for directory in ["_runi", "stored/_delta_log/_runi"] {
                    std::fs::remove_dir_all(fixture.path(directory)).ok();
                }
            }
            Action::MaskRows(resolution) => {
                let options = options(load, resolution);
                let masked = mask_stored_rows(load, &options, MaskingMode::Apply);
                seen += &format!("{masked:?}\n");
            }
        }

        // Nobody knows yet that the first names are sensitive.
        if id == 0 {
            continue;
        }
        for export in readers {
            seen += &observe_run(export, Resolution::Strict, "public.csv");
        }
    }
    seen.replace(&*fixture.root().to_string_lossy(), "ROOT")
}

#[test]
fn no_sequence_of_edits_reveals_a_stored_name() {
    let mut all = String::new();
    for (index, target) in (0..).zip(TARGETS) {
        let versions = [Version::Labeled, Version::Masked, Version::Unlabeled];
        let versions = versions.map(|version| compile(version, target));

        for seed in 3 * index..3 * index + 3 {
            let mut steps = steps(seed);
            steps.push((Version::Masked, Action::Load(Resolution::FullRefresh)));
            let [first, second] = ["ann", "bob"].map(|name| observe(&steps, &versions, name));
            assert_eq!(first, second, "{target:?} {steps:?}");
            all += &first;
        }
    }

    // Otherwise, the property could hold because nothing is stored, or nothing is exported.
    assert!(
        all.contains("E0850") && all.contains("E0868") && all.contains("\"id,name\""),
        "{all}"
    );
}
