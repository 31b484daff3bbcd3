//! The cluster's keys: the CA, and a root key for each generation, from which all other keys are
//! derived with BLAKE3.
//!
//! A rotation adds a generation. Earlier root keys stay, so nothing has to be encrypted again.

use super::encryption::{Recipients, decrypt_bytes};
use crate::store::keys::HerdId;
use crate::store::tls::CertificateAuthority;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use runi_api::audience;
use runi_api::v1::{Keys, Run};
use runi_sbom::SigningKey;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::{Duration, SystemTime};
use zeroize::{Zeroize, Zeroizing};

const KEY_LENGTH: usize = 32;

/// The lifetime of a run's token, and so how long a replaced token key is still accepted.
pub(crate) const TOKEN_KEY_GRACE: Duration = Duration::from_secs(12 * 3600);

/// Cryptographically secure random bytes.
pub(crate) fn random<const N: usize>() -> io::Result<Zeroizing<[u8; N]>> {
    let mut bytes = Zeroizing::new([0; N]);
    SystemRandom::new()
        .fill(&mut *bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(bytes)
}

/// The associated data of an encrypted secret.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SecretLabel<'a> {
    pub herd: &'a HerdId,
    pub name: &'a str,
    pub version: u32,
}

impl SecretLabel<'_> {
    fn to_aad(self) -> Aad<Vec<u8>> {
        let (herd, name) = (self.herd.as_ref().as_bytes(), self.name.as_bytes());
        Aad::from([herd, b"\0", name, b"\0", &self.version.to_be_bytes()].concat())
    }
}

/// The keys between two rotations.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct KeyGeneration {
    /// Starts at 1.
    pub number: u32,
    root_key: [u8; KEY_LENGTH],
    created: SystemTime,
    /// The end of the grace period of its token keys. `None` for the current generation.
    tokens_until: Option<SystemTime>,
    /// The token audience that clients derive from its CA certificate.
    audience: String,
    /// The public part of [`Self::artifact_key`], in Base64.
    pub artifact_public_key: String,
}

impl Drop for KeyGeneration {
    fn drop(&mut self) {
        self.root_key.zeroize();
    }
}

impl KeyGeneration {
    fn new(number: u32, ca: &CertificateAuthority) -> io::Result<Self> {
        let mut generation = Self {
            number,
            root_key: *random()?,
            created: SystemTime::now(),
            tokens_until: None,
            audience: audience(&ca.certificate),
            artifact_public_key: String::new(),
        };
        generation.artifact_public_key = generation.artifact_key()?.public().to_base64();
        Ok(generation)
    }

    fn derive(&self, purpose: &str, subject: &str) -> Zeroizing<[u8; KEY_LENGTH]> {
        let material = Zeroizing::new([self.root_key.as_slice(), subject.as_bytes()].concat());
        Zeroizing::new(blake3::derive_key(purpose, &material))
    }

    fn signing_key(&self, purpose: &str) -> io::Result<SigningKey> {
        // Almost every 256-bit value is a valid key.
        let key = (0..u8::MAX).find_map(|attempt| {
            SigningKey::from_secret(&self.derive(purpose, &attempt.to_string()))
        });
        key.ok_or_else(|| io::Error::other("the cluster has no signing key"))
    }

    /// The key that countersigns accepted artifacts.
    pub(crate) fn artifact_key(&self) -> io::Result<SigningKey> {
        self.signing_key("runi 2026-12-21 key that signs artifacts")
    }

    /// The key that signs JSON Web Tokens.
    pub(crate) fn token_key(&self) -> io::Result<SigningKey> {
        self.signing_key("runi 2026-12-22 key that signs the tokens of runs")
    }

    /// Authenticates the contents of an access token. The result compares in constant time.
    pub(crate) fn access_token_mac(&self, contents: &str) -> blake3::Hash {
        let key = self.derive("runi 2026-12-31 key for access tokens", "");
        blake3::keyed_hash(&key, contents.as_bytes())
    }

    fn cipher(&self, herd: &HerdId) -> io::Result<LessSafeKey> {
        let key = self.derive(
            "runi 2026-12-21 key for the secrets of a herd",
            herd.as_ref(),
        );
        UnboundKey::new(&AES_256_GCM, &*key)
            .map(LessSafeKey::new)
            .map_err(io::Error::other)
    }
}

/// All keys of a cluster. It is only ever stored encrypted.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Keyring {
    pub ca: CertificateAuthority,
    pub current: KeyGeneration,
    /// Oldest first.
    earlier: Vec<KeyGeneration>,
}

impl Keyring {
    /// The keys of a new cluster.
    pub(crate) fn generate() -> io::Result<Self> {
        let ca = CertificateAuthority::generate()?;
        Ok(Self {
            current: KeyGeneration::new(1, &ca)?,
            ca,
            earlier: Vec::new(),
        })
    }

    /// The keyring with a new CA and a new root key. Earlier token keys expire within `grace`.
    pub(crate) fn rotated(&self, grace: Duration) -> io::Result<Self> {
        // A clock that is set back must not revive a key that has no grace period.
        let end = if grace.is_zero() {
            SystemTime::UNIX_EPOCH
        } else {
            SystemTime::now() + grace
        };
        let mut earlier: Vec<_> = self.generations().cloned().collect();
        for generation in &mut earlier {
            generation.tokens_until = Some(generation.tokens_until.map_or(end, |it| it.min(end)));
        }

        let ca = self.ca.rotated()?;
        Ok(Self {
            current: KeyGeneration::new(self.current.number + 1, &ca)?,
            ca,
            earlier,
        })
    }

    pub(crate) fn encrypt(&self, recipients: &Recipients) -> io::Result<Vec<u8>> {
        recipients.encrypt_bytes(&Zeroizing::new(serde_json::to_vec(self)?))
    }

    pub(crate) fn decrypt(ciphertext: &[u8], identity: &dyn age::Identity) -> io::Result<Self> {
        Ok(serde_json::from_slice(&decrypt_bytes(
            ciphertext, identity,
        )?)?)
    }

    pub(crate) fn to_api(&self) -> Keys {
        Keys {
            generation: self.current.number,
            created: Some(self.current.created.into()),
            ca_certificate: self.ca.certificate.clone(),
            trust_domain: self.ca.trust_domain().to_owned(),
        }
    }

    /// Oldest first.
    pub(crate) fn generations(&self) -> impl Iterator<Item = &KeyGeneration> {
        self.earlier.iter().chain([&self.current])
    }

    fn generation(&self, number: u32) -> Option<&KeyGeneration> {
        self.generations().find(|it| it.number == number)
    }

    /// The generations whose tokens are accepted.
    pub(crate) fn token_generations(&self) -> impl Iterator<Item = &KeyGeneration> {
        let now = SystemTime::now();
        self.generations()
            .filter(move |it| it.tokens_until.is_none_or(|until| now < until))
    }

    /// The token audiences of this cluster, oldest first. A login string keeps an old CA.
    pub(crate) fn audiences(&self) -> Vec<&str> {
        self.generations().map(|it| it.audience.as_str()).collect()
    }

    /// For keys that must never change.
    fn first(&self) -> &KeyGeneration {
        self.earlier.first().unwrap_or(&self.current)
    }

    /// The key that authenticates Runi's state files in a herd's directories. See
    /// [`runi_state::UserKey`]. With another key, unfinished commits could not be recovered.
    pub(crate) fn file_key(&self, herd: &HerdId) -> Zeroizing<[u8; KEY_LENGTH]> {
        self.first()
            .derive("runi 2026-12-21 key for the files of a herd", herd.name())
    }

    /// A keyed hash, so that the contents of a request cannot be brute-forced from the store.
    pub(crate) fn request_hash(&self, request: &[u8]) -> String {
        let first = self.first();
        let key = first.derive("runi 2026-12-26 key for the hashes of requests", "");
        blake3::keyed_hash(&key, request).to_hex().to_string()
    }

    /// The secret that admits the executors of one attempt of a run to its driver. It is derived, so
    /// that it is never stored, and a new leader can still give it to a replacement.
    pub(crate) fn executor_token(&self, run: &Run) -> String {
        let generation = self.generation(run.key_generation);
        let token = generation.unwrap_or(&self.current).derive(
            "runi 2026-12-30 token for the executors of an attempt",
            &format!("{}/{}", run.id, run.attempt),
        );
        blake3::Hash::from(*token).to_hex().to_string()
    }

    /// Encrypts a value with AES-256-GCM, and prepends the generation and the nonce.
    pub(crate) fn seal(&self, label: SecretLabel<'_>, value: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = *random::<NONCE_LEN>()?;
        let mut sealed = value.to_vec();
        let unique = Nonce::assume_unique_for_key(nonce);
        self.current
            .cipher(label.herd)?
            .seal_in_place_append_tag(unique, label.to_aad(), &mut sealed)
            .map_err(io::Error::other)?;
        Ok([&self.current.number.to_be_bytes()[..], &nonce, &sealed].concat())
    }

    /// Decrypts the result of [`Self::seal`].
    pub(crate) fn open_sealed(
        &self,
        label: SecretLabel<'_>,
        sealed: &[u8],
    ) -> io::Result<Zeroizing<Vec<u8>>> {
        let open = || {
            let (number, rest) = sealed.split_first_chunk()?;
            let (nonce, ciphertext) = rest.split_first_chunk()?;
            let generation = self.generation(u32::from_be_bytes(*number))?;

            let mut value = Zeroizing::new(ciphertext.to_vec());
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let cipher = generation.cipher(label.herd).ok()?;
            let length = cipher
                .open_in_place(nonce, label.to_aad(), &mut value)
                .ok()?
                .len();
            value.truncate(length);
            Some(value)
        };

        open().ok_or_else(|| {
            io::Error::other(format!(
                "the secret `{}/{}` is damaged, or belongs to another cluster",
                label.herd.name(),
                label.name
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(herd: &HerdId) -> SecretLabel<'_> {
        SecretLabel {
            herd,
            name: "key",
            version: 1,
        }
    }

    #[test]
    fn an_executor_token_belongs_to_one_attempt_and_survives_a_rotation() {
        let keyring = Keyring::generate().unwrap();
        let rotated = keyring.rotated(Duration::ZERO).unwrap();
        let run = |id: &str, attempt, key_generation| Run {
            id: id.to_owned(),
            attempt,
            key_generation,
            ..Run::default()
        };

        let token = keyring.executor_token(&run("a", 1, 1));
        assert_eq!(token, rotated.executor_token(&run("a", 1, 1)));
        for other in [run("a", 2, 1), run("b", 1, 1), run("a", 1, 2)] {
            assert_ne!(token, rotated.executor_token(&other));
        }
    }

    #[test]
    fn decryption_requires_the_same_label_and_root_key() {
        let keyring = Keyring::generate().unwrap();
        let [prod, dev] = ["prod", "dev"].map(|environment| HerdId::new("finance", environment));
        let own = label(&prod);

        let sealed = keyring.seal(own, b"hunter2").unwrap();
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_eq!(*keyring.open_sealed(own, &sealed).unwrap(), b"hunter2");

        let renamed = SecretLabel { name: "x", ..own };
        for other in [label(&dev), renamed, SecretLabel { version: 2, ..own }] {
            assert!(keyring.open_sealed(other, &sealed).is_err(), "{other:?}");
        }
        let elsewhere = Keyring::generate().unwrap();
        assert!(elsewhere.open_sealed(own, &sealed).is_err());
    }

    #[test]
    fn old_keys_cannot_read_what_is_stored_after_a_rotation() {
        let herd = HerdId::new("finance", "prod");
        let old = Keyring::generate().unwrap();
        let new = old.rotated(TOKEN_KEY_GRACE).unwrap();
        let [before, after] = [&old, &new].map(|keys| keys.seal(label(&herd), b"a").unwrap());

        assert!(new.open_sealed(label(&herd), &before).is_ok());
        assert!(old.open_sealed(label(&herd), &after).is_err());
        assert_eq!(old.file_key(&herd), new.file_key(&herd));
    }

    #[test]
    fn a_rotation_without_grace_also_ends_earlier_grace_periods() {
        let numbers = |keyring: &Keyring| -> Vec<u32> {
            keyring.token_generations().map(|it| it.number).collect()
        };
        let second = Keyring::generate()
            .unwrap()
            .rotated(TOKEN_KEY_GRACE)
            .unwrap();
        let third = second.rotated(Duration::ZERO).unwrap();

        assert_eq!((numbers(&second), numbers(&third)), (vec![1, 2], vec![3]));
        assert_eq!(numbers(&third.rotated(TOKEN_KEY_GRACE).unwrap()), [3, 4]);
    }
}
