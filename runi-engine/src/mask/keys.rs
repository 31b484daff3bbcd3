//! Resolves the keys that the masks of a pipeline need.

use super::encrypt::EncryptionKey;
use super::keyed::MaskKey;
use super::plan::MaskKeys;
use crate::error::EngineError;
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::secret::{SecretOrigin, SecretOrigins, existing_key, find_key};
use runi_model::ir::Pipeline;
use std::ops::Deref;
use std::path::Path;

/// Finds the keys that the masks of a pipeline need.
pub(crate) fn mask_keys(
    pipeline: &Pipeline,
    options: &RunOptions,
) -> Result<MaskKeys, EngineError> {
    // An unrecorded run, such as a data diff, writes no outputs, so a local key is as good as the cluster's.
    for reference in pipeline.secrets().filter(|_| options.recorded) {
        reject_cluster_key(reference, options)?;
    }

    let (hashes, encryption) = (pipeline.mask_key.as_ref(), pipeline.encryption_key.as_ref());
    find_mask_keys(hashes, encryption, &options.secrets, &options.root)
}

/// The key that the stored outputs were written with. See [`existing_key`].
pub(crate) fn stored_key(
    reference: &str,
    options: &RunOptions,
) -> Result<impl Deref<Target = Vec<u8>> + use<>, StorageError> {
    reject_cluster_key(reference, options)?;
    existing_key(reference, &options.secrets, &options.root)
}

fn reject_cluster_key(reference: &str, options: &RunOptions) -> Result<(), StorageError> {
    if !options.cluster_keys.contains(reference) {
        return Ok(());
    }

    let message = "the cluster that writes here has generated it, and it never leaves the cluster; \
         run or reload scenarios with `runi runs trigger`, and erase or replay with `--cluster`";
    Err(StorageError::Secret {
        reference: reference.to_owned(),
        message: message.to_owned(),
    })
}

/// Like [`mask_keys`], but only finds the keys that are in `origins`. An executor gets no others.
pub(crate) fn available_mask_keys(
    pipeline: &Pipeline,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<MaskKeys, EngineError> {
    let is_available = |reference: &&String| origins.contains_key(*reference);
    let hashes = pipeline.mask_key.as_ref().filter(is_available);
    let encryption = pipeline.encryption_key.as_ref().filter(is_available);

    Ok(MaskKeys {
        is_partial: true,
        ..find_mask_keys(hashes, encryption, origins, root)?
    })
}

/// `hashes` and `encryption` are the references of the keys.
fn find_mask_keys(
    hashes: Option<&String>,
    encryption: Option<&String>,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<MaskKeys, EngineError> {
    let hashes = hashes
        .map(|reference| find_key(reference, origins, root))
        .transpose()?;
    let encryption = encryption.map(|reference| {
        if hashes.is_some() && hashes == find_key(reference, origins, root).ok() {
            let message = "it is also the key for hashes, so whoever can compute these could \
                 decrypt; use another one"
                .to_owned();
            return Err(EngineError::Storage(StorageError::Secret {
                reference: reference.clone(),
                message,
            }));
        }
        encryption_key(reference, origins, root)
    });
    Ok(MaskKeys {
        encryption: encryption.transpose()?,
        hashes: hashes.map(|key| MaskKey::new(&key)),
        is_partial: false,
    })
}

/// Finds the key for `encrypt` under `reference`.
///
/// # Errors
/// When the key is not configured, does not exist, cannot be read or is shorter than 16 bytes.
pub fn encryption_key(
    reference: &str,
    origins: &SecretOrigins,
    root: &Path,
) -> Result<EncryptionKey, EngineError> {
    let secret = find_key(reference, origins, root)?;
    let is_test = origins.get(reference) == Some(&SecretOrigin::Test);
    Ok(if is_test {
        EncryptionKey::for_tests(&secret)
    } else {
        EncryptionKey::new(&secret)
    })
}
