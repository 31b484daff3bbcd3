//! Non-interference across edits: a name that was stored with labels never reaches a reader without
//! them, whichever edits, repairs and failing runs come in between.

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Nothing,
    Load(Resolution),
    FailingLoad,
    MaskRows,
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
    workspace
        .pipelines(&**DataFusionEngine::shared(), &[])
        .unwrap()
}

fn steps(seed: u64) -> Vec<(Version, Action)> {
    let mut generator = Generator::new(seed);
    let mut steps = vec![(Version::Labeled, Action::Load(Resolution::Strict))];

    while steps.len() < 5 {
        let version = generator.pick(&[Version::Masked, Version::Unlabeled]);
        let action = generator.pick(&[
            Action::Nothing,
            Action::Load(Resolution::Strict),
            Action::Load(Resolution::Adopt),
            Action::Load(Resolution::FullRefresh),
            Action::FailingLoad,
            Action::MaskRows,
        ]);

        // This is how a user declares that the stored names are public.
        if (version, action) != (Version::Unlabeled, Action::Load(Resolution::Adopt)) {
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
            Version::Labeled | Version::Masked => secret,
            Version::Unlabeled => "public",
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
            Action::MaskRows => {
                let options = options(load, Resolution::Strict);
                let masked = mask_stored_rows(load, &options, MaskingMode::Apply);
                seen += &format!("{masked:?}\n");
            }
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
            let steps = steps(seed);
            let [first, second] = ["ann", "bob"].map(|name| observe(&steps, &versions, name));
            assert_eq!(first, second, "{target:?} {steps:?}");
            all += &first;
        }
    }

    // Otherwise, the property could hold because nothing is stored, or nothing is exported.
    assert!(
        all.contains("E0850") && all.contains("\"id,name\""),
        "{all}"
    );
}
