//! Pushes to and pulls from a remote OCI repository.
//!
//! Existing blobs are skipped, so an interrupted push resumes. The tag is written last, which makes
//! the artifact visible atomically.

use crate::artifact::Artifact;
use crate::bundle;
use crate::connection::{RegistryClient, RegistryRequest};
use crate::error::ArtifactError;
use crate::layout::{MAX_BLOB, OciLayout, json};
use crate::oci::{Descriptor, Digest, INDEX, MANIFEST, OciIndex, OciManifest, PIPELINE, TAG};
use crate::reference::VersionSelector;
use reqwest::Method;
use std::collections::BTreeMap;

const ANY: &str = "*/*";

impl RegistryClient {
    /// Downloads an artifact and its signatures to a layout without updating its index. Returns the
    /// manifests to index, the artifact first.
    pub(crate) fn pull(
        &self,
        selector: &VersionSelector,
        layout: &OciLayout,
    ) -> Result<Vec<Descriptor>, ArtifactError> {
        let Self {
            host, repository, ..
        } = self;
        let not_found = |what: &str| {
            ArtifactError::NotFound(format!("`oci://{host}/{repository}` has no artifact{what}"))
        };
        let reference = match selector {
            VersionSelector::Newest => self
                .versions()?
                .into_iter()
                .max()
                .ok_or_else(|| not_found(""))?
                .to_string(),
            VersionSelector::Version(version) => version.clone(),
            VersionSelector::Digest(digest) => digest.to_string(),
        };

        let bytes = self
            .manifest(&reference)?
            .ok_or_else(|| not_found(&format!(" `{reference}`")))?;
        let found = self.copy(&bytes, PIPELINE, layout)?;
        if let VersionSelector::Digest(digest) = selector
            && found.digest != *digest
        {
            return Err(ArtifactError::damaged(
                digest,
                "the registry has sent something else",
            ));
        }

        let manifest = layout.read_manifest(&found)?;
        // A tag is not signed, but the version in the manifest is.
        if !matches!(selector, VersionSelector::Digest(_)) && manifest.version() != Some(&reference)
        {
            let version = manifest.version().unwrap_or("no version");
            return Err(ArtifactError::damaged(
                reference,
                format!("the artifact with this tag has {version}"),
            ));
        }

        let subject = found.digest.clone();
        let mut manifests = vec![found.annotated(TAG, manifest.version().unwrap_or_default())];
        for digest in self.referrers(&subject)? {
            let bytes = self
                .manifest(&digest.to_string())?
                .ok_or_else(|| ArtifactError::damaged(&digest, "the registry does not have it"))?;
            manifests.push(self.copy(&bytes, bundle::MEDIA_TYPE, layout)?);
        }
        Ok(manifests)
    }

    /// Downloads the manifest with this tag and its blobs. `None` if the tag does not exist.
    pub(crate) fn fetch(
        &self,
        tag: &str,
        artifact_type: &str,
        layout: &OciLayout,
    ) -> Result<Option<Descriptor>, ArtifactError> {
        self.manifest(tag)?
            .map(|bytes| self.copy(&bytes, artifact_type, layout))
            .transpose()
    }

    /// Stores a manifest and downloads its blobs, verifying each digest.
    fn copy(
        &self,
        bytes: &[u8],
        artifact_type: &str,
        layout: &OciLayout,
    ) -> Result<Descriptor, ArtifactError> {
        let manifest: OciManifest = serde_json::from_slice(bytes)
            .map_err(|error| ArtifactError::damaged("a manifest of the registry", error))?;
        if manifest.artifact_type.as_deref() != Some(artifact_type) {
            return Err(ArtifactError::damaged(
                "a manifest of the registry",
                "it has another type",
            ));
        }

        for blob in manifest.layers.iter().chain([&manifest.config]) {
            if layout.check(blob).is_err() {
                let content = self.blob(blob)?;
                if Digest::of(&content) != blob.digest {
                    return Err(ArtifactError::damaged(
                        blob.name(),
                        "the registry has sent something else",
                    ));
                }
                layout.write(&blob.media_type, &content)?;
            }
        }

        let mut written = layout.write(MANIFEST, bytes)?;
        written.artifact_type = manifest.artifact_type;
        written.annotations = if artifact_type == PIPELINE {
            BTreeMap::new()
        } else {
            manifest.annotations
        };
        Ok(written)
    }

    fn blob(&self, blob: &Descriptor) -> Result<Vec<u8>, ArtifactError> {
        // The size comes from a manifest that has not been verified yet.
        let too_large = || {
            ArtifactError::damaged(
                blob.name(),
                format!("it has {} bytes, and the limit is {MAX_BLOB}", blob.size),
            )
        };
        let limit = usize::try_from(blob.size)
            .ok()
            .filter(|size| *size <= MAX_BLOB)
            .ok_or_else(too_large)?;
        let url = self.url(&format!("blobs/{}", blob.digest))?;
        let response = self.call(&RegistryRequest {
            limit,
            ..RegistryRequest::new(Method::GET, url, ANY)
        })?;
        response
            .map(|response| response.body)
            .ok_or_else(|| ArtifactError::damaged(blob.name(), "the registry does not have it"))
    }

    pub(crate) fn has_blob(&self, blob: &Descriptor) -> Result<bool, ArtifactError> {
        let url = self.url(&format!("blobs/{}", blob.digest))?;
        Ok(self
            .call(&RegistryRequest::new(Method::HEAD, url, ANY))?
            .is_some())
    }

    /// Whether the artifact is already published. Fails if a different artifact has its version.
    pub(crate) fn is_published(&self, artifact: &Artifact) -> Result<bool, ArtifactError> {
        let version = artifact.version().unwrap_or_default();
        match self.manifest(version)? {
            Some(bytes) if Digest::of(&bytes) != *artifact.digest() => {
                Err(ArtifactError::AlreadyPublished {
                    name: artifact.name().to_owned(),
                    version: version.to_owned(),
                })
            }
            published => Ok(published.is_some()),
        }
    }

    /// Uploads an artifact and its signatures. Returns whether anything was new.
    pub(crate) fn push(&self, artifact: &Artifact) -> Result<bool, ArtifactError> {
        let version = artifact.version().unwrap_or_default();
        let is_published = self.is_published(artifact)?;
        let known = self.referrers(artifact.digest())?;
        let signatures: Vec<Descriptor> = artifact
            .referrers()?
            .into_iter()
            .map(|(descriptor, _)| descriptor)
            .collect();
        let new: Vec<&Descriptor> = signatures
            .iter()
            .filter(|signature| !known.contains(&signature.digest))
            .collect();

        for signature in &new {
            self.send(artifact.layout(), signature, &signature.digest.to_string())?;
        }
        // Registries without the referrers API find signatures through the tag `sha256-…`.
        if !new.is_empty()
            && !signatures.iter().all(|signature| {
                self.referrers(artifact.digest())
                    .is_ok_and(|all| all.contains(&signature.digest))
            })
        {
            self.add_to_fallback(artifact.digest(), &signatures)?;
        }

        if !is_published {
            self.send_blobs(artifact.layout(), artifact.descriptor())?;
            // The last writer of a tag wins, so check for a concurrent publish both before and
            // after tagging.
            self.is_published(artifact)?;
            self.send_manifest(
                &artifact.layout().read(artifact.descriptor())?,
                MANIFEST,
                version,
            )?;
            if !self.is_published(artifact)? {
                return Err(self.failed(format!("it has not kept the version {version}")));
            }
        }

        Ok(!is_published || !new.is_empty())
    }

    /// Uploads a manifest and its blobs. `reference` is its tag or digest.
    pub(crate) fn send(
        &self,
        layout: &OciLayout,
        manifest: &Descriptor,
        reference: &str,
    ) -> Result<(), ArtifactError> {
        self.send_blobs(layout, manifest)?;
        self.send_manifest(&layout.read(manifest)?, MANIFEST, reference)
    }

    fn send_blobs(&self, layout: &OciLayout, manifest: &Descriptor) -> Result<(), ArtifactError> {
        let parts = layout.read_manifest(manifest)?;
        for blob in parts.layers.iter().chain([&parts.config]) {
            if !self.has_blob(blob)? {
                self.upload(&blob.digest, &layout.read(blob)?)?;
            }
        }
        Ok(())
    }

    fn send_manifest(
        &self,
        body: &[u8],
        media_type: &str,
        reference: &str,
    ) -> Result<(), ArtifactError> {
        let url = self.url(&format!("manifests/{reference}"))?;
        self.call(&RegistryRequest {
            body,
            ..RegistryRequest::new(Method::PUT, url, media_type)
        })
        .map(|_| ())
    }

    fn add_to_fallback(
        &self,
        subject: &Digest,
        signatures: &[Descriptor],
    ) -> Result<(), ArtifactError> {
        let tag = format!("sha256-{}", subject.hex());
        let existing = self
            .manifest(&tag)?
            .and_then(|bytes| serde_json::from_slice::<OciIndex>(&bytes).ok());
        let mut index = existing.unwrap_or_default();
        signatures
            .iter()
            .for_each(|signature| index.add(signature.clone()));
        self.send_manifest(&json(&index)?, INDEX, &tag)
    }
}
