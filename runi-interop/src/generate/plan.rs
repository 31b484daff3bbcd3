//! Plans the file changes for a set of imported contracts, without writing anything.

use super::{GenerateError, PreviousGeneration, generate};
use crate::{ImportedContracts, annotate, snake_case};
use runi_lang::workspace::Workspace;
use serde::Serialize;
use similar::TextDiff;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// How a contract file compares with the contract generated from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FileState {
    New,
    Same,
    Changed,
}

/// The effect of generating one contract.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GeneratedFileOutcome {
    /// The name of the contract.
    pub name: String,
    /// The path of its file, for display.
    pub path: String,
    /// The name of the source that it was imported from.
    pub source: String,
    pub state: FileState,
    /// Manual additions that were kept, such as `@owner`.
    pub kept: Vec<String>,
    /// Fields that are no longer in the source.
    pub removed: Vec<String>,
    /// A unified diff. Empty unless the state is [`FileState::Changed`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub diff: String,
    #[serde(skip)]
    pub comments_lost: bool,
}

/// Where generated contracts are written.
#[derive(Clone, Copy)]
pub struct GenerationTarget<'a> {
    /// The working directory.
    pub directory: &'a Path,
    /// Its existing contracts are updated in place, and new ones go to `contracts/`.
    pub workspace: Option<&'a Workspace>,
    /// An output directory for all contracts, relative to `directory`.
    pub out: Option<&'a Path>,
}

impl GenerationTarget<'_> {
    /// The workspace root, or the working directory outside of a workspace.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.workspace
            .and_then(Workspace::root)
            .unwrap_or(self.directory)
    }

    /// Returns the file of a contract, and its path for display. `existing` is the file that
    /// already defines the contract in the workspace.
    fn file(&self, contract: &str, existing: Option<&str>) -> (PathBuf, String) {
        let file = format!("{}.contract", snake_case(contract));
        match (self.out, existing) {
            (Some(out), _) => (
                self.directory.join(out).join(&file),
                out.join(&file).display().to_string(),
            ),
            (None, Some(existing)) => (self.root().join(existing), existing.to_owned()),
            (None, None) => (
                self.root().join("contracts").join(&file),
                format!("contracts/{file}"),
            ),
        }
    }
}

/// Why a [`GenerationPlan`] cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum GenerationPlanError {
    #[error("cannot read `{path}`: {source}")]
    Read { path: String, source: io::Error },
    #[error("{path}: {source}")]
    Generate { path: String, source: GenerateError },
}

/// The changes that bring contract files up to date with their sources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GenerationPlan {
    /// One per contract, in the order of the sources.
    pub outcomes: Vec<GeneratedFileOutcome>,
    /// The content of each new or changed file.
    pub files: BTreeMap<PathBuf, String>,
}

impl GenerationPlan {
    /// Merges the contracts of each named source into the files of `target`.
    ///
    /// `history(contract, source, file)` returns the earlier versions of a contract, newest first.
    /// It is only called for existing contracts that have parts which their source lacks.
    ///
    /// # Errors
    /// When an existing file cannot be read or has errors, or a contract cannot be serialized.
    pub fn new(
        sources: &[(String, ImportedContracts)],
        target: GenerationTarget<'_>,
        history: impl Fn(&str, &str, &str) -> Vec<PreviousGeneration>,
    ) -> Result<Self, GenerationPlanError> {
        let entries = target
            .workspace
            .map(Workspace::contracts)
            .unwrap_or_default();

        let mut plan = Self::default();
        for (source, imported) in sources {
            for contract in &imported.contracts {
                let existing = entries
                    .iter()
                    .find(|entry| entry.binding.contract.name == contract.name)
                    .map(|entry| &*entry.path);
                let (path, display_path) = target.file(&contract.name, existing);
                let before = plan.current_text(&path, &display_path)?;

                let merge = |earlier: &[PreviousGeneration]| {
                    generate(contract, before.as_deref(), earlier).map_err(|source| {
                        GenerationPlanError::Generate {
                            path: display_path.clone(),
                            source,
                        }
                    })
                };
                let mut generated = merge(&[])?;
                if existing.is_some() && !generated.kept.is_empty() {
                    // Some of the kept parts may come from an earlier version of the source.
                    generated = merge(&history(&contract.name, source, &display_path))?;
                }

                let mut text = generated.text;
                let mut diff = String::new();
                let state = match &before {
                    None => {
                        // Only new files are annotated, so that deleted comments do not come back.
                        text = annotate(&text, &generated.contract, &imported.notes);
                        FileState::New
                    }
                    Some(before) if *before == text => FileState::Same,
                    Some(before) => {
                        diff = TextDiff::from_lines(before.as_str(), text.as_str())
                            .unified_diff()
                            .context_radius(2)
                            .header(&display_path, source)
                            .to_string();
                        FileState::Changed
                    }
                };

                if state != FileState::Same {
                    plan.files.insert(path, text);
                }
                plan.outcomes.push(GeneratedFileOutcome {
                    name: generated.contract.name,
                    path: display_path,
                    source: source.clone(),
                    state,
                    kept: generated.kept,
                    removed: generated.removed,
                    diff,
                    comments_lost: generated.comments_lost,
                });
            }
        }
        Ok(plan)
    }

    /// The content of a file, including the changes planned for other contracts in it. `None` if
    /// the file does not exist or is empty, as after a shell has redirected the output to it.
    fn current_text(
        &self,
        path: &Path,
        display_path: &str,
    ) -> Result<Option<String>, GenerationPlanError> {
        if let Some(text) = self.files.get(path) {
            return Ok(Some(text.clone()));
        }
        if !path.exists() {
            return Ok(None);
        }
        std::fs::read_to_string(path)
            .map(|text| Some(text).filter(|text| !text.trim().is_empty()))
            .map_err(|source| GenerationPlanError::Read {
                path: display_path.to_owned(),
                source,
            })
    }
}
