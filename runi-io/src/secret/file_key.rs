//! The keys of encrypted Parquet files.
//!
//! The Parquet library keeps copies of a key while it reads or writes a file, and does not zeroize
//! them. All other copies are zeroized.

use super::{SecretOrigin, read_secret};
use crate::error::StorageError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parquet::encryption::decrypt::FileDecryptionProperties;
use parquet::encryption::encrypt::FileEncryptionProperties;
use parquet::errors::ParquetError;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The key of a Parquet file. It cannot be printed.
#[derive(Clone)]
pub struct FileKey {
    reference: Arc<str>,
    bytes: Arc<Zeroizing<Vec<u8>>>,
}

impl FileKey {
    /// # Errors
    /// When `secret` is not a key for AES-128 or AES-256, as hexadecimal digits or in base64.
    fn new(reference: &str, secret: &[u8]) -> Result<Self, StorageError> {
        let is_key = |bytes: &Zeroizing<Vec<u8>>| matches!(bytes.len(), 16 | 32);
        let bytes = hexadecimal(secret).filter(is_key).or_else(|| {
            STANDARD
                .decode(secret)
                .ok()
                .map(Zeroizing::new)
                .filter(is_key)
        });
        let bytes = bytes.ok_or_else(|| StorageError::Secret {
            reference: reference.to_owned(),
            message: "the key of a Parquet file has 16 or 32 bytes, as hexadecimal digits or in \
                 base64; `openssl rand -hex 32` makes one"
                .to_owned(),
        })?;
        Ok(Self {
            reference: reference.into(),
            bytes: Arc::new(bytes),
        })
    }

    /// The secret reference, such as `secret://crm/files`.
    pub fn reference(&self) -> &str {
        &self.reference
    }

    /// Encrypts all columns and the footer. Do not print the result: it shows the key.
    pub fn encryption(&self) -> Result<Arc<FileEncryptionProperties>, ParquetError> {
        FileEncryptionProperties::builder(self.bytes.to_vec()).build()
    }

    pub fn decryption(&self) -> Result<Arc<FileDecryptionProperties>, ParquetError> {
        FileDecryptionProperties::builder(self.bytes.to_vec()).build()
    }
}

impl fmt::Debug for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FileKey").field(&self.reference).finish()
    }
}

fn hexadecimal(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; text.len() / 2]);
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

/// Resolves a secret reference to its origin.
type FindOrigin = dyn Fn(&str) -> Option<SecretOrigin> + Send + Sync;

/// Finds the keys of files by the references of their secrets.
#[derive(Clone)]
pub(crate) struct FileKeys {
    origin: Arc<FindOrigin>,
    root: PathBuf,
}

impl FileKeys {
    pub(crate) fn new(
        root: &Path,
        origin: impl Fn(&str) -> Option<SecretOrigin> + Send + Sync + 'static,
    ) -> Self {
        Self {
            origin: Arc::new(origin),
            root: root.to_owned(),
        }
    }

    /// # Errors
    /// When the secret is not configured, does not exist, cannot be read, or is not a key.
    pub(crate) fn find(&self, reference: &str) -> Result<FileKey, StorageError> {
        FileKey::new(
            reference,
            &read_secret(reference, (self.origin)(reference).as_ref(), &self.root)?,
        )
    }
}

impl Default for FileKeys {
    /// Knows no secrets.
    fn default() -> Self {
        Self::new(Path::new(""), |_| None)
    }
}

impl fmt::Debug for FileKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileKeys")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hexadecimal_or_base64_and_never_shown() {
        let bytes: Vec<u8> = (0..32).collect();
        for text in [
            "000102030405060708090a0b0c0d0e0f101112131415161718191A1B1C1D1E1F",
            "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
        ] {
            let key = FileKey::new("secret://a/b", text.as_bytes()).unwrap();
            assert_eq!(**key.bytes, bytes);
            assert_eq!(format!("{key:?}"), "FileKey(\"secret://a/b\")");
        }
        for text in [
            "",
            "0",
            "hunter2hunter2hu",
            "00010203",
            "000102030405060708090a0b0c0d0e0f101112131415161z",
        ] {
            let error = FileKey::new("secret://a/b", text.as_bytes()).unwrap_err();
            assert_eq!(error.code(), "E0808");
            assert!(text.is_empty() || text == "0" || !format!("{error} {error:?}").contains(text));
        }
    }
}
