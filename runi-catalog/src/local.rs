//! The status and the pages of a workspace without a cluster, from its run log.

use crate::anomaly::find_anomalies;
use crate::catalog::{Catalog, Dataset, DatasetWriter};
use crate::intervals::{IntervalLedger, IntervalRange};
use crate::pages::{self, DatasetHistory, PageContext, PageName, RunDetails, RunFilter};
use crate::status::{DatasetRow, RatedCatalog, RunOutcomes, keeps_warning};
use crate::summary::summarize_with;
use runi_api::v1::run::State;
use runi_api::v1::{Run, RunSummary};
use runi_model::glob::trim_path;
use runi_model::interval::Interval;
use runi_model::ir::{DatabaseSystem, POSTGRES};
use runi_model::record::{AlertRecord, FileRecord, RunProgress, RunRecord, RunStatus};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The length of the run list.
const LISTED_RUNS: usize = 200;

/// What the state of a scenario's datasets says about it.
#[derive(Debug, Clone, Default)]
pub struct StoredStatus {
    /// Whether all outputs exist. `None` if they cannot tell.
    pub exists: Option<bool>,
    /// Why a run would change the outputs, as a clause.
    pub outdated: Option<String>,
    /// `None` if the state cannot be read.
    pub loaded: Option<Vec<IntervalRange>>,
    pub stale: Vec<Interval>,
}

/// A run that has not ended, as `runi run` publishes it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ActiveRun {
    pub run_id: String,
    pub slug: String,
    pub environment: String,
    pub interval: Option<Interval>,
    pub progress: RunProgress,
}

/// The part of a run log that the status and the pages need. Its size depends on the number of
/// scenarios, and not on that of runs.
#[derive(Debug)]
pub struct RecentRuns {
    environment: String,
    by_scenario: BTreeMap<String, ScenarioRuns>,
}

#[derive(Debug, Default)]
struct ScenarioRuns {
    /// Oldest first. Beyond the newest ones, it has those that `intervals` refers to, and the last
    /// success.
    runs: Vec<LoggedRun>,
    intervals: IntervalLedger,
}

#[derive(Debug)]
struct LoggedRun {
    record: RunRecord,
    summary: RunSummary,
}

impl RecentRuns {
    /// Runs of other environments are ignored.
    #[must_use]
    pub fn new(environment: &str) -> Self {
        Self {
            environment: environment.to_owned(),
            by_scenario: BTreeMap::new(),
        }
    }

    /// Adds the next record of the log.
    pub fn add(&mut self, mut record: RunRecord) {
        // The run log is untrusted, so an id could be a path.
        let has_page = PageName::parse(&PageName::Run(&record.run_id).file()).is_some();
        if record.environment != self.environment || !has_page {
            return;
        }
        for lineage in &mut record.lineage {
            lineage.columns = Vec::new();
        }

        let scenario = self.by_scenario.entry(record.slug.clone()).or_default();
        // Recovery can log a run a second time.
        scenario
            .runs
            .retain(|run| run.record.run_id != record.run_id);

        let mut summary = summarize_with(&to_api_run(&record), Some(&record));
        let earlier = scenario.runs.iter().rev().map(|run| &run.summary);
        summary.anomalies = find_anomalies(&summary, earlier);
        if record.is_full_refresh && record.is_first_load && record.status == RunStatus::Succeeded {
            scenario.intervals = IntervalLedger::default();
        }
        if record.replayed.is_empty() {
            scenario.intervals.add_run(&summary);
        }

        scenario.runs.push(LoggedRun { record, summary });
        scenario.forget_old_runs();
    }

    /// Adds the intervals of a scenario that did not start because of a failure.
    pub fn add_skipped(&mut self, slug: String, environment: &str, skipped: Vec<Interval>) {
        if environment == self.environment {
            let scenario = self.by_scenario.entry(slug).or_default();
            scenario.intervals.add_skipped(skipped);
        }
    }

    /// Adds the alerts that were sent after a run was logged.
    pub fn add_alerts(&mut self, run_id: &str, alerts: Vec<AlertRecord>) {
        let newest = self.by_scenario.values_mut();
        let mut newest = newest.flat_map(|scenario| scenario.runs.iter_mut().rev().take(8));
        if let Some(run) = newest.find(|run| run.record.run_id == run_id) {
            run.record.alerts = alerts;
        }
    }

    /// Rates the datasets of `catalog`. `stored` is keyed by the slug of a scenario.
    #[must_use]
    pub fn rate(
        &self,
        catalog: &Arc<Catalog>,
        stored: &BTreeMap<String, StoredStatus>,
        now: SystemTime,
    ) -> RatedCatalog {
        let none = ScenarioRuns::default();
        let of_dataset = |dataset: &Dataset| {
            let of_writer = |writer: &DatasetWriter| {
                let stored = stored.get(&writer.scenario).cloned().unwrap_or_default();
                let runs = self.by_scenario.get(&writer.scenario).unwrap_or(&none);
                runs.outcomes(dataset, writer, stored)
            };
            dataset.writers.iter().map(of_writer).collect()
        };

        let outcomes = catalog.datasets.iter().map(of_dataset);
        RatedCatalog::new(Arc::clone(catalog), outcomes.collect(), now)
    }
}

impl ScenarioRuns {
    fn forget_old_runs(&mut self) {
        let old = self.runs.len().saturating_sub(pages::RUNS_IN_CHARTS);
        if old == 0 {
            return;
        }

        let failures = self.intervals.failures().values();
        let failed: BTreeSet<&String> = failures.map(|failure| &failure.run).collect();
        let last_success = self.runs.iter().rposition(LoggedRun::has_succeeded);

        let mut positions = 0..;
        self.runs.retain(|run| {
            let at = positions.next();
            at >= Some(old) || at == last_success || failed.contains(&run.record.run_id)
        });
    }

    fn outcomes(
        &self,
        dataset: &Dataset,
        writer: &DatasetWriter,
        stored: StoredStatus,
    ) -> RunOutcomes {
        // A replay only adds corrected rows, so it says nothing about the dataset.
        let own = self.runs.iter().filter(|run| {
            run.record.replayed.is_empty() && has_sink_at(&run.record, writer, dataset)
        });
        let published = own.clone().rfind(|run| run.has_succeeded());
        let last = own
            .map(|run| &run.summary)
            .filter(|run| run.state() != State::Cancelled)
            .reduce(|last, run| if keeps_warning(run, last) { last } else { run });

        let mut intervals = self.intervals.clone();
        if stored.loaded.is_none() || published.is_none() {
            intervals.forget_completed();
        }
        intervals.observe(stored.loaded.unwrap_or_default(), &stored.stale);
        RunOutcomes {
            last: last.cloned(),
            published: published.and_then(|run| run.summary.time?.try_into().ok()),
            changed: None,
            exists: stored.exists,
            late: None,
            outdated: stored.outdated,
            intervals,
            inspected: None,
            inspection_error: None,
        }
    }
}

impl LoggedRun {
    fn has_succeeded(&self) -> bool {
        self.record.status == RunStatus::Succeeded
    }
}

/// Converts a run record to the cluster API's form, without the record itself.
fn to_api_run(record: &RunRecord) -> Run {
    let failed_check = || {
        let check = record.failed_checks().next()?;
        Some(format!(
            "the check “{}” does not hold: {}",
            check.title, check.observed
        ))
    };
    let error = record.error.as_ref().map(|error| error.message.clone());
    let state = match record.status {
        RunStatus::Succeeded => State::Succeeded,
        RunStatus::Failed => State::Failed,
        RunStatus::Interrupted => State::Cancelled,
    };

    Run {
        id: record.run_id.clone(),
        environment: record.environment.clone(),
        scenario: record.slug.clone(),
        state: state.into(),
        reason: error.or_else(failed_check).unwrap_or_default(),
        started: record.started_at.parse().ok(),
        ended: record.finished_at.parse().ok(),
        ..Run::default()
    }
}

/// Whether a run had the sink of `writer`, at the current location of `dataset`.
fn has_sink_at(record: &RunRecord, writer: &DatasetWriter, dataset: &Dataset) -> bool {
    if writer.is_quarantine {
        return true;
    }

    // Compare only the static prefix: a run resolves intervals and partitions, and names tables
    // differently.
    let start = trim_path(dataset.location.split("${").next().unwrap_or_default());
    let is_database = dataset.format == POSTGRES || DatabaseSystem::parse(dataset.format).is_some();
    let is_there = |file: &FileRecord| is_database || trim_path(&file.path).starts_with(start);

    let mut written = record.outputs.iter().filter(|it| it.name == writer.sink);
    record.lineage.iter().any(|it| it.sink == writer.sink) && written.all(is_there)
}

impl ActiveRun {
    fn to_api(&self, now: SystemTime) -> Run {
        let started = now.checked_sub(Duration::from_millis(self.progress.elapsed_ms));
        Run {
            id: self.run_id.clone(),
            environment: self.environment.clone(),
            scenario: self.slug.clone(),
            interval: self.interval.map(|it| it.to_string()).unwrap_or_default(),
            state: State::Running.into(),
            started: started.map(Into::into),
            ..Run::default()
        }
    }
}

/// The pages of one environment of a workspace.
#[derive(Debug)]
pub struct LocalSite<'a> {
    pub rated: &'a RatedCatalog,
    pub runs: &'a RecentRuns,
    pub active: &'a [ActiveRun],
}

impl LocalSite<'_> {
    /// The file name of each page.
    #[must_use]
    pub fn files(&self, site: &PageContext<'_>) -> Vec<String> {
        let mut files = pages::catalog_files(site, self.rated);
        files.push(PageName::Runs.file());
        files.extend(
            self.logged()
                .map(|run| PageName::Run(&run.summary.id).file()),
        );
        files
    }

    /// Renders a page. `None` if there is no such page.
    #[must_use]
    pub fn render(
        &self,
        site: &PageContext<'_>,
        name: PageName<'_>,
        query: &str,
    ) -> Option<String> {
        match name {
            PageName::Dataset(id) => {
                let row = self.rated.find(id)?;
                Some(pages::dataset(site, row, &self.history(site, row)))
            }
            PageName::Runs => {
                let filter = RunFilter::parse(query);
                let active = self.active(site);
                let runs = self.logged().map(|run| &run.summary).chain(&active);
                let runs =
                    runs.filter(|it| filter.matches(&it.scenario, &it.environment, it.state()));
                Some(pages::runs(site, &newest(runs, LISTED_RUNS), &filter, ""))
            }
            PageName::Run(id) => self.run(site, id),
            _ => pages::of_catalogs(site, name, query, std::slice::from_ref(self.rated)),
        }
    }

    /// The runs of the scenarios that still exist.
    fn logged(&self) -> impl Iterator<Item = &LoggedRun> {
        let scenarios = self.rated.catalog.scenarios.keys();
        let scenarios = scenarios.filter_map(|slug| self.runs.by_scenario.get(slug));
        scenarios.flat_map(|scenario| &scenario.runs)
    }

    /// The active runs. One that has just been logged may still have its file.
    fn active(&self, site: &PageContext<'_>) -> Vec<RunSummary> {
        let is_active = |run: &&ActiveRun| {
            let logged = self.runs.by_scenario.get(&run.slug).into_iter();
            run.environment == self.runs.environment
                && logged
                    .flat_map(|it| &it.runs)
                    .all(|it| it.summary.id != run.run_id)
        };
        let summary = |run: &ActiveRun| summarize_with(&run.to_api(site.now), None);
        self.active.iter().filter(is_active).map(summary).collect()
    }

    fn history(&self, site: &PageContext<'_>, row: DatasetRow<'_>) -> DatasetHistory {
        let scenarios = row.dataset.scenarios();
        let own = scenarios.filter_map(|slug| self.runs.by_scenario.get(slug));
        let own = own.flat_map(|it| &it.runs).map(|run| &run.summary);

        let mut active = self.active(site);
        active.retain(|run| row.dataset.scenarios().any(|slug| *slug == run.scenario));
        DatasetHistory {
            runs: newest(own, pages::RUNS_IN_CHARTS),
            active,
            ..DatasetHistory::default()
        }
    }

    fn run(&self, site: &PageContext<'_>, id: &str) -> Option<String> {
        let (run, record, progress) = match self.logged().find(|run| run.summary.id == id) {
            Some(run) => (to_api_run(&run.record), Some(&run.record), None),
            None => {
                let run = self.active.iter().find(|run| run.run_id == id)?;
                (run.to_api(site.now), None, Some(&run.progress))
            }
        };

        let catalog = &*self.rated.catalog;
        let run = Run {
            workspace: catalog.workspace.clone(),
            herd: catalog.scenarios.get(&run.scenario)?.herd.clone(),
            ..run
        };
        let details = RunDetails {
            record,
            progress,
            catalog: Some(catalog),
            ..RunDetails::default()
        };
        Some(pages::run(site, &run, &details))
    }
}

/// The newest runs. Ids sort by time.
fn newest<'r>(runs: impl Iterator<Item = &'r RunSummary>, limit: usize) -> Vec<RunSummary> {
    let mut runs: Vec<&RunSummary> = runs.collect();
    runs.sort_by_key(|run| Reverse(&run.id));
    runs.into_iter().take(limit).cloned().collect()
}
