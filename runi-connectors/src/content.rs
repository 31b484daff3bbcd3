//! Describes the content of files and directories, on the local disk and in object stores.

use crate::common::state_file::{child, has_written_files, list_confined_directory, locate};
use crate::delta;
use crate::object::{ObjectStores, find_object};
use rayon::prelude::*;
use runi_io::StorageError;
use runi_io::connector::{
    ContentDescriber, PublishedContent, RunOutput, StateTarget, hash_content,
};
use runi_io::path::{remote_address, stat};
use runi_io::source::DataFile;
use runi_model::content::{ContentHashes, ContentManifest, ManifestFile};
use runi_model::ir::Compression;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Reads the file, Delta table or directory at a path or URL in full. `table_version` selects
/// another version of a table than the latest. Returns `None` if no data is stored there.
///
/// # Errors
/// When the storage cannot be read, or the log of a table is damaged or lacks this version.
pub fn describe_content(
    stores: &ObjectStores,
    path: &Path,
    table_version: Option<u64>,
) -> Result<Option<ContentManifest>, StorageError> {
    if let Some(hashes) = hash_file(stores, path)? {
        return Ok(Some(ContentManifest::File(hashes)));
    }
    if let Some(table) = delta::content::describe(stores, path, table_version)? {
        return Ok(Some(ContentManifest::Table(table)));
    }

    let files = hash_directory(stores, path)?;
    Ok((!files.is_empty()).then(|| directory_manifest(files)))
}

/// Describes the outputs of the local and the object store connector.
#[derive(Debug)]
pub(crate) struct FileDescriber(pub(crate) ObjectStores);

impl ContentDescriber for FileDescriber {
    fn describe(&self, output: &RunOutput<'_>) -> Result<PublishedContent, StorageError> {
        let Some(recorded) = output.digest else {
            return Ok(PublishedContent::Untouched);
        };
        let Self(stores) = self;
        let path = locate(output.root, &output.location.path);

        if let Some(hashes) = hash_file(stores, &path)? {
            if record_digest(&hashes) != recorded {
                return Ok(PublishedContent::Changed);
            }
            return Ok(PublishedContent::Found(ContentManifest::File(hashes)));
        }

        let files = hash_directory(stores, &path)?;
        let digests: BTreeMap<&str, String> = files
            .iter()
            .map(|(name, hashes)| (name.as_str(), record_digest(hashes)))
            .collect();
        let target = StateTarget {
            root: output.root,
            location: output.location,
        };
        if !has_written_files(stores, &target, &digests, recorded)? {
            return Ok(PublishedContent::Changed);
        }

        Ok(PublishedContent::Found(directory_manifest(files)))
    }
}

/// The digest that a sink reports for a file.
fn record_digest(hashes: &ContentHashes) -> String {
    format!("blake3:{}", hashes.blake3)
}

fn directory_manifest(files: BTreeMap<String, ContentHashes>) -> ContentManifest {
    let files = files.into_iter().map(|(path, hashes)| ManifestFile {
        path,
        sha256: Some(hashes.sha256),
        metadata: BTreeMap::new(),
    });

    ContentManifest::Directory {
        files: files.collect(),
    }
}

/// Hashes the data files of a directory, by their relative paths. Fails if a listed file cannot be
/// found, because a reader may find it all the same.
fn hash_directory(
    stores: &ObjectStores,
    directory: &Path,
) -> Result<BTreeMap<String, ContentHashes>, StorageError> {
    list_confined_directory(stores, directory)?
        .into_par_iter()
        .map(|file| -> Result<(String, ContentHashes), StorageError> {
            let path = child(directory, &file.name);
            let missing = || StorageError::io("read", &path)(io::ErrorKind::NotFound.into());
            let hashes = hash_file(stores, &path)?.ok_or_else(missing)?;
            Ok((file.name, hashes))
        })
        .collect()
}

/// Hashes a local file or an object. Returns `None` if there is none at this path.
pub(crate) fn hash_file(
    stores: &ObjectStores,
    path: &Path,
) -> Result<Option<ContentHashes>, StorageError> {
    let file = match remote_address(path) {
        Some(address) => find_object(stores, address)?,
        None if stat(path)?.is_some_and(|found| found.is_file()) => {
            Some(DataFile::at(path, Compression::None)?)
        }
        None => None,
    };
    let Some(file) = file else {
        return Ok(None);
    };

    let hashes = hash_content(file.open()?.reader());
    hashes.map(Some).map_err(StorageError::io("read", path))
}
