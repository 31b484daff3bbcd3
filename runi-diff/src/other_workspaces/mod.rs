//! Finds other workspaces of the repository that a change can affect.
//!
//! Workspaces are connected by data that one writes and another reads. So the data paths of this
//! workspace's plans are searched for in the other workspaces. Only features that use one of them
//! are compiled. Their outputs are then searched for in all workspaces, including this one, until
//! nothing new is found. The result may contain too many features, but never too few.
//! [`super::impact`] decides which ones are really affected.

mod packages;
mod workspace;

use super::contract::MakeEngine;
use super::impact::WorkspacePlans;
use super::impact::data_path::DataPath;
use super::plans::PlanOptions;
use super::request::RepositoryFiles;
use super::selection::SelectionSeeds;
use super::side::DiffSide;
use crate::git::GitRepository;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::history::{search_incomplete, too_many_workspaces};
use runi_model::ir::Pipeline;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use workspace::SearchedWorkspace;

/// The maximum number of workspaces to open per side, because all features of each one are read.
const MAX_WORKSPACES: usize = 256;

/// The input of the search, for one side.
#[derive(Clone, Copy)]
pub(super) struct WorkspaceSearch<'a> {
    /// `None` if two paths are compared.
    pub(super) repository: Option<&'a GitRepository>,
    pub(super) side: &'a DiffSide,
    /// Gives access to the other workspaces of the side.
    pub(super) files: &'a RepositoryFiles,
    /// How messages refer to the side: `in the old version`.
    pub(super) version: &'a str,
    /// The seeds of this workspace's plans.
    pub(super) seeds: &'a SelectionSeeds,
    /// Changed contracts of this workspace.
    pub(super) contracts: &'a BTreeSet<String>,
    /// Features that are already reported as broken.
    pub(super) broken: &'a BTreeSet<Arc<str>>,
    pub(super) make_engine: MakeEngine<'a>,
}

#[derive(Debug, Default)]
pub(super) struct SearchResult {
    /// The plans of other workspaces, sorted by directory.
    pub(super) packages: Vec<WorkspacePlans>,
    /// The extended plans of this workspace, if more of its features are downstream of other
    /// workspaces.
    pub(super) own: Option<Vec<Pipeline>>,
    /// Features and workspaces that could not be analyzed.
    pub(super) problems: Vec<Diagnostic>,
}

/// Data paths to search for in other workspaces.
#[derive(Debug, Default)]
struct WantedPaths {
    /// Paths whose consumers are searched for.
    read: Vec<DataPath>,
    /// Paths whose producers are searched for.
    written: Vec<DataPath>,
}

impl WantedPaths {
    /// The data paths of this workspace's plans: all sinks, and sources with a changed contract.
    fn new(own: &[Pipeline], directory: &str, contracts: &BTreeSet<String>) -> Self {
        let mut wanted = Self::default();
        for pipeline in own {
            wanted.read.extend(
                pipeline
                    .sinks
                    .iter()
                    .filter_map(|sink| DataPath::new(directory, &sink.location.path)),
            );
            for (_, source) in pipeline.sources() {
                let is_changed = source
                    .contract
                    .as_ref()
                    .is_some_and(|binding| contracts.contains(&binding.contract.name));
                if let Some(path) =
                    DataPath::new(directory, &source.location.path).filter(|_| is_changed)
                {
                    wanted.read.push(path.clone());
                    wanted.written.push(path);
                }
            }
        }
        wanted
    }

    fn is_empty(&self) -> bool {
        self.read.is_empty() && self.written.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &DataPath> {
        self.read.iter().chain(&self.written)
    }

    fn any_reachable_from(&self, directory: &str) -> bool {
        self.all().any(|path| path.is_reachable_from(directory))
    }
}

impl WorkspaceSearch<'_> {
    /// Follows this workspace's plans into the other workspaces of the repository.
    pub(super) fn run(&self, own: &[Pipeline]) -> SearchResult {
        let mut result = SearchResult::default();
        let Some(repository) = self.repository else {
            return result;
        };

        let wanted = WantedPaths::new(own, repository.prefix(), self.contracts);
        if wanted.is_empty() {
            return result;
        }

        let workspaces = self.files.workspaces();
        let packages = packages::find(&self.side.manifest, repository, &workspaces.directories);
        if workspaces.is_partial {
            result.problems.push(search_incomplete(self.version));
        }
        let mut others = workspaces.directories;
        others.remove(repository.prefix());
        if others.is_empty() {
            return result;
        }

        let mut own = SearchedWorkspace::own(self.side, repository.prefix(), self.seeds, own);
        let mut others = self.follow(&mut own, others, wanted, &mut result.problems);
        result.own = own.take_new_pipelines();
        result.problems.extend(own.take_problems());

        packages::set_names(&mut others, &packages);
        for mut workspace in others {
            result.problems.extend(workspace.take_problems());
            if !workspace.pipelines.is_empty() {
                result.packages.push(WorkspacePlans {
                    name: workspace.name,
                    directory: workspace.directory,
                    pipelines: workspace.pipelines,
                });
            }
        }

        result
    }

    /// Searches for paths, then for the outputs of the features that were found, and so on. Returns
    /// the workspaces that were opened, sorted by directory.
    fn follow(
        &self,
        own: &mut SearchedWorkspace,
        mut unopened: BTreeSet<String>,
        start: WantedPaths,
        problems: &mut Vec<Diagnostic>,
    ) -> Vec<SearchedWorkspace> {
        let options = PlanOptions {
            version: self.version,
            make_engine: self.make_engine,
        };
        let mut opened: BTreeMap<String, SearchedWorkspace> = BTreeMap::new();
        let mut followed: BTreeSet<String> = start.read.iter().map(DataPath::key).collect();
        let (mut wanted, mut is_first) = (start, true);

        while !wanted.is_empty() {
            let reachable: Vec<String> = unopened
                .iter()
                .filter(|directory| wanted.any_reachable_from(directory))
                .cloned()
                .collect();
            for directory in reachable {
                unopened.remove(&directory);
                if opened.len() == MAX_WORKSPACES {
                    problems.push(too_many_workspaces(self.version, MAX_WORKSPACES));
                    unopened.clear();
                    break;
                }
                let workspace = SearchedWorkspace::open(
                    self.files.workspace(&directory),
                    &directory,
                    &own.directory,
                    self.version,
                );
                opened.insert(directory, workspace);
            }

            let mut outputs = Vec::new();
            for workspace in opened.values_mut() {
                if workspace.select_features(&wanted) {
                    workspace.plan(options, &BTreeSet::new());
                    outputs.extend(workspace.new_outputs(&mut followed));
                }
            }
            // In the first round, the features of this workspace are already selected.
            if !is_first && own.select_features(&wanted) {
                own.plan(options, self.broken);
                outputs.extend(own.new_outputs(&mut followed));
            }

            wanted = WantedPaths {
                read: outputs,
                written: Vec::new(),
            };
            is_first = false;
        }

        opened.into_values().collect()
    }
}
