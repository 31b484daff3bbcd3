//! The history of a dataset: the runs of its scenario, the contracts that it has had, and the notes of people. It stays for a while when a
//! scenario is removed, so a rollback brings it back.

use crate::barn::{Barn, BarnError, Entry, Transaction};
use crate::deployment::{Declared, Deployment};
use crate::records::{
    ALL, DELIVERED, DEPLOYMENTS, RESULTS, all_json, message, new_ids, scenario_path,
};
use crate::runs::{WHOSE_OUTPUT, now};
use crate::tracks;
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Annotation, ContractVersion, QuarantinedRow, Run, RunSummary};
use runi_catalog::{Catalog, Dataset};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use tonic::Status;

const HISTORY: &str = "history/";
const EXAMPLES: &str = "examples/";
/// How long the runs of a scenario are kept after its removal.
const KEPT_TIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// How many runs of a scenario are kept, and how many contracts of a dataset.
const KEPT_RUNS: usize = 1000;
const KEPT_CONTRACTS: usize = 100;
/// The greatest number of annotations of a dataset, and of characters in their names and texts.
const MAX_ANNOTATIONS: usize = 50;
const MAX_NAME: usize = 64;
const MAX_TEXT: usize = 2000;

/// How long examples of quarantined rows are kept, and their greatest size together, in bytes. They have values, so they must not stay.
const EXAMPLES_TIME: Duration = Duration::from_secs(7 * 24 * 3600);
const MAX_EXAMPLES: usize = 64 << 10;

#[derive(Clone, PartialEq, Message)]
struct Examples {
    #[prost(string, tag = "1")]
    run: String,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<QuarantinedRow>,
}

/// Sorted by name.
#[derive(Clone, PartialEq, Message)]
struct Annotations {
    #[prost(message, repeated, tag = "1")]
    annotations: Vec<Annotation>,
}

fn history_prefix(track: &str) -> String {
    format!("{HISTORY}{track}/")
}

fn contracts_prefix(dataset: &str) -> String {
    format!("contracts/{dataset}/")
}

fn annotations_key(dataset: &str) -> String {
    format!("annotations/{dataset}")
}

/// Adds a run that has ended to one of its tracks, and removes the oldest ones. `last` is the result that it would replace or hide.
pub(crate) fn remember_run(
    barn: &Barn,
    mut transaction: Transaction,
    track: &str,
    run: &RunSummary,
    last: Option<Entry>,
) -> Result<Transaction, BarnError> {
    let (prefix, result) = (history_prefix(track), format!("{RESULTS}{track}"));
    // Runs that end at the same time remove the same one, so there may be several too many.
    for old in barn
        .list_back(&prefix, "", KEPT_RUNS + 10)?
        .into_iter()
        .skip(KEPT_RUNS - 1)
    {
        transaction = transaction.remove(old.key);
    }
    // A job, or a run that was cancelled or that another one has replaced, says nothing about the data.
    let is_result = matches!(run.state(), State::Succeeded | State::Failed)
        || run.reason.contains(WHOSE_OUTPUT);
    if is_result && !run.job().is_some() && !is_idle(run, last)? {
        transaction = transaction.put(result, run.encode_to_vec());
    }
    Ok(transaction.put(format!("{prefix}{}", run.id), run.encode_to_vec()))
}

/// Whether a run has found nothing new after the `last` result, a success. It must not hide the rows that this one has quarantined.
fn is_idle(run: &RunSummary, last: Option<Entry>) -> Result<bool, BarnError> {
    let is_good = |run: &RunSummary| {
        run.state() == State::Succeeded && run.checks.iter().all(|check| check.holds)
    };
    if !is_good(run) || run.rows_read > 0 {
        return Ok(false);
    }
    Ok(last
        .map(|entry| message(&entry))
        .transpose()?
        .is_some_and(|last| is_good(&last) && last.rows_quarantined > 0))
}

fn examples_key(run: &Run) -> String {
    format!(
        "{EXAMPLES}{}",
        scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario)
    )
}

/// Replaces the examples of the quarantined rows of a scenario with those of a run.
pub(crate) async fn remember_examples(
    barn: &Barn,
    run: &Run,
    rows: Vec<QuarantinedRow>,
) -> Result<(), BarnError> {
    let result = format!(
        "{RESULTS}{}",
        scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario)
    );
    let results = barn
        .all(&tracks::moved_prefix(&result))?
        .into_iter()
        .chain(barn.get(&result)?);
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
        Examples {
            run: run.id.clone(),
            rows,
        },
    );
    let mut transaction = Transaction::default();
    if !examples.rows.is_empty() && examples.encoded_len() <= MAX_EXAMPLES {
        transaction = transaction.put(&key, examples.encode_to_vec()).grant(
            &run.id,
            SystemTime::now() + EXAMPLES_TIME,
            [&key],
        );
    }
    // A lease has the id of its run.
    if let Some(earlier) = barn.get(&key)? {
        transaction = transaction.revoke(&message::<Examples>(&earlier)?.run);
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
    let stored = barn.all(&format!(
        "{EXAMPLES}{}",
        scenario_path(&run.workspace, &run.environment, &run.herd, "")
    ))?;
    stored.iter().try_fold(transaction, |transaction, entry| {
        Ok(transaction.revoke(&message::<Examples>(entry)?.run))
    })
}

/// Only the last run of a scenario has examples.
pub(crate) fn examples(barn: &Barn, run: &Run) -> Result<Vec<QuarantinedRow>, BarnError> {
    let stored = barn
        .get_leased(&examples_key(run))?
        .map(|(entry, _)| message::<Examples>(&entry))
        .transpose()?;
    Ok(stored
        .filter(|examples| examples.run == run.id)
        .unwrap_or_default()
        .rows)
}

/// The runs that have used a dataset, newest first. `before` is the id of a run, or empty.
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
        let prefix = history_prefix(&track);
        let before = if before.is_empty() {
            String::new()
        } else {
            format!("{prefix}{before}")
        };
        for entry in barn.list_back(&prefix, &before, limit)? {
            newest.insert(
                entry
                    .key
                    .strip_prefix(&prefix)
                    .unwrap_or_default()
                    .to_owned(),
                entry,
            );
            if newest.len() > limit {
                newest.pop_first();
            }
        }
    }
    newest.values().rev().map(message).collect()
}

/// Adds the contracts that differ from the last ones of their datasets. The transaction has to depend on the revision of the deployment.
pub(crate) fn remember_contracts(
    barn: &Barn,
    mut transaction: Transaction,
    declared: &Declared,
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
        let prefix = contracts_prefix(&dataset.id);
        let last = barn
            .list_back(&prefix, "", 1)?
            .first()
            .map(message::<ContractVersion>)
            .transpose()?;
        if last.is_none_or(|last| {
            (&last.contract, &last.version, &last.hash) != (&new.contract, &new.version, &new.hash)
        }) {
            let oldest = barn
                .list_back(&prefix, "", ALL)?
                .into_iter()
                .skip(KEPT_CONTRACTS - 1);
            transaction = oldest.fold(transaction, |transaction, old| transaction.remove(old.key));
            transaction = transaction.put(
                format!(
                    "{prefix}{}",
                    new_ids(barn, &prefix)?.next().unwrap_or_default()
                ),
                new.encode_to_vec(),
            );
        }
    }
    Ok(transaction)
}

/// The contracts of a dataset, newest first.
pub(crate) fn contracts(barn: &Barn, dataset: &str) -> Result<Vec<ContractVersion>, BarnError> {
    barn.list_back(&contracts_prefix(dataset), "", KEPT_CONTRACTS)?
        .iter()
        .map(message)
        .collect()
}

/// The keys of the runs of tracks that have had no run for long, except those of deployed scenarios.
pub(crate) fn unused(barn: &Barn, now: SystemTime) -> Result<Vec<String>, BarnError> {
    let mut deployed = BTreeSet::new();
    for Deployment {
        workspace,
        environment,
        scenarios,
        ..
    } in all_json(barn, DEPLOYMENTS)?
    {
        deployed.extend(
            scenarios.iter().map(|(name, scenario)| {
                scenario_path(&workspace, &environment, &scenario.herd, name)
            }),
        );
    }
    let (mut unused, mut before) = (Vec::new(), String::new());
    // Only the newest run of each track is read.
    while let Some(newest) = barn.list_back(HISTORY, &before, 1)?.pop() {
        let run: RunSummary = message(&newest)?;
        let (track, _) = newest
            .key
            .strip_prefix(HISTORY)
            .and_then(|rest| rest.rsplit_once('/'))
            .unwrap_or_default();
        before = history_prefix(track);
        if !deployed.contains(track)
            && run
                .time
                .and_then(|time| SystemTime::try_from(time).ok())
                .is_none_or(|time| time + KEPT_TIME < now)
        {
            unused.extend(barn.all(&before)?.into_iter().map(|entry| entry.key));
            unused.extend([RESULTS, DELIVERED].map(|kind| format!("{kind}{track}")));
        }
    }
    Ok(unused)
}

/// The annotations of a dataset, and their revision.
pub(crate) fn annotations(barn: &Barn, dataset: &str) -> Result<(Vec<Annotation>, u64), BarnError> {
    let Some(entry) = barn.get(&annotations_key(dataset))? else {
        return Ok((Vec::new(), 0));
    };
    Ok((message::<Annotations>(&entry)?.annotations, entry.revision))
}

/// Says what is wrong with an annotation.
pub(crate) fn check_annotation(name: &str, text: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || name.len() > MAX_NAME
        || !name.chars().all(is_allowed)
    {
        return Err(format!(
            "the name of an annotation has up to {MAX_NAME} letters, digits, `-`, `_` and `.`, such as `known-issue`"
        ));
    }
    // Terminals would obey control characters.
    if text.trim().is_empty()
        || text.chars().count() > MAX_TEXT
        || text.chars().any(char::is_control)
    {
        return Err(format!(
            "the text of an annotation is one line with 1 to {MAX_TEXT} characters"
        ));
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
    let key = annotations_key(dataset);
    Ok((
        Transaction::default()
            .require(&key, revision)
            .put(key, Annotations { annotations }.encode_to_vec()),
        annotation,
    ))
}
