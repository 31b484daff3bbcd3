//! Finds sources whose directory or glob descends into the `outputs` of an environment. Every
//! environment would read those files as inputs.

use super::file_set::FileSet;
use super::glob::{alternatives, directory_prefix};
use super::labeled::{LinkResolver, WorkspaceScenarios};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::source_includes_outputs;
use runi_model::glob::is_glob;
use runi_model::ir::scheme;
use runi_model::location_pattern::LocationPattern;

/// Stands for any date, without the braces of `${start}`. A date never matches a name like `dev`.
const ANY_DATE: &str = "2*";

pub(super) fn nested_outputs(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
) -> Vec<Diagnostic> {
    let locate = |path: &str| match scheme(path) {
        Some(_) => LocationPattern::new(path),
        None => LocationPattern::new(&links.resolve(path)),
    };
    let outputs = links.locations().iter();
    let outputs: Vec<_> = outputs.map(|path| (path, locate(path))).collect();
    if outputs.is_empty() {
        return Vec::new();
    }

    let mut found = Vec::new();
    for (file, facts) in scenarios {
        for source in &facts.sources {
            let glob = source
                .dataset_path()
                .replace("${start}", ANY_DATE)
                .replace("${end}", ANY_DATE);
            let patterns: Vec<_> = alternatives(&glob).iter().map(|it| locate(it)).collect();

            let nested = outputs
                .iter()
                .find(|(_, location)| patterns.iter().any(|it| descends_into(it, location)));
            if let Some((path, _)) = nested {
                let span = source.span(file);
                found.push(source_includes_outputs(span, source.dataset_path(), path));
            }
        }
    }
    found
}

/// Whether the listing of `source` starts above `outputs`, and can reach it. A source that starts
/// at or below it reads those outputs on purpose, and listings skip hidden directories.
fn descends_into(source: &LocationPattern, outputs: &LocationPattern) -> bool {
    if !source.overlaps(outputs) {
        return false;
    }

    let (read, written) = (source.canonical(), outputs.canonical());
    let start = directory_prefix(&source.literal_prefix().canonical());
    let is_listed = written
        .strip_prefix(&start)
        .is_some_and(|below| !below.split('/').any(|name| name.starts_with(['.', '_'])));

    // A glob matches only files, so `data/*` does not reach into `data/dev`.
    let files = FileSet::glob(&format!("{written}/**"));
    is_listed && (!is_glob(&read) || FileSet::glob(&read).overlaps(&files))
}
