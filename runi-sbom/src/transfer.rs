//! Copies artifacts and their signatures between locations. Copies are atomic and resumable.

use crate::archive;
use crate::artifact::Artifact;
use crate::connection::RegistryClient;
use crate::error::ArtifactError;
use crate::layout::OciLayout;
use crate::oci::{Descriptor, Digest, OciIndex, PIPELINE, TAG};
use crate::reference::{ArtifactLocation, ArtifactReference, VersionSelector};
use crate::verify::PREDICATE_TYPE;
use runi_model::scalar::SemanticVersion;
use serde::Serialize;
use std::collections::BTreeMap;

/// A signature, blob or manifest that a publish would upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PendingUpload {
    /// `signature`, `blob` or `manifest`.
    pub kind: &'static str,
    pub name: String,
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
}

impl ArtifactLocation {
    /// Lists what [`Self::publish`] would upload, without writing anything.
    ///
    /// # Errors
    /// As [`Self::publish`], except that write access is not checked.
    pub fn pending_uploads(
        &self,
        artifact: &Artifact,
    ) -> Result<Vec<PendingUpload>, ArtifactError> {
        match self {
            Self::Directory(path) => {
                let layout = OciLayout::target(path)?;
                let index = layout.index()?;
                artifact.check_version(&layout, &index)?;
                let known: Vec<Digest> = index
                    .manifests
                    .into_iter()
                    .map(|manifest| manifest.digest)
                    .collect();
                artifact.pending_uploads(&known, |blob| Ok(layout.check(blob).is_ok()))
            }
            Self::Registry { host, repository } => {
                let remote = RegistryClient::connect(host, repository)?;
                let mut known = remote.referrers(artifact.digest())?;
                known.extend(
                    remote
                        .is_published(artifact)?
                        .then(|| artifact.digest().clone()),
                );
                artifact.pending_uploads(&known, |blob| remote.has_blob(blob))
            }
        }
    }

    /// The published versions. Empty if nothing was published here yet.
    ///
    /// # Errors
    /// When the location cannot be read.
    pub fn versions(&self) -> Result<Vec<SemanticVersion>, ArtifactError> {
        match self {
            Self::Directory(path) => match OciLayout::open(path) {
                Err(ArtifactError::NotFound(_)) => Ok(Vec::new()),
                layout => layout?.versions(),
            },
            Self::Registry { host, repository } => {
                RegistryClient::connect(host, repository)?.versions()
            }
        }
    }

    /// Adds an artifact and its signatures. Returns whether anything was new.
    ///
    /// # Errors
    /// When the location has another artifact with the same version, something is damaged, or the
    /// location cannot be written.
    pub fn publish(&self, artifact: &Artifact) -> Result<bool, ArtifactError> {
        match self {
            Self::Directory(path) => artifact.copy_to(&OciLayout::create(path)?),
            Self::Registry { host, repository } => {
                RegistryClient::connect(host, repository)?.push(artifact)
            }
        }
    }

    /// Saves new signatures of an artifact that was opened from this location. Has no effect for a
    /// directory, where they are written directly.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub fn store_signatures(&self, artifact: &Artifact) -> Result<(), ArtifactError> {
        match self {
            Self::Directory(path) if path.is_file() => {
                runi_state::write_file(path, &artifact.pack()?)
                    .map_err(ArtifactError::io("write", path))
            }
            Self::Directory(_) => Ok(()),
            Self::Registry { .. } => self.publish(artifact).map(|_| ()),
        }
    }
}

impl ArtifactReference {
    /// Replaces the contents of `target` with this artifact. Returns the copy, and whether anything
    /// changed.
    ///
    /// # Errors
    /// When the artifact is missing or damaged, or the layout cannot be written. Also when the
    /// layout is a registry with several versions, or has a newer version and the reference names
    /// none.
    pub fn pull(&self, target: &OciLayout) -> Result<(Artifact, bool), ArtifactError> {
        if target.artifacts()?.len() > 1 {
            let message = format!(
                "`{}` has several versions, so it is a registry; choose another directory",
                target.root().display()
            );
            return Err(ArtifactError::WrongTarget(message));
        }

        let manifests = match &self.location {
            ArtifactLocation::Directory(_) => Artifact::open(self)?.copy_blobs(target)?,
            ArtifactLocation::Registry { host, repository } => {
                RegistryClient::connect(host, repository)?.pull(&self.selector, target)?
            }
        };
        let mut new = OciIndex::default();
        manifests.into_iter().for_each(|manifest| new.add(manifest));
        let artifact = Artifact::only(target, &new)?;
        artifact.check_contents()?;

        let is_new = target.update_index(|index| {
            let known = target
                .artifacts_in(index)?
                .iter()
                .filter_map(|(_, manifest)| manifest.parsed_version())
                .max();
            if let Some(known) = known.filter(|known| {
                self.selector == VersionSelector::Newest && artifact.parsed_version() < Some(*known)
            }) {
                let (found, name) = match artifact.parsed_version() {
                    Some(version) => (version.to_string(), format!("{self}:{version}")),
                    None => (
                        "an artifact without a version".to_owned(),
                        format!("{self}@{}", artifact.digest()),
                    ),
                };
                return Err(ArtifactError::Older {
                    reference: self.to_string(),
                    found,
                    known,
                    name,
                });
            }
            Ok(std::mem::replace(index, new.clone()) != new)
        });

        target.remove_unused()?;
        Ok((artifact, is_new?))
    }
}

impl Artifact {
    /// Packs the artifact and its signatures into a reproducible tar archive of the layout.
    ///
    /// # Errors
    /// When something is damaged, or there is no temporary directory.
    pub fn pack(&self) -> Result<Vec<u8>, ArtifactError> {
        let (_directory, layout) = OciLayout::temporary()?;
        self.copy_to(&layout)?;
        archive::write(&layout.files()?)
            .map_err(|error| ArtifactError::damaged(layout.root().display(), error))
    }

    /// The uploads that a destination needs, given the manifests and blobs that it has.
    fn pending_uploads(
        &self,
        known: &[Digest],
        has_blob: impl Fn(&Descriptor) -> Result<bool, ArtifactError>,
    ) -> Result<Vec<PendingUpload>, ArtifactError> {
        let part = |kind, name: &str, blob: &Descriptor| PendingUpload {
            kind,
            name: name.to_owned(),
            digest: blob.digest.clone(),
            size: blob.size,
        };

        let mut parts = Vec::new();
        for (_, signature) in self
            .referrers()?
            .into_iter()
            .filter(|(descriptor, _)| !known.contains(&descriptor.digest))
        {
            let name = signature
                .annotations
                .get(PREDICATE_TYPE)
                .map_or("", String::as_str);
            parts.extend(
                signature
                    .layers
                    .iter()
                    .map(|bundle| part("signature", name, bundle)),
            );
        }

        if !known.contains(self.digest()) {
            let manifest = self.layout().read_manifest(self.descriptor())?;
            for (name, blob) in manifest
                .layers
                .iter()
                .map(|layer| (layer.title(), layer))
                .chain([("config", &manifest.config)])
            {
                if !has_blob(blob)? {
                    parts.push(part("blob", name, blob));
                }
            }
            parts.push(part(
                "manifest",
                self.version().unwrap_or_default(),
                self.descriptor(),
            ));
        }

        Ok(parts)
    }

    fn copy_to(&self, target: &OciLayout) -> Result<bool, ArtifactError> {
        self.check_version(target, &target.index()?)?;
        let manifests = self.copy_blobs(target)?;
        target.update_index(|index| {
            self.check_version(target, index)?;
            let before = index.manifests.clone();
            manifests
                .into_iter()
                .for_each(|manifest| index.add(manifest));
            Ok(index.manifests != before)
        })
    }

    /// Copies everything except for the index. Returns the manifests for the index.
    fn copy_blobs(&self, target: &OciLayout) -> Result<Vec<Descriptor>, ArtifactError> {
        let mut manifests: Vec<Descriptor> = self
            .referrers()?
            .into_iter()
            .map(|(descriptor, _)| descriptor)
            .collect();
        // Other tools may have removed these annotations from the index.
        let tag = self
            .version()
            .map(|version| (TAG.to_owned(), version.to_owned()));
        let annotations: BTreeMap<String, String> = tag.into_iter().collect();
        manifests.push(Descriptor {
            artifact_type: Some(PIPELINE.to_owned()),
            annotations,
            ..self.descriptor().clone()
        });
        for manifest in &manifests {
            self.layout().copy_manifest(manifest, target)?;
        }
        Ok(manifests)
    }

    /// Fails if a different artifact has the same version.
    fn check_version(&self, target: &OciLayout, index: &OciIndex) -> Result<(), ArtifactError> {
        let others = target.artifacts_in(index)?;
        if others.iter().any(|(descriptor, manifest)| {
            manifest.version() == self.version() && descriptor.digest != *self.digest()
        }) {
            let version = self.version().unwrap_or("without a version").to_owned();
            return Err(ArtifactError::AlreadyPublished {
                name: self.name().to_owned(),
                version,
            });
        }
        Ok(())
    }
}
