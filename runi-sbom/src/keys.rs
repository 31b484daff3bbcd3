//! ECDSA P-256 keys in OpenSSL's formats: [PKCS #8](https://www.rfc-editor.org/rfc/rfc5958) for
//! private keys, and SubjectPublicKeyInfo for public keys.

use crate::error::ArtifactError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use p256::ecdsa::signature::{Signer, Verifier};
use p256::ecdsa::{DerSignature, VerifyingKey};
use pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey, LineEnding};
use ring::digest::{SHA256, digest};
use std::fmt;
use zeroize::Zeroizing;

/// A private key. It is wiped from memory when it is dropped.
#[derive(Clone)]
pub struct SigningKey(p256::ecdsa::SigningKey);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(…)")
    }
}

impl SigningKey {
    /// Generates a random key.
    #[must_use]
    pub fn generate() -> Self {
        Self(p256::elliptic_curve::Generate::generate())
    }

    /// The key with this secret scalar. `None` in the very unlikely case that it is out of range.
    #[must_use]
    pub fn from_secret(secret: &[u8; 32]) -> Option<Self> {
        p256::ecdsa::SigningKey::from_slice(secret).ok().map(Self)
    }

    /// Parses a PEM-encoded private key, decrypting it if necessary.
    ///
    /// # Errors
    /// When it is not a private key for P-256, or when the passphrase is missing or wrong.
    pub fn from_pem(pem: &str, passphrase: Option<&str>) -> Result<Self, ArtifactError> {
        let unusable = |text: &str| ArtifactError::UnusableKey(text.to_owned());
        let key = match passphrase {
            Some(passphrase) if Self::is_encrypted(pem) => {
                p256::ecdsa::SigningKey::from_pkcs8_encrypted_pem(pem, passphrase)
                    .map_err(|_| unusable("the passphrase is wrong, or the key is damaged"))?
            }
            None if Self::is_encrypted(pem) => return Err(unusable("the key has a passphrase")),
            _ => p256::ecdsa::SigningKey::from_pkcs8_pem(pem).map_err(|_| {
                unusable("the key is not a private key for ECDSA P-256 in PKCS#8 (PEM)")
            })?,
        };
        Ok(Self(key))
    }

    #[must_use]
    pub fn is_encrypted(pem: &str) -> bool {
        pem.contains("BEGIN ENCRYPTED PRIVATE KEY")
    }

    /// Encrypts the key with a passphrase, as a PEM file.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub fn to_pem(&self, passphrase: &str) -> Result<Zeroizing<String>, ArtifactError> {
        self.0
            .to_pkcs8_encrypted_pem(passphrase, LineEnding::LF)
            .map_err(|error| {
                ArtifactError::UnusableKey(format!("the key cannot be encrypted: {error}"))
            })
    }

    /// The key as unencrypted PEM. Store it where only its owner can read it.
    ///
    /// # Errors
    /// When there is not enough memory.
    pub fn to_plain_pem(&self) -> Result<Zeroizing<String>, ArtifactError> {
        self.0.to_pkcs8_pem(LineEnding::LF).map_err(|error| {
            ArtifactError::UnusableKey(format!("the key cannot be written: {error}"))
        })
    }

    /// The key as PKCS #8 DER.
    ///
    /// # Errors
    /// As [`Self::to_plain_pem`].
    pub fn to_der(&self) -> Result<Zeroizing<Vec<u8>>, ArtifactError> {
        let written = self.0.to_pkcs8_der().map_err(|error| {
            ArtifactError::UnusableKey(format!("the key cannot be written: {error}"))
        })?;
        Ok(Zeroizing::new(written.as_bytes().to_vec()))
    }

    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(*self.0.verifying_key())
    }

    /// A DER-encoded [deterministic](https://www.rfc-editor.org/rfc/rfc6979) signature.
    pub(crate) fn sign(&self, message: &[u8]) -> Vec<u8> {
        let signature: DerSignature = self.0.sign(message);
        signature.as_bytes().to_vec()
    }
}

/// An ECDSA P-256 verification key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(VerifyingKey);

impl PublicKey {
    /// Parses Base64-encoded DER, as written by [`Self::to_base64`].
    ///
    /// # Errors
    /// When it is not a public key for P-256.
    pub fn from_base64(text: &str) -> Result<Self, ArtifactError> {
        let der = BASE64.decode(text).ok();
        let key = der.and_then(|der| VerifyingKey::from_public_key_der(&der).ok());
        key.map(Self).ok_or_else(|| {
            ArtifactError::UnusableKey(format!(
                "`{text}` is not a public key for ECDSA P-256 in Base64"
            ))
        })
    }

    fn to_der(self) -> Vec<u8> {
        // Only an allocation can fail here.
        self.0
            .to_public_key_der()
            .map(|der| der.as_bytes().to_vec())
            .unwrap_or_default()
    }

    #[must_use]
    pub fn to_base64(self) -> String {
        BASE64.encode(self.to_der())
    }

    /// The key hint in a bundle: the Base64-encoded SHA-256 digest of the DER encoding.
    #[must_use]
    pub fn hint(self) -> String {
        BASE64.encode(digest(&SHA256, &self.to_der()))
    }

    /// The first 32 hex digits of the key's SHA-256 digest, for file names.
    #[must_use]
    pub fn fingerprint(self) -> String {
        hex::encode(digest(&SHA256, &self.to_der()))
            .chars()
            .take(32)
            .collect()
    }

    pub(crate) fn verifies(self, message: &[u8], signature: &[u8]) -> bool {
        DerSignature::from_bytes(signature)
            .is_ok_and(|signature| self.0.verify(message, &signature).is_ok())
    }
}
