//! The exported names of a workspace. The index is built from exports alone; summaries are read
//! only when they are needed.

use super::summary::FileSummary;
use crate::check::{ContractEntry, StepEntry, StepFlows};
use crate::db::LookupDependency;
use crate::lower;
use crate::syntax::{FileKind, parse};
use runi_model::lock;
use rustc_hash::FxHashMap;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

/// The namespaces of exported names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ExportNamespace {
    /// Contracts by name.
    Contract,
    /// Reusable steps by name.
    Step,
    /// Scenarios by slug.
    Scenario,
}

/// 128 bits of a hash, which are enough to distinguish versions of an item.
pub type ItemDigest = [u8; 16];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedName {
    pub space: ExportNamespace,
    /// The name, or the slug of a scenario.
    pub name: Arc<str>,
    /// The domain and version of a step. Items with the same name and qualifier are duplicates.
    pub qualifier: String,
    /// The key of its range in the file's [`crate::ast::ItemSpans`].
    pub item: String,
    /// Changes with everything that other files can see.
    pub digest: ItemDigest,
}

/// The names that a file exports, in summary order.
#[must_use]
pub fn exports(summary: &FileSummary) -> Vec<ExportedName> {
    let contracts = summary.contracts.iter().map(|binding| ExportedName {
        space: ExportNamespace::Contract,
        name: binding.contract.name.as_str().into(),
        qualifier: String::new(),
        item: binding.contract.name.clone(),
        digest: short_digest(binding.hash.as_bytes()),
    });

    let steps = summary.steps.iter().map(|step| ExportedName {
        space: ExportNamespace::Step,
        name: step.key.name.as_str().into(),
        qualifier: format!(
            "{}@{}",
            step.key.domain.as_deref().unwrap_or_default(),
            step.key.version.unwrap_or_default()
        ),
        item: format!("Step/{}", step.key.display()),
        digest: short_digest(&serde_json::to_vec(step).unwrap_or_default()),
    });

    let scenarios = summary.scenarios.iter().map(|scenario| ExportedName {
        space: ExportNamespace::Scenario,
        name: scenario.slug.as_str().into(),
        qualifier: String::new(),
        item: format!("Scenario/{}", scenario.name),
        digest: short_digest(scenario.name.as_bytes()),
    });

    contracts.chain(steps).chain(scenarios).collect()
}

pub(super) fn short_digest(bytes: &[u8]) -> ItemDigest {
    super::cache::digest(blake3::Hasher::new().update(bytes))
}

/// A summary in memory, or one in the check cache that is decoded when it is first needed.
#[derive(Clone)]
pub enum LazySummary {
    Ready(Arc<FileSummary>),
    Stored(Arc<StoredSummary>),
}

/// A summary with the form that it has in the cache.
pub struct StoredSummary {
    encoded: EncodedSummary,
    decoded: OnceLock<Arc<FileSummary>>,
}

#[derive(Serialize, Deserialize)]
enum EncodedSummary {
    /// JSON, because types omit absent fields, which the format of the cache does not allow.
    Json(String),
    /// The text of a contract file. It is much smaller than the JSON of its contracts, and storing
    /// it takes no work.
    Contracts(Arc<str>),
}

impl EncodedSummary {
    fn decode(&self) -> FileSummary {
        match self {
            // The checksum of the whole cache was verified, so decoding succeeds.
            Self::Json(json) => serde_json::from_str(json).unwrap_or_default(),
            Self::Contracts(text) => {
                let (file, _) = lower::contracts("", &parse(text, FileKind::Contract));
                FileSummary::of_contracts(&file)
            }
        }
    }
}

impl LazySummary {
    /// `summary` must be that of the file with this kind and text.
    pub(super) fn new(summary: Arc<FileSummary>, kind: FileKind, text: &Arc<str>) -> Self {
        match kind {
            FileKind::Feature => Self::Ready(summary),
            FileKind::Contract => Self::Stored(Arc::new(StoredSummary {
                encoded: EncodedSummary::Contracts(Arc::clone(text)),
                decoded: OnceLock::from(summary),
            })),
        }
    }

    #[must_use]
    pub fn get(&self) -> Arc<FileSummary> {
        match self {
            Self::Ready(summary) => Arc::clone(summary),
            Self::Stored(stored) => {
                let decode = || Arc::new(stored.encoded.decode());
                Arc::clone(stored.decoded.get_or_init(decode))
            }
        }
    }
}

impl Serialize for LazySummary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Ready(summary) => {
                let json = serde_json::to_string(summary).map_err(S::Error::custom)?;
                EncodedSummary::Json(json).serialize(serializer)
            }
            Self::Stored(stored) => stored.encoded.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for LazySummary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::Stored(Arc::new(StoredSummary {
            encoded: EncodedSummary::deserialize(deserializer)?,
            decoded: OnceLock::new(),
        })))
    }
}

impl fmt::Debug for LazySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready(_) => "Ready(…)",
            Self::Stored(_) => "Stored(…)",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemRef {
    file: u32,
    export: u32,
    /// Index among the file's exports of the same space, and in the corresponding list of its
    /// summary.
    at: u32,
}

#[derive(Debug, Clone)]
pub struct IndexedFile {
    /// Relative to the root.
    pub path: Arc<str>,
    pub exports: Arc<[ExportedName]>,
    pub summary: LazySummary,
    pub flows: Arc<[IndexedFlows]>,
}

/// The flows of a reusable step, with their digest.
pub type IndexedFlows = (Arc<StepFlows>, ItemDigest);

/// Pairs the flows of a step with their digest.
#[must_use]
pub fn indexed_flows(flows: &Arc<StepFlows>) -> IndexedFlows {
    (
        Arc::clone(flows),
        short_digest(&serde_json::to_vec(flows).unwrap_or_default()),
    )
}

/// Maps exported names to the files that define them.
#[derive(Debug, Default)]
pub struct WorkspaceIndex {
    files: Vec<IndexedFile>,
    by_name: BTreeMap<ExportNamespace, FxHashMap<Arc<str>, Vec<ItemRef>>>,
    /// The results of [`Self::digest`], because many files look up the same items.
    digests: Mutex<FxHashMap<LookupDependency, ItemDigest>>,
}

/// Two items with the same name that must be unique.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameClash<'i> {
    pub space: ExportNamespace,
    /// The path and export of the later item.
    pub later: (&'i str, &'i ExportedName),
    /// The path and export of the first item.
    pub first: (&'i str, &'i ExportedName),
}

impl WorkspaceIndex {
    /// Builds the index. `files` must be sorted by path.
    #[must_use]
    pub fn new(files: Vec<IndexedFile>) -> Self {
        let mut by_name: BTreeMap<ExportNamespace, FxHashMap<Arc<str>, Vec<ItemRef>>> =
            BTreeMap::new();
        for (file, indexed) in files.iter().enumerate() {
            let mut counts = [0u32; 3];
            for (export, item) in indexed.exports.iter().enumerate() {
                let Some(count) = counts.get_mut(item.space as usize) else {
                    continue;
                };

                let item_ref = ItemRef {
                    file: narrow(file),
                    export: narrow(export),
                    at: *count,
                };
                *count += 1;
                by_name
                    .entry(item.space)
                    .or_default()
                    .entry(Arc::clone(&item.name))
                    .or_default()
                    .push(item_ref);
            }
        }

        Self {
            files,
            by_name,
            digests: Mutex::default(),
        }
    }

    fn find(&self, space: ExportNamespace, name: &str) -> &[ItemRef] {
        self.by_name
            .get(&space)
            .and_then(|names| names.get(name))
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    fn export(&self, item: ItemRef) -> Option<(&IndexedFile, &ExportedName)> {
        let file = self.files.get(item.file as usize)?;
        Some((file, file.exports.get(item.export as usize)?))
    }

    #[must_use]
    pub fn contract(&self, name: &str) -> Option<ContractEntry> {
        let item = *self.find(ExportNamespace::Contract, name).first()?;
        let file = self.files.get(item.file as usize)?;
        let binding = file
            .summary
            .get()
            .contracts
            .get(item.at as usize)
            .cloned()?;
        Some(ContractEntry {
            binding,
            path: Arc::clone(&file.path),
        })
    }

    #[must_use]
    pub fn steps(&self, name: &str) -> Vec<Arc<StepEntry>> {
        let step = |item: &ItemRef| {
            let file = self.files.get(item.file as usize)?;
            let entry = StepEntry::clone(file.summary.get().steps.get(item.at as usize)?);
            let flows = file
                .flows
                .get(item.at as usize)
                .map(|(flows, _)| Arc::clone(flows));
            Some(Arc::new(StepEntry { flows, ..entry }))
        };
        self.find(ExportNamespace::Step, name)
            .iter()
            .filter_map(step)
            .collect()
    }

    /// The names in a space, sorted.
    #[must_use]
    pub fn names(&self, space: ExportNamespace) -> Vec<String> {
        let mut names: Vec<String> = self
            .by_name
            .get(&space)
            .into_iter()
            .flat_map(|names| names.keys())
            .map(ToString::to_string)
            .collect();
        names.sort_unstable();
        names
    }

    /// The paths of the files with the contract or the steps that a check looked up. Empty for
    /// lists of names.
    #[must_use]
    pub fn exporters(&self, dependency: &LookupDependency) -> Vec<String> {
        let items = match dependency {
            LookupDependency::Contract(name) => self.find(ExportNamespace::Contract, name),
            LookupDependency::Steps(name) => self.find(ExportNamespace::Step, name),
            LookupDependency::Dataset(_)
            | LookupDependency::ContractNames
            | LookupDependency::StepNames
            | LookupDependency::DatasetNames => &[],
        };
        items
            .iter()
            .filter_map(|item| self.export(*item))
            .map(|(file, _)| file.path.to_string())
            .collect()
    }

    /// The indexed files, sorted by path.
    #[must_use]
    pub fn files(&self) -> &[IndexedFile] {
        &self.files
    }

    /// All duplicates, by name and path.
    #[must_use]
    pub fn clashes(&self) -> Vec<NameClash<'_>> {
        let all = self
            .by_name
            .iter()
            .flat_map(|(space, names)| names.iter().map(move |(name, items)| (space, name, items)));
        let mut shared: Vec<_> = all.filter(|(_, _, items)| items.len() > 1).collect();
        shared.sort_unstable_by_key(|(space, name, _)| (*space, *name));

        let mut clashes = Vec::new();
        for (space, _, items) in shared {
            let items: Vec<_> = items.iter().filter_map(|item| self.export(*item)).collect();
            for (i, (file, export)) in items.iter().enumerate() {
                let first = items
                    .iter()
                    .take(i)
                    .find(|(_, other)| other.qualifier == export.qualifier);
                if let Some((first_file, first_export)) = first {
                    clashes.push(NameClash {
                        space: *space,
                        later: (&file.path, export),
                        first: (&first_file.path, first_export),
                    });
                }
            }
        }

        clashes
    }

    /// A digest of what a check looked up. It changes when the result of the lookup changes. `None`
    /// for datasets, which have their own index.
    #[must_use]
    pub fn digest(&self, dependency: &LookupDependency) -> Option<ItemDigest> {
        let known = lock(&self.digests).get(dependency).copied();
        if known.is_some() {
            return known;
        }

        let digest = self.compute_digest(dependency)?;
        lock(&self.digests).insert(dependency.clone(), digest);
        Some(digest)
    }

    fn compute_digest(&self, dependency: &LookupDependency) -> Option<ItemDigest> {
        let mut hasher = blake3::Hasher::new();
        let (space, name) = match dependency {
            LookupDependency::Contract(name) => (ExportNamespace::Contract, Some(name)),
            LookupDependency::Steps(name) => (ExportNamespace::Step, Some(name)),
            LookupDependency::ContractNames => (ExportNamespace::Contract, None),
            LookupDependency::StepNames => (ExportNamespace::Step, None),
            LookupDependency::Dataset(_) | LookupDependency::DatasetNames => return None,
        };

        match name {
            Some(name) => {
                for item in self.find(space, name) {
                    let Some((file, export)) = self.export(*item) else {
                        continue;
                    };
                    hasher
                        .update(file.path.as_bytes())
                        .update(&[0])
                        .update(&export.digest);
                    if let Some((_, flows)) = file
                        .flows
                        .get(item.at as usize)
                        .filter(|_| space == ExportNamespace::Step)
                    {
                        hasher.update(flows);
                    }
                }
            }
            None => {
                for name in self.names(space) {
                    hasher.update(name.as_bytes()).update(&[0]);
                }
            }
        }

        Some(super::cache::digest(&hasher))
    }
}

fn narrow(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contracts_are_restored_from_their_text() {
        let text: Arc<str> =
            "Contract: Order\n  id int64 @required\n  note string\n  @key(id)\n".into();
        let (file, _) = lower::contracts("order.contract", &parse(&text, FileKind::Contract));
        let summary = Arc::new(FileSummary::of_contracts(&file));
        assert_eq!(summary.contracts.len(), 1);

        let lazy = LazySummary::new(Arc::clone(&summary), FileKind::Contract, &text);
        let bytes = postcard::to_stdvec(&lazy).unwrap();
        assert!(bytes.len() < text.len() + 8);

        let restored: LazySummary = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(restored.get(), summary);
    }
}
