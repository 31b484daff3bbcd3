//! Key derivation (BLAKE3) and secret encryption (AES-256-GCM).
//!
//! The root key is stored only on servers, outside the replicated state. Each herd has a key
//! derived from it. A ciphertext is bound to its herd, name and version as associated data.

use crate::store::keys::HerdId;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::SecureRandom;
use ring::rand::SystemRandom;
use runi_sbom::SigningKey;
use runi_state::create_private_file;
use std::fmt;
use std::io;
use std::path::Path;
use zeroize::Zeroizing;

const KEY_LENGTH: usize = 32;

pub(crate) struct Vault(Zeroizing<[u8; KEY_LENGTH]>);

impl fmt::Debug for Vault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Vault(…)")
    }
}

/// The associated data of an encrypted secret.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SecretLabel<'a> {
    pub herd: &'a HerdId,
    pub name: &'a str,
    pub version: u32,
}

impl SecretLabel<'_> {
    fn to_bytes(self) -> Vec<u8> {
        [
            self.herd.as_ref().as_bytes(),
            b"\0",
            self.name.as_bytes(),
            b"\0",
            &self.version.to_be_bytes(),
        ]
        .concat()
    }
}

/// Cryptographically secure random bytes.
pub(crate) fn random<const N: usize>() -> io::Result<Zeroizing<[u8; N]>> {
    let mut bytes = Zeroizing::new([0; N]);
    SystemRandom::new()
        .fill(&mut *bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(bytes)
}

/// The derivation context of the key that signs accepted artifacts.
pub(crate) const ARTIFACTS: &str = "runi 2026-12-21 key that signs artifacts";
/// The derivation context of the key that signs run tokens.
pub(crate) const RUN_TOKENS: &str = "runi 2026-12-22 key that signs the tokens of runs";

/// The file with the root key.
pub(crate) const FILE: &str = "secrets.key";

impl Vault {
    /// Loads the root key, creating it first for a new cluster.
    pub(crate) fn open(directory: &Path, is_new: bool) -> io::Result<Self> {
        let path = directory.join(FILE);
        if is_new && !path.try_exists()? {
            create_private_file(directory, &path, &*random::<KEY_LENGTH>()?)?;
        }
        let bytes = std::fs::read(&path)
            .map_err(|error| io::Error::other(format!("`{}`: {error}", path.display())))?;
        let bytes = Zeroizing::new(bytes);
        let key: [u8; KEY_LENGTH] = bytes
            .as_slice()
            .try_into()
            .map_err(|_| io::Error::other(format!("`{}` is damaged", path.display())))?;
        Ok(Self(Zeroizing::new(key)))
    }

    /// The root key. Only joining servers and backups may receive it.
    pub(crate) fn root_key(&self) -> &[u8] {
        self.0.as_slice()
    }

    fn derive(&self, purpose: &str, herd: &str) -> Zeroizing<[u8; KEY_LENGTH]> {
        let material = Zeroizing::new([self.0.as_slice(), herd.as_bytes()].concat());
        Zeroizing::new(blake3::derive_key(purpose, &material))
    }

    fn key(&self, herd: &str) -> io::Result<LessSafeKey> {
        let key = self.derive("runi 2026-12-21 key for the secrets of a herd", herd);
        UnboundKey::new(&AES_256_GCM, &*key)
            .map(LessSafeKey::new)
            .map_err(io::Error::other)
    }

    /// A fingerprint that detects corruption of the root key or the CA key without revealing
    /// either.
    pub(crate) fn fingerprint(&self, ca_key: &str) -> String {
        blake3::Hash::from(*self.derive(
            "runi 2026-12-21 fingerprint of the keys of a cluster",
            ca_key,
        ))
        .to_hex()
        .to_string()
    }

    /// Derives the signing key for a purpose, such as [`ARTIFACTS`].
    pub(crate) fn signing_key(&self, purpose: &str) -> io::Result<SigningKey> {
        // Almost every 256-bit value is a valid key.
        let key = (0..u8::MAX).find_map(|attempt| {
            SigningKey::from_secret(&self.derive(purpose, &attempt.to_string()))
        });
        key.ok_or_else(|| io::Error::other("the cluster has no signing key"))
    }

    /// The key that authenticates Runi's state files in a herd's directories. See
    /// [`runi_state::UserKey`].
    pub(crate) fn file_key(&self, herd: &str) -> Zeroizing<[u8; KEY_LENGTH]> {
        self.derive("runi 2026-12-21 key for the files of a herd", herd)
    }

    /// The secret that admits the executors of one attempt of a run to its driver. It is derived, so
    /// that it is never stored, and a new leader can still give it to a replacement.
    pub(crate) fn executor_token(&self, run: &str, attempt: u32) -> String {
        let token = self.derive(
            "runi 2026-12-30 token for the executors of an attempt",
            &format!("{run}/{attempt}"),
        );
        blake3::Hash::from(*token).to_hex().to_string()
    }

    /// A keyed hash, so that the contents of a request cannot be brute-forced from the store.
    pub(crate) fn request_hash(&self, request: &[u8]) -> String {
        blake3::keyed_hash(
            &self.derive("runi 2026-12-26 key for the hashes of requests", ""),
            request,
        )
        .to_hex()
        .to_string()
    }

    /// Encrypts a value, and prepends the nonce.
    pub(crate) fn seal(&self, label: SecretLabel<'_>, value: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = *random::<NONCE_LEN>()?;
        let mut sealed = value.to_vec();
        let key = self.key(label.herd.as_ref())?;
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(label.to_bytes()),
            &mut sealed,
        )
        .map_err(io::Error::other)?;
        Ok([nonce.as_slice(), &sealed].concat())
    }

    /// Decrypts a value.
    pub(crate) fn open_sealed(
        &self,
        label: SecretLabel<'_>,
        sealed: &[u8],
    ) -> io::Result<Zeroizing<Vec<u8>>> {
        let damaged = || {
            io::Error::other(format!(
                "the secret `{}/{}` is damaged, or belongs to another cluster",
                label.herd.name(),
                label.name
            ))
        };
        let (nonce, sealed) = sealed
            .split_first_chunk::<NONCE_LEN>()
            .ok_or_else(damaged)?;
        let mut value = Zeroizing::new(sealed.to_vec());
        let opened = self.key(label.herd.as_ref())?.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(label.to_bytes()),
            &mut value,
        );
        let length = opened.map_err(|_| damaged())?.len();
        value.truncate(length);
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_has_its_own_executor_token() {
        let directory = tempfile::tempdir().unwrap();
        let vault = Vault::open(directory.path(), true).unwrap();

        let token = vault.executor_token("a", 1);
        assert_eq!(token, vault.executor_token("a", 1));
        assert_ne!(token, vault.executor_token("a", 2));
        assert_ne!(token, vault.executor_token("b", 1));
    }

    #[test]
    fn decryption_requires_the_same_label_and_root_key() {
        let directory = tempfile::tempdir().unwrap();
        let vault = Vault::open(directory.path(), true).unwrap();
        let label = SecretLabel {
            herd: &HerdId::new("finance", "prod"),
            name: "key",
            version: 1,
        };

        let sealed = vault.seal(label, b"hunter2").unwrap();
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_eq!(
            *Vault::open(directory.path(), true)
                .unwrap()
                .open_sealed(label, &sealed)
                .unwrap(),
            b"hunter2"
        );

        for other in [
            SecretLabel {
                herd: &HerdId::new("finance", "dev"),
                ..label
            },
            SecretLabel {
                name: "other",
                ..label
            },
            SecretLabel {
                version: 2,
                ..label
            },
        ] {
            assert!(vault.open_sealed(other, &sealed).is_err(), "{other:?}");
        }

        let elsewhere = tempfile::tempdir().unwrap();
        assert!(
            Vault::open(elsewhere.path(), true)
                .unwrap()
                .open_sealed(label, &sealed)
                .is_err()
        );
    }
}
