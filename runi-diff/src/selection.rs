//! Selects the files that must be compiled to find out what a change affects.
//!
//! A workspace may have thousands of files, of which a change touches one. So the text of every
//! feature is searched for the changed names first. Only features that contain one are parsed, then
//! features that read their outputs, and so on. The selection includes all contracts, steps and
//! sinks that its features use. It may contain too many files, but never too few.

use super::side::DiffSide;
use crate::git::GitError;
use rayon::prelude::*;
use runi_lang::ast::{ParamType, TagArgs};
use runi_lang::check::{DatasetKey, DatasetLinks, paths};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::{FileKind, MAX_BYTES, decode};
use runi_lang::workspace::Environment;
use runi_lang::workspace::files::{FileEntry, FileRole, FileStat, FileTree, WorkspaceScope};
use runi_model::glob::{is_glob, literal_prefix};
use runi_model::name::slug;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The path and the text of a file.
pub(super) type FileText = (Arc<str>, Arc<str>);

/// A file tree that is limited to the selected files.
#[derive(Debug)]
pub(super) struct SelectedFiles {
    inner: Arc<dyn FileTree>,
    files: BTreeMap<Arc<str>, FileEntry>,
}

impl SelectedFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }
}

impl FileTree for SelectedFiles {
    fn list(&self, _: &WorkspaceScope) -> io::Result<Vec<FileEntry>> {
        Ok(self.files.values().cloned().collect())
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        // Plans must depend only on the selected files, the manifest and its plugins.
        if (FileRole::of(path).is_some() || path == runi_model::name::LOCK)
            && !self.files.contains_key(path)
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.inner.read(path)
    }

    fn stat(&self, path: &str) -> Option<FileStat> {
        self.inner.stat(path)
    }

    fn names(&self, dir: &str) -> Vec<String> {
        self.inner.names(dir)
    }

    fn is_partial(&self) -> bool {
        self.inner.is_partial()
    }
}

/// The starting points of the search.
#[derive(Debug, Clone, Default)]
pub(super) struct SelectionSeeds {
    /// Names of changed contracts and reusable steps.
    pub(super) names: BTreeSet<String>,
    /// Changed contracts, whose files are compiled even if no feature uses them.
    pub(super) contracts: BTreeSet<String>,
    /// Contracts with changed privacy labels or new fields. Features that read or write the same
    /// data under another contract are selected too.
    pub(super) with_writers: BTreeSet<String>,
    /// Changed feature files.
    pub(super) paths: BTreeSet<String>,
    /// Feature files that are compiled without their downstream features.
    pub(super) unfollowed_paths: BTreeSet<String>,
}

impl SelectionSeeds {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.paths.is_empty()
    }

    pub(super) fn follows_outputs(&self, path: &str) -> bool {
        self.paths.contains(path) || !self.unfollowed_paths.contains(path)
    }
}

/// The names that connect a feature with other files.
#[derive(Debug, Default)]
struct FeatureLinks {
    /// The contracts that it uses.
    contracts: BTreeSet<String>,
    /// The reusable steps that it uses.
    steps: BTreeSet<String>,
    /// The names by which other files refer to it: contracts, paths and tables of its sinks, and
    /// steps that it defines.
    provides: BTreeSet<String>,
    /// The paths and tables of its sources.
    reads: BTreeSet<String>,
    /// The slugs of its scenarios, which are unique in a workspace.
    scenarios: BTreeSet<String>,
    /// The sinks from which its sources get their location or their columns.
    read_datasets: BTreeSet<DatasetKey>,
    /// The keys by which such sources refer to its sinks.
    written_datasets: BTreeSet<DatasetKey>,
}

/// A side, its features, and those that are selected so far.
struct CandidateFeatures<'a> {
    side: &'a DiffSide,
    environment: Environment,
    features: Vec<FileText>,
    selected: BTreeMap<Arc<str>, FeatureLinks>,
}

impl<'a> CandidateFeatures<'a> {
    fn new(side: &'a DiffSide) -> io::Result<Self> {
        let mut features = read_texts(side, side.paths(FileRole::Feature)?)?;
        let environment = side.environment();
        // Substitute variables, so that a path matches whether or not it uses one.
        for (_, text) in features.iter_mut().filter(|(_, text)| text.contains("${")) {
            *text = with_variables(text, &environment).into();
        }

        let has_bindings = !(environment.sources.is_empty() && environment.sinks.is_empty());
        let needs_paths = |text: &str| {
            has_bindings
                || ["//", "/./"].iter().any(|part| text.contains(part))
                || may_use_default_location(text)
        };
        features
            .par_iter_mut()
            .filter(|(_, text)| needs_paths(text))
            .for_each(|(path, text)| {
                // Environments can override paths, and a path has several spellings. Append the
                // resolved paths as comments so that the text search finds them.
                let FeatureLinks {
                    reads, provides, ..
                } = FeatureLinks::read(path, text, &environment);
                let missing = reads
                    .iter()
                    .chain(&provides)
                    .filter(|name| !text.contains(name.as_str()))
                    .map(|name| format!("\n# \"{name}\""));
                *text = format!("{text}{}", missing.collect::<String>()).into();
            });

        Ok(Self {
            side,
            environment,
            features,
            selected: BTreeMap::new(),
        })
    }

    /// Selects the features that match. Returns their paths, and the names by which other files
    /// refer to them.
    fn select(
        &mut self,
        is_affected: impl Fn(&str, &str) -> bool + Sync,
    ) -> (Vec<Arc<str>>, Vec<String>) {
        let found: Vec<(Arc<str>, FeatureLinks)> = self
            .features
            .par_iter()
            .filter(|(path, text)| !self.selected.contains_key(path) && is_affected(path, text))
            .map(|(path, text)| {
                (
                    Arc::clone(path),
                    FeatureLinks::read(path, text, &self.environment),
                )
            })
            .collect();
        let paths = found.iter().map(|(path, _)| Arc::clone(path)).collect();
        let names = found
            .iter()
            .flat_map(|(_, links)| links.provides.iter().cloned())
            .collect();
        self.selected.extend(found);
        (paths, names)
    }

    /// The selected files, with the contracts, herds, steps and sinks that they use. Includes the
    /// files of these contracts.
    fn into_files(self, changed_contracts: &BTreeSet<String>) -> io::Result<SelectedFiles> {
        let Self {
            side,
            environment,
            features,
            mut selected,
        } = self;

        // A writer may use steps, and the file of a step may have scenarios with references.
        add_step_files(&features, &environment, &mut selected);
        while add_writers(&features, &environment, &mut selected)
            && add_step_files(&features, &environment, &mut selected)
        {}

        let mut paths: BTreeSet<Arc<str>> = side.paths(FileRole::Herd)?.into_iter().collect();
        let mut contracts: BTreeSet<String> = selected
            .values()
            .flat_map(|links| links.contracts.iter().cloned())
            .collect();
        contracts.extend(changed_contracts.iter().cloned());
        paths.extend(selected.keys().cloned());

        if !contracts.is_empty() {
            paths.extend(contract_files(
                side,
                &side.paths(FileRole::Contract)?,
                contracts,
            )?);
        }

        let files = side
            .files()?
            .iter()
            .filter(|file| paths.contains(&file.path))
            .map(|file| (Arc::clone(&file.path), file.clone()))
            .collect();
        Ok(SelectedFiles {
            inner: Arc::clone(&side.tree),
            files,
        })
    }
}

/// Whether a feature may have a sink whose path is not in its text.
pub(super) fn may_use_default_location(text: &str) -> bool {
    let has_location = |line: &str| {
        ["path=", "table=", "topic="]
            .iter()
            .any(|key| line.contains(key))
    };
    text.lines()
        .any(|line| line.contains("@sink") && !has_location(line))
}

/// Replaces variables by their values.
pub(super) fn with_variables(text: &str, environment: &Environment) -> String {
    let mut parts = text.split("${");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let variable = part
            .split_once('}')
            .and_then(|(name, rest)| Some((&environment.vars.get(name.trim())?.text, rest)));
        match variable {
            // Limit the expansion, which could otherwise grow to gigabytes.
            Some((value, rest)) if out.len() + value.len() <= MAX_BYTES => {
                out.extend([value.as_str(), rest])
            }
            _ => out.extend(["${", part]),
        }
    }
    out
}

/// Selects the files that the seeds can affect, on each side. A feature that is affected on one
/// side is selected on all of them.
///
/// # Errors
/// If the files of a side cannot be listed.
pub(super) fn select_files(
    sides: &[&DiffSide],
    seeds: &SelectionSeeds,
) -> io::Result<Vec<SelectedFiles>> {
    let mut candidates: Vec<CandidateFeatures<'_>> = sides
        .iter()
        .map(|side| CandidateFeatures::new(side))
        .collect::<io::Result<_>>()?;
    let mut names: BTreeSet<String> = seeds.names.clone();
    let mut paths: BTreeSet<Arc<str>> = seeds
        .paths
        .iter()
        .map(|path| path.as_str().into())
        .collect();

    let mut datasets: BTreeSet<DatasetKey> = BTreeSet::new();

    while !names.is_empty() || !paths.is_empty() {
        let is_affected = |path: &str, text: &str| {
            paths.contains(path)
                || names
                    .iter()
                    .any(|name| mentions(text, name) || has_glob_for(text, name))
                || refers_by_name(path, text, &datasets)
        };
        let found: Vec<(Vec<Arc<str>>, Vec<String>)> = candidates
            .iter_mut()
            .map(|side| side.select(is_affected))
            .collect();

        // Later rounds only have to search for what this round found.
        let (found_paths, found_names): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        (paths, names) = (
            found_paths.into_iter().flatten().collect(),
            found_names.into_iter().flatten().collect(),
        );
        datasets = candidates
            .iter()
            .flat_map(|side| paths.iter().filter_map(move |path| side.selected.get(path)))
            .flat_map(|links| links.written_datasets.iter().cloned())
            .collect();
    }

    add_neighbours(&mut candidates, seeds);
    let is_unfollowed = |path: &str, _: &str| seeds.unfollowed_paths.contains(path);
    candidates
        .iter_mut()
        .for_each(|side| drop(side.select(is_unfollowed)));

    candidates
        .into_iter()
        .map(|side| side.into_files(&seeds.contracts))
        .collect()
}

/// Whether a feature reads one of these datasets by name. Such names are common words, so a match
/// in the text is not enough.
fn refers_by_name(path: &str, text: &str, datasets: &BTreeSet<DatasetKey>) -> bool {
    let is_mentioned = datasets
        .iter()
        .any(|key| matches!(key, DatasetKey::Name(name) if mentions(text, name)));
    is_mentioned && {
        // Names are the same in all environments.
        let links = FeatureLinks::read(path, text, &Environment::default());
        !links.read_datasets.is_disjoint(datasets)
    }
}

/// Adds the features whose sinks the selected ones refer to, directly or indirectly. Returns whether
/// there are any.
fn add_writers(
    features: &[FileText],
    environment: &Environment,
    selected: &mut BTreeMap<Arc<str>, FeatureLinks>,
) -> bool {
    let mut wanted: Vec<DatasetKey> = selected
        .values()
        .flat_map(|links| links.read_datasets.iter().cloned())
        .collect();
    if wanted.is_empty() {
        return false;
    }

    // The name of a sink can be derived from its scenario or contract, so the text may not have it.
    let mut others: BTreeMap<Arc<str>, FeatureLinks> = features
        .par_iter()
        .filter(|(path, _)| !selected.contains_key(path))
        .map(|(path, text)| {
            (
                Arc::clone(path),
                FeatureLinks::read(path, text, environment),
            )
        })
        .collect();
    let mut writers: BTreeMap<DatasetKey, Vec<Arc<str>>> = BTreeMap::new();
    for (path, links) in &others {
        for key in &links.written_datasets {
            let paths = writers.entry(key.clone()).or_default();
            paths.push(Arc::clone(path));
        }
    }

    let before = selected.len();
    while let Some(key) = wanted.pop() {
        for path in writers.remove(&key).unwrap_or_default() {
            if let Some(links) = others.remove(&path) {
                wanted.extend(links.read_datasets.iter().cloned());
                selected.insert(path, links);
            }
        }
    }
    selected.len() > before
}

/// Selects the features that may conflict with a changed one, because they use its inputs or
/// declare a scenario of the same name. Their downstream features are not selected.
fn add_neighbours(candidates: &mut [CandidateFeatures<'_>], seeds: &SelectionSeeds) {
    let is_changed = |(path, links): &(&Arc<str>, &FeatureLinks)| {
        seeds.paths.contains(path.as_ref())
            || links
                .contracts
                .iter()
                .any(|name| seeds.with_writers.contains(name))
    };
    let changed = || {
        candidates
            .iter()
            .flat_map(|side| &side.selected)
            .filter(is_changed)
    };

    let reads: BTreeSet<String> = changed()
        .flat_map(|(_, links)| links.reads.iter().cloned())
        .collect();
    let scenarios: BTreeSet<String> = changed()
        .flat_map(|(_, links)| links.scenarios.iter().cloned())
        .collect();
    if reads.is_empty() && scenarios.is_empty() {
        return;
    }

    let fixed_parts: Vec<&str> = reads
        .iter()
        .map(|path| literal_prefix(path))
        .filter(|fixed| !fixed.is_empty())
        .collect();
    let uses = |text: &str| fixed_parts.iter().any(|fixed| text.contains(fixed));
    let has_scenario = |text: &str| {
        text.lines()
            .filter_map(declared_scenario)
            .any(|name| scenarios.contains(&slug(name)))
    };

    candidates
        .iter_mut()
        .for_each(|side| drop(side.select(|_, text| uses(text) || has_scenario(text))));
}

/// The name in a line that begins a scenario.
fn declared_scenario(line: &str) -> Option<&str> {
    Some(line.trim_start().strip_prefix("Scenario:")?.trim())
}

/// Adds the files that define the reusable steps of the selected features, including steps that
/// those steps use. Returns whether there are any.
fn add_step_files(
    features: &[FileText],
    environment: &Environment,
    selected: &mut BTreeMap<Arc<str>, FeatureLinks>,
) -> bool {
    let before = selected.len();
    let mut wanted: BTreeSet<String> = selected
        .values()
        .flat_map(|links| links.steps.iter().cloned())
        .collect();

    while !wanted.is_empty() {
        let found: Vec<(Arc<str>, FeatureLinks)> = features
            .par_iter()
            .filter(|(path, text)| {
                !selected.contains_key(path)
                    && text.contains("Step:")
                    && wanted.iter().any(|name| mentions(text, name))
            })
            .map(|(path, text)| {
                (
                    Arc::clone(path),
                    FeatureLinks::read(path, text, environment),
                )
            })
            .filter(|(_, links)| links.provides.iter().any(|name| wanted.contains(name)))
            .collect();

        wanted.clear();
        for (path, links) in found {
            wanted.extend(links.steps.iter().cloned());
            selected.insert(path, links);
        }
    }

    selected.len() > before
}

/// The files of these contracts and of all contracts that they reference.
fn contract_files(
    side: &DiffSide,
    files: &[Arc<str>],
    mut wanted: BTreeSet<String>,
) -> io::Result<BTreeSet<Arc<str>>> {
    let mut found = BTreeSet::new();
    let mut searched = BTreeSet::new();
    // Most contracts are in a file of the same name. For the others, all files are searched once.
    let by_file_name: BTreeMap<String, &Arc<str>> = files
        .iter()
        .map(|path| (normalized_file_name(path), path))
        .collect();
    let mut by_contract: Option<BTreeMap<String, Vec<FileText>>> = None;

    while let Some(name) = wanted.pop_first() {
        if !searched.insert(name.clone()) {
            continue;
        }
        let file = by_file_name
            .get(&normalized(&name))
            .map(|path| Arc::clone(path));
        let mut texts = read_texts(side, file.into_iter().collect())?;
        if !texts.iter().any(|(_, text)| declares_contract(text, &name)) {
            if by_contract.is_none() {
                by_contract = Some(texts_by_contract(read_texts(side, files.to_vec())?));
            }
            texts = by_contract
                .as_ref()
                .and_then(|texts| texts.get(&name))
                .cloned()
                .unwrap_or_default();
        }

        for (path, text) in texts {
            let FileItems::Contracts(file) = read_model(&path, FileKind::Contract, &text).items
            else {
                continue;
            };
            let references = file
                .contracts
                .iter()
                .flat_map(|contract| &contract.references);
            wanted.extend(references.map(|reference| reference.contract.clone()));
            found.insert(path);
        }
    }

    Ok(found)
}

/// Files by the names of the contracts that they declare.
fn texts_by_contract(files: Vec<FileText>) -> BTreeMap<String, Vec<FileText>> {
    let mut by_contract: BTreeMap<String, Vec<FileText>> = BTreeMap::new();
    for file in files {
        for name in file.1.lines().filter_map(declared_contract) {
            by_contract
                .entry(name.to_owned())
                .or_default()
                .push(file.clone());
        }
    }
    by_contract
}

/// Whether the text declares the contract.
pub(super) fn declares_contract(text: &str, name: &str) -> bool {
    text.lines()
        .filter_map(declared_contract)
        .any(|declared| declared == name)
}

/// The name in a line that begins a contract.
fn declared_contract(line: &str) -> Option<&str> {
    Some(
        line.trim_start()
            .strip_prefix("Contract:")?
            .trim()
            .trim_matches('"'),
    )
}

/// The file's name without directory, extension, case and separators, so that `trade_raw` equals
/// `TradeRaw`.
fn normalized_file_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    normalized(name.rsplit_once('.').map_or(name, |(stem, _)| stem))
}

fn normalized(name: &str) -> String {
    name.chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

/// Reads files. Unreadable ones are left out, because the comparison already reported them.
///
/// # Errors
/// If a file is missing from the git repository.
pub(super) fn read_texts(side: &DiffSide, paths: Vec<Arc<str>>) -> io::Result<Vec<FileText>> {
    let text = |path: Arc<str>| -> Option<io::Result<FileText>> {
        let bytes = match side.tree.read(&path) {
            Ok(bytes) => bytes,
            Err(error) => return GitError::from_io(&error).map(|_| Err(error)),
        };
        match decode(&bytes) {
            (text, None) => Some(Ok((path, text.into()))),
            (_, Some(_)) => None,
        }
    };
    paths.into_par_iter().filter_map(text).collect()
}

/// Whether a text contains a name as a whole word.
fn mentions(text: &str, name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(name).any(|(at, found)| {
        let before = text.get(..at).and_then(|before| before.chars().next_back());
        let after = text
            .get(at + found.len()..)
            .and_then(|after| after.chars().next());
        !before.is_some_and(is_word) && !after.is_some_and(is_word)
    })
}

/// Whether a glob in the text may match the path.
fn has_glob_for(text: &str, path: &str) -> bool {
    // Names of contracts and steps are not paths.
    if !path.contains(['/', '.']) {
        return false;
    }
    // A quote in a comment makes it uncertain which parts are quoted, so all are searched.
    text.split('"')
        .any(|part| is_glob(part) && path.starts_with(literal_prefix(part)))
}

impl FeatureLinks {
    fn read(path: &str, text: &str, environment: &Environment) -> Self {
        let mut links = Self::default();
        let FileItems::Feature(feature) = read_model(path, FileKind::Feature, text).items else {
            return links;
        };

        for scenario in feature.units() {
            links.scenarios.insert(slug(&scenario.name.value));
            let paths = paths(scenario, environment);
            links.reads.extend(paths.read);
            links.provides.extend(paths.written);
            let datasets = DatasetLinks::of(scenario, environment);
            links.read_datasets.extend(datasets.reads);
            links
                .written_datasets
                .extend(datasets.writes.into_iter().flat_map(|sink| sink.keys));

            for source in &scenario.sources {
                links
                    .contracts
                    .extend(arguments(&source.args, &["contract"]));
                links.reads.extend(arguments(&source.args, &["table"]));
            }

            for step in &scenario.steps {
                links.steps.insert(step.name.value.clone());
                links
                    .contracts
                    .extend(step.contract.iter().map(|name| name.value.clone()));
            }

            for sink in &scenario.sinks {
                links.contracts.extend(arguments(&sink.args, &["contract"]));
                links
                    .provides
                    .extend(arguments(&sink.args, &["contract", "path", "table"]));
                // The older spelling `@sink("json://path")`.
                let path = |value: &str| value.rsplit("://").next().unwrap_or_default().to_owned();
                links.provides.extend(
                    sink.args
                        .positional()
                        .map(|value| path(value.value.as_str())),
                );
            }
        }

        for step in &feature.steps {
            links.provides.insert(step.name.value.clone());
            links.contracts.extend(
                step.params
                    .iter()
                    .filter_map(|param| match &param.ty.value {
                        ParamType::Table(contract) => Some(contract.clone()),
                        ParamType::Value(_) | ParamType::Column(_) => None,
                    }),
            );
        }

        links
    }
}

/// The values of the arguments with these names.
fn arguments<'a>(args: &'a TagArgs, names: &'a [&str]) -> impl Iterator<Item = String> + 'a {
    names
        .iter()
        .filter_map(|name| args.text(name))
        .map(str::to_owned)
}
