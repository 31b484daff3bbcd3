//! [Keyless signing](https://docs.sigstore.dev/cosign/signing/overview/): Sigstore issues a
//! short-lived certificate for an OIDC identity, such as a GitHub workflow, and a transparency log
//! proves when the signature was made. Verification works offline.

use crate::error::{ArtifactError, VerifyError};
use runi_lang::workspace::manifest::KeylessIdentity;
use runi_model::error::with_causes;
use sigstore_sign::oidc::IdentityToken;
use sigstore_sign::trust_root::{SigningConfig, SigstoreInstance, TrustedRoot};
use sigstore_sign::types::{Bundle, SignatureContent, Statement};
use sigstore_sign::{SigningContext, SigningServices};
use sigstore_verify::{VerificationPolicy, Verifier};
use std::fmt;
use std::time::Duration;
use tokio::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Signs with the ambient OIDC identity of a CI job.
pub struct IdentitySigner {
    /// The expected identity.
    identity: KeylessIdentity,
    /// The JSON of `trusted_root`, if the workspace does not use the public Sigstore.
    trusted_root: Option<String>,
    context: SigningContext,
    runtime: Runtime,
}

impl fmt::Debug for IdentitySigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IdentitySigner")
            .field(&self.identity)
            .finish()
    }
}

fn failed(reason: impl fmt::Display) -> ArtifactError {
    ArtifactError::UnusableKey(format!(
        "this machine cannot sign with its identity: {reason}"
    ))
}

impl IdentitySigner {
    /// Creates a signer. `signing_config` and `trusted_root` are the JSON documents of a private
    /// Sigstore deployment; the default is the public instance.
    ///
    /// # Errors
    /// When there is no ambient identity, or a document is invalid.
    pub fn new(
        identity: KeylessIdentity,
        signing_config: Option<&str>,
        trusted_root: Option<String>,
    ) -> Result<Self, ArtifactError> {
        let services = match signing_config {
            Some(json) => {
                let config = SigningConfig::from_json(json)
                    .map_err(|error| failed(format!("`signing_config` is not valid: {error}")))?;
                SigningServices::from_signing_config(&config)
            }
            None => SigningServices::from_embedded(SigstoreInstance::PublicGood),
        };
        let client = runi_http::ClientBuilder::async_config_for_any_url()
            .timeout(TIMEOUT)
            .redirect(reqwest::redirect::Policy::default())
            .build()
            .map_err(failed)?;

        let signer = Self {
            identity,
            trusted_root,
            context: SigningContext::new(services.map_err(failed)?).with_http_client(client),
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(failed)?,
        };

        // Report a missing permission before the tests run.
        signer.token()?;
        Ok(signer)
    }

    pub(crate) fn name(&self) -> &str {
        &self.identity.identity
    }

    /// Fetches a fresh OIDC token. It expires within minutes.
    fn token(&self) -> Result<IdentityToken, ArtifactError> {
        let token = self.runtime.block_on(async {
            tokio::time::timeout(TIMEOUT, IdentityToken::detect_ambient()).await
        });
        match token.map_err(|_| failed("the OIDC provider does not respond"))? {
            Ok(Some(token)) => Ok(token),
            Ok(None) => Err(failed(
                "it has none; this only works in a CI system such as GitHub Actions",
            )),
            Err(error) => Err(failed(format!(
                "{error}; in GitHub Actions, the job needs the permission `id-token: write`"
            ))),
        }
    }

    /// Signs a statement. Returns the bundle as JSON.
    pub(crate) fn sign(&self, statement: &[u8]) -> Result<Vec<u8>, ArtifactError> {
        let signer = self.context.signer(self.token()?);
        let bundle = self
            .runtime
            .block_on(signer.sign_raw_statement(statement))
            .map_err(|error| failed(with_causes(&error)))?;
        let json = bundle.to_json().map_err(failed)?;
        let certified =
            CertifiedIdentity::verify(&json, self.trusted_root.as_deref()).map_err(failed)?;
        if !certified.matches(&self.identity) {
            let repository = self
                .identity
                .repository()
                .map_or_else(String::new, |repository| {
                    format!(" of the repository `{repository}`")
                });
            return Err(failed(format!(
                "it is {certified}, and not `{}`{repository}",
                self.name()
            )));
        }
        Ok(json.into_bytes())
    }
}

/// The signer named in a verified Sigstore certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertifiedIdentity {
    identity: String,
    issuer: String,
    /// The URL of the repository that ran the workflow.
    repository: Option<String>,
}

impl fmt::Display for CertifiedIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.identity)?;
        if let Some(repository) = &self.repository {
            write!(f, " of the repository `{repository}`")?;
        }
        write!(f, ", confirmed by `{}`", self.issuer)
    }
}

impl CertifiedIdentity {
    /// Verifies the certificate, the transparency log entry and the signature. The caller must
    /// check the statement's subject.
    pub(crate) fn verify(bundle: &str, trusted_root: Option<&str>) -> Result<Self, VerifyError> {
        let root = match trusted_root {
            Some(json) => TrustedRoot::from_json(json)
                .map_err(|error| VerifyError::InvalidTrustedRoot(error.to_string()))?,
            None => TrustedRoot::from_embedded(SigstoreInstance::PublicGood)
                .map_err(|error| VerifyError::InvalidTrustedRoot(error.to_string()))?,
        };
        let invalid =
            |reason: &dyn fmt::Display| VerifyError::InvalidKeylessSignature(reason.to_string());
        let verifier = Verifier::new(&root)
            .map_err(|error| VerifyError::InvalidTrustedRoot(error.to_string()))?;

        let bundle = Bundle::from_json(bundle).map_err(|error| invalid(&error))?;
        let payload = match &bundle.content {
            SignatureContent::DsseEnvelope(envelope) => envelope.payload.as_bytes(),
            _ => return Err(invalid(&"it has no statement")),
        };
        let statement: Statement =
            serde_json::from_slice(payload).map_err(|error| invalid(&error))?;
        let subject = statement
            .subject
            .iter()
            .find_map(|subject| subject.digest.sha256);
        let subject = subject.ok_or_else(|| invalid(&"its statement is about nothing"))?;

        let result = verifier
            .verify(subject, &bundle, &VerificationPolicy::any_identity())
            .map_err(|error| invalid(&with_causes(&error)))?;
        match (result.identity(), result.issuer()) {
            (Some(identity), Some(issuer)) => Ok(Self {
                identity: identity.as_str().to_owned(),
                issuer: issuer.to_owned(),
                repository: result
                    .certificate()
                    .and_then(|certificate| certificate.ci_claims.source_repository_uri.clone()),
            }),
            _ => Err(invalid(&"its certificate names nobody")),
        }
    }

    /// Whether this is the trusted identity.
    pub(crate) fn matches(&self, trusted: &KeylessIdentity) -> bool {
        let is_named = match trusted.identity.strip_suffix('*') {
            Some(start) => self.identity.starts_with(start),
            None => self.identity == trusted.identity,
        };
        // Any repository can call a public reusable workflow.
        let is_own = trusted
            .repository()
            .is_none_or(|repository| self.repository.as_deref() == Some(repository));
        is_named && is_own && self.issuer == trusted.issuer
    }
}
