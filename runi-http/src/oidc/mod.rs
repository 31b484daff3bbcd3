//! OpenID Connect: [discovery], which the cluster and its clients share, and the login flows.
//!
//! [discovery]: https://openid.net/specs/openid-connect-discovery-1_0.html

mod flows;

pub use flows::{
    LoginFlow, LoginPrompt, OidcClient, OidcFlowError, ProviderTokens, github_job_token,
    is_github_job,
};

use crate::is_loopback;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use url::Url;

/// How long a provider may take to respond.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum size of its documents, in bytes.
const MAX_DOCUMENT: u64 = 1 << 20;

/// Why the metadata of an OIDC provider cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("`{url}` cannot be read: {reason}")]
    Fetch { url: String, reason: String },
    #[error("`{expected}` calls itself `{found}`; use this address")]
    IssuerMismatch { expected: String, found: String },
    #[error("`{issuer}` names `{endpoint}`, which does not begin with `https://`")]
    InsecureEndpoint { issuer: String, endpoint: String },
}

/// The discovery document of an OIDC provider.
#[derive(Debug, Clone, Deserialize)]
pub struct OidcEndpoints {
    issuer: String,
    jwks_uri: String,
    /// The endpoint for the authorization code flow.
    pub authorization_endpoint: Option<String>,
    /// The endpoint that issues tokens.
    pub token_endpoint: Option<String>,
    /// The endpoint for the device flow (RFC 8628), if supported.
    pub device_authorization_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
}

impl OidcEndpoints {
    /// Fetches and validates the discovery document of `issuer`. Blocks the thread.
    ///
    /// # Errors
    /// When the document cannot be fetched, names another issuer, or lists an insecure endpoint.
    pub fn discover(issuer: &str) -> Result<Self, DiscoveryError> {
        let endpoints: Self = document(&format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        ))?;
        if endpoints.issuer != issuer {
            return Err(DiscoveryError::IssuerMismatch {
                expected: issuer.to_owned(),
                found: endpoints.issuer,
            });
        }
        let own = [
            &endpoints.authorization_endpoint,
            &endpoints.token_endpoint,
            &endpoints.device_authorization_endpoint,
        ];
        if let Some(address) = own
            .into_iter()
            .flatten()
            .find(|address| !is_secure(address))
        {
            return Err(DiscoveryError::InsecureEndpoint {
                issuer: issuer.to_owned(),
                endpoint: address.clone(),
            });
        }
        Ok(endpoints)
    }

    /// Whether the provider supports a scope. One that lists no scopes is assumed to support all.
    #[must_use]
    pub fn has_scope(&self, name: &str) -> bool {
        self.scopes_supported
            .as_ref()
            .is_none_or(|scopes| scopes.iter().any(|scope| scope == name))
    }

    /// Fetches the provider's JSON Web Key Set.
    ///
    /// # Errors
    /// When it cannot be fetched or parsed.
    pub fn keys<T: DeserializeOwned>(&self) -> Result<T, DiscoveryError> {
        document(&self.jwks_uri)
    }
}

/// The HTTP client for an endpoint of an identity provider.
fn http(url: &str) -> ureq::Agent {
    crate::ClientBuilder::for_url(url)
        .timeout(TIMEOUT)
        .blocking()
}

fn document<T: DeserializeOwned>(address: &str) -> Result<T, DiscoveryError> {
    let failed = |reason: String| DiscoveryError::Fetch {
        url: address.to_owned(),
        reason,
    };
    if !is_secure(address) {
        return Err(failed("the address must begin with `https://`".to_owned()));
    }
    let mut response = http(address)
        .get(address)
        .call()
        .map_err(|error| failed(error.to_string()))?;
    if !response.status().is_success() {
        return Err(failed(format!(
            "the server responded with {}",
            response.status()
        )));
    }
    let text = response
        .body_mut()
        .with_config()
        .limit(MAX_DOCUMENT)
        .read_to_string()
        .map_err(|error| failed(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| failed(error.to_string()))
}

/// Whether a URL uses HTTPS, or HTTP on a loopback host.
#[must_use]
pub fn is_secure(address: &str) -> bool {
    let Ok(url) = Url::parse(address) else {
        return false;
    };
    url.scheme() == "https" || url.scheme() == "http" && is_loopback(&url)
}
