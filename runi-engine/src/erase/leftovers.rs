//! Reports the outputs that earlier runs have written, but that no sink writes any more.
//!
//! Without its sink, the lineage of an output is unknown, so it cannot be searched. But the run log
//! still has its path, and the contracts of the run that wrote it.

use super::targets::ErasureTarget;
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::run_log::{LogEntry, RunLog};
use runi_model::diagnostics::quoted_list;
use runi_model::ir::Pipeline;
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The number of paths that one problem names. A sink can have a file for each interval.
const MAX_LISTED_PATHS: usize = 3;

/// Messages about the outputs that may have the subject's rows.
#[derive(Default)]
pub(super) struct Leftovers {
    /// Local files that still exist, and the parts of the run log that cannot be read.
    pub(super) not_reached: Vec<String>,
    /// Tables and objects. Without their sinks, nothing tells whether they still exist.
    pub(super) not_searched: Vec<String>,
}

/// `pipelines` are all those of the environment.
pub(super) fn leftover_outputs(
    environment: &str,
    pipelines: &[&Pipeline],
    targets: &[ErasureTarget<'_>],
    options: &RunOptions,
) -> Leftovers {
    let searched = || targets.iter().filter(|it| it.columns().next().is_some());
    let contracts: BTreeSet<&str> = searched().filter_map(contract_name).collect();

    // Only paths count, because sinks can be renamed, and their default names are positional.
    let mut covered = vec![LocationPattern::new(".runi")];
    covered.extend(searched().map(|target| LocationPattern::new(&target.location.path)));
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

    for (scenario, paths) in written {
        let (mut files, mut unverified) = (Vec::new(), Vec::new());
        for path in paths {
            let location = LocationPattern::new(&path);
            if covered.iter().any(|it| it.overlaps(&location)) {
                continue;
            }

            if !location.is_local() {
                unverified.push(path);
            } else if options.root.join(&path).exists() {
                files.push(path);
            }
        }

        if !files.is_empty() {
            leftovers.not_reached.push(format!(
                "an earlier run of `{scenario}` wrote files that no sink names now: {}; erase again \
                 with the sink or the `--var` of that run, or delete them if they are no longer \
                 needed",
                abbreviate(&files)
            ));
        }
        if !unverified.is_empty() {
            leftovers.not_searched.push(format!(
                "{}, which an earlier run of `{scenario}` wrote, and which may still exist",
                abbreviate(&unverified)
            ));
        }
    }
    leftovers
}

fn contract_name<'a>(target: &ErasureTarget<'a>) -> Option<&'a str> {
    let of_sink = || Some(&target.sink?.contract.as_ref()?.contract);
    Some(&target.contract.or_else(of_sink)?.name)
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
