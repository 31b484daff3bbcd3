//! Dataset metadata: run history, contract versions and annotations. It outlives a removed scenario
//! for a while, so that a rollback restores it.

use super::deliveries::{DELIVERED, RESULTS};
use super::tracks;
use crate::deploy::deployment::{DEPLOYMENTS, DeclaredState, Deployment};
use crate::store::keys::scenario_path;
use crate::store::runs::UPSTREAM_PHRASE;
use crate::store::table::{Key, Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::now;
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Annotation, ContractVersion, QuarantinedRow, Run, RunSummary};
use runi_catalog::{Catalog, Dataset};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use tonic::Status;

const HISTORY: Table<RunSummary, Protobuf> = Table::new("history/");
const CONTRACTS: Table<ContractVersion, Protobuf> = Table::new("contracts/");
const ANNOTATIONS: Table<AnnotationList, Protobuf> = Table::new("annotations/");
const EXAMPLES: Table<QuarantineSample, Protobuf> = Table::new("examples/");

/// How long a scenario's runs are kept after its removal.
const KEPT_TIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// How many runs of a scenario are kept, and how many contracts of a dataset.
const KEPT_RUNS: usize = 1000;
const KEPT_CONTRACTS: usize = 100;
/// The maximum number of annotations of a dataset, and of characters in their names and strings.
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

/// Sorted by name.
#[derive(Clone, PartialEq, Message)]
struct AnnotationList {
    #[prost(message, repeated, tag = "1")]
    annotations: Vec<Annotation>,
}

fn history_table(track: &str) -> Table<RunSummary, Protobuf> {
    HISTORY.with_prefix(&format!("{track}/"))
}

fn contracts_table(dataset: &str) -> Table<ContractVersion, Protobuf> {
    CONTRACTS.with_prefix(&format!("{dataset}/"))
}

/// Adds a run that has ended to one of its tracks, and removes the oldest ones. `last` is the
/// result that it would replace or hide.
pub(crate) fn record_run(
    barn: &Barn,
    mut transaction: Transaction,
    track: &str,
    run: &RunSummary,
    last: Option<TableRow<RunSummary, Protobuf>>,
) -> Result<Transaction, BarnError> {
    let (table, result) = (history_table(track), RESULTS.key(track));
    // Runs that end at the same time remove the same one, so there may be several too many.
    for old in table
        .rows_before(barn, "", KEPT_RUNS + 10)?
        .into_iter()
        .skip(KEPT_RUNS - 1)
    {
        transaction = transaction.remove(old.key);
    }

    // A job, or a run that was cancelled or that another one has replaced, says nothing about the
    // data.
    let is_result = matches!(run.state(), State::Succeeded | State::Failed)
        || run.reason.contains(UPSTREAM_PHRASE);
    if is_result && !run.job().is_some() && !is_idle(run, last)? {
        transaction = transaction.put(&result, run);
    }

    Ok(transaction.put(&table.key(&run.id), run))
}

/// Whether a run has found nothing new after the `last` result, a success. It must not hide the
/// rows that this one has quarantined.
fn is_idle(
    run: &RunSummary,
    last: Option<TableRow<RunSummary, Protobuf>>,
) -> Result<bool, BarnError> {
    let is_good = |run: &RunSummary| {
        run.state() == State::Succeeded && run.checks.iter().all(|check| check.holds)
    };
    if !is_good(run) || run.rows_read > 0 {
        return Ok(false);
    }
    Ok(last
        .map(|entry| entry.decode())
        .transpose()?
        .is_some_and(|last| is_good(&last) && last.rows_quarantined > 0))
}

fn examples_key(run: &Run) -> Key<QuarantineSample, Protobuf> {
    EXAMPLES.key(&scenario_path(
        &run.workspace,
        &run.environment,
        &run.herd,
        &run.scenario,
    ))
}

/// Replaces the examples of the quarantined rows of a scenario with those of a run.
pub(crate) async fn record_examples(
    barn: &Barn,
    run: &Run,
    rows: Vec<QuarantinedRow>,
) -> Result<(), BarnError> {
    let path = scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario);
    let moved = RESULTS
        .with_prefix(&tracks::moved_prefix(&path))
        .rows(barn)?;
    let results = moved.into_iter().chain(RESULTS.key(&path).row(barn)?);
    if run.job().is_some()
        || is_idle(
            &runi_catalog::summarize(run),
            results.max_by_key(|entry| entry.revision),
        )?
    {
        return Ok(());
    }

    let (key, examples) = (
        examples_key(run),
        QuarantineSample {
            run: run.id.clone(),
            rows,
        },
    );
    let mut transaction = Transaction::default();
    if !examples.rows.is_empty() && examples.encoded_len() <= MAX_EXAMPLES {
        transaction = transaction.put(&key, &examples).grant(
            &run.id,
            SystemTime::now() + EXAMPLES_TIME,
            [&key],
        );
    }

    // A lease has its run's id.
    if let Some(earlier) = key.row(barn)? {
        transaction = transaction.revoke(&earlier.decode()?.run);
    }

    if transaction.is_empty() {
        return Ok(());
    }
    barn.commit(transaction).await.map(drop)
}

/// Removes the examples of all scenarios in the herd and the environment of a run.
pub(crate) fn forget_examples(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let stored = EXAMPLES
        .with_prefix(&scenario_path(
            &run.workspace,
            &run.environment,
            &run.herd,
            "",
        ))
        .rows(barn)?;
    stored.iter().try_fold(transaction, |transaction, entry| {
        Ok(transaction.revoke(&entry.decode()?.run))
    })
}

/// Only the last run of a scenario has examples.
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

/// The runs that have used a dataset, newest first. `before` is a run's id, or empty.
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
        .flat_map(|scenario| tracks::of_dataset(catalog, dataset, scenario))
    {
        let table = history_table(&track);

        for entry in table.rows_before(barn, before, limit)? {
            newest.insert(entry.id().to_owned(), entry);
            if newest.len() > limit {
                newest.pop_first();
            }
        }
    }
    newest.values().rev().map(TableRow::decode).collect()
}

/// Adds the contracts that differ from the last ones of their datasets. The transaction has to
/// depend on the deployment's revision.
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

        let table = contracts_table(&dataset.id);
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
    contracts_table(dataset)
        .rows_before(barn, "", KEPT_CONTRACTS)?
        .iter()
        .map(TableRow::decode)
        .collect()
}

/// The keys of the runs of tracks that have had no run for long, except those of deployed
/// scenarios.
pub(crate) fn unused(barn: &Barn, now: SystemTime) -> Result<Vec<String>, BarnError> {
    let mut deployed = BTreeSet::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in DEPLOYMENTS.values(barn)?
    {
        deployed.extend(
            scenarios.iter().map(|(name, scenario)| {
                scenario_path(&workspace, &environment, &scenario.herd, name)
            }),
        );
    }

    let (mut unused, mut before) = (Vec::new(), String::new());
    // Only the newest run of each track is read.
    while let Some(newest) = HISTORY.rows_before(barn, &before, 1)?.pop() {
        let run: RunSummary = newest.decode()?;
        let (track, _) = newest.id().rsplit_once('/').unwrap_or_default();
        before = format!("{track}/");
        if !deployed.contains(track)
            && run
                .time
                .and_then(|time| SystemTime::try_from(time).ok())
                .is_none_or(|time| time + KEPT_TIME < now)
        {
            unused.extend(
                history_table(track)
                    .rows(barn)?
                    .into_iter()
                    .map(|entry| entry.key),
            );
            unused.extend([RESULTS.key(track).into(), DELIVERED.key(track).into()]);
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
            "the name of an annotation has up to {MAX_NAME} letters, digits, `-`, `_` and `.`, \
             such as `known-issue`"
        )));
    }
    // Terminals would obey control characters.
    if text.trim().is_empty()
        || text.chars().count() > MAX_TEXT
        || text.chars().any(char::is_control)
    {
        return Err(Status::invalid_argument(format!(
            "the text of an annotation is one line with 1 to {MAX_TEXT} characters"
        )));
    }
    Ok(())
}

/// The transaction that sets an annotation, or removes it if there is no text, and this annotation.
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
                "a dataset has at most {MAX_ANNOTATIONS} annotations; remove one first"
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
