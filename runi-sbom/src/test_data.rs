//! The input data of golden tests. A golden without its own input reads the source's data, so the
//! artifact must include it.
//!
//! Production data must stay out of artifacts, so only committed files count as test data, and only
//! if they have no sensitive columns.

use crate::contents::SourceCommit;
use crate::error::ArtifactError;
use runi_lang::workspace::Workspace;
use runi_model::ir::{DataLocation, Pipeline, SourceNode};
use std::collections::BTreeSet;
use std::path::Path;

/// The sources for which a golden names no file, with their names.
fn sources(pipeline: &Pipeline) -> impl Iterator<Item = (&String, &SourceNode)> {
    let goldens = || {
        pipeline
            .goldens
            .iter()
            .filter(|golden| pipeline.synthetic_for(golden).is_none())
    };
    let is_read = move |name: &String| {
        goldens().any(|golden| golden.inputs.iter().all(|(view, _)| view != name))
    };
    pipeline
        .sources()
        .map(|(node, source)| (&node.name, source))
        .filter(move |(name, source)| !source.previous && is_read(name))
}

/// The paths of the committed files that the goldens of a pipeline read from its sources.
pub(crate) fn committed<'p>(
    pipeline: &'p Pipeline,
    commit: &'p SourceCommit,
) -> impl Iterator<Item = &'p String> {
    sources(pipeline)
        .map(|(_, source)| &source.location.path)
        .filter(|path| commit.tree.stat(path).is_some_and(|stat| !stat.is_dir))
}

/// Checks that no input of a golden is a file whose columns `workspace` labels. `pipelines` are those
/// of its environment.
///
/// # Errors
/// If the artifact would contain sensitive rows.
pub(crate) fn check_labels(
    workspace: &Workspace,
    pipelines: &[Pipeline],
    commit: Option<&SourceCommit>,
) -> Result<(), ArtifactError> {
    let mut packed: Vec<(&Pipeline, DataLocation)> = Vec::new();
    for pipeline in pipelines {
        let paths: Vec<&String> = commit
            .into_iter()
            .flat_map(|commit| committed(pipeline, commit))
            .collect();
        let of_sources = sources(pipeline)
            .map(|(_, source)| source.location.clone())
            .filter(|location| paths.contains(&&location.path));

        let named = pipeline
            .goldens
            .iter()
            .flat_map(|golden| {
                golden
                    .inputs
                    .iter()
                    .map(|(_, path)| path)
                    .chain(&golden.before)
            })
            .filter_map(|path| DataLocation::from_path(path.as_str()));
        packed.extend(of_sources.chain(named).map(|location| (pipeline, location)));
    }
    if packed.is_empty() {
        return Ok(());
    }

    let readers: Vec<_> = packed
        .iter()
        .map(|(_, location)| (location, None))
        .collect();
    for ((pipeline, location), labels) in packed.iter().zip(workspace.declared_labels(&readers)) {
        if !labels.sensitive.is_empty() {
            return Err(ArtifactError::SensitiveData {
                scenario: pipeline.slug.clone(),
                path: location.path.clone(),
                columns: labels.sensitive.into_iter().collect(),
            });
        }
    }
    Ok(())
}

/// Explains which golden tests will lack data in the artifact, and how to fix them.
pub(crate) fn missing(pipelines: &[Pipeline], commit: Option<&SourceCommit>) -> BTreeSet<String> {
    let mut missing = BTreeSet::new();
    for pipeline in pipelines {
        for (name, SourceNode { location, .. }) in sources(pipeline) {
            let (scenario, path) = (&pipeline.slug, &location.path);
            // The test itself explains why it cannot read these.
            let is_unreadable = location.scheme().is_some()
                || location.format.is_database()
                || Path::new(path).has_root()
                || location.encryption_key().is_some();

            if !is_unreadable
                && commit
                    .is_none_or(|commit| committed(pipeline, commit).all(|known| known != path))
            {
                let extension = Path::new(path)
                    .extension()
                    .and_then(|extension| extension.to_str());
                let file = format!(
                    "golden/{name}.{}",
                    extension
                        .filter(|known| ["csv", "jsonl"].contains(known))
                        .unwrap_or("jsonl")
                );
                missing.insert(format!(
                    "a golden of `{scenario}` reads `{path}`, which stays out of the artifact \
                     because it is not a committed file; write rows for the test to `{file}`, \
                     and add `{name}=\"{file}\"` to `@golden`"
                ));
            }
        }
    }

    missing
}
