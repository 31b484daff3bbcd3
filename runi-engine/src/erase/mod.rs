//! Erases a data subject's rows from all outputs and quarantines (the GDPR right to erasure).
//!
//! - `datasets` traces the lineage of every output column, and the masks applied to it.
//! - `roles` and `targets` determine which columns identify the subject of a row, and
//!   `former_lineage` which ones did so in earlier code.
//! - `subject` and `matcher` hold the subject's identifiers, and match rows against them.
//! - `stores` searches files and tables, and deletes rows.
//! - `leftovers` finds outputs that can no longer be searched, and `hash_schemes` those whose
//!   hashes the current keys and masks cannot reproduce.
//! - `report` lists what was deleted, and what could not be reached.
//!
//! The search runs to a fixpoint, until no target reveals another of the subject's keys. Only then
//! are rows deleted. Targets that reveal keys are erased last, so an interrupted erasure can be
//! retried.

mod datasets;
mod former_lineage;
mod hash_schemes;
mod leftovers;
mod matcher;
mod report;
mod roles;
mod stores;
mod subject;
mod targets;

pub use matcher::SubjectMatcher;
pub(crate) use report::last_logged_erasure;
pub use report::{ErasureReport, ErasureStatus, ErasureTargetKind, ErasureTargetReport};

use crate::error::EngineError;
use crate::run::{RunOptions, rewrites};
use datasets::{ErasureDatasets, reads};
use hash_schemes::{ExternalSchemes, describe_unmatchable};
use leftovers::leftover_outputs;
use matcher::MatchObservations;
use report::{ErasureStart, append_record};
use roles::{SUBJECT, SubjectRoles};
use runi_io::connector::ErasureMatches;
use runi_io::redaction::{HIDDEN, SourcePrivacy};
use runi_io::rewrites::DownstreamSource;
use runi_model::contract::{Contract, Field};
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{NodeKind, Pipeline, RowRoute};
use runi_model::text::shell_word;
use runi_model::types::DataType;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::Ordering::Relaxed;
use stores::ErasureStore;
use subject::{DataSubject, KnownIdentifier, canonical_text};
use targets::{ErasureTarget, SearchLayout, targets};

/// Identifies the data subject to erase. Deliberately not `Debug`, because it holds personal data.
pub struct ErasureRequest {
    /// The ID of the audit records. `None` generates one.
    pub id: Option<String>,
    pub contract: String,
    pub field: String,
    pub value: String,
    /// Contracts whose rows should be treated as the subject's own, even though they could describe
    /// other people.
    pub with: BTreeSet<String>,
    /// Asserts that all rows with the value belong to one person, even if they look like several.
    pub is_one_person: bool,
    /// Deletes the rows that reveal the subject's keys even if a target that needs those keys was
    /// unreachable.
    pub keeps_going: bool,
    /// The outputs of removed sinks that are known to be gone, by their paths in the report or a
    /// parent of those. It only applies to outputs that the erasure cannot check.
    pub assumed_deleted: Vec<String>,
    /// The outputs whose older rows have the same kind of key in each column as the current code
    /// writes, by their paths in the report or a parent of those. It applies to rows from another
    /// field, and to rows whose state was lost.
    pub assumed_same_lineage: Vec<String>,
    pub is_preview: bool,
    /// Downstream scenarios whose outputs are not erased. They must still learn that their inputs
    /// have only lost rows, and are not new data.
    pub other_readers: Vec<Pipeline>,
}

/// Why an erasure was rejected or aborted.
///
/// The messages omit an unknown `name`, because it may contain the subject's value. `known` lists
/// the valid names.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    #[error("the subject names a contract that no source or sink has")]
    UnknownContract { name: String, known: Vec<String> },
    #[error("`--with` names a contract that no source or sink has")]
    UnknownIncludedContract { name: String, known: Vec<String> },
    #[error("the subject names a field that `{contract}` does not have")]
    UnknownField {
        contract: String,
        name: String,
        known: Vec<String>,
    },
    #[error("the value does not have the type of its field, {0}")]
    WrongType(DataType),
    /// The rows that match the subject's `field` have more than one `key`.
    #[error(
        "the rows with this `{field}` have different values in `{key}`, so they may be several \
         people; nothing was erased"
    )]
    SeveralKeys { field: String, key: String },
    /// A row has one of the subject's keys, but not the subject's value in `field`.
    #[error(
        "a row of `{path}` has a key of the person, but another `{field}` or none, so they may be \
         several people; nothing was erased"
    )]
    SharedKey { path: String, field: String },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Erases a data subject from the outputs of `pipelines`, which must be in dependency order.
///
/// The start is recorded before the first deletion. The caller records the report.
///
/// # Errors
///
/// If the request is invalid or ambiguous, the search is interrupted, or the start cannot be
/// recorded. An unreachable target or a later interruption is not an error; it is in the report.
pub fn erase(
    pipelines: &[Pipeline],
    request: &ErasureRequest,
    options: &RunOptions,
) -> Result<ErasureReport, EraseError> {
    let started_at = runi_io::run_log::rfc3339(chrono::Utc::now());
    let mut not_reached = if request.is_preview {
        Vec::new()
    } else {
        remove_cluster_temp_files(pipelines, options)?
    };

    let datasets = ErasureDatasets::new(pipelines, options);
    let (contract, field) = subject_field(&datasets.contracts(), request)?;
    let text = canonical_text(&field.ty, &request.value)
        .ok_or_else(|| EraseError::WrongType(field.ty.clone()))?;
    let roles = SubjectRoles::new(datasets, contract, field, request);

    let known = HashSet::from([KnownIdentifier {
        identifier: SUBJECT,
        keyed: Vec::new(),
        text,
    }]);
    let data_subject = DataSubject {
        identifiers: &roles.identifiers,
        known,
        ambiguous: HashSet::new(),
    };
    let mut erasure = Erasure {
        pipelines,
        request,
        options,
        data_subject,
    };

    let mut targets = targets(&roles, request, options);
    let environment = pipelines
        .first()
        .map(|pipeline| pipeline.environment.clone())
        .unwrap_or_default();
    let all_pipelines = Vec::from_iter(pipelines.iter().chain(&request.other_readers));
    let leftovers = leftover_outputs(
        &environment,
        &all_pipelines,
        &mut targets,
        &request.assumed_deleted,
        options,
    );
    not_reached.extend(leftovers.not_reached);

    let searches = erasure.search(&targets)?;
    if !request.is_one_person {
        erasure.check_one_person(&targets, &searches)?;
    }

    let id = request
        .id
        .clone()
        .unwrap_or_else(|| uuid::Uuid::now_v7().to_string());
    let subject = format!("{}.{}", contract.name, field.name);

    if !request.is_preview {
        let start = ErasureStart {
            id: &id,
            status: ErasureStatus::Started,
            started_at: &started_at,
            subject: &subject,
            environment: &environment,
            found: rows_to_remove(&targets, &searches),
        };
        append_record(&options.root, &start)?;
    }
    let external = ExternalSchemes::find(&roles.datasets, &targets, options);
    let status = erasure.remove_all(&mut targets, searches, &external);

    targets.retain(ErasureTarget::is_reported);
    targets.sort_by_key(|target| target.report.kind);
    let keys = roles
        .identifiers
        .iter()
        .enumerate()
        .skip(1)
        .filter(|(at, _)| erasure.data_subject.values(*at).next().is_some());

    Ok(ErasureReport {
        id,
        status,
        started_at,
        subject,
        environment,
        is_preview: request.is_preview,
        keys: keys
            .map(|(_, identifier)| identifier.name.clone())
            .collect(),
        not_reached,
        not_searched: [
            leftovers.not_searched,
            not_searched(pipelines, &targets, request),
        ]
        .concat(),
        locations: targets.into_iter().map(|target| target.report).collect(),
    })
}

/// Counts the subject's rows by path, except in sources.
fn rows_to_remove<'a>(
    targets: &'a [ErasureTarget<'_>],
    searches: &[ErasureSearch],
) -> BTreeMap<&'a str, u64> {
    let mut rows = BTreeMap::new();
    for (target, search) in targets.iter().zip(searches) {
        if target.report.kind != ErasureTargetKind::Source
            && let Ok((found, _)) = search
            && found.own() > 0
        {
            *rows.entry(target.report.path.as_str()).or_insert(0) += found.own();
        }
    }
    rows
}

/// Removes the temporary files of killed cluster runs, and reports those that remain.
fn remove_cluster_temp_files(
    pipelines: &[Pipeline],
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let mut problems = Vec::new();
    for pipeline in pipelines {
        let slug = &pipeline.slug;
        let state = pipeline.cluster_state(&options.project);
        // Only the scenario's next run can complete the commit, which would restore the erased
        // rows.
        if runi_io::commit::is_committing(&options.root, &state)? {
            let why = format!(
                "a run of `{slug}` has not published all of its outputs; run \
                 `runi runs trigger {slug} --wait`, and erase again"
            );
            return Err(EngineError::context("cannot erase")(why));
        }
        if runi_io::temp::sweep_below(&options.root, &state, &options.connectors)?.1 > 0 {
            problems.push(format!(
                "a run of `{slug}` still has temporary files; run \
                 `runi runs trigger {slug} --wait`, and erase again"
            ));
        }
    }
    Ok(problems)
}

/// Resolves the field that identifies the subject. A foreign key resolves to its target.
fn subject_field<'a>(
    contracts: &BTreeMap<&str, &'a Contract>,
    request: &ErasureRequest,
) -> Result<(&'a Contract, &'a Field), EraseError> {
    let known = || contracts.keys().map(|name| (*name).to_owned()).collect();
    if let Some(name) = request
        .with
        .iter()
        .find(|name| !contracts.contains_key(name.as_str()))
    {
        return Err(EraseError::UnknownIncludedContract {
            name: name.clone(),
            known: known(),
        });
    }

    let Some(&contract) = contracts.get(request.contract.as_str()) else {
        return Err(EraseError::UnknownContract {
            name: request.contract.clone(),
            known: known(),
        });
    };
    let field = contract
        .field(&request.field)
        .ok_or_else(|| EraseError::UnknownField {
            contract: contract.name.clone(),
            name: request.field.clone(),
            known: contract
                .fields
                .iter()
                .map(|field| field.name.clone())
                .collect(),
        })?;

    let reference = contract
        .references
        .iter()
        .find(|reference| reference.column == field.name);
    let target = reference.and_then(|to| {
        contracts
            .get(to.contract.as_str())
            .copied()
            .and_then(|own| Some((own, own.field(&to.target)?)))
    });
    Ok(target.unwrap_or((contract, field)))
}

fn not_searched(
    pipelines: &[Pipeline],
    targets: &[ErasureTarget<'_>],
    request: &ErasureRequest,
) -> Vec<String> {
    let goldens = pipelines.iter().flat_map(|pipeline| &pipeline.goldens);
    let goldens: Vec<String> = goldens.flat_map(|golden| golden.files()).cloned().collect();

    let sinks = pipelines
        .iter()
        .flat_map(|pipeline| &pipeline.sinks)
        .filter(|sink| sink.route != RowRoute::Invalid);
    let outputs = sinks.map(|sink| sink.location.of_all_intervals().path);
    let unrelated: Vec<String> = outputs
        .filter(|path| targets.iter().all(|target| target.report.path != *path))
        .collect();
    let some = |paths: &[String]| quoted_list(paths.get(..3).unwrap_or(paths));

    let is_hashed = targets
        .iter()
        .flat_map(ErasureTarget::columns)
        .any(|column| !column.form.keyed.is_empty());

    let all = [
        (!unrelated.is_empty()).then(|| {
            format!(
                "outputs to which no lineage and no `@references` leads, such as {}",
                some(&unrelated)
            )
        }),
        Some(
            "quarantined records in which all cells that could name the person are `***`"
                .to_owned(),
        ),
        Some(
            "backups, snapshots, earlier versions of objects, and copies made by users or \
             other tools"
                .to_owned(),
        ),
        Some(
            "outputs that no sink names any more, and that the run log does not record".to_owned(),
        ),
        Some("free text that only mentions the person".to_owned()),
        (!request.assumed_same_lineage.is_empty()).then(|| {
            format!(
                "other keys in the older rows of {}, which `--assume-same-lineage` names",
                quoted_list(&request.assumed_same_lineage)
            )
        }),
        is_hashed.then(|| "hashes and tokens of another spelling".to_owned()),
        (!goldens.is_empty()).then(|| {
            format!(
                "goldens and their history in git, such as {}",
                some(&goldens)
            )
        }),
    ];
    all.into_iter().flatten().collect()
}

type ErasureSearch = Result<(ErasureMatches, MatchObservations), EngineError>;

struct Erasure<'a> {
    pipelines: &'a [Pipeline],
    request: &'a ErasureRequest,
    options: &'a RunOptions,
    data_subject: DataSubject<'a>,
}

impl Erasure<'_> {
    /// Searches all targets. A row can only be attributed to another person once all keys are
    /// known. That makes its keys ambiguous, along with any keys found through them, so the search
    /// repeats.
    fn search(&mut self, targets: &[ErasureTarget<'_>]) -> Result<Vec<ErasureSearch>, EngineError> {
        loop {
            let searches = self.follow_keys(targets)?;
            let before = self.data_subject.ambiguous.len();
            self.data_subject.ambiguous.extend(
                searches
                    .iter()
                    .flatten()
                    .flat_map(|(_, observations)| observations.ambiguous_keys.iter().cloned()),
            );
            if self.data_subject.ambiguous.len() == before {
                return Ok(searches);
            }
        }
    }

    /// Searches the targets until no new keys are found.
    fn follow_keys(
        &mut self,
        targets: &[ErasureTarget<'_>],
    ) -> Result<Vec<ErasureSearch>, EngineError> {
        let mut searches: Vec<(Option<usize>, ErasureSearch)> = targets
            .iter()
            .map(|_| (None, Ok(Default::default())))
            .collect();
        let mut has_searched = true;
        while has_searched {
            has_searched = false;
            for (target, (known_before, search)) in targets.iter().zip(&mut searches) {
                let known = (target.layouts.values())
                    .flat_map(SearchLayout::compared_columns)
                    .map(|column| self.data_subject.values(column.role.identifier).count())
                    .sum();
                let may_have_other_columns =
                    target.may_have_dropped_columns() || target.unknown_lineage.is_some();
                if known == 0 && !may_have_other_columns
                    || known_before.replace(known) == Some(known)
                {
                    continue;
                }

                *search = self.match_rows(target, &|store, matcher| store.search(matcher));
                match search {
                    Ok((_, observations)) => {
                        self.data_subject.known.extend(observations.learned.drain())
                    }
                    Err(EngineError::Interrupted) => return Err(EngineError::Interrupted),
                    Err(_) => {}
                }
                has_searched = true;
            }
        }

        Ok(searches.into_iter().map(|(_, search)| search).collect())
    }

    fn match_rows(
        &self,
        target: &ErasureTarget<'_>,
        each: &dyn Fn(
            &ErasureStore<'_>,
            &mut SubjectMatcher,
        ) -> Result<ErasureMatches, EngineError>,
    ) -> ErasureSearch {
        let mut matcher = SubjectMatcher::new(target, &self.data_subject, self.options)?;
        let mut found = ErasureMatches::default();
        for store in ErasureStore::all(target, self.options)? {
            found.add(each(&store, &mut matcher)?);
        }
        Ok((found, matcher.observations))
    }

    fn check_one_person(
        &self,
        targets: &[ErasureTarget<'_>],
        searches: &[ErasureSearch],
    ) -> Result<(), EraseError> {
        let Some(subject) = self.data_subject.identifiers.get(SUBJECT) else {
            return Ok(());
        };

        // One email address can have many orders, but one name can belong to many people.
        for (at, key) in self
            .data_subject
            .identifiers
            .iter()
            .enumerate()
            .filter(|(_, key)| key.depth == 1 && !subject.is_email)
        {
            let values = || self.data_subject.values(at);
            if values().any(|one| {
                values()
                    .any(|other| one.keyed == other.keyed && one.text.trim() != other.text.trim())
            }) {
                return Err(EraseError::SeveralKeys {
                    field: subject.name.clone(),
                    key: key.name.clone(),
                });
            }
        }

        let stranger = targets.iter().zip(searches).find(|(_, search)| {
            search
                .as_ref()
                .is_ok_and(|(_, observations)| observations.has_other_subject)
        });
        stranger.map_or(Ok(()), |(target, _)| {
            Err(EraseError::SharedKey {
                path: target.report.path.clone(),
                field: subject.name.clone(),
            })
        })
    }

    /// Adds the search results to the target's report. `has_rows` is whether any target has rows of
    /// the subject.
    fn describe(
        &self,
        target: &mut ErasureTarget<'_>,
        found: ErasureMatches,
        observations: &MatchObservations,
        has_rows: bool,
    ) {
        let mut problems = Vec::new();
        if target.report.kind == ErasureTargetKind::Source && found.rows > 0 {
            let problem = if target.location.format.is_log() {
                "Runi cannot delete messages, so those that are unread or wait for a window \
                 bring the person back; erase again when the stream has written them, and let \
                 the brokers delete them"
            } else {
                "Runi does not change sources, so the next run brings the person back; remove \
                 their rows here"
            };
            problems.push(problem.to_owned());
        }
        if target.is_former_output && found.old_rows > 0 {
            let problem = "earlier versions of the table have the person's rows; ask its owner to \
                 vacuum it, which permanently deletes those versions";
            problems.push(problem.to_owned());
        }
        if target.report.kind != ErasureTargetKind::Source {
            problems.extend(self.describe_shared(target, &found, observations));
        }
        if observations.is_populated {
            problems.extend(target.unknown_lineage.clone());
        }
        if found.shared_rows > 0 {
            problems.extend(target.layouts.values().flat_map(|it| it.doubts.clone()));
        }
        if target.location.format.is_log()
            && target.report.kind != ErasureTargetKind::Source
            && found.rows > 0
        {
            problems.push(
                "only brokers delete messages; produce tombstones for a compacted \
                 topic, or wait for its retention"
                    .to_owned(),
            );
        }
        if target.location.plugin_connector().is_some()
            && target.report.kind != ErasureTargetKind::Source
            && target.columns().next().is_some()
        {
            problems.push(
                "a plugin has forwarded its rows; look for the person in the system \
                 that received them"
                    .to_owned(),
            );
        }
        if observations.has_unreadable {
            problems.push(
                "it has cells that were encrypted with another key; erase again in an \
                 environment with that key"
                    .to_owned(),
            );
        }
        if target.report.kind != ErasureTargetKind::Source || target.is_former_output {
            let why = "which Runi cannot trace to a source; undo the change of its scenario and \
                 erase again, or check these rows yourself";
            problems.extend(
                observations
                    .untraceable
                    .iter()
                    .map(|part| format!("the person may be in {part}, {why}")),
            );
        }
        if found.is_in_paths {
            problems.push(
                "the log of the table keeps the name of the person's partition; copy the rows to \
                 a new table, and delete this one"
                    .to_owned(),
            );
        }
        problems.extend(self.blind_spots(target, &found, has_rows));
        if target.report.kind != ErasureTargetKind::Source
            && found.rows > 0
            && let Ok(connector) = self.options.connectors.get(&target.location)
            && let Some(eraser) = connector.eraser()
            && let Some(note) = eraser.retention_note(&target.location)
        {
            target.report.notes.push(note.to_owned());
        }

        target.report.found = found;
        target.report.problems.extend(problems);
    }

    /// Explains what to do about the rows that name the subject, but are kept.
    fn describe_shared(
        &self,
        target: &ErasureTarget<'_>,
        found: &ErasureMatches,
        observations: &MatchObservations,
    ) -> Option<String> {
        if found.shared_rows == 0 {
            return found.has_old_shared_rows.then(|| {
                format!(
                    "earlier versions have rows that name the person, but may be about other \
                     people; `runi table vacuum {} --keep 0s` shows how to delete those versions",
                    shell_word(&target.report.path)
                )
            });
        }

        let is_circular =
            |name: &&String| **name == self.request.contract || self.request.with.contains(*name);
        let with: Vec<String> = observations
            .mentioned_by
            .iter()
            .filter(|name| !is_circular(name) && !observations.others.contains(*name))
            .chain(&observations.others)
            .map(|name| format!("--with {name}"))
            .collect();
        let or = if with.is_empty() {
            String::new()
        } else {
            format!(", or add `{}` if they are the person's own", with.join(" "))
        };

        Some(format!(
            "rows that may be about other people name the person, and stay; change them in the \
             sources{or}"
        ))
    }

    /// Explains why the search may have missed rows, because it could not compare masked values.
    fn blind_spots(
        &self,
        target: &ErasureTarget<'_>,
        found: &ErasureMatches,
        has_rows: bool,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        let is_comparable = |column: &targets::SearchedColumn| {
            let identifier = self.data_subject.identifiers.get(column.role.identifier);
            let mut values = self.data_subject.values(column.role.identifier).peekable();
            match values.peek() {
                // The subject may have no orders, but must have a key.
                None => !has_rows || identifier.is_some_and(|identifier| identifier.depth > 1),
                Some(_) => values.any(|known| column.form.keyed.starts_with(&known.keyed)),
            }
        };

        if let Some(column) = target
            .columns()
            .next()
            .filter(|_| target.sink.is_some() && !target.columns().any(is_comparable))
        {
            let key = self
                .data_subject
                .identifiers
                .get(column.role.identifier)
                .map_or("", |identifier| &identifier.name);
            problems.push(format!(
                "no row contains the person's `{key}` in the form that `{}` has; \
                     erase them by this field, too",
                column.name
            ));
        }

        let has_key = target.columns().any(|column| {
            let is_key = column.role.identifier != SUBJECT && column.role.mentioned_by.is_none();
            is_key
                && self
                    .data_subject
                    .values(column.role.identifier)
                    .any(|known| column.form.keyed.starts_with(&known.keyed))
        });
        let has_no_match = target.report.kind == ErasureTargetKind::Output
            && found.own() + found.shared_rows == 0
            && !has_key;
        if let Some(column) = target.columns().find(|column| {
            has_no_match && column.needs_spelling && column.role.identifier == SUBJECT
        }) {
            problems.push(format!(
                "`{}` has no hash of this spelling, but may have one of another; erase again \
                 with the address exactly as the source had it",
                column.name
            ));
        }

        problems
    }

    /// Deletes the subject's rows from all targets, and adds the results to their reports.
    fn remove_all(
        &self,
        targets: &mut [ErasureTarget<'_>],
        searches: Vec<ErasureSearch>,
        external: &ExternalSchemes,
    ) -> ErasureStatus {
        let has_rows = searches.iter().flatten().any(|(found, _)| found.own() > 0);
        let mut order: Vec<_> = targets.iter_mut().zip(searches).collect();
        let depth = |target: &ErasureTarget<'_>| {
            target
                .identifiers()
                .iter()
                .filter_map(|at| self.data_subject.identifiers.get(*at))
                .map(|known| known.depth)
                .min()
        };
        order.sort_by_key(|(target, _)| {
            let reveals_keys = target.identifiers().len() > 1;
            (
                target.includes_outputs,
                reveals_keys,
                Reverse(depth(target)),
            )
        });

        let mut status = ErasureStatus::Finished;
        let mut waits_for: Option<String> = None;
        for (target, mut search) in order {
            // The rows that were just removed from those outputs no longer count.
            if target.includes_outputs && !self.request.is_preview {
                search = self.match_rows(target, &|store, matcher| store.search(matcher));
            }

            let unmatchable = search.and_then(|(found, observations)| {
                self.describe(target, found, &observations, has_rows);
                self.remove(target, waits_for.as_deref())?;
                describe_unmatchable(target, &observations, external, self.options)
            });
            let problem = match unmatchable {
                Ok(None) => continue,
                Ok(Some(problem)) => problem,
                // The remaining targets are still described, but `remove` no longer changes them.
                Err(EngineError::Interrupted) => {
                    status = ErasureStatus::Interrupted;
                    "interrupted before all rows were removed and counted; erase again".to_owned()
                }
                Err(error) => self.redact_value(&format!("{}: {error}", error.code())),
            };

            target.report.problems.push(problem);
            if target.report.kind != ErasureTargetKind::Source
                && depth(target) > Some(0)
                && !self.request.keeps_going
            {
                waits_for.get_or_insert_with(|| target.report.path.clone());
            }
        }
        status
    }

    /// Deletes the subject's rows from a target. `waits_for` names an unreachable target that can
    /// only be searched by the subject's keys.
    fn remove(
        &self,
        target: &mut ErasureTarget<'_>,
        waits_for: Option<&str>,
    ) -> Result<(), EngineError> {
        // A table's transaction log can contain values from files that were already deleted.
        let may_have = target.report.found.own() > 0
            || target.location.format.is_versioned() && target.columns().next().is_some();
        if target.report.kind == ErasureTargetKind::Source
            || target.location.only_appends()
            || !may_have
        {
            return Ok(());
        }
        if !self.request.is_preview && self.options.interrupt.load(Relaxed) {
            return Err(EngineError::Interrupted);
        }

        if let Some(other) =
            waits_for.filter(|_| target.identifiers().len() > 1 && target.report.found.own() > 0)
        {
            let why = format!(
                "its rows stay, because they hold the keys for `{other}`; erase again when that \
                 works, or add `--keep-going`"
            );
            target.report.problems.push(why);
            return Ok(());
        }
        if self.request.is_preview {
            return Ok(());
        }

        let own = readers(self.pipelines, target);
        let readers = [own.clone(), readers(&self.request.other_readers, target)].concat();
        let check = || {
            own.iter()
                .try_for_each(|reader| rewrites::check_has_read(reader, self.options))
        };
        let environment = self
            .pipelines
            .first()
            .map_or("", |pipeline| &pipeline.environment);

        let tracked = if target.report.found.rows > 0 {
            readers.as_slice()
        } else {
            &[]
        };
        let (found, _) = rewrites::track(tracked, environment, self.options, || {
            self.match_rows(target, &|store, matcher| store.erase(matcher, &check))
        })?;
        target.report.removed = found.own();
        Ok(())
    }

    /// Redacts the subject's value from a message, where it can appear in a partition name.
    fn redact_value(&self, message: &str) -> String {
        let message = SourcePrivacy::default().shown_path("", message);
        if self.request.value.len() > 3 {
            message.replace(&self.request.value, HIDDEN)
        } else {
            message.into_owned()
        }
    }
}

fn readers(pipelines: &[Pipeline], target: &ErasureTarget<'_>) -> Vec<DownstreamSource> {
    let partition = target.sink.map_or(&[][..], |sink| &sink.partition);
    let mut readers = Vec::new();
    for pipeline in pipelines
        .iter()
        .filter(|pipeline| pipeline.interval.is_none())
    {
        for node in &pipeline.nodes {
            if matches!(
                &node.kind,
                NodeKind::Source(source)
                    if !source.previous && reads(&source.location.path, &target.location, partition)
            ) {
                readers.push(DownstreamSource {
                    pipeline: pipeline.clone(),
                    source: node.id,
                });
            }
        }
    }
    readers
}
