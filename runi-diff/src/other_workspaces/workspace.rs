//! A workspace of the repository during the search: its features, the selected ones, and their
//! plans.

use super::WantedPaths;
use crate::impact::data_path::{DataPath, join, relative};
use crate::plans::{PlanOptions, plan_side};
use crate::report::SideInfo;
use crate::selection::{FileText, SelectionSeeds, read_texts};
use crate::side::DiffSide;
use rayon::prelude::*;
use runi_lang::check::paths;
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::{FileKind, MAX_BYTES};
use runi_lang::workspace::files::{FileRole, FileTree};
use runi_lang::workspace::manifest::{self, Environment};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::history::workspace_not_analyzed;
use runi_model::diagnostics::workspace::INVALID_TOML;
use runi_model::glob::is_glob;
use runi_model::ir::Pipeline;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct SearchedWorkspace {
    /// Relative to the repository's root.
    pub(super) directory: String,
    /// The name in messages.
    pub(super) name: String,
    /// The plans of the selected features.
    pub(super) pipelines: Vec<Pipeline>,
    /// Files that could not be analyzed.
    problems: Vec<Diagnostic>,
    /// The diagnostics of the latest call to `plan`.
    plan_problems: Vec<Diagnostic>,
    /// `None` if the workspace cannot be read.
    side: Option<DiffSide>,
    environment: Environment,
    /// The directory of the compared workspace. Paths in problems are relative to it.
    compared_directory: String,
    /// How messages refer to the side: `in the old version`.
    version: String,
    /// Loaded on demand.
    features: Option<Vec<FileText>>,
    seeds: SelectionSeeds,
    has_new_plans: bool,
    /// Whether this is the compared workspace.
    is_own: bool,
}

/// How a feature uses the paths that are searched for.
enum PathAccess {
    Reads,
    OnlyWrites,
}

impl SearchedWorkspace {
    /// Opens another workspace.
    pub(super) fn open(
        files: Option<Arc<dyn FileTree>>,
        directory: &str,
        compared_directory: &str,
        version: &str,
    ) -> Self {
        let mut workspace = Self {
            directory: directory.to_owned(),
            name: display_name("", directory),
            compared_directory: compared_directory.to_owned(),
            version: version.to_owned(),
            ..Self::default()
        };

        let Some(tree) = files else { return workspace };
        let bytes = match tree.read(manifest::FILE) {
            Ok(bytes) => bytes,
            Err(error) => {
                workspace.problem(
                    manifest::FILE,
                    &format!(
                        "its `Runi.toml` cannot be read: {}",
                        error.to_string().to_lowercase()
                    ),
                );
                return workspace;
            }
        };

        let mut side = DiffSide::with_manifest(tree, SideInfo::default(), &bytes);
        workspace.name = display_name(&side.manifest.name, directory);
        side.info.name.clone_from(&workspace.name);
        if let Some(problem) = side
            .manifest_problems
            .iter()
            .find(|problem| problem.code == INVALID_TOML.id)
        {
            workspace.problem(
                manifest::FILE,
                &format!("{} ({})", problem.message, problem.code),
            );
            return workspace;
        }

        workspace.environment = side.environment();
        workspace.side = Some(side);
        workspace
    }

    /// The compared workspace, with its existing plans.
    pub(super) fn own(
        side: &DiffSide,
        directory: &str,
        seeds: &SelectionSeeds,
        pipelines: &[Pipeline],
    ) -> Self {
        Self {
            directory: directory.to_owned(),
            pipelines: pipelines.to_vec(),
            side: Some(side.clone()),
            environment: side.environment(),
            compared_directory: directory.to_owned(),
            seeds: seeds.clone(),
            is_own: true,
            ..Self::default()
        }
    }

    /// Selects the features that use these paths. Returns whether there are new ones.
    pub(super) fn select_features(&mut self, wanted: &WantedPaths) -> bool {
        if !wanted.any_reachable_from(&self.directory) {
            return false;
        }

        self.load_features();
        let planned = self.pipelines.iter().map(|plan| plan.origin.path.as_str());
        let followed: BTreeSet<&str> = planned
            .filter(|path| self.seeds.follows_outputs(path))
            .chain(self.seeds.paths.iter().map(String::as_str))
            .collect();
        let candidates: Vec<&FileText> = self
            .features
            .iter()
            .flatten()
            .filter(|(path, _)| !followed.contains(path.as_ref()))
            .collect();

        let filter = TextFilter::new(wanted, &self.environment);
        let selected: Vec<(String, PathAccess)> = candidates
            .into_par_iter()
            .filter(|(_, text)| filter.may_match(text))
            .filter_map(|(path, text)| {
                Some((path.to_string(), self.path_access(path, text, wanted)?))
            })
            .collect();

        let mut has_new = false;
        for (path, access) in selected {
            let paths = match access {
                PathAccess::Reads => &mut self.seeds.paths,
                PathAccess::OnlyWrites => &mut self.seeds.unfollowed_paths,
            };
            has_new |= paths.insert(path);
        }
        has_new
    }

    /// How a feature uses the wanted paths, if at all.
    fn path_access(&self, path: &str, text: &str, wanted: &WantedPaths) -> Option<PathAccess> {
        let FileItems::Feature(feature) = read_model(path, FileKind::Feature, text).items else {
            return None;
        };
        let overlap = |paths: &[String], wanted: &[DataPath]| {
            let mut paths = paths
                .iter()
                .filter_map(|path| DataPath::new(&self.directory, path));
            paths.any(|path| wanted.iter().any(|wanted| wanted.overlaps(&path)))
        };
        let paths: Vec<_> = feature
            .units()
            .map(|scenario| paths(scenario, &self.environment))
            .collect();
        if paths.iter().any(|paths| overlap(&paths.read, &wanted.read)) {
            return Some(PathAccess::Reads);
        }
        paths
            .iter()
            .any(|paths| overlap(&paths.written, &wanted.written))
            .then_some(PathAccess::OnlyWrites)
    }

    /// Reads the features. Unreadable ones are reported, because they may use the paths.
    fn load_features(&mut self) {
        let Some(side) = self.side.as_ref().filter(|_| self.features.is_none()) else {
            return;
        };

        let read = || -> io::Result<(Vec<Arc<str>>, Vec<FileText>)> {
            let paths = side.paths(FileRole::Feature)?;
            let texts = read_texts(side, paths.clone())?;
            Ok((paths, texts))
        };
        let (paths, texts) = match read() {
            Ok(found) => found,
            Err(error) => {
                self.side = None;
                return self.problem(manifest::FILE, &error.to_string().to_lowercase());
            }
        };

        let read: BTreeSet<&str> = texts.iter().map(|(path, _)| path.as_ref()).collect();
        let unread: Vec<&Arc<str>> = paths
            .iter()
            .filter(|path| !read.contains(path.as_ref()))
            .collect();
        if let Some(first) = unread.first().filter(|_| !self.is_own) {
            let more = if unread.len() > 1 {
                format!("; the same applies to {} more", unread.len() - 1)
            } else {
                String::new()
            };
            self.problem(
                first,
                &format!("this file is not valid text or has more than {MAX_BYTES} bytes{more}"),
            );
        }

        self.features = Some(texts);
    }

    /// Plans the selected features. Features in `broken` are already reported.
    pub(super) fn plan(&mut self, options: PlanOptions<'_>, broken: &BTreeSet<Arc<str>>) {
        let Some(side) = &self.side else { return };
        let mut problems = Vec::new();
        match plan_side(side, &self.seeds, options, broken, &mut problems) {
            Ok(pipelines) => {
                self.pipelines = pipelines;
                self.has_new_plans = true;
            }
            Err(error) => self.problem(manifest::FILE, &error.to_string()),
        }
        for problem in &mut problems {
            problem.span.path = self.relative_path(&problem.span.path);
        }
        self.plan_problems = problems;
    }

    /// The output paths of the plans that are not in `followed` yet. Adds them to it.
    pub(super) fn new_outputs(&self, followed: &mut BTreeSet<String>) -> Vec<DataPath> {
        let plans = self
            .pipelines
            .iter()
            .filter(|plan| self.seeds.follows_outputs(&plan.origin.path));
        let paths = plans
            .flat_map(|plan| &plan.sinks)
            .filter_map(|sink| DataPath::new(&self.directory, &sink.location.path));
        paths.filter(|path| followed.insert(path.key())).collect()
    }

    /// The plans, if they changed during the search.
    pub(super) fn take_new_pipelines(&mut self) -> Option<Vec<Pipeline>> {
        self.has_new_plans
            .then(|| std::mem::take(&mut self.pipelines))
    }

    pub(super) fn take_problems(&mut self) -> Vec<Diagnostic> {
        let mut problems = std::mem::take(&mut self.problems);
        problems.append(&mut self.plan_problems);
        problems
    }

    /// The path of a file, relative to the compared workspace.
    fn relative_path(&self, path: &str) -> String {
        relative(&self.compared_directory, &join(&self.directory, path))
    }

    fn problem(&mut self, path: &str, why: &str) {
        self.problems.push(workspace_not_analyzed(
            &self.relative_path(path),
            &self.name,
            &self.version,
            why,
        ));
    }
}

/// A fast check whether the text of a feature may use one of the paths.
struct TextFilter<'w> {
    /// The last segments of the paths. `None` if a feature may use a path without containing any of
    /// them.
    names: Option<BTreeSet<&'w str>>,
}

impl<'w> TextFilter<'w> {
    fn new(wanted: &'w WantedPaths, environment: &Environment) -> Self {
        let mut rebindings = environment
            .sources
            .values()
            .chain(environment.sinks.values());
        let is_rebound = rebindings.any(|rebinding| {
            ["path", "table", "topic"]
                .iter()
                .any(|name| rebinding.args.contains_key(*name))
        });
        let has_glob = wanted.all().any(DataPath::is_glob);
        let name = |path: &'w DataPath| path.as_str().rsplit('/').next().unwrap_or(path.as_str());
        Self {
            names: (!is_rebound && !has_glob).then(|| wanted.all().map(name).collect()),
        }
    }

    fn may_match(&self, text: &str) -> bool {
        let Some(names) = &self.names else {
            return true;
        };
        // A variable or a glob may match any path.
        let may_match_any = |quoted: &str| {
            quoted.contains("${") || (is_glob(quoted) && quoted.contains(['/', '.']))
        };
        names.iter().any(|name| text.contains(name))
            || text.split('"').skip(1).step_by(2).any(may_match_any)
            || crate::selection::may_use_default_location(text)
    }
}

/// The name of a workspace in its `Runi.toml`, or else its directory.
fn display_name(name: &str, directory: &str) -> String {
    let plain: String = name
        .trim()
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(100)
        .collect();
    match (plain.as_str(), directory) {
        ("" | "workspace", "") => "the repository root".to_owned(),
        ("" | "workspace", directory) => directory.to_owned(),
        _ => plain,
    }
}
