//! Finds secrets. They are never printed.

use crate::error::EngineError;
use crate::mask::{EncryptionKey, MIN_KEY_LENGTH, MaskKey, MaskKeys};
use runi_model::ir::Pipeline;
use runi_state as state;
use runi_state::UserKey;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretOrigin {
    Variable(String),
    /// A file. Relative paths start at the workspace.
    File(PathBuf),
    /// A random key in `.runi/secrets/`. It is created on first use, and only its owner can read it. It is sealed with the key of the user
    /// (see [`runi_state`]). A key without a valid seal is rejected, because it may come from the sender of the workspace and knows
    /// the key.
    Generated,
    /// A fixed, public key for tests, whose expected values must be the same on all machines.
    Test,
    /// The value itself, which a cluster has given to this process.
    Given(GivenSecret),
}

/// A secret in memory. It cannot be printed.
#[derive(Clone, PartialEq, Eq)]
pub struct GivenSecret(Arc<Zeroizing<Vec<u8>>>);

impl GivenSecret {
    #[must_use]
    pub fn new(value: Zeroizing<Vec<u8>>) -> Self {
        Self(Arc::new(value))
    }
}

impl fmt::Debug for GivenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GivenSecret(…)")
    }
}

/// The origin of each secret reference.
pub type SecretOrigins = BTreeMap<String, SecretOrigin>;

/// The length of a generated key in characters.
const KEY_LENGTH: usize = 64;

/// Finds the keys that the masks of a pipeline need.
pub(super) fn mask_keys(pipeline: &Pipeline, origins: &SecretOrigins, root: &Path) -> Result<MaskKeys, EngineError> {
    let hashes = pipeline.mask_key.as_ref().map(|reference| find(reference, origins, root)).transpose()?;
    let encryption = pipeline.encryption_key.as_ref().map(|reference| {
        if hashes.is_some() && hashes == find(reference, origins, root).ok() {
            let message = "it is also the key for hashes, so whoever can compute these could decrypt; use another one".to_owned();
            return Err(EngineError::Secret { reference: reference.clone(), message });
        }
        encryption_key(reference, origins, root)
    });
    Ok(MaskKeys { encryption: encryption.transpose()?, hashes: hashes.map(|key| MaskKey::new(&key)) })
}

/// Finds the key for `encrypt` under `reference`.
///
/// # Errors
/// When the key is not configured, does not exist, cannot be read or is shorter than 16 bytes.
pub fn encryption_key(reference: &str, origins: &SecretOrigins, root: &Path) -> Result<EncryptionKey, EngineError> {
    let secret = find(reference, origins, root)?;
    let is_test = origins.get(reference) == Some(&SecretOrigin::Test);
    Ok(if is_test { EncryptionKey::for_tests(&secret) } else { EncryptionKey::new(&secret) })
}

/// Finds a key with which outputs were written. A new one would match nothing, so none is generated.
pub(crate) fn existing_key(reference: &str, origins: &SecretOrigins, root: &Path) -> Result<Zeroizing<Vec<u8>>, EngineError> {
    if origins.get(reference) == Some(&SecretOrigin::Generated) && !state::readable_path(root, &generated_name(reference))?.exists() {
        let message = "this workspace has not generated it; use the workspace that has written the outputs".to_owned();
        return Err(EngineError::Secret { reference: reference.to_owned(), message });
    }
    find(reference, origins, root)
}

/// The file of a generated key, in `.runi`.
fn generated_name(reference: &str) -> String {
    format!("secrets/{}", blake3::hash(reference.as_bytes()).to_hex())
}

/// Finds a password. It must be defined, because a generated one opens nothing.
pub(crate) fn password(reference: &str, origins: &SecretOrigins, root: &Path) -> Result<Zeroizing<Vec<u8>>, EngineError> {
    read_secret(reference, origins.get(reference).filter(|origin| **origin != SecretOrigin::Generated), root)
}

fn find(reference: &str, origins: &SecretOrigins, root: &Path) -> Result<Zeroizing<Vec<u8>>, EngineError> {
    let key = read_secret(reference, origins.get(reference), root)?;
    if key.len() < MIN_KEY_LENGTH {
        let message = format!("the key has {} bytes; it needs at least {MIN_KEY_LENGTH}", key.len());
        return Err(EngineError::Secret { reference: reference.to_owned(), message });
    }
    Ok(key)
}

/// # Errors
/// When the secret is not configured, does not exist or cannot be read.
pub(crate) fn read_secret(reference: &str, origin: Option<&SecretOrigin>, root: &Path) -> Result<Zeroizing<Vec<u8>>, EngineError> {
    let fail = |message: String| EngineError::Secret { reference: reference.to_owned(), message };
    Ok(Zeroizing::new(match origin {
        None => {
            return Err(fail("the environment does not define it; add it to `[env.NAME.secrets]` in Runi.toml".to_owned()));
        }
        Some(SecretOrigin::Test) => format!("runi test key, not a secret: {reference}").into_bytes(),
        Some(SecretOrigin::Given(GivenSecret(value))) => value.to_vec(),
        Some(SecretOrigin::Variable(name)) => match std::env::var(name) {
            Ok(value) => value.into_bytes(),
            Err(_) => return Err(fail(format!("the environment variable `{name}` is not set"))),
        },
        Some(SecretOrigin::File(path)) => {
            let path = root.join(path);
            let text = std::fs::read(&path).map_err(|error| fail(format!("`{}` cannot be read: {error}", path.display())))?;
            text.trim_ascii_end().to_vec()
        }
        Some(SecretOrigin::Generated) => generated(reference, root, &fail)?,
    }))
}

fn generated(reference: &str, root: &Path, fail: &dyn Fn(String) -> EngineError) -> Result<Vec<u8>, EngineError> {
    let owner = UserKey::for_workspace(root).ok_or_else(|| {
        fail(
            "a generated key needs a home directory that only you can read; otherwise, set a variable or a file in \
              `[env.NAME.secrets]` of Runi.toml"
                .to_owned(),
        )
    })?;
    let seal = |key: &[u8]| owner.seal("secret", &[reference.as_bytes(), b"\0", key].concat());
    let path = state::writable_path(root, &generated_name(reference))?;
    let read_key = || -> std::io::Result<Option<Vec<u8>>> {
        let text = std::fs::read(&path)?;
        let (key, given) = text.trim_ascii_end().split_at_checked(KEY_LENGTH).unwrap_or((text.as_slice(), &[][..]));
        let ours = blake3::Hash::from_hex(given.trim_ascii()).is_ok_and(|given| given == seal(key));
        Ok(ours.then(|| key.to_vec()))
    };
    let trusted = |key: Option<Vec<u8>>| {
        key.ok_or_else(|| {
            fail(format!(
                "`{}` was not created by you on this machine, so somebody else may know it; delete it to get a new key, which changes all \
                 masked values, or, if you trust it, set it as a file in `[env.NAME.secrets]` of Runi.toml",
                path.display()
            ))
        })
    };
    match read_key() {
        Ok(key) => return trusted(key),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(EngineError::io("read", &path)(error)),
    }
    let folder = state::create_directory(root, "secrets")?;
    let mut file = tempfile::NamedTempFile::new_in(&folder).map_err(EngineError::io("create", &folder))?;
    // Two version 4 UUIDs contain 244 random bits of the system.
    let key = format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple());
    let text = format!("{key}\n{}\n", seal(key.as_bytes()).to_hex());
    file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).map_err(EngineError::io("write", &path))?;
    // Temporary files have the mode 0600, and the rename keeps it. If another process was faster, use its key.
    match file.persist_noclobber(&path) {
        Ok(_) => Ok(key.into_bytes()),
        Err(error) if error.error.kind() == std::io::ErrorKind::AlreadyExists => {
            trusted(read_key().map_err(EngineError::io("read", &path))?)
        }
        Err(error) => Err(EngineError::io("write", &path)(error.error)),
    }
}
