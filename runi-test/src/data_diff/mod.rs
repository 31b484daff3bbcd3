//! Runs two versions of a workspace on the same inputs, and compares their outputs.
//!
//! A dataset is *affected* if its scenario has changed, or reads a dataset that differs. Only the
//! scenarios of affected datasets run, each as a first load into a temporary directory (`staging`).
//! So a change that leaves an output equal costs nothing downstream. `tables` then finds
//! the differing rows.

mod columns;
mod exposure;
mod matching;
mod rounding;
mod scan;
mod staging;
mod tables;

pub use tables::StoredTable;

use crate::pipelines::contracts_mut;
use exposure::Exposure;
use rounding::NoisyColumns;
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, scenario_digest};
use runi_lang::workspace::Workspace;
use runi_model::contract::OnFail;
use runi_model::data_diff::{DataDiff, DatasetDiff, DatasetStatus, TableDiff, UncomparedDataset};
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SinkNode};
use runi_sql::RunClock;
use staging::Staging;
use std::collections::{BTreeMap, BTreeSet};
use tables::{TableComparison, compare_tables};

/// One version of a workspace.
#[derive(Debug)]
pub struct WorkspaceVersion<'a> {
    pub workspace: &'a Workspace,
    /// All scenarios without errors. Those with `@interval` must be bound to one.
    pub pipelines: &'a [Pipeline],
    pub options: RunOptions,
}

/// Compares the datasets that differ between `base` and `head`, with up to `samples` rows for each
/// kind of difference. Publishes and records nothing. `on_run` gets each scenario before it runs.
///
/// # Errors
/// If the comparison is interrupted. Other failures are in [`DataDiff::uncompared`].
pub fn compare_versions(
    base: &WorkspaceVersion<'_>,
    head: &WorkspaceVersion<'_>,
    samples: usize,
    on_run: &mut dyn FnMut(&Pipeline),
) -> Result<DataDiff, EngineError> {
    let datasets = pair_datasets(base, head);
    let mut comparison = VersionComparison::new(base, head, &datasets, samples, on_run);

    for dataset in 0..datasets.len() {
        comparison.verdict(dataset)?;
    }

    // If neither version compiles, its datasets are unknown.
    for (_, scenario) in head.workspace.scenarios() {
        let mut pipelines = base.pipelines.iter().chain(head.pipelines);
        if !scenario.sinks.is_empty() && !pipelines.any(|it| it.slug == scenario.slug) {
            comparison.diff.uncompared.push(UncomparedDataset {
                name: scenario.slug.clone(),
                reason: "the scenario has errors".to_owned(),
                is_regression: false,
            });
        }
    }
    Ok(comparison.diff)
}

/// A table that another tool has built, and that a dataset should equal.
#[derive(Debug)]
pub struct Baseline {
    /// The name of the dataset's sink.
    pub dataset: String,
    pub table: StoredTable,
    /// The columns that neither table is compared in.
    pub excluded_columns: &'static [&'static str],
}

/// Computes datasets from their sources, and compares them with `baselines` as the old version. Rules
/// only warn, so that all rows are compared. Publishes and records nothing.
///
/// # Errors
/// As [`compare_versions`].
pub fn compare_with_baselines(
    version: &WorkspaceVersion<'_>,
    baselines: &[Baseline],
    samples: usize,
    on_run: &mut dyn FnMut(&Pipeline),
) -> Result<DataDiff, EngineError> {
    let pipelines: Vec<Pipeline> = version.pipelines.iter().map(without_enforcement).collect();
    let with_pipelines = |pipelines| WorkspaceVersion {
        workspace: version.workspace,
        pipelines,
        options: version.options.clone(),
    };
    let (empty, head) = (with_pipelines(&[]), with_pipelines(&pipelines));

    let datasets = pair_datasets(&empty, &head);
    let mut comparison = VersionComparison::new(&empty, &head, &datasets, samples, on_run);
    comparison.verdicts = (0..datasets.len())
        .map(|index| (index, Verdict::UNKNOWN))
        .collect();

    for baseline in baselines {
        let dataset = datasets.iter().find(|it| it.name() == baseline.dataset);
        let table = match dataset {
            Some(dataset) => comparison
                .compare_with(dataset, baseline)
                .map(|table| (table, Vec::new())),
            None => Err(Obstacle::Failed(
                "the workspace has no such dataset".to_owned(),
            )),
        };
        comparison.record(&baseline.dataset, DatasetStatus::Changed, table)?;
    }
    Ok(comparison.diff)
}

/// A copy of the pipeline in which rules only warn, and that has no `@then` conditions.
fn without_enforcement(pipeline: &Pipeline) -> Pipeline {
    let mut pipeline = pipeline.clone();
    for contract in contracts_mut(&mut pipeline) {
        contract.on_fail = OnFail::Warn;
    }

    // Any column can now have the nulls that `@required` would have removed.
    let stored = pipeline.sinks.iter_mut().flat_map(|sink| &mut sink.columns);
    stored.for_each(|column| column.nullable = true);

    for node in &mut pipeline.nodes {
        node.schema
            .columns
            .iter_mut()
            .for_each(|column| column.nullable = true);
        match &mut node.kind {
            NodeKind::Query(query) => query.then.clear(),
            NodeKind::Rows(rows) => rows.then.clear(),
            NodeKind::Source(_) => {}
        }
    }
    pipeline
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Base,
    Head,
}

impl Side {
    const BOTH: [Self; 2] = [Self::Base, Self::Head];

    fn name(self) -> &'static str {
        match self {
            Self::Base => "old",
            Self::Head => "new",
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Writer<'a> {
    pipeline: &'a Pipeline,
    sink: &'a SinkNode,
}

impl Writer<'_> {
    /// The scenario and the step whose rows it writes.
    fn origin(&self) -> (&str, Option<&str>) {
        let input = self.pipeline.nodes.get(self.sink.input.index());
        let step = input.map(|node| node.name.as_str());
        (self.pipeline.slug.as_str(), step)
    }
}

/// The sinks that write one location, in each version.
#[derive(Debug, Default)]
struct Dataset<'a> {
    base: Vec<Writer<'a>>,
    head: Vec<Writer<'a>>,
}

impl<'a> Dataset<'a> {
    fn writers(&self, side: Side) -> &[Writer<'a>] {
        match side {
            Side::Base => &self.base,
            Side::Head => &self.head,
        }
    }

    fn all_writers(&self) -> impl Iterator<Item = (Side, Writer<'a>)> {
        let of_side = |side| self.writers(side).iter().map(move |writer| (side, *writer));
        Side::BOTH.into_iter().flat_map(of_side)
    }

    fn name(&self) -> &'a str {
        let writer = self.head.first().or(self.base.first());
        writer.map_or("", |writer| &writer.sink.name)
    }

    /// How its own scenarios differ. `None` if they are the same.
    fn own_change(
        &self,
        base: &WorkspaceVersion<'_>,
        head: &WorkspaceVersion<'_>,
    ) -> Option<DatasetStatus> {
        let code =
            |writers: &[Writer<'a>], version: &WorkspaceVersion<'_>| -> BTreeMap<String, _> {
                let describe = |Writer { pipeline, .. }: &Writer<'a>| {
                    let mask_key = pipeline.mask_key.as_ref();
                    let origin = mask_key.and_then(|key| version.options.secrets.get(key).cloned());
                    (
                        scenario_digest(pipeline),
                        (&pipeline.variables, mask_key, origin),
                    )
                };
                writers.iter().map(describe).collect()
            };

        match (self.base.is_empty(), self.head.is_empty()) {
            (true, _) => Some(DatasetStatus::Added),
            (_, true) => Some(DatasetStatus::Removed),
            _ if code(&self.base, base) == code(&self.head, head) => None,
            _ => Some(DatasetStatus::Changed),
        }
    }

    /// The interval to which its scenarios are bound.
    fn interval(&self) -> Option<&'a String> {
        self.all_writers()
            .find_map(|(_, writer)| writer.pipeline.during.as_ref())
    }
}

fn writers_by_path(pipelines: &[Pipeline]) -> BTreeMap<String, Vec<Writer<'_>>> {
    let mut writers = BTreeMap::<String, Vec<Writer<'_>>>::new();
    for pipeline in pipelines {
        let sinks = pipeline.sinks.iter();
        for sink in sinks.filter(|sink| sink.route != RowRoute::Invalid) {
            let path = sink.dataset_location().path;
            writers
                .entry(path)
                .or_default()
                .push(Writer { pipeline, sink });
        }
    }
    writers
}

/// Matches the datasets of both versions by their location. Those that have moved are matched by
/// their name, or else by the step that they store.
fn pair_datasets<'a>(base: &WorkspaceVersion<'a>, head: &WorkspaceVersion<'a>) -> Vec<Dataset<'a>> {
    let mut unmatched = writers_by_path(base.pipelines);
    let mut datasets: Vec<Dataset<'a>> = writers_by_path(head.pipelines)
        .into_iter()
        .map(|(path, head)| Dataset {
            base: unmatched.remove(&path).unwrap_or_default(),
            head,
        })
        .collect();

    let mut removed: Vec<Vec<Writer<'a>>> = unmatched.into_values().collect();
    let rules: [fn(&Writer<'a>, &Writer<'a>) -> bool; 2] = [
        |old, new| old.sink.name == new.sink.name,
        |old, new| old.origin() == new.origin() && old.sink.route == new.sink.route,
    ];
    for is_moved in rules {
        for added in datasets.iter_mut().filter(|it| it.base.is_empty()) {
            let found = removed.iter().position(|base| {
                let writers = base.first().zip(added.head.first());
                writers.is_some_and(|(old, new)| is_moved(old, new))
            });
            if let Some(position) = found {
                added.base = removed.remove(position);
            }
        }
    }

    datasets.extend(removed.into_iter().map(|base| Dataset {
        base,
        head: Vec::new(),
    }));
    datasets
}

fn index_by_path(datasets: &[Dataset<'_>]) -> BTreeMap<(Side, String), usize> {
    let mut index = BTreeMap::new();
    for (position, dataset) in datasets.iter().enumerate() {
        for (side, writer) in dataset.all_writers() {
            index.insert((side, writer.sink.dataset_location().path), position);
        }
    }
    index
}

/// What a change does to a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Verdict {
    /// Whether each version computes it.
    is_affected: bool,
    /// Whether its readers can get other rows.
    differs: bool,
    exposure: Exposure,
    /// A dataset upstream whose scenario has errors in one version. That version would read the
    /// stored rows instead, which do not show the change.
    broken_input: Option<usize>,
}

impl Verdict {
    const UNKNOWN: Self = Self {
        is_affected: true,
        differs: true,
        exposure: Exposure::Input,
        broken_input: None,
    };
}

/// Why a dataset cannot be compared.
#[derive(Debug, Clone)]
enum Obstacle {
    Interrupted,
    Failed(String),
    /// The run of a scenario fails.
    RunFailed(String),
    /// The run of a scenario fails, and only the new version needs it.
    Regression(String),
}

impl From<EngineError> for Obstacle {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Interrupted => Self::Interrupted,
            other => Self::Failed(format!("{other} ({})", other.code())),
        }
    }
}

struct VersionComparison<'a, 'v> {
    base: &'a WorkspaceVersion<'v>,
    head: &'a WorkspaceVersion<'v>,
    datasets: &'a [Dataset<'v>],
    by_path: BTreeMap<(Side, String), usize>,
    samples: usize,
    on_run: &'a mut dyn FnMut(&Pipeline),
    staging: Staging,
    verdicts: BTreeMap<usize, Verdict>,
    /// The columns whose floats can differ between two runs on the same rows. Only for affected
    /// datasets, because both versions read the same rows of the others.
    noise: BTreeMap<usize, NoisyColumns>,
    diff: DataDiff,
}

impl<'a, 'v> VersionComparison<'a, 'v> {
    fn new(
        base: &'a WorkspaceVersion<'v>,
        head: &'a WorkspaceVersion<'v>,
        datasets: &'a [Dataset<'v>],
        samples: usize,
        on_run: &'a mut dyn FnMut(&Pipeline),
    ) -> Self {
        Self {
            base,
            head,
            datasets,
            by_path: index_by_path(datasets),
            samples,
            on_run,
            staging: Staging::new(RunClock::now()),
            verdicts: BTreeMap::new(),
            noise: BTreeMap::new(),
            diff: DataDiff {
                environment: head.workspace.environment().name.clone(),
                ..DataDiff::default()
            },
        }
    }

    fn version(&self, side: Side) -> &'a WorkspaceVersion<'v> {
        match side {
            Side::Base => self.base,
            Side::Head => self.head,
        }
    }

    /// Compares a dataset once, after those that it is computed from.
    fn verdict(&mut self, index: usize) -> Result<Verdict, EngineError> {
        if let Some(known) = self.verdicts.get(&index) {
            return Ok(*known);
        }

        // Both versions together can form a cycle, which then finds this pessimistic verdict.
        let mut verdict = Verdict::UNKNOWN;
        let Some(dataset) = self.datasets.get(index) else {
            return Ok(verdict);
        };
        self.verdicts.insert(index, verdict);

        let mut upstream = Vec::new();
        for (side, writer) in dataset.all_writers() {
            for (_, sink) in &writer.pipeline.upstream_sinks {
                // If its writer has errors in this version, only the other one has the dataset.
                let find = |side: Side| self.by_path.get(&(side, sink.path.clone())).copied();
                let read = find(side).or_else(|| Side::BOTH.into_iter().find_map(find));
                let Some(read) = read.filter(|read| *read != index) else {
                    continue;
                };

                let input = self.verdict(read)?;
                let is_broken = self.has_errors(side, &sink.scenario)
                    || self
                        .datasets
                        .get(read)
                        .is_some_and(|it| self.require_both_versions(it).is_err());
                let broken_input = input.broken_input.or(is_broken.then_some(read));
                verdict.broken_input = verdict.broken_input.or(broken_input);
                upstream.push(input);
            }
        }

        let reads_differences = upstream.iter().any(|read| read.differs);
        let downstream = reads_differences.then_some(DatasetStatus::Downstream);
        let own_change = dataset.own_change(self.base, self.head);
        let status = own_change.or(downstream);
        verdict.is_affected = status.is_some();

        // A change to labels alone does not change the rows, but can expose them downstream.
        let writers = dataset.head.iter();
        let own = writers.map(|writer| {
            Exposure::of(writer.pipeline, self.base, self.head, own_change.is_some())
        });
        let inherited = upstream.iter().map(|read| read.exposure);
        verdict.exposure = own.chain(inherited).max().unwrap_or(Exposure::None);

        verdict.differs = match status {
            Some(status) => {
                let noisy = self.noisy_columns(dataset);
                let compared = self.compare(dataset, verdict, &noisy);
                self.noise.insert(index, noisy);
                self.record(dataset.name(), status, compared)? || has_other_columns(dataset)
            }
            None => false,
        };
        self.verdicts.insert(index, verdict);
        Ok(verdict)
    }

    /// The columns that are noisy in either version. The upstream datasets must have their verdicts.
    fn noisy_columns(&self, dataset: &Dataset<'v>) -> NoisyColumns {
        let mut noisy = NoisyColumns::new();
        for (side, Writer { pipeline, sink }) in dataset.all_writers() {
            let of_source = |source: NodeId| -> NoisyColumns {
                let upstream = pipeline.sinks_read_by(source).filter_map(|read| {
                    let index = self.by_path.get(&(side, read.path.clone()))?;
                    self.noise.get(index)
                });
                upstream.flatten().cloned().collect()
            };
            noisy.extend(rounding::noisy_columns(pipeline, sink.input, of_source));
        }
        noisy
    }

    /// Adds an affected dataset to the result, and returns whether it may differ.
    fn record(
        &mut self,
        name: &str,
        status: DatasetStatus,
        compared: Result<(TableDiff, Vec<String>), Obstacle>,
    ) -> Result<bool, EngineError> {
        let name = name.to_owned();
        let is_regression = matches!(compared, Err(Obstacle::Regression(_)));
        match compared {
            Ok((table, notes)) => {
                let differs = table.differs() || !table.ignored_columns.is_empty();
                self.diff.datasets.push(DatasetDiff {
                    name,
                    status,
                    notes,
                    table,
                });
                Ok(differs)
            }
            Err(
                Obstacle::Failed(reason)
                | Obstacle::RunFailed(reason)
                | Obstacle::Regression(reason),
            ) => {
                self.diff.uncompared.push(UncomparedDataset {
                    name,
                    reason,
                    is_regression,
                });
                Ok(true)
            }
            Err(Obstacle::Interrupted) => Err(EngineError::Interrupted),
        }
    }

    /// Returns the differences, and notes on the limits of the comparison.
    fn compare(
        &mut self,
        dataset: &Dataset<'v>,
        verdict: Verdict,
        noisy: &NoisyColumns,
    ) -> Result<(TableDiff, Vec<String>), Obstacle> {
        self.require_both_versions(dataset)?;
        if let Some(input) = verdict.broken_input.and_then(|it| self.datasets.get(it)) {
            return Err(Obstacle::Failed(format!(
                "the upstream dataset `{}` cannot be built, because its scenario has errors",
                input.name()
            )));
        }

        let exposure = verdict.exposure;
        if let Some(reason) = exposure.refusal() {
            return Err(Obstacle::Failed(reason.to_owned()));
        }

        let mut comparison = self.stage(dataset).map_err(|obstacle| match obstacle {
            _ if exposure != Exposure::Input => obstacle,
            Obstacle::Interrupted => Obstacle::Interrupted,
            Obstacle::Regression(_) => Obstacle::Regression(
                "it reads a new input, and the new version fails; `runi run` shows why".to_owned(),
            ),
            Obstacle::Failed(_) | Obstacle::RunFailed(_) => Obstacle::Failed(
                "it reads a new input, and a version fails; `runi run` shows why".to_owned(),
            ),
        })?;
        comparison.tolerant = Some(noisy.clone());
        if exposure != Exposure::None {
            comparison.samples = 0;
        }

        let [before, after] = Side::BOTH.map(|side| self.staged_table(side, dataset));
        let table = compare_tables(
            before.as_ref(),
            after.as_ref(),
            &comparison,
            &self.head.options,
        )?;
        if let (Some(interval), 0, 0) = (dataset.interval(), table.rows_before, table.rows_after) {
            let reason =
                format!("the interval {interval} has no rows; choose another with `--start`");
            return Err(Obstacle::Failed(reason));
        }

        let writers = dataset.all_writers();
        let notes = writers.flat_map(|(side, writer)| self.staging.notes(side, writer.pipeline));
        let mut notes = Vec::from_iter(notes.collect::<BTreeSet<_>>());
        if exposure != Exposure::None && self.samples > 0 && table.differing_rows() > 0 {
            notes.push(
                "no samples, because the change could reveal values that the old version hides"
                    .to_owned(),
            );
        }
        Ok((table, notes))
    }

    fn compare_with(
        &mut self,
        dataset: &Dataset<'v>,
        baseline: &Baseline,
    ) -> Result<TableDiff, Obstacle> {
        let comparison = self.stage(dataset)?;

        let mut tables = [
            Some(baseline.table.clone()),
            self.staged_table(Side::Head, dataset),
        ];
        for table in tables.iter_mut().flatten() {
            let excluded = baseline.excluded_columns;
            table
                .schema
                .columns
                .retain(|column| !excluded.contains(&column.name.as_str()));
        }

        let [before, after] = tables;
        let options = &self.head.options;
        let mut table = compare_tables(before.as_ref(), after.as_ref(), &comparison, options)?;

        // Another tool has other types.
        table.retyped_columns.clear();
        Ok(table)
    }

    fn staged_table(&self, side: Side, dataset: &Dataset<'v>) -> Option<StoredTable> {
        self.staging
            .table(side, dataset.writers(side).first()?.sink)
    }

    /// Runs all writers of a dataset, and returns how its rows are compared.
    fn stage(&mut self, dataset: &Dataset<'v>) -> Result<TableComparison, Obstacle> {
        let mut comparison = TableComparison {
            samples: self.samples,
            ..TableComparison::default()
        };
        // Otherwise, a change could exempt its own columns from the comparison.
        let denies_inference = self.base.workspace.manifest().denies_inference;

        for (side, Writer { pipeline, sink }) in dataset.all_writers() {
            // The writers of the old version come first, so they have succeeded.
            let ran_before = side == Side::Head && !dataset.base.is_empty();
            self.run(side, pipeline)
                .map_err(|obstacle| match obstacle {
                    Obstacle::RunFailed(reason) if ran_before => Obstacle::Regression(reason),
                    other => other,
                })?;

            let WorkspaceVersion {
                workspace, options, ..
            } = self.version(side);
            comparison.add_sink(workspace, pipeline, sink, options)?;
            if denies_inference {
                let columns = sink.columns.iter();
                let labeled = columns.filter(|column| !sink.stored_labels(column).is_empty());
                comparison
                    .ignored
                    .extend(labeled.map(|column| column.name.clone()));
            }
        }

        Ok(comparison)
    }

    /// A scenario with errors has no pipeline, so its datasets would seem to be added or removed.
    fn require_both_versions(&self, dataset: &Dataset<'v>) -> Result<(), Obstacle> {
        for side in Side::BOTH {
            for (_, writer) in dataset.all_writers() {
                let slug = &writer.pipeline.slug;
                if self.has_errors(side, slug) {
                    let reason = format!("the {} version of `{slug}` has errors", side.name());
                    return Err(Obstacle::Failed(reason));
                }
            }
        }
        Ok(())
    }

    /// Whether a version declares the scenario, but has no pipeline for it.
    fn has_errors(&self, side: Side, slug: &str) -> bool {
        let version = self.version(side);
        let mut scenarios = version.workspace.scenarios();

        !version.pipelines.iter().any(|other| other.slug == slug)
            && scenarios.any(|(_, facts)| facts.slug == slug)
    }
}

/// Whether a type or the order of columns has changed. Equal values can then give other results
/// downstream, as in a division or a `union`.
fn has_other_columns(dataset: &Dataset<'_>) -> bool {
    let [before, after] = Side::BOTH.map(|side| {
        let columns = dataset.writers(side).iter().flat_map(|it| &it.sink.columns);
        columns.map(|column| (&column.name, &column.ty))
    });
    !before.eq(after)
}
