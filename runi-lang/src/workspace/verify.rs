//! Checks the workspace as a whole, and files and secrets that must exist.
//!
//! These checks run every time and are not queries, because the disk can change without a change of
//! the workspace's files.

use super::directory::join;
use super::files::{FileTree, WorkspaceScope, leaves_workspace};
use super::index::ExportNamespace;
use super::links::DiskLinks;
use super::{Environment, Workspace};
use crate::check::{
    ContractEntry, DatasetKey, RequirementKind, RunRequirement, ScenarioFacts,
    check_across_scenarios, check_expiry,
};
use globset::GlobSet;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::{nearest, workspace as problems};
use runi_model::glob::{is_glob, literal_prefix, matcher, parents, trim_path};
use runi_model::graph::ScenarioGraph;
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

impl Workspace {
    /// The problems that do not belong to the check of a single file.
    pub(super) fn verify(&self) -> Vec<Diagnostic> {
        let mut found = self.settings.reading.diagnostics.clone();
        found.extend(
            self.settings
                .packages
                .iter()
                .chain(&self.settings.plugins)
                .cloned(),
        );
        found.extend(self.tree.problems());

        let manifest = self.manifest();
        found.extend(
            self.tree
                .misplaced(&WorkspaceScope::of(manifest))
                .iter()
                .map(|path| super::misplaced::diagnostic(path, manifest)),
        );
        found.extend(
            self.files
                .values()
                .filter_map(|file| file.unreadable.as_deref().cloned()),
        );
        found.extend(
            self.files
                .values()
                .filter_map(|file| file.herd.as_ref())
                .flat_map(|herd| herd.diagnostics.iter().cloned()),
        );

        self.clashes(&mut found);
        self.herd_clashes(&mut found);
        found.extend(
            self.unused_overrides()
                .into_iter()
                .map(|unused| unused.warning),
        );

        let scenarios: Vec<(&str, &ScenarioFacts)> = self.scenarios().collect();
        dependencies(&scenarios, &mut found);
        let denies_inference = manifest.denies_inference;
        let links = DiskLinks::new(self.tree.as_ref(), self.manifest().environments.values());
        found.extend(check_across_scenarios(
            &scenarios,
            &|name| self.contract_of_endpoint(name),
            &links,
            denies_inference,
        ));

        found.extend(
            self.now
                .iter()
                .flat_map(|now| check_expiry(&scenarios, *now)),
        );
        self.requirements(&scenarios, &mut found);
        found
    }

    /// The contract with this name, or the one that is inferred from the sink with this qualified
    /// name.
    fn contract_of_endpoint(&self, name: &str) -> Option<ContractEntry> {
        if !name.contains('.') {
            return self.index.contract(name);
        }
        let sinks = self.datasets.get(&DatasetKey::Name(name.to_owned()));
        sinks.first()?.contract.clone()
    }

    fn clashes(&self, found: &mut Vec<Diagnostic>) {
        for clash in self.index.clashes() {
            let (path, export) = clash.later;
            if path == clash.first.0 && export.item == clash.first.1.item {
                // Lowering already reported duplicates within one file, because only it knows both
                // ranges.
                continue;
            }
            let span = DiagnosticSpan::item(path, &*export.item);
            let first = DiagnosticSpan::item(clash.first.0, &*clash.first.1.item);
            let shown = export
                .item
                .split_once('/')
                .map_or(&*export.item, |(_, name)| name);
            found.push(match clash.space {
                ExportNamespace::Contract => {
                    problems::duplicate_contract(span, &export.name, first)
                }
                ExportNamespace::Step => problems::duplicate_step(span, shown, first),
                ExportNamespace::Scenario => {
                    problems::duplicate_scenario(span, shown, &export.name, first)
                }
            });
        }
    }

    fn herd_clashes(&self, found: &mut Vec<Diagnostic>) {
        let mut first: BTreeMap<&str, DiagnosticSpan> = BTreeMap::new();
        for (path, file) in &self.files {
            let Some(herd) = file.herd() else { continue };
            let range = file.herd.as_ref().and_then(|reading| reading.name_range);
            let span = range.map_or_else(
                || DiagnosticSpan::file(path.as_ref()),
                |range| DiagnosticSpan::range(path.as_ref(), range),
            );
            match first.get(herd.name.as_str()) {
                Some(earlier) => {
                    found.push(problems::duplicate_herd(span, &herd.name, earlier.clone()))
                }
                None => {
                    first.insert(&herd.name, span);
                }
            }
        }
    }

    fn requirements(&self, scenarios: &[(&str, &ScenarioFacts)], found: &mut Vec<Diagnostic>) {
        let written: BTreeSet<&str> = scenarios
            .iter()
            .flat_map(|(_, facts)| facts.outputs())
            .map(trim_path)
            .collect();

        let mut disk = ExistenceCache {
            tree: self.tree.as_ref(),
            environment: self.environment(),
            written,
            known: FxHashMap::default(),
            suggestions: SUGGESTIONS,
        };

        for (path, file) in &self.files {
            for requirement in &file.check.checked.requirements {
                if !disk.has(requirement) {
                    found.push(disk.problem(
                        requirement,
                        DiagnosticSpan {
                            path: path.to_string(),
                            at: requirement.at.clone(),
                        },
                    ));
                }
            }
        }
    }
}

/// Reports scenarios that wait for each other.
fn dependencies(scenarios: &[(&str, &ScenarioFacts)], found: &mut Vec<Diagnostic>) {
    let graph = ScenarioGraph::new(
        scenarios
            .iter()
            .map(|(_, facts)| (facts.inputs(), facts.outputs())),
    );
    let span = |(path, facts): &(&str, &ScenarioFacts)| {
        DiagnosticSpan::item(*path, format!("Scenario/{}", facts.name))
    };

    for cycle in graph.cycles() {
        let members: Vec<&(&str, &ScenarioFacts)> = cycle
            .iter()
            .filter_map(|node| scenarios.get(*node))
            .collect();
        let Some((first, others)) = members.split_first() else {
            continue;
        };
        let names: Vec<String> = members
            .iter()
            .map(|(_, facts)| facts.slug.clone())
            .collect();
        let others = others
            .iter()
            .map(|member| (span(member), member.1.slug.clone()))
            .collect();
        found.push(problems::scenario_cycle(span(first), &names, others));
    }
}

/// The maximum number of suggestions for missing paths in one check. Each suggestion compares the
/// path with all written paths. If thousands of files are missing, the data is missing and the
/// paths have no typos.
const SUGGESTIONS: usize = 50;

/// The maximum number of directories in which a check looks for the files of a pattern.
const MAX_DIRECTORIES: usize = 10_000;

/// Checks whether paths and secrets exist, and caches the results.
struct ExistenceCache<'w> {
    tree: &'w dyn FileTree,
    environment: &'w Environment,
    /// Paths that a sink writes. They need not exist yet.
    written: BTreeSet<&'w str>,
    known: FxHashMap<(RequirementKind, &'w str), bool>,
    /// The number of suggestions that are left.
    suggestions: usize,
}

/// Whether `path` matches the template `text` for some values of its variables.
fn matches_template(text: &str, path: &str) -> bool {
    let mut pattern = String::new();
    for (at, part) in text.split("${").enumerate() {
        let literal = if at == 0 {
            part
        } else {
            part.split_once('}').map_or("", |(_, rest)| rest)
        };
        pattern.push_str(if at == 0 { "" } else { "*" });
        pattern.push_str(&globset::escape(literal));
    }
    text == path
        || globset::Glob::new(&pattern)
            .is_ok_and(|pattern| pattern.compile_matcher().is_match(path))
}

impl<'w> ExistenceCache<'w> {
    fn has(&mut self, requirement: &'w RunRequirement) -> bool {
        let key = (requirement.kind, requirement.value.as_str());
        if let Some(known) = self.known.get(&key) {
            return *known;
        }
        let exists = self.exists_uncached(requirement.kind, &requirement.value);
        self.known.insert(key, exists);
        exists
    }

    fn exists_uncached(&self, kind: RequirementKind, value: &str) -> bool {
        if kind == RequirementKind::Secret {
            return self.environment.secret(value).is_some();
        }

        let path = trim_path(value);
        if self.is_outside(kind, path) {
            return false;
        }

        let below_root = self
            .tree
            .disk_root()
            .and_then(|root| Path::new(path).strip_prefix(root).ok()?.to_str());
        let path = below_root.unwrap_or(path);

        if leaves_workspace(path) {
            // Only a run reads data outside the workspace, so it finds out whether the file exists.
            return true;
        }
        if self.tree.is_partial() {
            // Data is rarely committed, so a commit does not show whether a file exists.
            return true;
        }

        match kind {
            // Only a run knows which partitions an output has.
            RequirementKind::Glob | RequirementKind::NewFiles | RequirementKind::File
                if parents(path).any(|parent| self.is_written(parent)) =>
            {
                true
            }
            // `runi test --update` creates the file. Until then the golden test fails and reports
            // it.
            RequirementKind::Golden => true,
            RequirementKind::Glob => self.matches(path),
            RequirementKind::NewFiles => {
                let directory = literal_prefix(path)
                    .rsplit_once('/')
                    .map(|(directory, _)| directory);
                directory.is_none_or(|directory| {
                    self.tree.stat(directory).is_some_and(|stat| stat.is_dir)
                }) || self.matches(path)
            }
            RequirementKind::Directory => {
                self.is_written(path)
                    || self.tree.stat(path).is_some_and(|stat| stat.is_dir)
                    || self.is_written_below(path)
            }
            _ if is_glob(path) => self.matches(path),
            RequirementKind::File => {
                self.is_written(path)
                    || self.tree.stat(path).is_some()
                    || self.is_written_below(path)
            }
            _ => self.is_written(path) || self.tree.stat(path).is_some_and(|stat| !stat.is_dir),
        }
    }

    /// Absolute paths depend on the machine, so only an environment may set them, and never for a
    /// test. `..` is never allowed.
    fn is_outside(&self, kind: RequirementKind, path: &str) -> bool {
        let is_test = matches!(kind, RequirementKind::GoldenInput | RequirementKind::Golden);
        let bound = || {
            self.environment
                .sources
                .values()
                .chain(self.environment.sinks.values())
                .any(|r| r.args.values().any(|value| matches_template(value, path)))
                || self.environment.datasets.location.iter().any(|directory| {
                    let directory = directory.trim_end_matches('/');
                    matches_template(&format!("{directory}/${{name}}"), path)
                })
        };
        leaves_workspace(path)
            && (is_test || path.split(['/', '\\']).any(|part| part == "..") || !bound())
    }

    fn is_written(&self, path: &str) -> bool {
        self.written.contains(path)
    }

    fn is_written_below(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        self.written
            .range(prefix.as_str()..)
            .next()
            .is_some_and(|written| written.starts_with(&prefix))
    }

    /// Whether a written or an existing file matches a glob.
    fn matches(&self, pattern: &str) -> bool {
        let Some(glob) = matcher(pattern) else {
            return false;
        };
        let literal = literal_prefix(pattern);
        let written = self
            .written
            .range(literal..)
            .take_while(|path| path.starts_with(literal))
            .any(|path| glob.is_match(path));
        let dir = literal.rsplit_once('/').map_or("", |(dir, _)| dir);
        let depth = if pattern.contains("**") {
            16
        } else {
            pattern.matches('/').count() - dir.matches('/').count() + 1
        };
        written || self.any_match(dir, &glob, depth, &mut { MAX_DIRECTORIES })
    }

    /// Whether a file below `dir` matches. Assumes a match after `left` directories, because links
    /// can form cycles.
    fn any_match(&self, dir: &str, glob: &GlobSet, depth: usize, left: &mut usize) -> bool {
        let Some(fewer) = left.checked_sub(1) else {
            return true;
        };
        *left = fewer;
        let paths: Vec<String> = self
            .tree
            .names(dir)
            .iter()
            .map(|name| join(dir, name))
            .collect();
        if paths.iter().any(|path| glob.is_match(path)) {
            return true;
        }
        let is_dir = |path: &&String| self.tree.stat(path).is_some_and(|stat| stat.is_dir);
        depth > 1
            && paths
                .iter()
                .filter(is_dir)
                .any(|path| self.any_match(path, glob, depth - 1, left))
    }

    fn problem(&mut self, requirement: &RunRequirement, span: DiagnosticSpan) -> Diagnostic {
        let value = trim_path(&requirement.value);
        match requirement.kind {
            RequirementKind::Secret => {
                problems::missing_secret(span, value, &self.environment.name)
            }
            kind if self.is_outside(kind, value) => problems::path_outside(span, value),
            RequirementKind::Glob => problems::empty_glob(span, value),
            _ if is_glob(value) => problems::empty_glob(span, value),
            _ if self.is_linked(value) => problems::linked_path(span, value),
            _ => problems::missing_path(span, value, self.suggest_path(value).as_deref()),
        }
    }

    /// Whether a path leads through a link. The target is not reported, because a link could be
    /// used to probe for files on this machine.
    fn is_linked(&self, path: &str) -> bool {
        !leaves_workspace(path)
            && self
                .tree
                .disk_root()
                .is_some_and(|root| runi_state::path_without_links(root, path).is_err())
    }

    /// The existing or written file that was probably meant. Each part of the path may have a typo.
    fn suggest_path(&mut self, path: &str) -> Option<String> {
        self.suggestions = self.suggestions.checked_sub(1)?;
        if leaves_workspace(path) {
            return None;
        }
        let mut found = String::new();
        let mut differs = false;
        for part in path.split('/') {
            let names = self.tree.names(&found);
            let name = if names.iter().any(|name| name == part) {
                part
            } else {
                differs = true;
                nearest(part, names.iter().map(String::as_str))?
            };
            found = join(&found, name);
        }
        let on_disk =
            (differs && self.tree.stat(&found).is_some_and(|stat| !stat.is_dir)).then_some(found);
        on_disk.or_else(|| nearest(path, self.written.iter().copied()).map(str::to_owned))
    }
}
