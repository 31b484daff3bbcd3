//! Reports the outputs that earlier runs have written, but that no sink writes any more.
//!
//! Without its sink, the lineage of an output is unknown, so it cannot be searched. But the run log
//! still has its path, and the contracts of the run that wrote it.

use super::targets::ErasureTarget;
use crate::error::EngineError;
use crate::run::RunOptions;
use runi_io::run_log::RunLog;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::Pipeline;
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The number of paths that one problem names. A sink can have a file for each interval.
const MAX_LISTED_PATHS: usize = 3;

/// Returns a problem for each scenario that has left local files which may have the subject's rows.
/// `pipelines` are all those of the environment.
pub(super) fn leftover_outputs(
    environment: &str,
    pipelines: &[&Pipeline],
    targets: &[ErasureTarget<'_>],
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let searched = || targets.iter().filter(|it| it.columns().next().is_some());
    let contracts: BTreeSet<&str> = searched().filter_map(contract_name).collect();

    // Only paths count, because sinks can be renamed, and their default names are positional.
    let mut covered = vec![LocationPattern::new(".runi")];
    covered.extend(searched().map(|target| LocationPattern::new(&target.location.path)));
    for sink in pipelines.iter().flat_map(|pipeline| &pipeline.sinks) {
        let location = options.connectors.written(&sink.dataset_location());
        covered.push(LocationPattern::new(&location.path));
    }

    let is_left = |path: &String| {
        let location = LocationPattern::new(path);
        location.is_local()
            && !covered.iter().any(|it| it.overlaps(&location))
            && options.root.join(path).exists()
    };

    let mut problems = Vec::new();
    for (scenario, paths) in written_paths(&options.root, environment, &contracts)? {
        let left: Vec<String> = paths.into_iter().filter(is_left).collect();
        if !left.is_empty() {
            problems.push(describe(&scenario, &left));
        }
    }
    Ok(problems)
}

fn contract_name<'a>(target: &ErasureTarget<'a>) -> Option<&'a str> {
    let of_sink = || Some(&target.sink?.contract.as_ref()?.contract);
    Some(&target.contract.or_else(of_sink)?.name)
}

/// The outputs of the runs that used one of the `contracts`, by scenario.
fn written_paths(
    root: &Path,
    environment: &str,
    contracts: &BTreeSet<&str>,
) -> Result<BTreeMap<String, BTreeSet<String>>, EngineError> {
    let mut paths: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();

    RunLog::at(root).read_last(0, |record| {
        let mut used = record.contracts.keys();
        if record.environment == environment && used.any(|it| contracts.contains(it.as_str())) {
            let written = record.outputs.iter().map(|output| output.path.clone());
            paths
                .entry(record.slug.clone())
                .or_default()
                .extend(written);
        }
        false
    })?;
    Ok(paths)
}

fn describe(scenario: &str, paths: &[String]) -> String {
    let (listed, others) = paths.split_at(paths.len().min(MAX_LISTED_PATHS));
    let others = match others.len() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };

    format!(
        "an earlier run of `{scenario}` wrote files that no sink names now: {}{others}; erase again \
         with the sink or the `--var` of that run, or delete them if they are no longer needed",
        quoted_list(listed)
    )
}
