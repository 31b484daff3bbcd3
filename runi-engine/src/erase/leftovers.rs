//! Reports the outputs that earlier runs have written, but that no sink writes any more.
//!
//! Without its sink, the lineage of an output is unknown, so it cannot be searched unless a
//! source reads it. But the run log still has its path, and the contracts of the run that wrote it.

use super::report::ErasureTargetKind;
use super::targets::ErasureTarget;
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::connector::StateTarget;
use runi_io::run_log::{LogEntry, RunLog};
use runi_model::diagnostics::quoted_list;
use runi_model::glob::parents;
use runi_model::ir::{DataLocation, DatabaseSystem, Pipeline, StorageFormat, is_bucket};
use runi_model::location_pattern::LocationPattern;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The number of paths that one problem names. A sink can have a file for each interval.
const MAX_LISTED_PATHS: usize = 3;

const ASSUME_DELETED: &str =
    "if you have verified that the data is gone, pass its path to `--assume-deleted`";

/// Messages about the outputs that may have the subject's rows.
#[derive(Default)]
pub(super) struct Leftovers {
    /// The outputs that still exist or cannot be checked, and the parts of the run log that cannot
    /// be read.
    pub(super) not_reached: Vec<String>,
    /// The outputs that cannot be checked, but that the user has declared deleted.
    pub(super) not_searched: Vec<String>,
}

/// A source that the erasure searches.
struct SearchedSource<'t, 'a> {
    target: &'t mut ErasureTarget<'a>,
    pattern: LocationPattern,
    /// The [keys](LocationPattern::key) of its files, which are listed on first use.
    files: OnceCell<BTreeSet<String>>,
}

impl<'t, 'a> SearchedSource<'t, 'a> {
    fn new(target: &'t mut ErasureTarget<'a>) -> Self {
        Self {
            pattern: LocationPattern::new(&target.location.qualified_path()),
            files: OnceCell::new(),
            target,
        }
    }

    /// Whether it reads the whole table, directory or file at a logged path.
    fn reads(&self, output: &LocationPattern, options: &RunOptions) -> bool {
        let location = &self.target.location;
        let is_same = self.pattern.may_equal(output);
        if location.format.is_table() || location.format.is_log() {
            return is_same;
        }
        if !self.pattern.overlaps(output) {
            return false;
        }

        // If they cannot be listed, the output is reported as if there were no source.
        let files = self.files.get_or_init(|| {
            let names = options.connectors.file_names(location, &options.root);
            let names = names.unwrap_or_default().into_iter();
            names.map(|it| LocationPattern::new(&it).key()).collect()
        });
        is_same && !files.is_empty() || files.contains(&output.key())
    }
}

/// `pipelines` are all those of the environment. For `assumed_deleted`, see
/// [`super::ErasureRequest::assumed_deleted`]. Also sets [`ErasureTarget::is_former_output`].
pub(super) fn leftover_outputs(
    environment: &str,
    pipelines: &[&Pipeline],
    targets: &mut [ErasureTarget<'_>],
    assumed_deleted: &[String],
    options: &RunOptions,
) -> Leftovers {
    let is_searched = |target: &ErasureTarget<'_>| target.columns().next().is_some();
    let searched = targets.iter().filter(|target| is_searched(target));
    let contracts: BTreeSet<&str> = searched.flat_map(contract_names).collect();
    let (sources, outputs): (Vec<_>, Vec<_>) = targets
        .iter_mut()
        .filter(|target| is_searched(target))
        .partition(|target| target.report.kind == ErasureTargetKind::Source);
    let mut sources: Vec<_> = sources.into_iter().map(SearchedSource::new).collect();

    // Only paths count, because sinks can be renamed, and their default names are positional.
    let mut covered = vec![LocationPattern::new(".runi")];
    for output in outputs {
        covered.push(LocationPattern::new(&output.location.qualified_path()));
    }
    for sink in pipelines.iter().flat_map(|pipeline| &pipeline.sinks) {
        let location = options.connectors.written(&sink.dataset_location());
        covered.push(LocationPattern::new(&location.qualified_path()));
    }

    let mut leftovers = Leftovers::default();
    let mut written = BTreeMap::new();
    match read_outputs(&options.root, environment, &contracts, &mut written) {
        Ok(damaged) if damaged.is_empty() => {}
        Ok(damaged) => leftovers.not_reached.push(format!(
            "`.runi/runs/log.jsonl` has damaged lines ({}), which may name outputs that no sink \
             names now; restore them from a backup, or check for such outputs yourself and delete \
             the lines, after which `runi runs --verify` reports a broken hash chain",
            abbreviate(&damaged)
        )),
        Err(error) => leftovers.not_reached.push(format!(
            "the run log may name outputs that no sink names now: {error}"
        )),
    }

    let mut failed_scopes = BTreeSet::new();
    for (scenario, paths) in written {
        let (mut existing, mut unverified, mut assumed) = (Vec::new(), Vec::new(), Vec::new());
        for path in paths {
            let pattern = LocationPattern::new(&path);
            if covered.iter().any(|it| it.overlaps(&pattern)) {
                continue;
            }
            if let Some(source) = sources.iter_mut().find(|it| it.reads(&pattern, options)) {
                source.target.is_former_output = true;
                continue;
            }
            if pattern.is_local() {
                existing.extend(options.root.join(&path).exists().then_some(path));
                continue;
            }

            // A store that is down would time out once for each of its objects. An expected failure
            // says nothing about the rest of the store.
            let waiver = assumed_deleted
                .iter()
                .find_map(|it| covering_prefix(it, &path));
            let scope = waiver.unwrap_or_else(|| store_of(&path)).to_owned();
            let location =
                remote_location(&path, pipelines).filter(|_| !failed_scopes.contains(&scope));
            let found = location.map(|location| has_data(&location, options));
            if matches!(found, Some(Err(_))) {
                failed_scopes.insert(scope);
            }

            match found {
                Some(Ok(true)) => existing.push(path),
                Some(Ok(false)) => {}
                _ if waiver.is_some() => assumed.push(path),
                Some(Err(error)) => leftovers.not_reached.push(format!(
                    "`{path}`, which an earlier run of `{scenario}` wrote, and which cannot be \
                     checked: {error}; {ASSUME_DELETED}"
                )),
                None => unverified.push(path),
            }
        }

        if !existing.is_empty() {
            leftovers.not_reached.push(format!(
                "an earlier run of `{scenario}` wrote outputs that no sink names now: {}; erase \
                 again with the sink or the `--var` of that run, or delete them if nothing else \
                 uses them. If another tool writes them now, add a source for each, so that an \
                 erasure searches it",
                abbreviate(&existing)
            ));
        }
        if !unverified.is_empty() {
            leftovers.not_reached.push(format!(
                "{}, which an earlier run of `{scenario}` wrote, and which may still exist; erase \
                 again with the sink of that run, or, {ASSUME_DELETED}",
                abbreviate(&unverified)
            ));
        }
        if !assumed.is_empty() {
            leftovers.not_searched.push(format!(
                "{}, which an earlier run of `{scenario}` wrote, and which `--assume-deleted` names",
                abbreviate(&assumed)
            ));
        }
    }
    leftovers
}

/// Returns `prefix` if it is `path` or a parent of it. It must at least name the store, so that
/// `s3://$UNSET` covers nothing.
fn covering_prefix<'a>(prefix: &'a str, path: &str) -> Option<&'a str> {
    let prefix = prefix.trim_end_matches('/');
    let is_above = path == prefix || parents(path).any(|parent| parent == prefix);
    (is_above && prefix.len() >= store_of(path).len()).then_some(prefix)
}

/// The bucket of an object, or the database of a table.
fn store_of(path: &str) -> &str {
    let mut directories = parents(path);
    let store = if is_bucket(path) {
        directories.nth(2)
    } else {
        directories.next_back()
    };
    store.unwrap_or(path)
}

/// The object or database table at a [logged path](DataLocation::qualified_path). A table on a
/// server needs the connection of a current source or sink in the same database.
fn remote_location(path: &str, pipelines: &[&Pipeline]) -> Option<DataLocation> {
    if is_bucket(path) {
        // The format does not matter for a listing.
        return Some(DataLocation::new(path, StorageFormat::Arrow));
    }

    let (scheme, table) = path.split_once("://")?;
    if let Some(system) = DatabaseSystem::parse(scheme).filter(|system| system.is_embedded()) {
        let connection = None;
        let format = StorageFormat::Database { system, connection };
        return Some(DataLocation::new(table, format));
    }

    let mut known = pipelines.iter().flat_map(|pipeline| {
        let sources = pipeline.sources().map(|(_, source)| &source.location);
        sources.chain(pipeline.sinks.iter().map(|sink| &sink.location))
    });
    let sibling =
        known.find(|it| it.format.is_database() && store_of(&it.path) == store_of(path))?;
    Some(DataLocation::new(path, sibling.format.clone()))
}

/// Whether a table has rows, or a store has an object at or below the path.
fn has_data(location: &DataLocation, options: &RunOptions) -> Result<bool, StorageError> {
    let (connectors, root) = (&options.connectors, &options.root);
    let store = connectors.get(location)?.state();
    let store = store.ok_or_else(|| StorageError::no_connector(location))?;
    let target = StateTarget { root, location };

    if location.format.is_database() {
        return Ok(store.load(&target)?.has_rows);
    }
    Ok(store.has_objects_below(&target)? || !connectors.file_names(location, root)?.is_empty())
}

fn contract_names<'a>(target: &ErasureTarget<'a>) -> Vec<&'a str> {
    let of_sink = target.sink.and_then(|sink| sink.contract.as_ref());
    let of_source = target.contracts.iter().copied();
    let contracts = of_source.chain(of_sink.map(|binding| &binding.contract));
    contracts.map(|contract| contract.name.as_str()).collect()
}

/// Adds the outputs of the runs that used one of the `contracts` to `paths`, by scenario. Returns
/// the numbers of the damaged lines.
fn read_outputs(
    root: &Path,
    environment: &str,
    contracts: &BTreeSet<&str>,
    paths: &mut BTreeMap<String, BTreeSet<String>>,
) -> Result<Vec<String>, StorageError> {
    let (mut line, mut damaged) = (0_u64, Vec::new());

    RunLog::at(root).read_from(0, |entry| {
        line += 1;
        match entry {
            LogEntry::Run(run) if run.environment == environment => {
                let mut used = run.contracts.keys();
                if used.any(|it| contracts.contains(it.as_str())) {
                    let written = run.outputs.into_iter().map(|output| output.path);
                    paths.entry(run.slug).or_default().extend(written);
                }
            }
            LogEntry::Unreadable => damaged.push(line.to_string()),
            LogEntry::Run(_) | LogEntry::Alerts(..) | LogEntry::Skipped(_) => {}
        }
    })?;
    Ok(damaged)
}

fn abbreviate(items: &[String]) -> String {
    let (listed, others) = items.split_at(items.len().min(MAX_LISTED_PATHS));
    match others.len() {
        0 => quoted_list(listed),
        count => format!("{}, and {count} more", quoted_list(listed)),
    }
}
