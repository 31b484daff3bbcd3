//! Reads artifacts. Every byte is verified against its digest before use.

use crate::archive;
use crate::error::ArtifactError;
use crate::layout::OciLayout;
use crate::oci::{CREATED, Descriptor, Digest, OciIndex, OciManifest, REVISION, TITLE};
use crate::plans;
use crate::reference::{ArtifactLocation, ArtifactReference, VersionSelector};
use runi_model::contract::Contract;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::scalar::SemanticVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) const CONTRACTS: &str = "contracts.json";
pub(crate) const HASHES: &str = "hashes.json";
pub(crate) const WORKSPACE: &str = "workspace.tar";

/// Annotation: the hex-encoded BLAKE3 hash of `hashes.json`.
pub(crate) const ROOT: &str = "runi.root";
/// Annotation: the Runi version that built the artifact.
pub(crate) const BUILDER: &str = "runi.builder";
/// Annotation: `true` if the working tree differed from the commit.
pub(crate) const UNCOMMITTED: &str = "runi.uncommitted";

/// An entry of `contracts.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListedContract {
    /// The workspace-relative path of the contract's file.
    pub path: String,
    pub hash: String,
    pub contract: Contract,
}

/// The content of `hashes.json`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashManifest {
    /// The other layers.
    pub layers: Vec<HashedFile>,
    /// The workspace files.
    pub files: Vec<HashedFile>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashedFile {
    pub path: String,
    /// In bytes.
    pub size: u64,
    pub sha256: String,
    pub blake3: String,
}

impl HashedFile {
    pub(crate) fn of(path: &str, bytes: &[u8]) -> Self {
        Self {
            path: path.to_owned(),
            size: bytes.len() as u64,
            sha256: Digest::of(bytes).hex().to_owned(),
            blake3: blake3::hash(bytes).to_hex().to_string(),
        }
    }
}

/// A built workspace in a local OCI layout. Opening one does not check its signatures.
#[derive(Debug, Clone)]
pub struct Artifact {
    layout: OciLayout,
    descriptor: Descriptor,
    manifest: OciManifest,
    /// Keeps a temporary layout alive until the last clone is dropped.
    _temporary: Option<Arc<TempDir>>,
}

impl Artifact {
    /// Reads an artifact's manifest. A remote artifact is pulled into a temporary directory first.
    ///
    /// # Errors
    /// When there is no such artifact, or when its manifest is damaged.
    pub fn open(reference: &ArtifactReference) -> Result<Self, ArtifactError> {
        let layout = match &reference.location {
            ArtifactLocation::Directory(path) if path.is_file() => {
                let directory = tempfile::tempdir()
                    .map_err(ArtifactError::io("create", &std::env::temp_dir()))?;
                let file = std::fs::File::open(path).map_err(ArtifactError::io("read", path))?;
                OciLayout::with_files(
                    directory.path(),
                    &archive::read(&path.display().to_string(), file)?,
                )?;
                let packed = ArtifactReference {
                    location: ArtifactLocation::Directory(directory.path().to_owned()),
                    selector: reference.selector.clone(),
                };
                return Ok(Self {
                    _temporary: Some(Arc::new(directory)),
                    ..Self::open(&packed)?
                });
            }
            ArtifactLocation::Directory(path) => OciLayout::open(path)?,
            ArtifactLocation::Registry { .. } => {
                let (directory, layout) = OciLayout::temporary()?;
                let (artifact, _) = reference.pull(&layout)?;
                return Ok(Self {
                    _temporary: Some(Arc::new(directory)),
                    ..artifact
                });
            }
        };

        let artifacts = layout.artifacts()?;
        let newest = artifacts
            .iter()
            .map(|(_, manifest)| manifest.parsed_version())
            .max()
            .flatten();
        let is_wanted =
            |(descriptor, manifest): &&(Descriptor, OciManifest)| match &reference.selector {
                VersionSelector::Newest => manifest.parsed_version() == newest,
                VersionSelector::Version(wanted) => manifest.version() == Some(wanted),
                VersionSelector::Digest(digest) => descriptor.digest == *digest,
            };

        match artifacts
            .iter()
            .filter(is_wanted)
            .collect::<Vec<_>>()
            .as_slice()
        {
            [(descriptor, manifest)] => Self::new(layout, descriptor.clone(), manifest.clone()),
            [] => {
                let mut known: Vec<SemanticVersion> = artifacts
                    .iter()
                    .filter_map(|(_, manifest)| manifest.parsed_version())
                    .collect();
                known.sort_unstable();
                let known: Vec<String> = known.iter().map(ToString::to_string).collect();
                let known = if known.is_empty() {
                    String::new()
                } else {
                    format!("; it has the versions {}", known.join(", "))
                };
                Err(ArtifactError::NotFound(format!(
                    "there is no artifact `{reference}`{known}"
                )))
            }
            [_, ..] => Err(ArtifactError::damaged(
                reference,
                "several artifacts have this version",
            )),
        }
    }

    /// The single artifact that `index` lists in a layout.
    pub(crate) fn only(layout: &OciLayout, index: &OciIndex) -> Result<Self, ArtifactError> {
        match layout.artifacts_in(index)?.as_slice() {
            [(descriptor, manifest)] => {
                Self::new(layout.clone(), descriptor.clone(), manifest.clone())
            }
            _ => Err(ArtifactError::damaged(
                layout.root().display(),
                "it does not have one artifact",
            )),
        }
    }

    fn new(
        layout: OciLayout,
        descriptor: Descriptor,
        manifest: OciManifest,
    ) -> Result<Self, ArtifactError> {
        let artifact = Self {
            layout,
            descriptor,
            manifest,
            _temporary: None,
        };
        // The name is used in paths and messages.
        if artifact.name().contains(char::is_control) || slug(artifact.name()).is_empty() {
            return Err(ArtifactError::damaged(
                artifact.digest(),
                "its name is not valid",
            ));
        }
        Ok(artifact)
    }

    /// The digest of the manifest, which identifies the artifact.
    #[must_use]
    pub fn digest(&self) -> &Digest {
        &self.descriptor.digest
    }

    pub(crate) fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    pub(crate) fn layout(&self) -> &OciLayout {
        &self.layout
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.manifest.annotations.get(key).map(String::as_str)
    }

    /// The name of the workspace.
    #[must_use]
    pub fn name(&self) -> &str {
        self.annotation(TITLE).unwrap_or_default()
    }

    #[must_use]
    pub fn version(&self) -> Option<&str> {
        self.manifest.version()
    }

    /// The parsed semantic version. `None` if it is missing or invalid.
    #[must_use]
    pub fn parsed_version(&self) -> Option<SemanticVersion> {
        self.manifest.parsed_version()
    }

    /// The git commit that the artifact was built from.
    #[must_use]
    pub fn revision(&self) -> Option<&str> {
        self.annotation(REVISION)
    }

    /// The commit time or `SOURCE_DATE_EPOCH`, in RFC 3339.
    pub(crate) fn created(&self) -> Option<&str> {
        self.annotation(CREATED)
    }

    /// Whether files differed from the commit.
    #[must_use]
    pub fn has_uncommitted_files(&self) -> bool {
        self.annotation(UNCOMMITTED).is_some()
    }

    pub(crate) fn layer(&self, title: &str) -> Option<&Descriptor> {
        self.manifest
            .layers
            .iter()
            .find(|layer| layer.title() == title)
    }

    /// The Runi version that built the artifact, such as `runi 0.1.0`.
    #[must_use]
    pub fn builder(&self) -> &str {
        self.annotation(BUILDER).unwrap_or_default()
    }

    pub(crate) fn root_hash(&self) -> Option<&str> {
        self.annotation(ROOT)
    }

    #[must_use]
    pub fn layers(&self) -> &[Descriptor] {
        &self.manifest.layers
    }

    /// Whether two artifacts have the same contracts, files and plans, even if they come from
    /// different commits.
    #[must_use]
    pub fn has_same_workspace(&self, other: &Self) -> bool {
        let is_run = |layer: &&Descriptor| {
            [CONTRACTS, WORKSPACE].contains(&layer.title())
                || layer.title().starts_with(plans::DIRECTORY)
        };
        let layers = |artifact: &Self| {
            artifact
                .layers()
                .iter()
                .filter(is_run)
                .map(|layer| layer.digest.clone())
                .collect::<Vec<_>>()
        };
        layers(self) == layers(other)
    }

    /// The content of a layer.
    ///
    /// # Errors
    /// When there is no such layer, or when it is damaged.
    pub fn read(&self, title: &str) -> Result<Vec<u8>, ArtifactError> {
        self.layout.read(
            self.layer(title)
                .ok_or_else(|| ArtifactError::damaged(title, "the artifact does not contain it"))?,
        )
    }

    /// The workspace files, by path.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn files(&self) -> Result<BTreeMap<String, Vec<u8>>, ArtifactError> {
        archive::read(WORKSPACE, self.read(WORKSPACE)?.as_slice())
    }

    pub(crate) fn listed_contracts(&self) -> Result<Vec<ListedContract>, ArtifactError> {
        read_contracts(&self.read(CONTRACTS)?)
    }

    /// The artifact's contracts, sorted by name.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn contracts(&self) -> Result<Vec<Contract>, ArtifactError> {
        Ok(self
            .listed_contracts()?
            .into_iter()
            .map(|listed| listed.contract)
            .collect())
    }

    /// The compiled scenarios of an environment. `None` if the artifact does not have the
    /// environment.
    ///
    /// # Errors
    ///
    /// As [`Self::read`], and when another Runi version wrote an incompatible plan format.
    pub fn plan(&self, environment: &str) -> Result<Option<Vec<Pipeline>>, ArtifactError> {
        let title = plans::title(environment);
        if self.layer(&title).is_none() {
            return Ok(None);
        }
        let plan = plans::read(&self.read(&title)?);
        plan.map(Some).map_err(|error| {
            ArtifactError::damaged(title, format!("{error} (built by {})", self.builder()))
        })
    }

    /// Verifies the digests of all layers, and that `hashes.json` describes them and the workspace
    /// files. Returns the number of files.
    ///
    /// # Errors
    ///
    /// When a layer or a file does not match its hash.
    pub fn check_contents(&self) -> Result<usize, ArtifactError> {
        self.layout.read(&self.manifest.config)?;
        let hashes = self.read(HASHES)?;
        if self.root_hash() != Some(blake3::hash(&hashes).to_hex().as_str()) {
            return Err(ArtifactError::damaged(
                HASHES,
                format!("its BLAKE3 hash is not the one in `{ROOT}`"),
            ));
        }
        let hashes: HashManifest = serde_json::from_slice(&hashes)
            .map_err(|error| ArtifactError::damaged(HASHES, error))?;

        let mut files = BTreeMap::new();
        let mut layers = BTreeMap::new();
        for layer in self
            .manifest
            .layers
            .iter()
            .filter(|layer| layer.title() != HASHES)
        {
            if layers
                .insert(layer.title().to_owned(), layer.digest.hex().to_owned())
                .is_some()
            {
                return Err(ArtifactError::damaged(
                    layer.title(),
                    "two layers have this name",
                ));
            }
            if layer.title() == WORKSPACE {
                let hashes = self
                    .layout
                    .check_while(layer, |bytes| archive::hashes(WORKSPACE, bytes))??;
                files = hashes
                    .into_iter()
                    .map(|(path, hash)| (path, hash.to_hex().to_string()))
                    .collect();
            } else {
                self.layout.check(layer)?;
            }
        }

        let count = files.len();
        // One hash per entry is enough. Layers already have a SHA-256 digest, and BLAKE3 is faster
        // for files.
        compare(layers, &hashes.layers, |layer| &layer.sha256)?;
        compare(files, &hashes.files, |file| &file.blake3)?;
        Ok(count)
    }
}

pub(crate) fn read_contracts(json: &[u8]) -> Result<Vec<ListedContract>, ArtifactError> {
    serde_json::from_slice(json).map_err(|error| ArtifactError::damaged(CONTRACTS, error))
}

fn compare(
    mut found: BTreeMap<String, String>,
    expected: &[HashedFile],
    hash_of: fn(&HashedFile) -> &String,
) -> Result<(), ArtifactError> {
    for file in expected {
        match found.remove(&file.path) {
            None => {
                return Err(ArtifactError::damaged(
                    &file.path,
                    format!("`{HASHES}` has it, but the artifact does not"),
                ));
            }
            Some(hash) if hash != *hash_of(file) => {
                return Err(ArtifactError::damaged(
                    &file.path,
                    format!("its hash is not the one in `{HASHES}`"),
                ));
            }
            Some(_) => {}
        }
    }

    match found.keys().next() {
        Some(path) => Err(ArtifactError::damaged(
            path,
            format!("`{HASHES}` does not have it"),
        )),
        None => Ok(()),
    }
}
