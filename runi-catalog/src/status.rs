//! The status of datasets: their own health, and the root cause of problems that start upstream.

use crate::catalog::{Catalog, Dataset, DatasetWriter};
use crate::intervals::{IntervalLedger, IntervalRange};
use crate::scenario::CatalogScenario;
use crate::summary::sum;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, RunSummary};
use runi_lang::workspace::Permission;
use runi_model::interval::Interval;
use runi_model::text::{age, number, plural};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Whether the viewer has a permission in a herd, given as its name and its environment.
pub type Allows<'a> = &'a dyn Fn(Permission, &str, &str) -> bool;

/// What is known about the runs of a dataset's writer.
#[derive(Debug, Clone, Default)]
pub struct RunOutcomes {
    /// The last finished run that was not cancelled.
    pub last: Option<RunSummary>,
    /// When a run last succeeded.
    pub published: Option<SystemTime>,
    /// When a run last wrote to the dataset. `None` if `outdated` already reflects its inputs.
    pub changed: Option<SystemTime>,
    /// Whether the dataset is known to exist. `None` if its storage was not inspected.
    pub exists: Option<bool>,
    /// How far the scenario is behind its schedule.
    pub late: Option<Duration>,
    /// Why a run would change the dataset, as a clause.
    pub outdated: Option<String>,
    pub intervals: IntervalLedger,
    /// When a cluster last inspected the storage, if it has done so since `published`.
    pub inspected: Option<SystemTime>,
    /// Why the last inspection has failed.
    pub inspection_error: Option<String>,
}

impl RunOutcomes {
    /// When a run or an inspection of a cluster last checked the storage.
    pub(crate) fn observed(&self) -> Option<SystemTime> {
        self.published.max(self.inspected)
    }

    fn has_data(&self) -> bool {
        self.exists.unwrap_or(self.published.is_some()) || self.intervals.has_loaded()
    }

    /// Whether this upstream dataset lacks rows that the failed run of a `reader` needed. Otherwise
    /// the reader has failed for a reason of its own.
    fn explains_failure_of(&self, reader: &Self) -> bool {
        let lacks = |(interval, _)| {
            self.intervals
                .missing()
                .iter()
                .any(|it| it.overlaps(interval))
        };
        !self.has_data() || reader.intervals.last_failure().is_some_and(lacks)
    }
}

/// Whether `run` leaves the warning of the `last` result in place, because it has read no rows.
#[must_use]
pub fn keeps_warning(run: &RunSummary, last: &RunSummary) -> bool {
    let has_passed = |run: &RunSummary| {
        run.state() == State::Succeeded && run.checks.iter().all(|check| check.holds)
    };
    let is_idle = has_passed(run) && run.rows_read == 0 && run.anomalies.is_empty();
    is_idle && has_passed(last) && (last.rows_quarantined > 0 || warning(last).is_some())
}

/// The health of a dataset, ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Failed,
    /// Intervals or the whole output are absent.
    Missing,
    Stale,
    /// An upstream dataset is failed, missing or stale.
    Upstream,
    Warning,
    Empty,
    Good,
    /// An external input, which has no runs to judge it by.
    Input,
}

impl Health {
    pub const ALL: [Self; 8] = [
        Self::Failed,
        Self::Missing,
        Self::Stale,
        Self::Upstream,
        Self::Warning,
        Self::Empty,
        Self::Good,
        Self::Input,
    ];

    /// The identifier in the API, in metrics, in URLs and in CSS.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.names().0
    }

    /// The identifier and the display label.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Failed => ("failed", "Failed"),
            Self::Missing => ("missing", "Missing data"),
            Self::Stale => ("stale", "Stale"),
            Self::Upstream => ("upstream", "Upstream problem"),
            Self::Warning => ("warning", "Warning"),
            Self::Empty => ("empty", "No run yet"),
            Self::Good => ("good", "Good"),
            Self::Input => ("input", "Input"),
        }
    }

    /// Whether downstream datasets inherit the problem.
    fn propagates(self) -> bool {
        self <= Self::Upstream
    }
}

#[derive(Debug, Clone)]
pub struct DatasetStatus {
    pub health: Health,
    /// What is wrong with the dataset itself, as a clause. It can quote the error of a run.
    reason: String,
    /// The id of the run that explains the reason.
    run: Option<String>,
    /// The index of the upstream dataset where the problem starts. `None` if it starts here.
    root_cause: Option<usize>,
    /// The number of datasets whose root cause is this one.
    pub affected: u64,
    /// Whether the problem is a run that was skipped, which a healthy upstream no longer explains.
    is_skipped: bool,
}

impl DatasetStatus {
    fn new(health: Health, reason: impl Into<String>) -> Self {
        Self {
            health,
            reason: reason.into(),
            run: None,
            root_cause: None,
            affected: 0,
            is_skipped: false,
        }
    }

    fn in_run(self, run: &str) -> Self {
        Self {
            run: Some(run.to_owned()),
            ..self
        }
    }

    /// Whether the dataset has a problem that no upstream dataset explains.
    #[must_use]
    pub fn is_root_cause(&self) -> bool {
        self.health.propagates() && self.root_cause.is_none()
    }

    /// Rates a dataset without regard to its upstream datasets.
    fn own(dataset: &Dataset, outcome: &RunOutcomes, now: SystemTime) -> Self {
        if let Some(status) = failure(outcome).or_else(|| missing_data(outcome)) {
            return status;
        }
        if let Some(late) = outcome.late {
            let reason = format!("it is {} late for its schedule", age(late.as_secs()));
            return Self::new(Health::Stale, reason);
        }

        if !outcome.has_data() {
            return Self::new(Health::Empty, "");
        }

        let stale = staleness(dataset, outcome, now);
        let stale = stale.map(|reason| Self::new(Health::Stale, reason));
        let warning = || {
            let run = outcome.last.as_ref()?;
            Some(Self::new(Health::Warning, warning(run)?).in_run(&run.id))
        };
        let uninspected = || {
            let error = outcome.inspection_error.as_ref()?;
            let reason = format!("its storage could not be inspected: {error}");
            Some(Self::new(Health::Warning, reason))
        };
        stale
            .or_else(warning)
            .or_else(uninspected)
            .unwrap_or(Self::new(Health::Good, ""))
    }
}

/// A failed interval comes first, because a later success does not repair it.
fn failure(outcome: &RunOutcomes) -> Option<DatasetStatus> {
    if let Some((interval, failure)) = outcome.intervals.last_failure() {
        let reason = format!("the run for {interval} failed: {}", failure.reason);
        return Some(DatasetStatus::new(Health::Failed, reason).in_run(&failure.run));
    }

    let run = outcome.last.as_ref()?;
    (run.state() == State::Failed)
        .then(|| DatasetStatus::new(Health::Failed, &run.reason).in_run(&run.id))
}

fn missing_data(outcome: &RunOutcomes) -> Option<DatasetStatus> {
    let missing = outcome.intervals.missing();
    if let Some(first) = missing.first() {
        let count = sum(missing.iter().map(|range| range.count()));
        let reason = format!(
            "it lacks {}: {}",
            plural(count, first.first.unit.as_str()),
            IntervalRange::describe(&missing)
        );
        return Some(DatasetStatus::new(Health::Missing, reason));
    }

    if let Some(run) = outcome.last.as_ref().filter(|run| run.upstream_failed) {
        let reason = "its last run was skipped, because an upstream scenario did not succeed";
        return Some(DatasetStatus {
            is_skipped: true,
            ..DatasetStatus::new(Health::Stale, reason).in_run(&run.id)
        });
    }

    (outcome.exists == Some(false) && outcome.published.is_some()).then(|| {
        DatasetStatus::new(
            Health::Missing,
            "an output of its scenario no longer exists",
        )
    })
}

fn staleness(dataset: &Dataset, outcome: &RunOutcomes, now: SystemTime) -> Option<String> {
    let promised = dataset.contract().and_then(|it| it.freshness.as_ref());
    if let Some((published, freshness)) = outcome.published.zip(promised) {
        let (since, within) = (
            now.duration_since(published).unwrap_or_default(),
            freshness.within,
        );
        if since > Duration::from_millis(within.ms) {
            let since = age(since.as_secs());
            return Some(format!(
                "it was published {since} ago, but its contract promises {within}"
            ));
        }
    }

    // Only freshness checks can fail in a successful run.
    let mut checks = outcome.last.iter().flat_map(|run| &run.checks);
    if let Some(api::CheckResult {
        title, observed, ..
    }) = checks.find(|check| !check.holds)
    {
        return Some(format!("the check “{title}” does not hold: {observed}"));
    }

    match outcome.intervals.stale() {
        [] => outcome.outdated.clone(),
        stale => Some(format!(
            "the inputs of {} have changed",
            IntervalRange::describe(stale)
        )),
    }
}

fn warning(run: &RunSummary) -> Option<String> {
    if !run.anomalies.is_empty() {
        return Some(run.anomalies.join("; "));
    }

    let first = run.broken_rules.first()?;
    if run.rows_quarantined == 0 {
        let rows = plural(first.rows, "row");
        return Some(format!(
            "the rule “{}” does not hold for {rows}",
            first.title
        ));
    }

    let mut rules = run.broken_rules.iter();
    let rule = rules
        .find(|rule| rule.policy == "quarantine")
        .unwrap_or(first);
    Some(format!(
        "{} quarantined, {} because of the rule “{}”",
        plural(run.rows_quarantined, "row"),
        number(rule.rows),
        rule.title
    ))
}

/// A catalog with the status of each dataset at one point in time.
#[derive(Debug)]
pub struct RatedCatalog {
    pub catalog: Arc<Catalog>,
    /// In the order of [`Catalog::datasets`].
    ratings: Vec<Rating>,
}

/// The status of a dataset, which is that of its least healthy writer.
#[derive(Debug)]
struct Rating {
    /// The index in [`Dataset::writers`].
    writer: usize,
    outcome: RunOutcomes,
    status: DatasetStatus,
}

impl RatedCatalog {
    /// Rates all datasets. For each of [`Catalog::datasets`], `outcomes` has those of its
    /// [writers](Dataset::writers).
    #[must_use]
    pub fn new(catalog: Arc<Catalog>, outcomes: Vec<Vec<RunOutcomes>>, now: SystemTime) -> Self {
        let changes: Vec<DatasetChanges> =
            outcomes.iter().map(|it| DatasetChanges::of(it)).collect();

        let mut outcomes = outcomes.into_iter();
        let rate = |dataset: &Dataset| {
            let inputs: Vec<_> = dataset
                .blocked_by
                .iter()
                .filter_map(|at| changes.get(*at))
                .collect();
            let own = outcomes.next().unwrap_or_default();
            Rating::new(&catalog, dataset, own, &inputs, now)
        };
        let mut ratings: Vec<Rating> = catalog.datasets.iter().map(rate).collect();

        for index in upstream_first(&catalog) {
            inherit_problem(&catalog, &mut ratings, index);
        }
        Self { catalog, ratings }
    }

    /// The dataset at an index of [`Catalog::datasets`].
    #[must_use]
    pub fn row(&self, index: usize) -> Option<DatasetRow<'_>> {
        let (dataset, rating) = (self.catalog.datasets.get(index)?, self.ratings.get(index)?);
        Some(DatasetRow {
            rated: self,
            catalog: &self.catalog,
            index,
            dataset,
            writer: dataset.writers.get(rating.writer),
            outcome: &rating.outcome,
            status: &rating.status,
        })
    }

    pub fn rows(&self) -> impl Iterator<Item = DatasetRow<'_>> {
        (0..self.ratings.len()).filter_map(|index| self.row(index))
    }

    /// Finds a dataset by its id.
    #[must_use]
    pub fn find(&self, id: &str) -> Option<DatasetRow<'_>> {
        self.row(self.catalog.find(id)?.0)
    }
}

/// When the writers of a dataset have changed it.
struct DatasetChanges {
    last: Option<SystemTime>,
    reloads: Vec<(Interval, SystemTime)>,
}

impl DatasetChanges {
    fn of(writers: &[RunOutcomes]) -> Self {
        let reloads = writers.iter().flat_map(|it| it.intervals.reloads());
        Self {
            last: writers.iter().filter_map(|it| it.changed).max(),
            reloads: reloads.copied().collect(),
        }
    }
}

impl RunOutcomes {
    /// Adds the changes of its `inputs` that the last successful run cannot have seen.
    fn add_input_changes(&mut self, inputs: &[&DatasetChanges], is_manual: bool) {
        let Some(published) = self.published else {
            return;
        };

        let reloads = inputs.iter().flat_map(|input| &input.reloads);
        let unseen = reloads.filter(|(_, time)| *time > published);
        self.intervals
            .invalidate(unseen.map(|(interval, _)| *interval));

        if is_manual && inputs.iter().any(|input| input.last > Some(published)) {
            let reason = "an upstream dataset has changed since its last run";
            self.outdated = Some(reason.to_owned());
        }
    }
}

impl Rating {
    /// Rates a dataset without regard to the health of its `inputs`.
    fn new(
        catalog: &Catalog,
        dataset: &Dataset,
        outcomes: Vec<RunOutcomes>,
        inputs: &[&DatasetChanges],
        now: SystemTime,
    ) -> Self {
        let rate = |(index, (writer, mut outcome)): (usize, (&DatasetWriter, RunOutcomes))| {
            let scenario = catalog.scenarios.get(&writer.scenario);
            outcome
                .intervals
                .retain_unit(scenario.and_then(|it| it.interval));
            if !scenario.is_some_and(|it| it.keeps_intervals) {
                outcome.intervals.forget_completed();
            }

            // Schedules and streams catch up by themselves, and each interval only depends on its
            // part of the inputs.
            let is_manual = writer.schedule.is_none()
                && scenario.is_some_and(|it| it.interval.is_none() && !it.is_stream);
            // With several writers, an input may be another one's.
            if dataset.writers.len() == 1 {
                outcome.add_input_changes(inputs, is_manual);
            }

            Self {
                writer: index,
                status: DatasetStatus::own(dataset, &outcome, now),
                outcome,
            }
        };

        let rated = dataset.writers.iter().zip(outcomes).enumerate().map(rate);
        let worst = rated.min_by_key(|rating| rating.status.health);
        worst.unwrap_or_else(|| Self {
            writer: 0,
            outcome: RunOutcomes::default(),
            status: DatasetStatus::new(Health::Input, ""),
        })
    }
}

/// A topological order. Sinks that read each other's previous output form cycles, and come last.
fn upstream_first(catalog: &Catalog) -> Vec<usize> {
    let mut waiting: Vec<usize> = catalog
        .datasets
        .iter()
        .map(|it| it.blocked_by.len())
        .collect();
    let mut order: Vec<usize> = (0..waiting.len()).filter(|at| waiting[*at] == 0).collect();

    let mut next = 0;
    while let Some(&index) = order.get(next) {
        for &reader in &catalog.datasets[index].blocks {
            waiting[reader] -= 1;
            if waiting[reader] == 0 {
                order.push(reader);
            }
        }
        next += 1;
    }

    order.extend((0..waiting.len()).filter(|at| waiting[*at] > 0));
    order
}

/// Attributes the status of a dataset to the worst root cause upstream, if that can explain it.
fn inherit_problem(catalog: &Catalog, ratings: &mut [Rating], index: usize) {
    let (dataset, own) = (&catalog.datasets[index], &ratings[index]);
    let is_sibling = |at: usize| catalog.datasets[at].scenarios().eq(dataset.scenarios());

    let root_behind = |at: usize| {
        let upstream = &ratings[at];
        let root = upstream.status.root_cause.unwrap_or(at);
        let cause = &ratings[root].status;

        // Old inputs do not make a run fail or lose a day, but absent ones can.
        let is_absent =
            matches!(cause.health, Health::Failed | Health::Missing) || cause.is_skipped;
        let explains = match own.status.health {
            Health::Failed => is_absent && upstream.outcome.explains_failure_of(&own.outcome),
            Health::Missing => is_absent,
            // Its scenario may be waiting for any of its sources.
            Health::Stale => true,
            // The old rows of a source only reach the datasets that are computed from it.
            _ => is_absent || dataset.upstream.contains(&at),
        };
        (upstream.status.health.propagates() && explains && !is_sibling(at)).then_some(root)
    };
    let roots = dataset.blocked_by.iter().copied().filter_map(root_behind);
    let Some(root) = roots.min_by_key(|root| ratings[*root].status.health) else {
        return;
    };

    let status = &mut ratings[index].status;
    status.root_cause = Some(root);
    if status.health != Health::Failed {
        status.health = Health::Upstream;
    }
    ratings[root].status.affected += u64::from(!dataset.is_quarantine());
}

/// A dataset with its status.
#[derive(Debug, Clone, Copy)]
pub struct DatasetRow<'a> {
    pub rated: &'a RatedCatalog,
    pub catalog: &'a Catalog,
    /// In [`Catalog::datasets`].
    pub index: usize,
    pub dataset: &'a Dataset,
    /// The sink that `outcome` belongs to. `None` for an external input.
    pub writer: Option<&'a DatasetWriter>,
    pub outcome: &'a RunOutcomes,
    pub status: &'a DatasetStatus,
}

impl<'a> DatasetRow<'a> {
    /// The scenario of [`Self::writer`].
    #[must_use]
    pub fn scenario(&self) -> Option<&'a CatalogScenario> {
        self.catalog.scenarios.get(&self.writer?.scenario)
    }

    /// Whether the viewer has a permission in the dataset's herd.
    #[must_use]
    pub fn allows(&self, allows: Allows<'_>, permission: Permission) -> bool {
        allows(permission, &self.dataset.herd, &self.catalog.environment)
    }

    /// The upstream dataset where the problem starts, whoever may see it.
    #[must_use]
    pub fn root_cause(&self) -> Option<DatasetRow<'a>> {
        self.rated.row(self.status.root_cause?)
    }

    /// What is wrong with the dataset itself. Empty if the viewer may not see its runs.
    pub(crate) fn own_reason(&self, allows: Allows<'_>) -> &'a str {
        if self.allows(allows, Permission::ReadRuns) {
            &self.status.reason
        } else {
            ""
        }
    }

    /// The id of the run that explains the dataset's own status, if the viewer may see it.
    pub(crate) fn explaining_run(&self, allows: Allows<'_>) -> Option<&'a str> {
        let run = self.status.run.as_deref();
        run.filter(|_| self.allows(allows, Permission::ReadRuns))
    }

    /// Explains the status and names its root cause, as far as the viewer may know them.
    #[must_use]
    pub fn reason(&self, allows: Allows<'_>) -> String {
        let own = self.own_reason(allows);
        let Some(root) = self.root_cause() else {
            return own.to_owned();
        };

        let cause = if root.allows(allows, Permission::ReadCatalog) {
            let reason = match root.own_reason(allows) {
                "" => root.status.health.as_str(),
                reason => reason,
            };
            format!("root cause: `{}` ({reason})", root.dataset.location)
        } else {
            "root cause: an upstream dataset of another herd".to_owned()
        };
        if own.is_empty() {
            cause
        } else {
            format!("{own}; {cause}")
        }
    }

    /// The status in a cluster, where only agents can inspect storage.
    #[must_use]
    pub fn status_to_api(&self, allows: Allows<'_>) -> api::DatasetStatus {
        let root = self.root_cause();
        let root = root.filter(|root| root.allows(allows, Permission::ReadCatalog));
        let missing = self.outcome.intervals.missing().into_iter();
        let may_read_runs = self.allows(allows, Permission::ReadRuns);

        api::DatasetStatus {
            health: self.status.health.as_str().to_owned(),
            reason: self.reason(allows),
            root_cause: root.map(|it| it.dataset.id.clone()).unwrap_or_default(),
            run: self.explaining_run(allows).unwrap_or_default().to_owned(),
            missing_intervals: missing
                .filter(|_| may_read_runs)
                .map(IntervalRange::to_api)
                .collect(),
            observed: self.outcome.observed().map(Into::into),
        }
    }
}
