//! The input data of golden tests. A golden without its own input reads the source's data, so the
//! artifact must include it.
//!
//! Production data must stay out of artifacts, so only committed files count as test data.

use crate::contents::SourceCommit;
use runi_model::ir::{Pipeline, SourceNode};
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
