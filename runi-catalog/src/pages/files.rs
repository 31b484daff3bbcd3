//! Static pages for a workspace, generated from the local run log.

use super::{DatasetHistory, DatasetRow, PageContext, PageName};
use crate::catalog::{Catalog, Dataset};
use crate::health::{Health, RunOutcomes};
use crate::summary::summarize;
use runi_api::v1::run::State;
use runi_api::v1::{Run, RunSummary};
use runi_model::glob::trim_path;
use runi_model::ir::{DatabaseSystem, POSTGRES};
use runi_model::record::{FileRecord, RunRecord, RunStatus};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::SystemTime;

/// The number of runs per scenario that get a page, and the length of the run list.
const RUNS_OF_SCENARIO: usize = 20;
const RUNS: usize = 200;

/// Converts a local run record to the cluster API's form.
fn to_api_run(record: &RunRecord, catalog: &Catalog, herd: &str) -> Run {
    let time = |text: &str| text.parse().ok();
    let failed = record
        .verdicts
        .iter()
        .find(|verdict| !verdict.holds && verdict.kind != "freshness");
    let failed = failed.map(|verdict| {
        format!(
            "the check “{}” does not hold: {}",
            verdict.title, verdict.observed
        )
    });

    let state = match record.status {
        RunStatus::Succeeded => State::Succeeded,
        RunStatus::Failed => State::Failed,
        RunStatus::Interrupted => State::Cancelled,
    };
    Run {
        id: record.run_id.clone(),
        workspace: catalog.workspace.clone(),
        environment: record.environment.clone(),
        scenario: record.slug.clone(),
        herd: herd.to_owned(),
        state: state.into(),
        reason: record
            .error
            .as_ref()
            .map(|error| error.message.clone())
            .or(failed)
            .unwrap_or_default(),
        started: time(&record.started_at),
        ended: time(&record.finished_at),
        // Writing these values to memory cannot fail.
        record: serde_json::to_string(record).unwrap_or_default(),
        ..Run::default()
    }
}

/// Whether a run had the dataset's sink, at its current location.
fn is_for(record: &RunRecord, dataset: &Dataset) -> bool {
    let Some(writer) = dataset
        .writer
        .as_ref()
        .filter(|writer| !writer.is_quarantine)
    else {
        return true;
    };
    // Compare only the static prefix: a run resolves intervals and partitions, and names tables
    // differently.
    let start = trim_path(dataset.location.split("${").next().unwrap_or_default());
    let is_database = dataset.format == POSTGRES || DatabaseSystem::parse(dataset.format).is_some();
    let is_there = |file: &FileRecord| is_database || trim_path(&file.path).starts_with(start);
    record
        .lineage
        .iter()
        .any(|lineage| lineage.sink == writer.sink)
        && record
            .outputs
            .iter()
            .filter(|file| file.name == writer.sink)
            .all(is_there)
}

/// Renders all pages, and calls `write` with the file name and HTML of each. `records` is the run
/// log, oldest first.
///
/// # Errors
/// The first error of `write`.
pub fn write_all<E>(
    catalog: &Catalog,
    records: &[RunRecord],
    now: SystemTime,
    write: &mut dyn FnMut(&str, &str) -> Result<(), E>,
) -> Result<(), E> {
    let site = PageContext {
        viewer: None,
        now,
        shows: &|_, _| true,
    };
    let LocalHistory { runs, outcomes } = write_runs(&site, catalog, records, write)?;

    let unknown = RunOutcomes::default();
    let outcome = |dataset: &Dataset| {
        dataset
            .writer
            .as_ref()
            .and_then(|writer| outcomes.get(writer.scenario.as_str()))
            .unwrap_or(&unknown)
    };
    let rows: Vec<DatasetRow<'_>> = catalog
        .datasets
        .iter()
        .map(|dataset| DatasetRow {
            catalog,
            dataset,
            outcome: outcome(dataset),
        })
        .collect();

    for (at, row) in rows.iter().enumerate() {
        let own = row
            .dataset
            .scenarios()
            .filter_map(|scenario| runs.get(scenario.as_str()))
            .flatten();
        let history = DatasetHistory {
            runs: newest(own, RUNS_OF_SCENARIO),
            ..DatasetHistory::default()
        };
        let page = super::dataset(&site, *row, at, &history, &|other| {
            Health::of(other, outcome(other), now).0
        });
        write(&PageName::Dataset(&row.dataset.id).file(), &page)?;
        write(
            &PageName::Columns(&row.dataset.id).file(),
            &super::columns(&site, catalog, row.dataset, at),
        )?;
    }

    write(
        &PageName::Runs.file(),
        &super::runs(&site, &newest(runs.values().flatten(), RUNS), ""),
    )?;
    write(
        &PageName::Quarantine.file(),
        &super::quarantine(&site, &rows),
    )?;
    write(
        &PageName::Datasets.file(),
        &super::datasets(&site, &rows, ""),
    )
}

/// The recent runs and their outcomes, by scenario.
struct LocalHistory<'r> {
    runs: BTreeMap<&'r str, Vec<RunSummary>>,
    outcomes: BTreeMap<&'r str, RunOutcomes>,
}

/// Writes a page for each recent run.
fn write_runs<'r, E>(
    site: &PageContext<'_>,
    catalog: &Catalog,
    records: &'r [RunRecord],
    write: &mut dyn FnMut(&str, &str) -> Result<(), E>,
) -> Result<LocalHistory<'r>, E> {
    let herds: BTreeMap<&String, &String> = catalog
        .datasets
        .iter()
        .flat_map(|dataset| {
            dataset
                .scenarios()
                .map(move |scenario| (scenario, &dataset.herd))
        })
        .collect();

    let mut outputs: BTreeMap<&String, Vec<&Dataset>> = BTreeMap::new();
    for dataset in &catalog.datasets {
        dataset
            .writer
            .iter()
            .for_each(|writer| outputs.entry(&writer.scenario).or_default().push(dataset));
    }

    let mut runs: BTreeMap<&str, Vec<RunSummary>> = BTreeMap::new();
    let mut outcomes: BTreeMap<&str, RunOutcomes> = BTreeMap::new();
    for record in records
        .iter()
        .rev()
        .filter(|record| record.environment == catalog.environment)
    {
        // The run log is untrusted, so an id could be a path.
        let file = PageName::Run(&record.run_id).file();
        let Some(herd) = herds
            .get(&record.slug)
            .filter(|_| PageName::parse(&file).is_some())
        else {
            continue;
        };

        let known = runs.entry(&record.slug).or_default();
        let outcome = outcomes.entry(&record.slug).or_default();
        let is_current = outputs
            .get(&record.slug)
            .into_iter()
            .flatten()
            .all(|dataset| is_for(record, dataset));
        if is_current && record.status == RunStatus::Succeeded && outcome.published.is_none() {
            outcome.published = record
                .finished_at
                .parse::<prost_types::Timestamp>()
                .ok()
                .and_then(|time| time.try_into().ok());
        }

        if known.len() < RUNS_OF_SCENARIO && known.iter().all(|run| run.id != record.run_id) {
            let run = to_api_run(record, catalog, herd);
            write(&file, &super::run(site, &run, Some(catalog), &[]))?;
            let summary = summarize(&run);
            if is_current && outcome.last.is_none() && run.state() != State::Cancelled {
                outcome.last = Some(summary.clone());
            }
            known.push(summary);
        }
    }

    Ok(LocalHistory { runs, outcomes })
}

/// The newest runs. Ids sort by time.
fn newest<'r>(runs: impl Iterator<Item = &'r RunSummary>, limit: usize) -> Vec<RunSummary> {
    let mut runs: Vec<&RunSummary> = runs.collect();
    runs.sort_by_key(|run| Reverse(&run.id));
    runs.into_iter().take(limit).cloned().collect()
}
