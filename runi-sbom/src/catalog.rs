//! The catalog of a registry: the newest version of each workspace, with its contracts.
//!
//! A directory registry is its own catalog. Remote registries cannot be relied on to list their
//! repositories, so publishing maintains a `catalog` repository with one tag per workspace. No two
//! workspaces write the same tag.

use crate::artifact::{Artifact, CONTRACTS};
use crate::connection::RegistryClient;
use crate::error::ArtifactError;
use crate::layout::OciLayout;
use crate::oci::{Descriptor, OciManifest, TITLE, VERSION};
use crate::reference::{ArtifactLocation, ArtifactReference};
use runi_model::contract::Contract;
use runi_model::name::slug;
use runi_model::scalar::SemanticVersion;
use std::path::PathBuf;

const REPOSITORY: &str = "catalog";
const ENTRY: &str = "application/vnd.runi.catalog.v1";

/// The newest version of a workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedWorkspace {
    pub name: String,
    pub version: Option<String>,
    pub contracts: Vec<Contract>,
}

impl PublishedWorkspace {
    fn of(artifact: &Artifact) -> Result<Self, ArtifactError> {
        let version = artifact.version().map(str::to_owned);
        Ok(Self {
            name: artifact.name().to_owned(),
            version,
            contracts: artifact.contracts()?,
        })
    }
}

impl ArtifactLocation {
    /// Lists the workspaces in a registry. An unreadable entry becomes an error in the list.
    ///
    /// # Errors
    /// When the registry is unreachable, or its directory does not exist.
    pub fn catalog(&self) -> Result<Vec<Result<PublishedWorkspace, ArtifactError>>, ArtifactError> {
        match self {
            Self::Directory(path) => {
                let entries = std::fs::read_dir(path).map_err(ArtifactError::io("list", path))?;
                let mut layouts: Vec<PathBuf> = entries
                    .filter_map(|entry| Some(entry.ok()?.path()))
                    .filter(|path| path.is_dir())
                    .collect();
                layouts.sort();
                Ok(layouts
                    .iter()
                    .map(|layout| {
                        PublishedWorkspace::of(&Artifact::open(&ArtifactReference::newest(layout))?)
                    })
                    .collect())
            }
            Self::Registry { .. } => {
                let Self::Registry { host, repository } = self.join(REPOSITORY) else {
                    return Ok(Vec::new());
                };
                let remote = RegistryClient::connect(&host, &repository)?;
                let (_directory, layout) = OciLayout::temporary()?;

                // A workspace may itself be named `catalog`, so skip its version and signature
                // tags.
                let mut tags: Vec<String> = remote.tags()?;
                tags.retain(|tag| {
                    tag.parse::<SemanticVersion>().is_err() && !tag.starts_with("sha256-")
                });
                tags.sort();
                Ok(tags
                    .iter()
                    .filter_map(|tag| read(&remote, tag, &layout).transpose())
                    .collect())
            }
        }
    }

    /// Adds a published artifact to the catalog of this registry, unless the catalog has a newer
    /// version.
    ///
    /// # Errors
    /// When the registry rejects it, or something is damaged.
    pub fn add_to_catalog(&self, artifact: &Artifact) -> Result<(), ArtifactError> {
        let Self::Registry { host, repository } = self.join(REPOSITORY) else {
            return Ok(());
        };
        let remote = RegistryClient::connect(&host, &repository)?;
        let (_directory, layout) = OciLayout::temporary()?;

        let tag = slug(artifact.name());
        if let Ok(Some(listed)) = read(&remote, &tag, &layout)
            && listed
                .version
                .and_then(|text| text.parse::<SemanticVersion>().ok())
                >= artifact.parsed_version()
        {
            return Ok(());
        }

        let contracts = layout.write("application/json", &artifact.read(CONTRACTS)?)?;
        let mut manifest = OciManifest::new(ENTRY, vec![contracts]);
        let annotations = [
            (TITLE, artifact.name()),
            (VERSION, artifact.version().unwrap_or_default()),
        ];
        manifest.annotations = annotations
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        let entry: Descriptor = layout.write_manifest(&manifest)?;
        remote.send(&layout, &entry, &tag)
    }
}

fn read(
    remote: &RegistryClient,
    tag: &str,
    layout: &OciLayout,
) -> Result<Option<PublishedWorkspace>, ArtifactError> {
    let Some(entry) = remote.fetch(tag, ENTRY, layout)? else {
        return Ok(None);
    };

    let manifest = layout.read_manifest(&entry)?;
    let name = manifest.annotations.get(TITLE).cloned().unwrap_or_default();
    if slug(&name) != tag || name.contains(char::is_control) {
        return Err(ArtifactError::damaged(
            format!("{REPOSITORY}:{tag}"),
            "it is the entry of another workspace",
        ));
    }

    let contracts = manifest
        .layers
        .first()
        .ok_or_else(|| ArtifactError::damaged(tag, "it has no contracts"))?;
    Ok(Some(PublishedWorkspace {
        name,
        version: manifest.version().map(str::to_owned),
        contracts: crate::artifact::read_contracts(&layout.read(contracts)?)?
            .into_iter()
            .map(|listed| listed.contract)
            .collect(),
    }))
}
