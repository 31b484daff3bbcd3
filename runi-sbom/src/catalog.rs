//! The catalog of a registry: the newest version of each workspace, with its contracts.
//!
//! In a directory, the artifacts themselves are the catalog. On the network, nobody can list the repositories of a registry. So publishing
//! maintains one repository `catalog` there, with a tag for each workspace. Two workspaces never write the same tag.

use crate::artifact::{Artifact, CONTRACTS};
use crate::connection::Remote;
use crate::error::ArtifactError;
use crate::layout::Layout;
use crate::oci::{Descriptor, Manifest, TITLE, VERSION};
use crate::reference::{Place, Reference};
use runi_model::contract::Contract;
use runi_model::name::slug;
use runi_model::scalar::Version;
use std::path::PathBuf;

const REPOSITORY: &str = "catalog";
const ENTRY: &str = "application/vnd.runi.catalog.v1";

/// The newest version of a workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub version: Option<String>,
    pub contracts: Vec<Contract>,
}

impl Listed {
    fn of(artifact: &Artifact) -> Result<Self, ArtifactError> {
        let version = artifact.version().map(str::to_owned);
        Ok(Self {
            name: artifact.name().to_owned(),
            version,
            contracts: artifact.contracts()?,
        })
    }
}

impl Place {
    /// The workspaces of a registry. What cannot be read is an error in the list.
    ///
    /// # Errors
    /// When the registry does not answer, or its directory does not exist.
    pub fn catalog(&self) -> Result<Vec<Result<Listed, ArtifactError>>, ArtifactError> {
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
                    .map(|layout| Listed::of(&Artifact::open(&Reference::newest(layout))?))
                    .collect())
            }
            Self::Registry { .. } => {
                let Self::Registry { host, repository } = self.join(REPOSITORY) else {
                    return Ok(Vec::new());
                };
                let remote = Remote::connect(&host, &repository)?;
                let (_directory, layout) = Layout::temporary()?;
                // A workspace may have the name of this repository. Its tags are versions.
                let mut tags: Vec<String> = remote.tags()?;
                tags.retain(|tag| tag.parse::<Version>().is_err() && !tag.starts_with("sha256-"));
                tags.sort();
                Ok(tags
                    .iter()
                    .filter_map(|tag| read(&remote, tag, &layout).transpose())
                    .collect())
            }
        }
    }

    /// Adds a published artifact to the catalog of this registry, unless the catalog has a newer version.
    ///
    /// # Errors
    /// When the registry refuses it, or something is damaged.
    pub fn list(&self, artifact: &Artifact) -> Result<(), ArtifactError> {
        let Self::Registry { host, repository } = self.join(REPOSITORY) else {
            return Ok(());
        };
        let remote = Remote::connect(&host, &repository)?;
        let (_directory, layout) = Layout::temporary()?;
        let tag = slug(artifact.name());
        if let Ok(Some(listed)) = read(&remote, &tag, &layout)
            && listed.version.and_then(|text| text.parse::<Version>().ok())
                >= artifact.parsed_version()
        {
            return Ok(());
        }
        let contracts = layout.write("application/json", &artifact.read(CONTRACTS)?)?;
        let mut manifest = Manifest::new(ENTRY, vec![contracts]);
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

fn read(remote: &Remote, tag: &str, layout: &Layout) -> Result<Option<Listed>, ArtifactError> {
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
    Ok(Some(Listed {
        name,
        version: manifest.version().map(str::to_owned),
        contracts: crate::artifact::read_contracts(&layout.read(contracts)?)?
            .into_iter()
            .map(|listed| listed.contract)
            .collect(),
    }))
}
