//! Non-interference: where nothing may be inferred, no output depends on a sensitive cell.
//!
//! A generator writes scenarios over people. Each one that `check` accepts runs twice, with other
//! names and salaries. Everything that leaves must be the same, byte by byte. The property is from
//! J. Goguen and J. Meseguer, "Security Policies and Security Models" (1982).
//!
//! To show that this finds holes, a second test injects some into the engine's analysis.
//! [`edits`] checks the property for rows that stay in a dataset while the code changes.

mod edits;
mod generator;
mod holes;

use crate::run::support::Fixture;
use generator::{Generator, scenario};
use holes::{HOLES, Holey};
use proptest::prelude::*;
use runi_connectors::file_connectors;
use runi_engine::run::{RunOptions, run};
use runi_lang::workspace::{MemoryTree, Workspace};
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, RunStatus};
use runi_model::sql::SqlEngine;
use runi_sql::DataFusionEngine;
use std::collections::BTreeMap;
use std::sync::Arc;

const MANIFEST: &str = "[workspace]\nname = \"people\"\n\n[privacy]\ninference = \"deny\"\n";

const CONTRACTS: &str = "
Contract: Person
  id       int64   @required
  country  string
  age      int64
  name     string  @pii(name) @access(support)
  pay      int64   @pii(pay) @access(payroll)
  @key(id)

Contract: Guess
  n     int64
  word  string
";

const GUESSES: &str = "n,word\n1,ab\n3,ba\n5,b\n8,a\n";

/// The pipeline of a scenario, if it has no errors.
fn accepted(feature: &str, engine: &Arc<dyn SqlEngine>) -> Option<Pipeline> {
    let files = [
        ("Runi.toml", MANIFEST),
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", feature),
        ("people.csv", ""),
        ("guesses.csv", ""),
    ];
    let mut workspace = Workspace::with_tree(Arc::new(MemoryTree::new(files)), None).unwrap();
    let report = workspace.check(|| Arc::clone(engine)).unwrap();
    if report.has_errors() {
        return None;
    }
    workspace.pipelines(&**engine, &[]).unwrap().pop()
}

/// Everything that leaves a run, by its name. `None` if the run fails: whether it does is not part
/// of the promise.
fn left(pipeline: &Pipeline, people: &str) -> Option<BTreeMap<String, String>> {
    let fixture = Fixture::new(&[("people.csv", people), ("guesses.csv", GUESSES)]);
    let outcome = run(
        pipeline,
        &RunOptions {
            workers: Some(1),
            ..RunOptions::new(fixture.root(), "test", file_connectors())
        },
    );
    if outcome.record.status != RunStatus::Succeeded {
        return None;
    }
    let id = outcome.record.run_id.clone();
    let mut left = BTreeMap::from([("the record".to_owned(), shown(&outcome.record))]);
    for output in &outcome.record.outputs {
        let text = std::fs::read_to_string(fixture.root().join(&output.path)).unwrap();
        left.insert(output.name.clone(), text.replace(&id, "RUN"));
    }
    Some(left)
}

/// The counts and messages of a record, without times, sizes and digests.
fn shown(record: &RunRecord) -> String {
    let RunRecord {
        stages,
        drift,
        verdicts,
        ..
    } = record;
    let stages = stages.iter().map(|stage| {
        let rules: Vec<(&str, u64)> = stage
            .rules
            .iter()
            .map(|rule| (rule.title.as_str(), rule.rows))
            .collect();
        format!(
            "{}: {} {} {} {:?} {rules:?}",
            stage.name, stage.rows_in, stage.passed, stage.quarantined, stage.filtered
        )
    });
    format!(
        "{}\n{drift:?}\n{verdicts:?}",
        stages.collect::<Vec<_>>().join("\n")
    )
}

/// Runs the scenario of this seed with several sets of sensitive cells. Returns the first output
/// that differs, or `None` if there is none, or if the scenario has errors.
fn difference(seed: u64, engine: &Arc<dyn SqlEngine>) -> Option<String> {
    let mut generator = Generator::new(seed);
    let feature = scenario(&mut generator);
    let pipeline = accepted(&feature, engine)?;
    let open = generator.open_cells();
    let before = generator.people(&open);
    let differs = |after: &str| {
        let (first, second) = (left(&pipeline, &before)?, left(&pipeline, after)?);
        let (name, text) = first
            .iter()
            .find(|(name, text)| second.get(*name) != Some(text))?;
        Some(format!(
            "{feature}\n{after}\n{name} differs:\n{text}\n{}",
            second.get(name).map_or("", String::as_str)
        ))
    };
    (0..2).find_map(|_| {
        let after = generator.people(&open);
        // The order of a `union all` depends on timing, so only a difference that always appears
        // counts.
        (0..10)
            .map(|_| differs(&after))
            .collect::<Option<Vec<_>>>()?
            .pop()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn no_output_depends_on_a_sensitive_cell(seed in any::<u64>()) {
        let engine: Arc<dyn SqlEngine> = DataFusionEngine::shared().clone();
        let found = difference(seed, &engine);
        prop_assert!(found.is_none(), "{}", found.unwrap_or_default());
    }
}

#[test]
fn the_property_finds_holes() {
    for hole in HOLES {
        let engine: Arc<dyn SqlEngine> = Arc::new(Holey(hole));
        let found = (0..2_000).find_map(|seed| difference(seed, &engine));
        assert!(found.is_some(), "no scenario shows the hole {hole:?}");
    }
}

/// Otherwise, the property would hold because nothing runs.
#[test]
fn enough_scenarios_run() {
    let engine: Arc<dyn SqlEngine> = DataFusionEngine::shared().clone();
    let runs = (0..200)
        .filter(|seed| accepted(&scenario(&mut Generator::new(*seed)), &engine).is_some())
        .count();
    assert!(runs > 30, "only {runs} of 200 scenarios have no errors");
}
