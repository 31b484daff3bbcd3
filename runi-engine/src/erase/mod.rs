//! Removes the rows of one person from all outputs and quarantines.
//!
//! ```text
//! flow, datasets   where the columns of all outputs come from, and which masks they have passed
//! roles, targets    which columns tell whose a row is
//! person, matcher    the values that name the person, and the rows that have them
//! stores           searches files and tables, and removes rows
//! report           what was removed, and what was not reached
//! ```
//!
//! The search repeats until no target tells another key of the person. Only then are rows removed.
//! The targets that tell keys come last, so an erasure that was killed can be repeated.

mod datasets;
mod flow;
mod matcher;
mod person;
mod report;
mod roles;
mod stores;
mod targets;

pub use matcher::SubjectMatcher;
pub use report::{ErasureReport, ErasureTargetKind, ErasureTargetReport};

use crate::error::EngineError;
use crate::run::{RunOptions, rewrites};
use datasets::{ErasureDatasets, reads};
use matcher::MatchObservations;
use person::{DataSubject, KnownIdentifier, canonical_text};
use roles::{SUBJECT, SubjectRoles};
use runi_io::connector::ErasureMatches;
use runi_io::redaction::{HIDDEN, SourcePrivacy};
use runi_io::rewrites::DownstreamSource;
use runi_model::contract::{Contract, Field};
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{NodeKind, Pipeline, RowRoute};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use stores::ErasureStore;
use targets::{ErasureTarget, targets};

/// Whom to erase. It cannot be printed.
pub struct ErasureRequest {
    pub contract: String,
    pub field: String,
    pub value: String,
    /// The contracts whose rows are the person's own, although they could be about others.
    pub with: BTreeSet<String>,
    /// Whether all rows with the value are of one person, although they look like those of several.
    pub is_one_person: bool,
    /// Whether to remove the rows that tell the person's keys, although a target that needs these
    /// was not reached.
    pub keeps_going: bool,
    pub is_preview: bool,
    /// Scenarios whose outputs are out of reach. They still have to learn which of their inputs
    /// have only lost rows.
    pub other_readers: Vec<Pipeline>,
}

/// Why an erasure has changed nothing, or has stopped.
#[derive(Debug)]
pub enum EraseError {
    /// The request does not fit the workspace. `what` is a sentence without `name`, which may have
    /// the value. `known` has the names that were possible.
    Unknown {
        what: String,
        name: String,
        known: Vec<String>,
    },
    /// The field does not have such values. The text is its type.
    WrongType(String),
    /// The rows may be those of several people, as a sentence.
    SeveralPeople(String),
    Engine(EngineError),
}

impl From<EngineError> for EraseError {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

/// Erases a person from what `pipelines` have written. They must be in the order in which they run.
///
/// # Errors
/// A target that cannot be reached is not an error, but part of the report.
pub fn erase(
    pipelines: &[Pipeline],
    request: &ErasureRequest,
    options: &RunOptions,
) -> Result<ErasureReport, EraseError> {
    let started_at = runi_io::run_log::rfc3339(chrono::Utc::now());
    let not_reached = if request.is_preview {
        Vec::new()
    } else {
        sweep_cluster_states(pipelines, options)?
    };

    let datasets = ErasureDatasets::of(pipelines);
    let (contract, field) = subject(&datasets.contracts(), request)?;
    let text = canonical_text(&field.ty, &request.value)
        .ok_or_else(|| EraseError::WrongType(field.ty.to_string()))?;
    let roles = SubjectRoles::new(datasets, contract, field, request);

    let known = HashSet::from([KnownIdentifier {
        identifier: SUBJECT,
        keyed: Vec::new(),
        text,
    }]);
    let person = DataSubject {
        identifiers: &roles.identifiers,
        known,
        doubtful: HashSet::new(),
    };
    let mut erasure = Erasure {
        pipelines,
        request,
        options,
        person,
    };

    let mut targets = targets(&roles, &options.project);
    let searches = erasure.search(&targets)?;
    if !request.is_one_person {
        erasure.check_one_person(&targets, &searches)?;
    }

    let has_rows = searches.iter().flatten().any(|(found, _)| found.own() > 0);
    let mut order: Vec<_> = targets.iter_mut().zip(searches).collect();
    let depth = |target: &ErasureTarget<'_>| {
        target
            .identifiers()
            .iter()
            .filter_map(|at| roles.identifiers.get(*at))
            .map(|known| known.depth)
            .min()
    };
    order.sort_by_key(|(target, _)| (target.identifiers().len() > 1, Reverse(depth(target))));

    let mut waits_for: Option<String> = None;
    for (target, search) in order {
        let done = search.and_then(|(found, seen)| {
            erasure.describe(target, found, &seen, has_rows);
            erasure.remove(target, waits_for.as_deref())
        });
        match done {
            Ok(()) => {}
            Err(EngineError::Interrupted) => return Err(EngineError::Interrupted.into()),
            Err(error) => {
                target
                    .report
                    .problems
                    .push(erasure.without_value(&format!("{}: {error}", error.code())));
                if target.report.kind != ErasureTargetKind::Source
                    && depth(target) > Some(0)
                    && !request.keeps_going
                {
                    waits_for.get_or_insert_with(|| target.report.path.clone());
                }
            }
        }
    }

    let is_empty = |target: &ErasureTarget<'_>| {
        target.report.found == ErasureMatches::default() && target.report.problems.is_empty()
    };
    targets.retain(|target| {
        target.sink.is_some()
            || target.report.kind == ErasureTargetKind::Source
            || !is_empty(target)
    });
    targets.sort_by_key(|target| target.report.kind);
    let keys = roles
        .identifiers
        .iter()
        .enumerate()
        .skip(1)
        .filter(|(at, _)| erasure.person.values(*at).next().is_some());

    Ok(ErasureReport {
        id: uuid::Uuid::now_v7().to_string(),
        started_at,
        subject: format!("{}.{}", contract.name, field.name),
        environment: pipelines
            .first()
            .map(|pipeline| pipeline.environment.clone())
            .unwrap_or_default(),
        is_preview: request.is_preview,
        keys: keys
            .map(|(_, identifier)| identifier.name.clone())
            .collect(),
        not_reached,
        not_searched: not_searched(pipelines, &targets),
        targets: targets.into_iter().map(|target| target.report).collect(),
    })
}

/// Removes the temporary files of the runs of a cluster that were killed, and says which ones stay.
fn sweep_cluster_states(
    pipelines: &[Pipeline],
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let mut problems = Vec::new();
    for pipeline in pipelines {
        let (slug, state) = (&pipeline.slug, pipeline.cluster_state(&options.project));
        // Only the next run of the scenario completes the publish. It would bring the person back.
        if runi_io::commit::is_publishing(&options.root, &state)? {
            let why = format!(
                "a run of `{slug}` has not published all of its outputs; run \
                 `runi runs trigger {slug} --wait`, and erase again"
            );
            return Err(EngineError::context("cannot erase")(why));
        }
        if runi_io::temp::sweep_below(&options.root, &state)?.1 > 0 {
            problems.push(format!(
                "a run of `{slug}` still has temporary files; run \
                 `runi runs trigger {slug} --wait`, and erase again"
            ));
        }
    }
    Ok(problems)
}

/// The field that names the person. A reference stands for its target.
fn subject<'a>(
    contracts: &BTreeMap<&str, &'a Contract>,
    request: &ErasureRequest,
) -> Result<(&'a Contract, &'a Field), EraseError> {
    let find = |name: &String, by: &str| {
        let known = contracts.keys().map(|name| (*name).to_owned()).collect();
        contracts
            .get(name.as_str())
            .copied()
            .ok_or(EraseError::Unknown {
                what: format!("{by} names a contract that no source or sink has"),
                name: name.clone(),
                known,
            })
    };
    request
        .with
        .iter()
        .try_for_each(|name| find(name, "`--with`").map(drop))?;

    let contract = find(&request.contract, "the subject")?;
    let field = contract
        .field(&request.field)
        .ok_or_else(|| EraseError::Unknown {
            what: format!(
                "the subject names a field that `{}` does not have",
                contract.name
            ),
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

fn not_searched(pipelines: &[Pipeline], targets: &[ErasureTarget<'_>]) -> Vec<String> {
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
            "backups, snapshots, earlier versions of objects, and copies that people or other \
             programs have made"
                .to_owned(),
        ),
        Some(
            "outputs that no scenario writes any more, or that an earlier `--var` or override \
             has named"
                .to_owned(),
        ),
        Some(
            "columns that no sink writes any more, except in Delta tables, and free text that \
             only mentions the person"
                .to_owned(),
        ),
        is_hashed.then(|| {
            "hashes and tokens that were made with an earlier `mask_key` or mask, \
             or of another spelling"
                .to_owned()
        }),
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
    person: DataSubject<'a>,
}

impl Erasure<'_> {
    /// Only when all keys are known can a row be somebody else's. Its keys are then in doubt, and
    /// so are those that they have led to.
    fn search(&mut self, targets: &[ErasureTarget<'_>]) -> Result<Vec<ErasureSearch>, EngineError> {
        loop {
            let (searches, before) = (self.follow_keys(targets)?, self.person.doubtful.len());
            self.person.doubtful.extend(
                searches
                    .iter()
                    .flatten()
                    .flat_map(|(_, seen)| seen.doubted.iter().cloned()),
            );
            if self.person.doubtful.len() == before {
                return Ok(searches);
            }
        }
    }

    /// Searches each target again whenever more values of its columns are known.
    fn follow_keys(
        &mut self,
        targets: &[ErasureTarget<'_>],
    ) -> Result<Vec<ErasureSearch>, EngineError> {
        let mut searches: Vec<(Option<usize>, ErasureSearch)> = targets
            .iter()
            .map(|_| (None, Ok(Default::default())))
            .collect();
        let mut is_done = false;
        while !std::mem::replace(&mut is_done, true) {
            for (target, (known_then, search)) in targets.iter().zip(&mut searches) {
                let known = target
                    .columns()
                    .map(|column| self.person.values(column.role.identifier).count())
                    .sum();
                // A table keeps the columns that its sink has lost.
                let is_table = target.report.kind == ErasureTargetKind::Output
                    && target.location.format.is_versioned();
                if known == 0 && !is_table || known_then.replace(known) == Some(known) {
                    continue;
                }

                *search = self.match_rows(target, &|store, matcher| store.search(matcher));
                match search {
                    Ok((_, seen)) => self.person.known.extend(seen.learned.drain()),
                    Err(EngineError::Interrupted) => return Err(EngineError::Interrupted),
                    Err(_) => {}
                }
                is_done = false;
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
        let (mut matcher, mut found) = (
            SubjectMatcher::new(target, &self.person, self.options)?,
            ErasureMatches::default(),
        );
        for store in ErasureStore::all(target, self.options)? {
            found.add(each(&store, &mut matcher)?);
        }
        Ok((found, matcher.seen))
    }

    fn check_one_person(
        &self,
        targets: &[ErasureTarget<'_>],
        searches: &[ErasureSearch],
    ) -> Result<(), EraseError> {
        let Some(subject) = self.person.identifiers.get(SUBJECT) else {
            return Ok(());
        };

        // One address can have many orders, but one name can be that of many people.
        for (at, key) in self
            .person
            .identifiers
            .iter()
            .enumerate()
            .filter(|(_, key)| key.depth == 1 && !subject.is_email)
        {
            let values = || self.person.values(at);
            if values().any(|one| {
                values()
                    .any(|other| one.keyed == other.keyed && one.text.trim() != other.text.trim())
            }) {
                return Err(EraseError::SeveralPeople(format!(
                    "the rows with this `{}` have different values in `{}`",
                    subject.name, key.name
                )));
            }
        }

        let stranger = targets
            .iter()
            .zip(searches)
            .find(|(_, search)| search.as_ref().is_ok_and(|(_, seen)| seen.has_stranger));
        stranger.map_or(Ok(()), |(target, _)| {
            let why = format!(
                "a row of `{}` has a key of the person, but another `{}` or none",
                target.report.path, subject.name
            );
            Err(EraseError::SeveralPeople(why))
        })
    }

    /// `has_rows` is whether any target has rows of the person.
    fn describe(
        &self,
        target: &mut ErasureTarget<'_>,
        found: ErasureMatches,
        seen: &MatchObservations,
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
        if target.report.kind != ErasureTargetKind::Source && found.shared_rows > 0 {
            let is_circular = |name: &&String| {
                **name == self.request.contract || self.request.with.contains(*name)
            };
            let with: Vec<String> = seen
                .mentioned_by
                .iter()
                .filter(|name| !is_circular(name) && !seen.others.contains(*name))
                .chain(&seen.others)
                .map(|name| format!("--with {name}"))
                .collect();
            let or = if with.is_empty() {
                String::new()
            } else {
                format!(", or add `{}` if they are the person's own", with.join(" "))
            };
            problems.push(format!(
                "rows that may be about other people name the person, and \
                 stay; change them in the sources{or}"
            ));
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
                "a plugin has passed its rows on; look for the person in the system \
                 that received them"
                    .to_owned(),
            );
        }
        if seen.has_unreadable {
            problems.push(
                "it has cells that were encrypted with another key; erase again in an \
                 environment with that key"
                    .to_owned(),
            );
        }
        if target.report.kind != ErasureTargetKind::Source {
            let why = "which Runi cannot trace to a source; undo the change of its scenario and \
                 erase again, or check these rows yourself";
            problems.extend(
                seen.outdated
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

    /// Explains why the search may have missed rows, because it could not compare masked values.
    fn blind_spots(
        &self,
        target: &ErasureTarget<'_>,
        found: &ErasureMatches,
        has_rows: bool,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        let is_comparable = |column: &targets::SearchedColumn| {
            let (identifier, mut values) = (
                self.person.identifiers.get(column.role.identifier),
                self.person.values(column.role.identifier).peekable(),
            );
            match values.peek() {
                // The person need not have orders, but they have a key.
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
                .person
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
                    .person
                    .values(column.role.identifier)
                    .any(|known| column.form.keyed.starts_with(&known.keyed))
        });
        let is_open = target.report.kind == ErasureTargetKind::Output
            && found.own() + found.shared_rows == 0
            && !has_key;
        if let Some(column) = target
            .columns()
            .find(|column| is_open && column.needs_spelling && column.role.identifier == SUBJECT)
        {
            problems.push(format!(
                "`{}` has no hash of this spelling, but may have one of another; erase again \
                 with the address exactly as the source had it",
                column.name
            ));
        }

        problems
    }

    /// `waits_for` is a target that was not reached, and that only the person's keys lead to.
    fn remove(
        &self,
        target: &mut ErasureTarget<'_>,
        waits_for: Option<&str>,
    ) -> Result<(), EngineError> {
        // The log of a table can know the values of files that are gone.
        let may_have = target.report.found.own() > 0
            || target.location.format.is_versioned() && target.columns().next().is_some();
        if target.report.kind == ErasureTargetKind::Source
            || target.location.only_appends()
            || !may_have
        {
            return Ok(());
        }

        if let Some(other) =
            waits_for.filter(|_| target.identifiers().len() > 1 && target.report.found.own() > 0)
        {
            let why = format!(
                "its rows stay, because they tell the keys for `{other}`; erase again when that \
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

    /// The name of a partition can have the value.
    fn without_value(&self, message: &str) -> String {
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
            if matches!(&node.kind, NodeKind::Source(source) if !source.previous && reads(&source.location.path, &target.location, partition))
            {
                readers.push(DownstreamSource {
                    pipeline: pipeline.clone(),
                    source: node.id,
                });
            }
        }
    }
    readers
}
