//! Replaces `identity` in builds without the `keyless` feature.
//!
//! Both types are uninhabited, so such a build can neither create nor accept a keyless signature.

use crate::error::{ArtifactError, NO_KEYLESS, VerifyError};
use runi_lang::workspace::manifest::KeylessIdentity;
use std::fmt;

/// A keyless signer, which this build cannot create.
#[derive(Debug)]
pub enum IdentitySigner {}

impl IdentitySigner {
    /// Fails, because this build has no keyless signing.
    ///
    /// # Errors
    ///
    /// Always returns [`ArtifactError::MissingFeature`].
    pub fn new(
        _: KeylessIdentity,
        _: Option<&str>,
        _: Option<String>,
    ) -> Result<Self, ArtifactError> {
        Err(NO_KEYLESS.into())
    }

    pub(crate) fn name(&self) -> &str {
        match *self {}
    }

    pub(crate) fn sign(&self, _: &[u8]) -> Result<Vec<u8>, ArtifactError> {
        match *self {}
    }
}

pub(crate) enum CertifiedIdentity {}

impl CertifiedIdentity {
    pub(crate) fn verify(_: &str, _: Option<&str>) -> Result<Self, VerifyError> {
        Err(ArtifactError::from(NO_KEYLESS).into())
    }

    pub(crate) fn matches(&self, _: &KeylessIdentity) -> bool {
        match *self {}
    }
}

impl fmt::Display for CertifiedIdentity {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}
