//! The user's private signing keys: files in `~/.local/state/runi/keys`, or an environment variable
//! in CI.
//!
//! Files are named after the public key's fingerprint. A key can therefore have different names in
//! different workspaces, and a new key never overwrites an old one.

use crate::{ArtifactError, ArtifactSigner, IdentitySigner, PublicKey, SigningKey};
use runi_lang::workspace::manifest::{
    KeylessIdentity, SignaturePurpose, TrustedKey, WorkspaceManifest,
};
use runi_model::scalar::Date;
use std::io;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Holds a PEM-encoded private key. Takes precedence over key files.
const KEY_VARIABLE: &str = "RUNI_SIGNING_KEY";

/// Why a signing key cannot be loaded or created.
#[derive(Debug, thiserror::Error)]
pub enum KeyStoreError {
    #[error("there is no directory for keys: {0}")]
    NoDirectory(io::Error),
    #[error("`Runi.toml` has no key `{name}`")]
    UnknownKey { name: String },
    #[error("the private key of `{name}` is not on this machine")]
    MissingPrivateKey { name: String },
    /// `public` is the public key in Base64.
    #[error("`{KEY_VARIABLE}` holds a key that `Runi.toml` does not trust")]
    UntrustedKey { public: String },
    /// The key is expired, revoked, or not allowed to sign this.
    #[error("the key `{name}` {reason}, so its signatures are invalid")]
    InvalidKey { name: String, reason: String },
    #[error("you have no valid key that this workspace trusts for {}", .0.as_str())]
    NoValidKey(SignaturePurpose),
    #[error("this workspace trusts several of your keys")]
    SeveralKeys { names: Vec<String> },
    #[error("a passphrase is required, but there is no terminal to prompt for it")]
    PassphraseRequired,
    #[error("the passphrase cannot be read: {0}")]
    UnreadablePassphrase(io::Error),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
}

/// The path at which the private key for `public` is stored.
///
/// # Errors
/// If the key directory cannot be created.
pub fn private_key_path(public: PublicKey) -> Result<PathBuf, KeyStoreError> {
    let directory = runi_state::user_directory("keys").map_err(KeyStoreError::NoDirectory)?;
    Ok(directory.join(format!("{}.pem", public.fingerprint())))
}

/// The private key file for a trusted key, if the user has it.
#[must_use]
pub fn find_private_key(key: &TrustedKey) -> Option<PathBuf> {
    let public = PublicKey::from_base64(key.public()?).ok()?;
    private_key_path(public).ok().filter(|path| path.is_file())
}

/// Generates a key, and stores it encrypted with `passphrase`.
///
/// # Errors
/// If its file cannot be written.
pub fn create_private_key(passphrase: &str) -> Result<SigningKey, KeyStoreError> {
    let key = SigningKey::generate();
    let path = private_key_path(key.public())?;
    let directory = path.parent().unwrap_or(&path);
    runi_state::create_private_file(directory, &path, key.to_pem(passphrase)?.as_bytes())
        .map_err(ArtifactError::io("write", &path))?;
    Ok(key)
}

/// Selects the key or keyless identity to sign with.
#[derive(Debug, Clone, Copy)]
pub struct SignerRequest<'a> {
    /// Lists the trusted keys.
    pub manifest: &'a WorkspaceManifest,
    /// The name of a trusted key. `None` selects the key in `RUNI_SIGNING_KEY`, or else the user's
    /// only valid key that has not been rotated.
    pub name: Option<&'a str>,
    pub purpose: SignaturePurpose,
    pub today: Date,
}

impl SignerRequest<'_> {
    /// Loads the signer, and returns it with its name in the workspace. If the key is encrypted,
    /// calls `passphrase` with the key's name.
    ///
    /// # Errors
    /// If the request does not select exactly one valid key, or the key cannot be read.
    pub fn load(
        &self,
        passphrase: impl FnOnce(&str) -> Result<Zeroizing<String>, KeyStoreError>,
    ) -> Result<(String, ArtifactSigner), KeyStoreError> {
        let (name, signer) = self.find(passphrase)?;

        // A key can have several names, and the strictest entry counts.
        let trusted = &self.manifest.keys;
        let owner = trusted.get(&name).map(|key| &key.owner);
        for (alias, key) in trusted.iter().filter(|(_, key)| Some(&key.owner) == owner) {
            if let Some(reason) = key.rejection_reason(self.purpose, self.today) {
                return Err(KeyStoreError::InvalidKey {
                    name: alias.clone(),
                    reason,
                });
            }
        }

        Ok((name, signer))
    }

    fn find(
        &self,
        passphrase: impl FnOnce(&str) -> Result<Zeroizing<String>, KeyStoreError>,
    ) -> Result<(String, ArtifactSigner), KeyStoreError> {
        let trusted = &self.manifest.keys;
        let names_identity = self
            .name
            .and_then(|name| trusted.get(name)?.identity())
            .is_some();

        if !names_identity && let Ok(pem) = std::env::var(KEY_VARIABLE) {
            let key = decode(&Zeroizing::new(pem), KEY_VARIABLE, passphrase)?;
            return Ok((self.name_of(key.public())?, ArtifactSigner::Key(key)));
        }

        let name = match self.name {
            Some(name) => name.to_owned(),
            None => self.default_name()?,
        };
        let Some(key) = trusted.get(&name) else {
            return Err(KeyStoreError::UnknownKey { name });
        };
        if let Some(identity) = key.identity() {
            return Ok((name, self.keyless_signer(identity)?));
        }

        let Some(path) = find_private_key(key) else {
            return Err(KeyStoreError::MissingPrivateKey { name });
        };
        let key = decode(&Zeroizing::new(read(&path)?), &name, passphrase)?;
        Ok((name, ArtifactSigner::Key(key)))
    }

    /// The name under which the workspace trusts `public`.
    fn name_of(&self, public: PublicKey) -> Result<String, KeyStoreError> {
        let public = public.to_base64();
        let found = self.manifest.keys.iter().find(|(name, key)| {
            key.public() == Some(public.as_str())
                && self.name.is_none_or(|wanted| wanted == name.as_str())
        });
        match found {
            Some((name, _)) => Ok(name.clone()),
            None => Err(KeyStoreError::UntrustedKey { public }),
        }
    }

    /// The name of the user's only valid key that has not been rotated.
    fn default_name(&self) -> Result<String, KeyStoreError> {
        let is_current = |key: &TrustedKey| {
            !key.replaced && key.rejection_reason(self.purpose, self.today).is_none()
        };
        // Only CI systems have identities that need no login.
        let is_available = |key: &TrustedKey| {
            find_private_key(key).is_some()
                || key.identity().is_some() && std::env::var_os("CI").is_some()
        };

        let mut names: Vec<String> = self
            .manifest
            .keys
            .iter()
            .filter(|(_, key)| is_current(key) && is_available(key))
            .map(|(name, _)| name.clone())
            .collect();
        if names.len() > 1 {
            return Err(KeyStoreError::SeveralKeys { names });
        }
        names.pop().ok_or(KeyStoreError::NoValidKey(self.purpose))
    }

    /// Creates a keyless signer for the ambient OIDC identity.
    fn keyless_signer(&self, identity: &KeylessIdentity) -> Result<ArtifactSigner, ArtifactError> {
        let read_setting =
            |path: &Option<String>| path.as_ref().map(|path| read(Path::new(path))).transpose();
        let signing_config = read_setting(&self.manifest.sigstore.signing_config)?;
        let trusted_root = read_setting(&self.manifest.sigstore.trusted_root)?;

        IdentitySigner::new(identity.clone(), signing_config.as_deref(), trusted_root)
            .map(ArtifactSigner::Identity)
    }
}

fn read(path: &Path) -> Result<String, ArtifactError> {
    std::fs::read_to_string(path).map_err(ArtifactError::io("read", path))
}

fn decode(
    pem: &str,
    name: &str,
    passphrase: impl FnOnce(&str) -> Result<Zeroizing<String>, KeyStoreError>,
) -> Result<SigningKey, KeyStoreError> {
    if !SigningKey::is_encrypted(pem) {
        return Ok(SigningKey::from_pem(pem, None)?);
    }
    let passphrase = passphrase(name)?;
    Ok(SigningKey::from_pem(pem, Some(passphrase.as_str()))?)
}
