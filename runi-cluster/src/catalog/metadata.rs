//! Dataset metadata: run history, contract versions and annotations. It outlives a removed scenario
//! for a while, so that a rollback restores it.

use super::deliveries::{DELIVERED, RESULTS};
use super::inspections::INSPECTIONS;
use super::intervals::INTERVALS;
use super::tracks;
use crate::deploy::deployment::{DEPLOYMENTS, DeclaredState, Deployment};
use crate::store::keys::{HerdPath, ScenarioPath, TrackId};
use crate::store::table::{Key, Nested, Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::now;
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Annotation, ContractVersion, QuarantinedRow, Run, RunSummary};
use runi_catalog::{BASELINE_RUNS, Catalog, Dataset, find_anomalies};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use tonic::Status;

const HISTORY: Table<Nested<TrackId, str>, RunSummary, Protobuf> = Table::new("history/");
const CONTRACTS: Table<Nested<str, str>, ContractVersion, Protobuf> = Table::new("contracts/");
const ANNOTATIONS: Table<str, AnnotationList, Protobuf> = Table::new("annotations/");
const EXAMPLES: Table<Nested<HerdPath, str>, QuarantineSample, Protobuf> = Table::new("examples/");

/// How long the history of a removed scenario is retained.
const KEPT_TIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// The number of runs retained per scenario, and of contract versions per dataset.
const KEPT_RUNS: usize = 1000;
const KEPT_CONTRACTS: usize = 100;
/// The maximum number of annotations per dataset, and the maximum lengths of their names and
/// values.
const MAX_ANNOTATIONS: usize = 50;
const MAX_NAME: usize = 64;
const MAX_TEXT: usize = 2000;

/// The retention period and size limit (in bytes) for quarantine samples. They contain row values,
/// so they must expire.
const EXAMPLES_TIME: Duration = Duration::from_secs(7 * 24 * 3600);
const MAX_EXAMPLES: usize = 64 << 10;

#[derive(Clone, PartialEq, Message)]
struct QuarantineSample {
    #[prost(string, tag = "1")]
    run: String,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<QuarantinedRow>,
}

/// A dataset's annotations, sorted by name.
#[derive(Clone, PartialEq, Message)]
struct AnnotationList {
    #[prost(message, repeated, tag = "1")]
    annotations: Vec<Annotation>,
}

/// Appends a finished run to a track, and trims the history. `last` is the result that the run
/// would supersede.
pub(crate) fn record_run(
    barn: &Barn,
    mut transaction: Transaction,
    track: &TrackId,
    run: &RunSummary,
    last: Option<TableRow<RunSummary, Protobuf>>,
) -> Result<Transaction, BarnError> {
    let table = HISTORY.under(track);
    let result = RESULTS.key(track);
    let history = table.rows_before(barn, "", KEPT_RUNS + 10)?;
    // Runs that found their outputs up to date are no baseline, so this looks further back.
    let recent = history.iter().take(4 * BASELINE_RUNS);
    let recent = recent.filter(|_| run.is_comparable).map(TableRow::decode);
    let run = &RunSummary {
        anomalies: find_anomalies(run, &recent.collect::<Result<Vec<_>, _>>()?),
        ..run.clone()
    };

    // Concurrent runs delete the same entry, so the history may exceed the limit by several.
    for old in history.into_iter().skip(KEPT_RUNS - 1) {
        transaction = transaction.remove(old.key);
    }

    // Jobs, cancelled runs and superseded runs say nothing about data quality.
    let is_result = matches!(run.state(), State::Succeeded | State::Failed) || run.upstream_failed;
    if is_result && !run.job().is_some() && !is_idle(run, last)? {
        transaction = transaction.put(&result, run);
    }

    Ok(transaction.put(&table.key(&run.id), run))
}

/// Whether a run must not replace the `last` result, because it has read no rows.
fn is_idle(
    run: &RunSummary,
    last: Option<TableRow<RunSummary, Protobuf>>,
) -> Result<bool, BarnError> {
    let last = last.map(|entry| entry.decode()).transpose()?;
    Ok(last.is_some_and(|last| runi_catalog::keeps_warning(run, &last)))
}

fn examples_key(run: &Run) -> Key<QuarantineSample, Protobuf> {
    EXAMPLES.under(&HerdPath::of(run)).key(&run.scenario)
}

/// Replaces a scenario's sample of quarantined rows with this run's.
pub(crate) async fn record_examples(
    barn: &Barn,
    run: &Run,
    rows: Vec<QuarantinedRow>,
) -> Result<(), BarnError> {
    let path = ScenarioPath::of(run);
    let moved = RESULTS.dataset_tracks(&path).rows(barn)?;
    let results = moved
        .into_iter()
        .chain(RESULTS.key(&path.shared_track()).row(barn)?);
    if run.job().is_some()
        || is_idle(
            &runi_catalog::summarize(run),
            results.max_by_key(|entry| entry.revision),
        )?
    {
        return Ok(());
    }

    let key = examples_key(run);
    let examples = QuarantineSample {
        run: run.id.clone(),
        rows,
    };
    let mut transaction = Transaction::default();
    if !examples.rows.is_empty() && examples.encoded_len() <= MAX_EXAMPLES {
        transaction = transaction.put(&key, &examples).grant(
            &run.id,
            SystemTime::now() + EXAMPLES_TIME,
            [&key],
        );
    }

    // The lease id is the run id.
    if let Some(earlier) = key.row(barn)? {
        transaction = transaction.revoke(&earlier.decode()?.run);
    }

    if transaction.is_empty() {
        return Ok(());
    }
    barn.commit(transaction).await.map(drop)
}

/// Deletes the quarantine samples of all scenarios in a run's herd and environment.
pub(crate) fn forget_examples(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let stored = EXAMPLES.under(&HerdPath::of(run)).rows(barn)?;
    stored.iter().try_fold(transaction, |transaction, entry| {
        Ok(transaction.revoke(&entry.decode()?.run))
    })
}

/// A run's sample of quarantined rows. Only the last run of a scenario has one.
pub(crate) fn examples(barn: &Barn, run: &Run) -> Result<Vec<QuarantinedRow>, BarnError> {
    let stored = examples_key(run)
        .leased_row(barn)?
        .map(|(entry, _)| entry.decode())
        .transpose()?;
    Ok(stored
        .filter(|examples| examples.run == run.id)
        .unwrap_or_default()
        .rows)
}

/// The runs that used a dataset, newest first. `before` is a run id, or empty for the first page.
pub(crate) fn runs(
    barn: &Barn,
    catalog: &Catalog,
    dataset: &Dataset,
    before: &str,
    limit: usize,
) -> Result<Vec<RunSummary>, BarnError> {
    let mut newest = BTreeMap::new();
    for track in dataset
        .scenarios()
        .flat_map(|scenario| tracks::for_dataset(catalog, dataset, scenario))
    {
        let table = HISTORY.under(&track);

        for entry in table.rows_before(barn, before, limit)? {
            newest.insert(entry.id().to_owned(), entry);
            if newest.len() > limit {
                newest.pop_first();
            }
        }
    }
    newest.values().rev().map(TableRow::decode).collect()
}

/// Records a new version for each changed contract. The transaction must be conditional on the
/// deployment's revision.
pub(crate) fn record_contracts(
    barn: &Barn,
    mut transaction: Transaction,
    declared: &DeclaredState,
    by: &str,
) -> Result<Transaction, BarnError> {
    for dataset in &declared.catalog.datasets {
        let Some(binding) = &dataset.contract else {
            continue;
        };
        let new = ContractVersion {
            contract: binding.contract.name.clone(),
            version: binding
                .contract
                .version
                .map(|version| version.to_string())
                .unwrap_or_default(),
            hash: binding.hash.clone(),
            artifact: declared.deployment.artifact.clone(),
            applied: now(),
            by: by.to_owned(),
        };

        let table = CONTRACTS.under(&dataset.id);
        let last = table
            .rows_before(barn, "", 1)?
            .first()
            .map(TableRow::decode)
            .transpose()?;
        if last.is_none_or(|last| {
            (&last.contract, &last.version, &last.hash) != (&new.contract, &new.version, &new.hash)
        }) {
            let oldest = table
                .rows_before(barn, "", usize::MAX)?
                .into_iter()
                .skip(KEPT_CONTRACTS - 1);
            transaction = oldest.fold(transaction, |transaction, old| transaction.remove(old.key));
            transaction = transaction.put(
                &table.key(&table.new_ids(barn)?.next().unwrap_or_default()),
                &new,
            );
        }
    }

    Ok(transaction)
}

/// A dataset's contracts, newest first.
pub(crate) fn contracts(barn: &Barn, dataset: &str) -> Result<Vec<ContractVersion>, BarnError> {
    CONTRACTS
        .under(dataset)
        .rows_before(barn, "", KEPT_CONTRACTS)?
        .iter()
        .map(TableRow::decode)
        .collect()
}

/// The keys of expired history: tracks without recent runs, except those of deployed scenarios.
pub(crate) fn expired_keys(barn: &Barn, now: SystemTime) -> Result<Vec<String>, BarnError> {
    let mut deployed = BTreeSet::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in DEPLOYMENTS.values(barn)?
    {
        deployed.extend(scenarios.iter().map(|(name, scenario)| {
            ScenarioPath::new(&workspace, &environment, &scenario.herd, name).shared_track()
        }));
    }

    let (mut unused, mut before) = (Vec::new(), String::new());
    // Only the newest run of each track is read.
    while let Some(newest) = HISTORY.rows_before(barn, &before, 1)?.pop() {
        let run: RunSummary = newest.decode()?;
        let (track, _) = newest.id().rsplit_once('/').unwrap_or_default();
        before = format!("{track}/");

        let track = TrackId::from_stored(track);
        if !deployed.contains(&track)
            && run
                .time
                .and_then(|time| SystemTime::try_from(time).ok())
                .is_none_or(|time| time + KEPT_TIME < now)
        {
            unused.extend(
                HISTORY
                    .under(&track)
                    .rows(barn)?
                    .into_iter()
                    .map(|entry| entry.key),
            );
            unused.extend([
                RESULTS.key(&track).into(),
                DELIVERED.key(&track).into(),
                INTERVALS.key(&track).into(),
                INSPECTIONS.key(&track).into(),
            ]);
        }
    }

    Ok(unused)
}

/// A dataset's annotations, and their revision.
pub(crate) fn annotations(barn: &Barn, dataset: &str) -> Result<(Vec<Annotation>, u64), BarnError> {
    let Some(entry) = ANNOTATIONS.key(dataset).row(barn)? else {
        return Ok((Vec::new(), 0));
    };
    Ok((entry.decode()?.annotations, entry.revision))
}

/// Validates an annotation.
pub(crate) fn check_annotation(name: &str, text: &str) -> Result<(), Status> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || name.len() > MAX_NAME
        || !name.chars().all(is_allowed)
    {
        return Err(Status::invalid_argument(format!(
            "an annotation name must consist of at most {MAX_NAME} letters, digits, `-`, `_` and \
             `.`, such as `known-issue`"
        )));
    }
    // Terminals would interpret control characters.
    if text.trim().is_empty()
        || text.chars().count() > MAX_TEXT
        || text.chars().any(char::is_control)
    {
        return Err(Status::invalid_argument(format!(
            "an annotation must be a single line of 1 to {MAX_TEXT} characters"
        )));
    }
    Ok(())
}

/// Builds the transaction that sets an annotation, or removes it if `text` is `None`. Also returns
/// the annotation.
pub(crate) fn annotate(
    barn: &Barn,
    dataset: &str,
    name: &str,
    text: Option<String>,
    by: &str,
) -> Result<(Transaction, Annotation), Status> {
    let (mut annotations, revision) = annotations(barn, dataset)?;
    let at = annotations.partition_point(|known| known.name.as_str() < name);
    let old = annotations
        .get(at)
        .is_some_and(|known| known.name == name)
        .then(|| annotations.remove(at));

    let annotation = match text {
        None => {
            old.ok_or_else(|| Status::not_found(format!("the dataset has no annotation `{name}`")))?
        }
        Some(_) if annotations.len() >= MAX_ANNOTATIONS => {
            return Err(Status::failed_precondition(format!(
                "a dataset can have at most {MAX_ANNOTATIONS} annotations; remove one first"
            )));
        }
        Some(text) => {
            let new = Annotation {
                name: name.to_owned(),
                text,
                changed: now(),
                changed_by: by.to_owned(),
            };
            annotations.insert(at, new.clone());
            new
        }
    };

    let key = ANNOTATIONS.key(dataset);
    Ok((
        Transaction::default()
            .require(&key, revision)
            .put(&key, &AnnotationList { annotations }),
        annotation,
    ))
}
