//! Signed attestations: [DSSE](https://github.com/secure-systems-lab/dsse) envelopes in version 0.3
//! [Sigstore bundles](https://docs.sigstore.dev/about/bundle/).
//!
//! A bundle names its signing key, but only as a hint. Trusted keys and identities always come from
//! the caller.

use crate::error::{ArtifactError, VerifyError};
use crate::identity::{CertifiedIdentity, IdentitySigner};
use crate::keys::{PublicKey, SigningKey};
use crate::layout::json;
use crate::statement::Attestation;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
const PAYLOAD_TYPE: &str = "application/vnd.in-toto+json";

/// Signs attestations, with a private key or keylessly with an OIDC identity.
#[derive(Debug)]
pub enum ArtifactSigner {
    Key(SigningKey),
    Identity(IdentitySigner),
}

impl ArtifactSigner {
    /// The key hint, or the keyless identity.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Key(key) => key.public().hint(),
            Self::Identity(identity) => identity.name().to_owned(),
        }
    }
}

/// A signed attestation that has not been verified yet.
#[derive(Debug, Clone)]
pub struct SignatureBundle {
    json: Vec<u8>,
    payload: Vec<u8>,
    payload_type: String,
    signatures: Vec<Vec<u8>>,
    /// The unverified key hint. `None` for a keyless signature.
    pub(crate) hint: Option<String>,
}

/// The fields of a Sigstore bundle that Runi uses.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct BundleJson {
    media_type: String,
    verification_material: serde_json::Value,
    dsse_envelope: DsseEnvelope,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DsseEnvelope {
    payload: String,
    payload_type: String,
    signatures: Vec<DsseSignature>,
}

#[derive(Serialize, Deserialize)]
struct DsseSignature {
    sig: String,
    #[serde(default)]
    keyid: String,
}

/// The bytes that are signed: DSSE's pre-authentication encoding (PAE).
fn signed_message(payload_type: &str, payload: &[u8]) -> Vec<u8> {
    let mut message = format!(
        "DSSEv1 {} {payload_type} {} ",
        payload_type.len(),
        payload.len()
    )
    .into_bytes();
    message.extend_from_slice(payload);
    message
}

impl SignatureBundle {
    /// Signs an attestation.
    ///
    /// # Errors
    ///
    /// When keyless signing fails.
    pub fn sign(statement: &Attestation, signer: &ArtifactSigner) -> Result<Self, ArtifactError> {
        let payload = json(statement)?;
        match signer {
            ArtifactSigner::Key(key) => {
                let sig = BASE64.encode(key.sign(&signed_message(PAYLOAD_TYPE, &payload)));
                Self::from_json(json(&BundleJson {
                    media_type: MEDIA_TYPE.to_owned(),
                    // Some verifiers need the list of log entries, although it is empty.
                    verification_material: json!({ "publicKey": { "hint": key.public().hint() }, "tlogEntries": [] }),
                    dsse_envelope: DsseEnvelope {
                        payload: BASE64.encode(&payload),
                        payload_type: PAYLOAD_TYPE.to_owned(),
                        signatures: vec![DsseSignature {
                            sig,
                            keyid: String::new(),
                        }],
                    },
                })?)
            }
            ArtifactSigner::Identity(identity) => Self::from_json(identity.sign(&payload)?),
        }
    }

    #[must_use]
    pub fn as_json(&self) -> &[u8] {
        &self.json
    }

    /// Parses a bundle without verifying it.
    ///
    /// # Errors
    ///
    /// When this is not a bundle with a DSSE envelope.
    pub fn from_json(bytes: Vec<u8>) -> Result<Self, ArtifactError> {
        let damaged = |error: &dyn std::fmt::Display| ArtifactError::damaged("a signature", error);
        let document: BundleJson =
            serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?;
        if document.media_type != MEDIA_TYPE {
            return Err(damaged(&format!(
                "its type is `{}` instead of `{MEDIA_TYPE}`",
                document.media_type
            )));
        }

        let decode = |text: &str| BASE64.decode(text).map_err(|error| damaged(&error));
        let hint = document
            .verification_material
            .get("publicKey")
            .map(|key| key.get("hint").and_then(|hint| hint.as_str()));
        Ok(Self {
            json: bytes,
            payload: decode(&document.dsse_envelope.payload)?,
            signatures: document
                .dsse_envelope
                .signatures
                .iter()
                .map(|signature| decode(&signature.sig))
                .collect::<Result<_, _>>()?,
            payload_type: document.dsse_envelope.payload_type,
            hint: hint.map(|hint| hint.unwrap_or_default().to_owned()),
        })
    }

    /// Returns the statement if `key` signed it.
    #[must_use]
    pub fn verify(&self, key: PublicKey) -> Option<Attestation> {
        let message = signed_message(&self.payload_type, &self.payload);
        let is_signed = self.payload_type == PAYLOAD_TYPE
            && self
                .signatures
                .iter()
                .any(|signature| key.verifies(&message, signature));
        is_signed
            .then(|| serde_json::from_slice(&self.payload).ok())
            .flatten()
    }

    /// Verifies a keyless signature, and returns the signer and the statement.
    pub(crate) fn verify_identity(
        &self,
        trusted_root: Option<&str>,
    ) -> Result<(CertifiedIdentity, Attestation), VerifyError> {
        let certified =
            CertifiedIdentity::verify(&String::from_utf8_lossy(&self.json), trusted_root)?;
        let statement =
            serde_json::from_slice(&self.payload).map_err(VerifyError::MalformedStatement)?;
        Ok((certified, statement))
    }
}
