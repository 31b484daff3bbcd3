//! Finds tests that read real sensitive rows.
//!
//! The privacy proof covers outputs, but not the number of rows for which a condition such as
//! `email like 'a%'` is true.

use crate::case::TestCase;
use runi_model::glob::{is_glob, matcher};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode};
use std::path::{Path, PathBuf};

/// The first source of a golden that reads real sensitive data: either it is sensitive and has no
/// `input`, or its `input` is also read by a sensitive source in `pipelines`.
pub(super) fn source<'c>(case: &'c TestCase, pipelines: &[Pipeline]) -> Option<&'c str> {
    let real = || {
        pipelines
            .iter()
            .flat_map(|pipeline| &pipeline.nodes)
            .filter_map(sensitive_path)
    };
    let is_real = |node: &&PipelineNode| match case.inputs.locations.get(&node.name) {
        None => sensitive_path(node).is_some(),
        Some(own) => real().any(|real| share_files(&case.inputs.root, real, &own.path)),
    };
    case.pipeline
        .nodes
        .iter()
        .find(is_real)
        .map(|node| node.name.as_str())
}

fn sensitive_path(node: &PipelineNode) -> Option<&str> {
    match &node.kind {
        NodeKind::Source(source) if !source.previous && !node.sensitive.is_empty() => {
            Some(&source.location.path)
        }
        _ => None,
    }
}

/// Whether two paths may refer to the same file. Conservative: two globs are compared only by their
/// directories.
fn share_files(root: &Path, source: &str, input: &str) -> bool {
    let ((source, pattern), (input, input_pattern)) = (split(root, source), split(root, input));
    let Ok(source) = source.canonicalize() else {
        return false;
    };
    // Braces may be a placeholder that matches any string.
    let pattern = pattern
        .filter(|pattern| !pattern.contains('{') && input_pattern.is_none() && input.is_file());
    let glob = pattern.and_then(|pattern| matcher(&pattern));
    let is_read = |name: &Path| {
        name.strip_prefix(&source)
            .is_ok_and(|rest| glob.as_ref().is_none_or(|glob| glob.is_match(rest)))
    };
    // A symlink can point outside the source's directory, so try each prefix of the path both
    // resolved and unresolved.
    let mut names = input.ancestors().filter_map(|start| {
        Some(
            start
                .canonicalize()
                .ok()?
                .join(input.strip_prefix(start).ok()?),
        )
    });
    names.any(|name| is_read(&name) || source.starts_with(&name))
}

/// Splits a path into its literal prefix and, for a glob, the remaining pattern.
fn split(root: &Path, path: &str) -> (PathBuf, Option<String>) {
    let whole = root.join(path);
    let names: Vec<&str> = path.split('/').collect();
    match names
        .iter()
        .position(|name| is_glob(name))
        .filter(|_| !whole.exists())
        .and_then(|at| names.split_at_checked(at))
    {
        Some((fixed, rest)) => (root.join(fixed.join("/")), Some(rest.join("/"))),
        None => (whole, None),
    }
}
