//! The data that goldens read. Without an input of its own, a golden reads the data of the source, so the artifact needs this too.
//!
//! Real data must stay out of artifacts. Data counts as made for tests if it is committed. Without a commit, it counts if git would add it, if it is
//! small, and if no scenario writes it.

use crate::contents::Commit;
use runi_lang::workspace::FileTree;
use runi_lang::workspace::ignored::{self, IgnoreRules};
use runi_model::ir::{NodeKind, Pipeline, SourceNode};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// The maximum size of a file that no commit vouches for, in bytes.
const MAX_UNCOMMITTED: usize = 1 << 20;

/// What an artifact gets of the data that goldens read from sources.
#[derive(Debug, Default)]
pub struct TestData {
    /// The paths of the files that it gets although no commit has them.
    pub uncommitted: BTreeSet<String>,
    /// Why goldens will fail in it, and what helps.
    pub missing: BTreeSet<String>,
}

/// The sources for which a golden names no file, with their names.
fn sources(pipeline: &Pipeline) -> impl Iterator<Item = (&String, &SourceNode)> {
    let is_read = |name: &String| pipeline.goldens.iter().any(|golden| golden.inputs.iter().all(|(view, _)| view != name));
    pipeline.nodes.iter().filter_map(move |node| match &node.kind {
        NodeKind::Source(source) if !source.previous && is_read(&node.name) => Some((&node.name, source)),
        _ => None,
    })
}

/// The paths of the committed files that the goldens of a pipeline read from its sources.
pub(crate) fn committed<'p>(pipeline: &'p Pipeline, commit: &'p Commit) -> impl Iterator<Item = &'p String> {
    sources(pipeline).map(|(_, source)| &source.location.path).filter(|path| commit.tree.stat(path).is_some_and(|stat| !stat.is_dir))
}

impl TestData {
    /// `pipelines` are those of the default environment. Others are likely to name real data.
    pub(crate) fn of(pipelines: &[Pipeline], tree: &dyn FileTree, commit: Option<&Commit>) -> Self {
        let written: BTreeSet<String> = pipelines.iter().flat_map(Pipeline::outputs).collect();
        let mut data = Self::default();
        for (pipeline, (name, source)) in pipelines.iter().flat_map(|pipeline| sources(pipeline).map(move |source| (pipeline, source))) {
            let path = &source.location.path;
            // The test itself explains why it cannot read these.
            if source.location.scheme().is_some() || Path::new(path).has_root() || source.location.encryption_key().is_some() {
                continue;
            }
            let reason = match commit {
                Some(commit) if committed(pipeline, commit).any(|known| known == path) => continue,
                _ if written.contains(path) => "a scenario writes it",
                _ if tree.stat(path).is_none_or(|stat| stat.is_dir) => "there is no single file with this name",
                Some(_) => "it is not committed",
                None if is_ignored(tree, path) => "it is hidden or ignored",
                None if !is_small(tree, path) => "it is not committed, and is a link or has more than 1 MiB",
                None => {
                    data.uncommitted.insert(path.clone());
                    continue;
                }
            };
            let (scenario, next) = (&pipeline.slug, format!("name a file with rows for the test: `@golden({name}=\"…\", …)`"));
            data.missing
                .insert(format!("a golden of `{scenario}` reads `{path}`, which stays out of the artifact because {reason}; {next}"));
        }
        data
    }
}

fn is_small(tree: &dyn FileTree, path: &str) -> bool {
    match tree.disk_root() {
        Some(root) => runi_state::read_file(root, path, MAX_UNCOMMITTED).is_ok(),
        None => tree.read(path).is_ok_and(|bytes| bytes.len() <= MAX_UNCOMMITTED),
    }
}

/// Whether the file or one of its directories is hidden, or is in an ignore file of the workspace.
fn is_ignored(tree: &dyn FileTree, path: &str) -> bool {
    let files = |directory: &str| {
        ignored::FILES.map(|name| Some(Arc::new(ignored::parse(&tree.read(&format!("{directory}{name}")).ok()?, directory))))
    };
    if path.split('/').any(|part| part.starts_with('.')) {
        return true;
    }
    let mut rules = IgnoreRules::top(files(""), None);
    for (end, _) in path.match_indices('/') {
        if rules.is_ignored(path.get(..end).unwrap_or_default(), true) {
            return true;
        }
        rules = rules.below(files(path.get(..=end).unwrap_or_default()));
    }
    rules.is_ignored(path, false)
}
