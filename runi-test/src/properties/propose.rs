//! Proposes examples for uncovered items. Each expects the scenario's current output.

use super::PropertySettings;
use super::example::GeneratedExample;
use super::output::{ComparableOutput, inputs, printable};
use super::samples::{InputSample, samples};
use super::shrink::{filled, shrink};
use super::source::{SyntheticSource, remove_orphans};
use super::sql::{names, with_clock};
use crate::capture::{CapturedRun, INVALID, capture};
use crate::coverage::{CoverageItem, CoverageReport};
use crate::error::TestError;
use crate::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use crate::table::TestTable;
use chrono::{TimeDelta, Utc};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, MAX_BYTES, parse};
use runi_lang::workspace::manifest::PACKAGES;
use runi_model::ir::{Pipeline, RowRoute};
use runi_model::name::slug;
use runi_model::record::StageKind;
use std::collections::{BTreeMap, BTreeSet};

/// How many times a failing sample is split in half.
const SPLITS: usize = 4;
/// The maximum number of items that one example targets, to keep it readable.
const ITEMS: usize = 12;
/// The clock offset used to detect cells that depend on the current time.
const LATER: TimeDelta = TimeDelta::seconds(4000 * 86_400 + 26_723);

/// A generated example that covers previously uncovered items.
#[derive(Debug, Clone)]
pub struct ExampleProposal {
    /// The feature file, relative to the workspace.
    pub path: String,
    /// The slug of the scenario.
    pub scenario: String,
    /// The `Examples:` block.
    pub text: String,
    pub covers: Vec<CoverageItem>,
    /// The byte offset of the end of the scenario.
    end: usize,
}

/// The examples proposed for a workspace.
#[derive(Debug, Clone, Default)]
pub struct ExampleProposals {
    pub examples: Vec<ExampleProposal>,
    /// The items that neither a test nor a proposal covers.
    pub unreached: Vec<CoverageItem>,
    /// The scenarios for which no rows could be generated, each with the reason.
    pub skipped: Vec<(String, String)>,
}

/// A file that would no longer parse, or would be too large, with the proposed examples.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Runi could not read `{path}` with these examples")]
pub struct UnreadableFile {
    path: String,
}

impl ExampleProposals {
    /// Proposes examples for the items that `coverage` reports as uncovered.
    #[must_use]
    pub fn find(
        suite: &TestSuite<'_>,
        selection: &TestSelection,
        coverage: &CoverageReport,
        settings: PropertySettings,
    ) -> Self {
        let mut proposals = Self::default();
        let mut open: BTreeSet<CoverageItem> = coverage.uncovered().cloned().collect();
        let is_own =
            |pipeline: &&Pipeline| !pipeline.origin.path.starts_with(&format!("{PACKAGES}/"));

        for pipeline in suite
            .pipelines
            .iter()
            .filter(is_own)
            .filter(|pipeline| selection.has_scenario(&pipeline.slug))
        {
            if let Err(reason) = proposals.add(suite, pipeline, settings, &mut open) {
                proposals
                    .skipped
                    .push((pipeline.slug.clone(), reason.to_string()));
            }
        }

        proposals.unreached = open.into_iter().collect();
        proposals
    }

    fn add(
        &mut self,
        suite: &TestSuite<'_>,
        pipeline: &Pipeline,
        settings: PropertySettings,
        open: &mut BTreeSet<CoverageItem>,
    ) -> Result<(), TestError> {
        let feature = suite.workspace.feature(&pipeline.origin.path);
        let scenario = feature
            .iter()
            .flat_map(|feature| &feature.scenarios)
            .find(|scenario| slug(&scenario.name.value) == pipeline.slug);
        let Some(scenario) = scenario else {
            return Ok(());
        };

        let search = ProposalSearch {
            suite,
            pipeline,
            selection: TestSelection::of_scenario(&pipeline.slug),
            sources: SyntheticSource::all(pipeline)?,
        };
        let own: Vec<CoverageItem> = CoverageReport::measure(suite, &search.selection, &[]).items;
        let mut titles: BTreeSet<String> = scenario
            .examples
            .iter()
            .map(|example| example.title.value.clone())
            .collect();

        let is_done = |open: &BTreeSet<CoverageItem>| own.iter().all(|item| !open.contains(item));
        let mut waiting: Vec<(InputSample, usize)> = Vec::new();
        if !is_done(open) {
            waiting.extend(
                samples(pipeline, &search.sources, settings)?
                    .into_iter()
                    .rev()
                    .map(|sample| (sample, 0)),
            );
        }

        while let Some((sample, splits)) = waiting.pop().filter(|_| !is_done(open)) {
            let Some(reached) = search.reached(&sample.tables) else {
                waiting.extend(
                    search
                        .halves(&sample)
                        .into_iter()
                        .filter(|_| splits < SPLITS)
                        .map(|half| (half, splits + 1)),
                );
                continue;
            };
            let wanted: BTreeSet<CoverageItem> =
                reached.intersection(open).take(ITEMS).cloned().collect();
            if wanted.is_empty() {
                continue;
            }

            let tables = minimize(&search, &sample, &wanted);
            let Some(example) = search.example(&tables) else {
                continue;
            };
            let covers: Vec<CoverageItem> = search
                .reached(&tables)
                .unwrap_or_default()
                .into_iter()
                .filter(|item| open.remove(item))
                .collect();
            if covers.is_empty() {
                continue;
            }

            let title = unique_title(&sample, &mut titles);
            let path = pipeline.origin.path.clone();
            let slug = pipeline.slug.clone();
            let end = scenario.range.end().into();
            self.examples.push(ExampleProposal {
                path,
                scenario: slug,
                text: example.to_text(&title),
                covers,
                end,
            });
            // The sample may cover more items.
            waiting.push((sample, splits));
        }

        Ok(())
    }

    /// The old and new text of each file, with the examples inserted. All other lines are
    /// unchanged.
    ///
    /// # Errors
    ///
    /// If a file would no longer parse, or would be too large.
    pub fn files(
        &self,
        suite: &TestSuite<'_>,
    ) -> Result<BTreeMap<&str, (String, String)>, UnreadableFile> {
        let mut files = BTreeMap::new();
        let mut examples: Vec<&ExampleProposal> = self.examples.iter().collect();
        examples.sort_by_key(|example| example.end);

        for example in examples.into_iter().rev() {
            let Some(old) = suite.workspace.text(&example.path) else {
                continue;
            };
            let (_, new) = files
                .entry(example.path.as_str())
                .or_insert_with(|| (old.to_string(), old.to_string()));

            let last = old.get(..example.end).unwrap_or(&old).trim_end().len();
            let at = old
                .get(last..)
                .and_then(|rest| rest.find(['\r', '\n']))
                .map_or(old.len(), |rest| last + rest);
            let block = format!("\n\n{}", example.text.trim_end());
            new.insert_str(
                at,
                &if old.contains("\r\n") {
                    block.replace('\n', "\r\n")
                } else {
                    block
                },
            );
        }

        for (path, (old, new)) in &files {
            let counts = |text: &str| {
                let (feature, problems) = lower::feature(path, &parse(text, FileKind::Feature));
                (
                    feature
                        .scenarios
                        .iter()
                        .map(|scenario| scenario.examples.len())
                        .sum::<usize>(),
                    problems.len(),
                )
            };
            let added = self
                .examples
                .iter()
                .filter(|example| example.path == *path)
                .count();
            let (before, problems) = counts(old);
            if new.len() > MAX_BYTES || counts(new) != (before + added, problems) {
                return Err(UnreadableFile {
                    path: (*path).to_owned(),
                });
            }
        }

        Ok(files)
    }
}

/// Shrinks a sample to the fewest rows that still cover the `wanted` items.
fn minimize(
    search: &ProposalSearch<'_>,
    sample: &InputSample,
    wanted: &BTreeSet<CoverageItem>,
) -> Vec<TestTable> {
    // An example that expects no rows would pass with any mistake.
    let sinks = if sample.is_valid {
        search.written(&sample.tables)
    } else {
        BTreeSet::new()
    };

    // Without its referenced row, a violating row would also violate its reference.
    let references = search
        .sources
        .iter()
        .flat_map(|source| &source.contract.references);
    let references: BTreeSet<String> = references
        .map(|reference| reference.column.clone())
        .collect();
    let compound_violations = (!sample.is_valid && !references.is_empty())
        .then(|| search.compound_violations(&sample.tables))
        .flatten();

    let reaches_all = |tables: &[TestTable]| {
        search
            .reached(tables)
            .is_some_and(|reached| reached.is_superset(wanted))
            && (sinks.is_empty() || search.written(tables).is_superset(&sinks))
            && compound_violations.is_none_or(|most| {
                search
                    .compound_violations(tables)
                    .is_some_and(|rows| rows <= most)
            })
    };
    let read = if sample.is_valid {
        names(search.pipeline, "")
    } else {
        references
    };

    shrink(
        &search.sources,
        &sample.tables,
        sample.is_valid,
        &read,
        reaches_all,
    )
}

/// Chooses a title that is not among `titles`, and adds it to them.
fn unique_title(sample: &InputSample, titles: &mut BTreeSet<String>) -> String {
    let name = if sample.is_valid {
        "generated rows"
    } else {
        "generated rows that break rules"
    };
    let numbered = (1..).map(|number| {
        if number == 1 {
            name.to_owned()
        } else {
            format!("{name}, part {number}")
        }
    });
    numbered
        .into_iter()
        .find(|title| titles.insert(title.clone()))
        .unwrap_or_default()
}

struct ProposalSearch<'a> {
    suite: &'a TestSuite<'a>,
    pipeline: &'a Pipeline,
    selection: TestSelection,
    sources: Vec<SyntheticSource>,
}

impl ProposalSearch<'_> {
    /// What an example with these tables covers. `None` if it cannot run.
    fn reached(&self, tables: &[TestTable]) -> Option<BTreeSet<CoverageItem>> {
        let definition = TestDefinition::ScenarioExample(
            self.pipeline,
            GeneratedExample::new(&self.sources, tables).to_ast(),
        );
        let test = SuiteTest {
            name: String::new(),
            path: self.pipeline.origin.path.clone(),
            line: 0,
            definition,
        };
        let coverage = CoverageReport::measure(self.suite, &self.selection, &[&test]);
        let reached = coverage
            .items
            .into_iter()
            .filter(|item| item.rows > 0)
            .map(|item| CoverageItem { rows: 0, ..item });
        coverage.uncounted.is_empty().then(|| reached.collect())
    }

    /// Runs the pipeline. `tables` must have all columns.
    fn run(&self, pipeline: &Pipeline, tables: &[TestTable]) -> Option<CapturedRun> {
        capture(pipeline, &inputs(&self.sources, tables, usize::MAX).ok()?).ok()
    }

    /// The sinks that get rows.
    fn written(&self, tables: &[TestTable]) -> BTreeSet<String> {
        let stages = filled(&self.sources, tables)
            .and_then(|full| self.run(self.pipeline, &full))
            .into_iter()
            .flat_map(|run| run.record.stages);
        stages
            .filter(|stage| stage.kind == StageKind::Sink && stage.passed > 0)
            .map(|stage| stage.name)
            .collect()
    }

    /// The number of rows that violate both a reference and another rule.
    fn compound_violations(&self, tables: &[TestTable]) -> Option<usize> {
        let rows = self
            .run(self.pipeline, &filled(&self.sources, tables)?)?
            .quarantined();
        Some(
            rows.iter()
                .filter(|row| {
                    row.rules.len() > 1
                        && row.rules.iter().any(|rule| rule.starts_with("references:"))
                })
                .count(),
        )
    }

    /// Splits the largest table in half.
    fn halves(&self, sample: &InputSample) -> Vec<InputSample> {
        let Some((at, table)) = sample
            .tables
            .iter()
            .enumerate()
            .rev()
            .max_by_key(|(_, table)| table.rows.len())
        else {
            return Vec::new();
        };
        let half = |rows: &[_]| {
            let mut half = sample.clone();
            half.tables[at].rows = rows.to_vec();
            if sample.is_valid {
                remove_orphans(&self.sources, &mut half.tables);
            }
            half
        };
        table
            .rows
            .chunks(table.rows.len().div_ceil(2).max(1))
            .map(half)
            .collect()
    }

    /// The example with the actual outputs, minus the columns that depend on randomness, the clock
    /// or row order.
    fn example(&self, tables: &[TestTable]) -> Option<GeneratedExample> {
        let full = filled(&self.sources, tables)?;
        let mut reversed = full.clone();
        reversed.iter_mut().for_each(|table| table.rows.reverse());

        let now = self.run(self.pipeline, &full)?;
        let later = self.run(&with_clock(self.pipeline, Utc::now() + LATER), &reversed)?;
        let mut example = GeneratedExample::new(&self.sources, tables);
        example.then.clear();
        for sink in self
            .pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid)
        {
            let now = ComparableOutput::of(&now, sink);
            let later = ComparableOutput::of(&later, sink);
            let cells = |table: &TestTable, name: &String| -> BTreeSet<Option<String>> {
                table
                    .position(name)
                    .iter()
                    .flat_map(|at| table.rows.iter().map(|row| row[*at].clone()))
                    .collect()
            };
            let printable = printable(&now.table).columns;
            // A copy of a column that the example omits tells the reader nothing.
            let is_filler = |name: &String| {
                let mut omitting = full.iter().zip(tables).filter(|(full, given)| {
                    full.columns.contains(name) && !given.columns.contains(name)
                });
                omitting.any(|(full, _)| cells(&now.table, name).is_subset(&cells(full, name)))
            };
            let mut columns: Vec<&String> = printable
                .iter()
                .filter(|name| now.agrees_in(&later, name))
                .collect();
            if now.table.rows.is_empty() || columns.iter().all(|name| is_filler(name)) {
                columns.truncate(1);
            } else {
                columns.retain(|name| !is_filler(name));
            }
            let [kept, other] =
                [&now, &later].map(|output| output.only(|name| columns.contains(&name)));
            if !columns.is_empty() && kept.equals(&other) {
                example.then.push((sink.name.clone(), kept.table));
            }
        }
        let reasons = |captured: &CapturedRun| {
            captured
                .quarantined()
                .into_iter()
                .map(|row| vec![Some(row.stage), Some(row.rules.join("; "))])
                .collect::<Vec<_>>()
        };
        let (mut ours, mut theirs) = (reasons(&now), reasons(&later));
        let quarantine = TestTable::new(["stage", "rules"], ours.clone());
        ours.sort();
        theirs.sort();
        // A column of the rows may hide one of the reasons.
        let mut complete = example.clone();
        complete
            .then
            .extend((ours == theirs).then(|| (INVALID.to_owned(), quarantine)));
        [complete, example]
            .into_iter()
            .find(|example| !example.then.is_empty() && example.passes(self.pipeline))
    }
}
