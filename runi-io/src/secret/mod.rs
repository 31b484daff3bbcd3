//! Resolves secret references. Secrets are never printed.

pub(crate) mod file_key;

pub use file_key::FileKey;

use crate::error::StorageError;
use runi_model::ir::Pipeline;
use runi_state as state;
use runi_state::UserKey;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The maximum size of a file with a secret, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// Where the value of a secret comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretOrigin {
    Variable(String),
    /// A file. Relative paths start at the workspace.
    File(PathBuf),
    /// A random key in `.runi/secrets/`, created on first use and readable only by its owner. It is
    /// signed with the user's key (see [`runi_state`]). A key without a valid signature is
    /// rejected, because whoever supplied the workspace may know it.
    Generated,
    /// A fixed, public key for tests, whose expected values must be the same on all machines.
    Test,
    /// A value that a cluster passed to this process in memory.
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

/// Resolves the key that existing outputs were written with. Never generates one, because a new key
/// would match nothing.
pub fn existing_key(
    reference: &str,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<Zeroizing<Vec<u8>>, StorageError> {
    if origins.get(reference) == Some(&SecretOrigin::Generated)
        && !state::readable_path(root, &generated_name(reference))?.exists()
    {
        let message =
            "this workspace has not generated it; use the workspace that has written the outputs, \
             or `--cluster` if a cluster has"
                .to_owned();
        return Err(StorageError::Secret {
            reference: reference.to_owned(),
            message,
        });
    }

    find_key(reference, origins, root)
}

/// The generated keys among `origins`, if a cluster runs `environment` in the workspace at `root`. The
/// cluster has generated its own, which never leave it.
#[must_use]
pub fn cluster_keys(
    origins: &SecretOrigins,
    root: &Path,
    workspace: &str,
    environment: &str,
) -> BTreeSet<String> {
    let deployment = Pipeline::cluster_state_of(workspace, environment, "");
    let scenarios = std::fs::read_dir(root.join(state::DIRECTORY).join(deployment));
    if !scenarios.is_ok_and(|mut scenarios| scenarios.next().is_some()) {
        return BTreeSet::new();
    }

    let generated = origins
        .iter()
        .filter(|(_, origin)| **origin == SecretOrigin::Generated);
    generated.map(|(reference, _)| reference.clone()).collect()
}

/// The file of a generated key, in `.runi`.
fn generated_name(reference: &str) -> String {
    format!("secrets/{}", blake3::hash(reference.as_bytes()).to_hex())
}

/// Resolves a password. Unlike a key, it cannot be generated.
pub fn password(
    reference: &str,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<Zeroizing<Vec<u8>>, StorageError> {
    read_secret(
        reference,
        origins
            .get(reference)
            .filter(|origin| **origin != SecretOrigin::Generated),
        root,
    )
}

/// Resolves a key, generating it on first use if its origin is [`SecretOrigin::Generated`].
///
/// # Errors
/// When the secret cannot be read, or is shorter than [`MIN_KEY_LENGTH`].
pub fn find_key(
    reference: &str,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<Zeroizing<Vec<u8>>, StorageError> {
    let key = read_secret(reference, origins.get(reference), root)?;
    if key.len() < MIN_KEY_LENGTH {
        let message = format!(
            "the key has {} bytes; it needs at least {MIN_KEY_LENGTH}",
            key.len()
        );
        return Err(StorageError::Secret {
            reference: reference.to_owned(),
            message,
        });
    }
    Ok(key)
}

/// # Errors
/// When the secret is not configured, does not exist or cannot be read.
pub(crate) fn read_secret(
    reference: &str,
    origin: Option<&SecretOrigin>,
    root: &Path,
) -> Result<Zeroizing<Vec<u8>>, StorageError> {
    let fail = |message: String| StorageError::Secret {
        reference: reference.to_owned(),
        message,
    };

    Ok(Zeroizing::new(match origin {
        None => {
            return Err(fail(
                "the environment does not define it; add it to `[env.NAME.secrets]` in Runi.toml"
                    .to_owned(),
            ));
        }
        Some(SecretOrigin::Test) => {
            format!("runi test key, not a secret: {reference}").into_bytes()
        }
        Some(SecretOrigin::Given(GivenSecret(value))) => value.to_vec(),
        Some(SecretOrigin::Variable(name)) => match std::env::var(name) {
            Ok(value) => value.into_bytes(),
            Err(_) => {
                return Err(fail(format!(
                    "the environment variable `{name}` is not set"
                )));
            }
        },
        Some(SecretOrigin::File(path)) => {
            let path = root.join(path);
            let mut text = Zeroizing::new(Vec::new());
            let read = std::fs::File::open(&path)
                .and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut text));
            if read
                .map_err(|error| fail(format!("`{}` cannot be read: {error}", path.display())))?
                as u64
                > MAX_FILE
            {
                return Err(fail(format!("`{}` is larger than 1 MiB", path.display())));
            }
            text.trim_ascii_end().to_vec()
        }
        Some(SecretOrigin::Generated) => generated(reference, root, &fail)?,
    }))
}

fn generated(
    reference: &str,
    root: &Path,
    fail: &dyn Fn(String) -> StorageError,
) -> Result<Vec<u8>, StorageError> {
    let owner = UserKey::for_workspace(root).ok_or_else(|| {
        fail(
            "a generated key needs a home directory that only you can read; otherwise, set a \
             variable or a file in `[env.NAME.secrets]` of Runi.toml"
                .to_owned(),
        )
    })?;
    let seal = |key: &[u8]| owner.seal("secret", &[reference.as_bytes(), b"\0", key].concat());
    let path = state::writable_path(root, &generated_name(reference))?;

    let read_key = || -> std::io::Result<Option<Vec<u8>>> {
        let text = std::fs::read(&path)?;
        let (key, given) = text
            .trim_ascii_end()
            .split_at_checked(KEY_LENGTH)
            .unwrap_or((text.as_slice(), &[][..]));
        let ours = blake3::Hash::from_hex(given.trim_ascii()).is_ok_and(|given| given == seal(key));
        Ok(ours.then(|| key.to_vec()))
    };
    let trusted = |key: Option<Vec<u8>>| {
        key.ok_or_else(|| {
            fail(format!(
                "`{}` was not created by you on this machine, so others may know it; \
                 delete it to get a new key, which changes all masked values, or, if you trust \
                 it, set it as a file in `[env.NAME.secrets]` of Runi.toml",
                path.display()
            ))
        })
    };

    match read_key() {
        Ok(key) => return trusted(key),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(StorageError::io("read", &path)(error)),
    }

    let folder = state::create_directory(root, "secrets")?;
    let mut file =
        tempfile::NamedTempFile::new_in(&folder).map_err(StorageError::io("create", &folder))?;
    // Two version 4 UUIDs contain 244 random bits from the operating system.
    let key = format!(
        "{}{}",
        uuid::Uuid::new_v4().simple(),
        uuid::Uuid::new_v4().simple()
    );
    let text = format!("{key}\n{}\n", seal(key.as_bytes()).to_hex());
    file.write_all(text.as_bytes())
        .and_then(|()| file.as_file().sync_all())
        .map_err(StorageError::io("write", &path))?;

    // Temporary files have the mode 0600, and the rename keeps it. If another process was faster,
    // use its key.
    match file.persist_noclobber(&path) {
        Ok(_) => Ok(key.into_bytes()),
        Err(error) if error.error.kind() == std::io::ErrorKind::AlreadyExists => {
            trusted(read_key().map_err(StorageError::io("read", &path))?)
        }
        Err(error) => Err(StorageError::io("write", &path)(error.error)),
    }
}

/// The minimum length of a mask key in bytes.
pub const MIN_KEY_LENGTH: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn a_file_without_an_end_is_not_a_secret() {
        let error = read_secret(
            "secret://a/b",
            Some(&SecretOrigin::File("/dev/zero".into())),
            Path::new("/"),
        )
        .err()
        .unwrap();
        assert!(error.to_string().contains("larger than 1 MiB"), "{error}");
    }
}
