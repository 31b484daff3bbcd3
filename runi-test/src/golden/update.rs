//! Updates goldens in rounds, because one golden can read the file of another.

use crate::capture::capture;
use crate::report::{TestOutcome, TestResult};
use crate::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};
use crate::table::TestTable;
use runi_lang::syntax::text::quote;
use runi_model::diagnostics::sinks::SAME_TARGET;
use runi_model::ir::GoldenNode;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A golden with canonicalized paths.
struct ResolvedGolden<'a> {
    test: SuiteTest<'a>,
    node: &'a GoldenNode,
    reads: Vec<PathBuf>,
    output: PathBuf,
    /// The index of its result. `None` if it is not selected.
    result: Option<usize>,
}

impl ResolvedGolden<'_> {
    fn reads_any(&self, files: &BTreeSet<PathBuf>) -> bool {
        self.reads.iter().any(|file| files.contains(file))
    }
}

/// The state of one `runi test --update`. Every method must receive the same `results` slice.
pub struct GoldenUpdates<'a> {
    suite: TestSuite<'a>,
    goldens: Vec<ResolvedGolden<'a>>,
    /// The indexes of results already offered for update. Each is offered once.
    offered: BTreeSet<usize>,
    /// The files that were written in this round.
    written: BTreeSet<PathBuf>,
}

impl<'a> GoldenUpdates<'a> {
    #[must_use]
    pub fn new(suite: TestSuite<'a>, results: &[TestResult]) -> Self {
        let real = |path: PathBuf| path.canonicalize().unwrap_or(path);
        let root = real(suite.root.to_owned());

        let mut goldens = Vec::new();
        for test in suite.tests(&TestSelection::default()) {
            let TestDefinition::Golden(_, node) = test.definition else {
                continue;
            };
            let reads = node
                .inputs
                .iter()
                .map(|(_, path)| path)
                .chain(&node.before)
                .map(|path| real(root.join(path)))
                .collect();
            let result = results
                .iter()
                .position(|result| result.name == test.name && result.location == test.location());
            goldens.push(ResolvedGolden {
                test,
                node,
                reads,
                output: real(root.join(&node.output)),
                result,
            });
        }

        Self {
            suite,
            goldens,
            offered: BTreeSet::new(),
            written: BTreeSet::new(),
        }
    }

    /// The indexes of the results that can be accepted now, or an empty list when finished. Goldens
    /// that cannot be updated are marked as broken.
    pub fn next_round(&mut self, results: &mut [TestResult]) -> Vec<usize> {
        loop {
            let is_open = |at: &usize| results[*at].is_pending() && !self.offered.contains(at);
            let open: Vec<(&ResolvedGolden<'_>, usize)> = self
                .goldens
                .iter()
                .filter_map(|golden| Some((golden, golden.result.filter(is_open)?)))
                .collect();
            let waiting = self.downstream_of(
                open.iter()
                    .map(|(golden, _)| golden.output.clone())
                    .collect(),
            );
            let (later, now): (Vec<_>, Vec<_>) = open
                .into_iter()
                .partition(|(golden, _)| waiting.contains(&golden.output));

            if now.is_empty() {
                for (golden, at) in later {
                    let why = "depends on goldens that read each other's files in a cycle; give \
                         the first one an input of its own";
                    results[at].outcome = TestOutcome::Broken {
                        message: format!("{}: `{}` {why}", SAME_TARGET.id, golden.node.output),
                    };
                }
                return Vec::new();
            }

            let mut ready = Vec::new();
            for (golden, at) in now {
                match output(&results[at]).and_then(|rows| {
                    self.nondeterminism_error(golden, rows)
                        .or_else(|| self.conflict_error(golden, rows))
                }) {
                    Some(message) => results[at].outcome = TestOutcome::Broken { message },
                    None => ready.push(at),
                }
            }
            if !ready.is_empty() {
                self.offered.extend(ready.iter().copied());
                return ready;
            }
        }
    }

    /// Writes the actual rows of the result at this index to its golden file.
    pub fn accept(&mut self, results: &mut [TestResult], at: usize) {
        let Some((golden, rows)) = self
            .goldens
            .iter()
            .find(|golden| golden.result == Some(at))
            .zip(output(&results[at]))
        else {
            return;
        };
        let written = rows.write(self.suite.root, &golden.node.output);
        if written.is_ok() {
            self.written.insert(golden.output.clone());
        }
        results[at].outcome = written.map_or_else(
            |error| TestOutcome::Broken {
                message: error.to_string(),
            },
            |()| TestOutcome::Updated,
        );
    }

    /// Reruns the goldens affected by the files written in this round. Returns the locations of
    /// unselected goldens that read one of these files.
    pub fn end_round(&mut self, results: &mut [TestResult]) -> Vec<String> {
        let written = std::mem::take(&mut self.written);
        let mut unselected = Vec::new();
        for golden in &self.goldens {
            let reads = golden.reads_any(&written);
            match golden.result {
                Some(at)
                    if reads
                        || written.contains(&golden.output)
                            && !matches!(results[at].outcome, TestOutcome::Updated) =>
                {
                    results[at] = self.suite.run_test(&golden.test);
                }
                None if reads => unselected.push(golden.test.location()),
                _ => {}
            }
        }
        unselected
    }

    /// The files that depend on `changing`, directly or through other goldens.
    fn downstream_of(&self, mut changing: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        let mut waiting = BTreeSet::new();
        loop {
            let count = waiting.len();
            let readers = self
                .goldens
                .iter()
                .filter(|golden| golden.result.is_some() && golden.reads_any(&changing));
            waiting.extend(readers.map(|golden| golden.output.clone()));
            if waiting.len() == count {
                return waiting;
            }
            changing.extend(waiting.iter().cloned());
        }
    }

    /// An error message if the output is nondeterministic, so that the golden would fail again
    /// after its update.
    fn nondeterminism_error(
        &self,
        golden: &ResolvedGolden<'_>,
        rows: &TestTable,
    ) -> Option<String> {
        let TestOutcome::Failed { differences, .. } = self.judge(golden, rows)? else {
            return None;
        };
        let columns: Vec<String> = differences
            .iter()
            .flat_map(|(_, diff)| &diff.by_column)
            .map(|changed| changed.column.clone())
            .collect();
        let advice = if columns.is_empty() {
            "leave out the columns that vary with `ignore=`".to_owned()
        } else {
            format!("add `ignore={}` to the golden", quote(&columns.join(", ")))
        };
        let path = &golden.node.output;
        Some(format!(
            "`{path}` was not written, because a rerun gives different output; compute it only \
             from the input, or {advice}"
        ))
    }

    /// An error message if another golden with the same file would fail with these rows.
    fn conflict_error(&self, golden: &ResolvedGolden<'_>, rows: &TestTable) -> Option<String> {
        let mut others = self
            .goldens
            .iter()
            .filter(|other| other.output == golden.output && other.result != golden.result);
        let other = others
            .find(|other| matches!(self.judge(other, rows), Some(TestOutcome::Failed { .. })))?;
        Some(format!(
            "{}: the goldens at {} and {} need different rows in `{}`; give one of them another \
             `output=`",
            SAME_TARGET.id,
            golden.test.location(),
            other.test.location(),
            golden.node.output
        ))
    }

    /// The outcome of a golden if its file had these rows. `None` if it cannot run.
    fn judge(&self, golden: &ResolvedGolden<'_>, rows: &TestTable) -> Option<TestOutcome> {
        let case = self.suite.case(&golden.test).ok()?;
        let directory = tempfile::tempdir().ok()?;
        rows.write(directory.path(), &golden.node.output).ok()?;
        super::judge(
            golden.node,
            &capture(&case.pipeline, &case.inputs).ok()?,
            directory.path(),
        )
        .ok()
    }
}

/// The rows that a failed golden was compared with.
fn output(result: &TestResult) -> Option<&TestTable> {
    let TestOutcome::Failed { differences, .. } = &result.outcome else {
        return None;
    };
    differences.first()?.1.output.as_ref()
}
