//! Reads tag lists, manifests and referrers from a registry, with pagination and size limits.

use crate::bundle;
use crate::connection::{RegistryClient, RegistryRequest, RegistryResponse};
use crate::error::ArtifactError;
use crate::oci::{Digest, INDEX, MANIFEST, OciIndex};
use reqwest::header::LINK;
use reqwest::{Method, Url};
use runi_model::scalar::SemanticVersion;
use serde::Deserialize;

/// The number of tags per request.
const PAGE: usize = 1_000;
/// The maximum number of pages of a list.
const MAX_PAGES: usize = 1_000;
/// The maximum size of all pages of a list in bytes.
const MAX_LIST: usize = 64 << 20;

#[derive(Deserialize)]
struct TagList {
    tags: Option<Vec<String>>,
}

impl RegistryClient {
    /// The versions among the tags.
    pub(crate) fn versions(&self) -> Result<Vec<SemanticVersion>, ArtifactError> {
        Ok(self
            .tags()?
            .iter()
            .filter_map(|tag| tag.parse().ok())
            .collect())
    }

    pub(crate) fn tags(&self) -> Result<Vec<String>, ArtifactError> {
        let mut tags: Vec<String> = Vec::new();
        self.pages(&format!("tags/list?n={PAGE}"), "application/json", |json| {
            let page = serde_json::from_slice::<TagList>(json)
                .map_err(|error| ArtifactError::damaged("the list of tags", error))?;
            let page = page.tags.unwrap_or_default();
            // A full page may lack a `Link` header. Some registries ignore `last` and repeat the
            // first page.
            let last = page
                .last()
                .filter(|last| page.len() >= PAGE && tags.last() != Some(*last));
            let next = last.map(|last| format!("?n={PAGE}&last={last}"));
            tags.extend(page);
            Ok(next)
        })?;
        Ok(tags)
    }

    /// The bytes of a manifest. `reference` is a tag or a digest.
    pub(crate) fn manifest(&self, reference: &str) -> Result<Option<Vec<u8>>, ArtifactError> {
        let url = self.url(&format!("manifests/{reference}"))?;
        let bytes = self
            .call(&RegistryRequest::new(
                Method::GET,
                url,
                &format!("{MANIFEST}, {INDEX}"),
            ))?
            .map(|response| response.body);
        let is_wrong = |bytes: &Vec<u8>| {
            reference
                .parse::<Digest>()
                .is_ok_and(|digest| Digest::of(bytes) != digest)
        };
        match bytes {
            Some(bytes) if is_wrong(&bytes) => Err(ArtifactError::damaged(
                reference,
                "the registry has sent something else",
            )),
            bytes => Ok(bytes),
        }
    }

    /// The digests of the signatures of an artifact.
    pub(crate) fn referrers(&self, subject: &Digest) -> Result<Vec<Digest>, ArtifactError> {
        let mut digests = Vec::new();
        let mut read = |json: &[u8]| -> Result<Option<String>, ArtifactError> {
            let index: OciIndex = serde_json::from_slice(json)
                .map_err(|error| ArtifactError::damaged("the list of signatures", error))?;
            let signatures = index
                .manifests
                .into_iter()
                .filter(|entry| entry.artifact_type.as_deref() == Some(bundle::MEDIA_TYPE));
            digests.extend(signatures.map(|entry| entry.digest));
            Ok(None)
        };
        // Registries without the referrers API use a fallback tag.
        if !self.pages(&format!("referrers/{subject}"), INDEX, &mut read)?
            && let Some(index) = self.manifest(&format!("sha256-{}", subject.hex()))?
        {
            read(&index)?;
        }
        Ok(digests)
    }

    /// Calls `read` with each page, and returns whether the list exists. `read` may return the next
    /// URL for a page that has no `Link` header.
    fn pages(
        &self,
        path: &str,
        accept: &str,
        mut read: impl FnMut(&[u8]) -> Result<Option<String>, ArtifactError>,
    ) -> Result<bool, ArtifactError> {
        let mut url: Url = self.url(path)?;
        let mut size: usize = 0;
        for page in 0..MAX_PAGES {
            let Some(response) =
                self.call(&RegistryRequest::new(Method::GET, url.clone(), accept))?
            else {
                // A partial list could hide the newest version.
                return if page == 0 {
                    Ok(false)
                } else {
                    Err(self.failed(format!("a page of `{path}` is missing")))
                };
            };

            size += response.body.len();
            if size > MAX_LIST {
                break;
            }

            let guessed = read(&response.body)?;
            let Some(next) = next_page(&response).or(guessed.as_deref()) else {
                return Ok(true);
            };
            url = url.join(next).map_err(|error| self.failed(error))?;
        }

        Err(self.failed(format!("the list `{path}` does not end")))
    }
}

/// The URL in `Link: <ADDRESS>; rel="next"`.
fn next_page(response: &RegistryResponse) -> Option<&str> {
    let mut links = response
        .header(LINK)
        .flat_map(|header| header.split('<'))
        .filter_map(|link| link.split_once('>'));
    let is_next = |parameter: &str| matches!(parameter.trim(), "rel=\"next\"" | "rel=next");
    links
        .find(|(_, parameters)| parameters.split([';', ',']).any(is_next))
        .map(|(address, _)| address)
}
