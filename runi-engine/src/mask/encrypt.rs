//! The `encrypt` mask: AES-256-GCM-SIV ([RFC 8452](https://www.rfc-editor.org/rfc/rfc8452)) with a
//! random nonce per value. `docs/guides/encryption.md` specifies the format.

use crate::error::EngineError;
use aes::Aes256;
use aes_gcm_siv::aead::AeadInOut;
use aes_gcm_siv::{AesGcmSiv, KeyInit, Nonce, Tag};
use arrow::array::{Array, ArrayRef, StringViewBuilder};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runi_io::StorageError;
use runi_io::canonical::visit;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Domain separator for deriving the encryption key from a secret.
const KEY_DOMAIN: &[u8] = b"runi/mask/encrypt/v1\0";
const ID_DOMAIN: &[u8] = b"runi/mask/encrypt/id/v1\0";
/// Encrypted values begin with the version of their format.
const VERSION: &str = "enc1";

const NONCE_LEN: usize = 12;
const TAG_LEN: usize = 16;
/// Plaintexts are padded to a multiple of this length. All numbers, dates and times fit in one
/// block, so their length does not leak: a decimal has at most 76 digits, a sign, a point and a
/// leading zero.
const BLOCK_LEN: usize = 80;
/// Begins the padding; zeros follow.
const PADDING_MARKER: u8 = 0x80;

/// Whether `text` has the form of an encrypted value: the version, the ID of a key and whole blocks.
pub(super) fn looks_encrypted(text: &str) -> bool {
    let is_key_id = |id: &str| id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_sealed = |part: &str| {
        let bytes = URL_SAFE_NO_PAD.decode(part).unwrap_or_default();
        let padded = bytes.len().saturating_sub(NONCE_LEN + TAG_LEN);
        padded > 0 && padded.is_multiple_of(BLOCK_LEN)
    };

    let mut parts = text.split('.');
    parts.next() == Some(VERSION)
        && parts.next().is_some_and(is_key_id)
        && parts.next().is_some_and(is_sealed)
        && parts.next().is_none()
}

/// A key for the `encrypt` mask. It cannot be printed, compared or serialized, and is zeroized on
/// drop.
#[derive(Clone)]
pub struct EncryptionKey {
    cipher: AesGcmSiv<Aes256>,
    id: String,
    has_random_nonces: bool,
}

impl EncryptionKey {
    /// Derives the key from a secret, which should have at least 16 random bytes.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        let derive = |domain: &[u8]| {
            Sha256::new()
                .chain_update(domain)
                .chain_update(secret)
                .finalize()
        };
        let key = Zeroizing::new(<[u8; 32]>::from(derive(KEY_DOMAIN)));
        let id = hex::encode(&derive(ID_DOMAIN)[..4]);
        Self {
            cipher: AesGcmSiv::new((&*key).into()),
            id,
            has_random_nonces: true,
        }
    }

    /// Derives a key with fixed nonces, so that tests have reproducible ciphertexts. Equal values
    /// encrypt equally, so this is unsafe for real data.
    #[must_use]
    pub fn for_tests(secret: &[u8]) -> Self {
        Self {
            has_random_nonces: false,
            ..Self::new(secret)
        }
    }

    /// Identifies the key in encrypted values: 8 hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Encrypts a document: the result has a random nonce, the ciphertext and the tag.
    pub(crate) fn encrypt_bytes(&self, bytes: &[u8]) -> Result<Vec<u8>, StorageError> {
        let mut nonce = [0; NONCE_LEN];
        fill_random(&mut nonce)?;

        let mut text = bytes.to_vec();
        let tag = self
            .cipher
            .encrypt_inout_detached(&Nonce::from(nonce), &[], text.as_mut_slice().into())
            .map_err(|error| StorageError::bug("cannot encrypt a document", error))?;

        let mut sealed = [nonce.as_slice(), text.as_slice()].concat();
        sealed.extend_from_slice(&tag);
        Ok(sealed)
    }

    /// The inverse of [`EncryptionKey::encrypt_bytes`]. `None` if authentication fails.
    pub(crate) fn decrypt_bytes(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let (text, tag) = rest.split_last_chunk::<TAG_LEN>()?;

        let mut text = text.to_vec();
        let (nonce, tag) = (Nonce::from(*nonce), Tag::from(*tag));
        self.cipher
            .decrypt_inout_detached(&nonce, &[], text.as_mut_slice().into(), &tag)
            .ok()?;
        Some(text)
    }
}

/// Encrypts the values of one field of a contract.
pub(super) struct FieldCipher {
    key: EncryptionKey,
    field: Vec<u8>,
}

impl FieldCipher {
    pub(super) fn new(key: &EncryptionKey, contract: &str, field: &str) -> Self {
        Self {
            key: key.clone(),
            field: associated_data(contract, field),
        }
    }

    /// Encrypts the canonical text of every value. Nulls stay null.
    pub(super) fn encrypt(&self, array: &ArrayRef) -> Result<ArrayRef, EngineError> {
        let mut nonces = vec![[0; NONCE_LEN]; array.len()];
        if self.key.has_random_nonces {
            // Generate all nonces at once: a system call costs more than encrypting a value.
            fill_random(nonces.as_flattened_mut())?;
        }

        let mut nonces = nonces.iter();
        let mut out = StringViewBuilder::with_capacity(array.len());
        let mut sealed = Vec::new();
        let mut text = String::new();
        let mut result = Ok(());
        visit(array, &mut |value| match (value, nonces.next()) {
            (Some(value), Some(nonce)) => {
                let written = self.seal(nonce, value, &mut sealed);
                text.clear();
                text.extend([VERSION, ".", &self.key.id, "."]);
                URL_SAFE_NO_PAD.encode_string(&sealed, &mut text);
                out.append_value(&text);
                if written.is_err() {
                    result = written;
                }
            }
            _ => out.append_null(),
        })?;

        result.map_err(EngineError::context("cannot encrypt a value"))?;
        Ok(Arc::new(out.finish()))
    }

    /// Overwrites `out` with the nonce, the ciphertext and the tag.
    fn seal(
        &self,
        nonce: &[u8; NONCE_LEN],
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), aes_gcm_siv::Error> {
        out.clear();
        out.extend_from_slice(nonce);
        out.extend_from_slice(text);
        out.push(PADDING_MARKER);
        out.resize(NONCE_LEN + (text.len() + 1).next_multiple_of(BLOCK_LEN), 0);
        let (_, padded) = out.split_at_mut(NONCE_LEN);
        let tag = self.key.cipher.encrypt_inout_detached(
            &Nonce::from(*nonce),
            &self.field,
            padded.into(),
        )?;
        out.extend_from_slice(&tag);
        Ok(())
    }
}

fn fill_random(bytes: &mut [u8]) -> Result<(), StorageError> {
    getrandom::fill(bytes).map_err(|error| StorageError::System {
        context: "cannot get random numbers from the system".to_owned(),
        message: error.to_string(),
    })
}

/// Binds a value to its field. Names contain no NUL.
fn associated_data(contract: &str, field: &str) -> Vec<u8> {
    [KEY_DOMAIN, contract.as_bytes(), b"\0", field.as_bytes()].concat()
}

/// Why a value cannot be decrypted. Each message continues "the value of FIELD …".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The value is not in the encrypted format.
    #[error("is not an encrypted value")]
    NotEncrypted,
    /// None of the keys has this id.
    #[error("needs the key `{0}`; name its secret with `--key secret://…`")]
    UnknownKey(String),
    /// Authentication failed: the value was modified, or belongs to another field or contract.
    #[error("was changed after it was encrypted, or was moved here from another field or contract")]
    Changed,
}

/// Decrypts a value of a field to its canonical text.
///
/// # Errors
/// When the value is not exactly as it was written, or its key is not among `keys`.
pub fn decrypt(
    keys: &[EncryptionKey],
    contract: &str,
    field: &str,
    value: &str,
) -> Result<String, DecryptError> {
    let (id, sealed) = value
        .strip_prefix(VERSION)
        .and_then(|rest| rest.strip_prefix('.')?.split_once('.'))
        .ok_or(DecryptError::NotEncrypted)?;
    let mut sealed = URL_SAFE_NO_PAD
        .decode(sealed)
        .map_err(|_| DecryptError::Changed)?;

    let key = keys
        .iter()
        .find(|key| key.id == id)
        .ok_or_else(|| DecryptError::UnknownKey(id.to_owned()))?;

    let (nonce, rest) = sealed
        .split_first_chunk_mut::<NONCE_LEN>()
        .ok_or(DecryptError::Changed)?;
    let (text, tag) = rest
        .split_last_chunk_mut::<TAG_LEN>()
        .ok_or(DecryptError::Changed)?;
    let data = associated_data(contract, field);
    let opened = key.cipher.decrypt_inout_detached(
        &Nonce::from(*nonce),
        &data,
        (&mut *text).into(),
        &Tag::from(*tag),
    );
    opened.map_err(|_| DecryptError::Changed)?;

    let end = text
        .iter()
        .rposition(|byte| *byte == PADDING_MARKER)
        .ok_or(DecryptError::Changed)?;
    String::from_utf8(text[..end].to_vec()).map_err(|_| DecryptError::Changed)
}
