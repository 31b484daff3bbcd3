//! Resolves the paths in the log, and decides whether it refers to a file that is to be deleted.
//!
//! A [path in the log] can be absolute, and through links, mounts or another URL scheme, any
//! absolute path may lead back into the table. So such a path protects every file with its name.
//!
//! [path in the log]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#add-file-and-remove-file

use super::deletion_vector::{file_name, id_of};
use deltalake_core::kernel::{DeletionVectorDescriptor, StorageType};
use deltalake_core::table::state::DeltaTableState;
use object_store::path::Path;
use runi_io::path::remote_address;
use std::collections::HashSet;
use std::path::Component;
use url::Url;

/// Data files and deletion vectors that must be kept.
#[derive(Debug, Default)]
pub(super) struct ReferencedFiles {
    /// Relative to the table.
    paths: HashSet<String>,
    /// In any directory.
    names: HashSet<String>,
}

impl ReferencedFiles {
    /// Adds all files of a table version.
    pub(super) fn insert_version(&mut self, state: &DeltaTableState) {
        for file in state.log_data().iter() {
            self.insert(&file.path(), file.deletion_vector_descriptor().as_ref());
        }
    }

    /// Adds the files of an `add` or `remove` action. `path` is percent-decoded.
    pub(super) fn insert(&mut self, path: &str, vector: Option<&DeletionVectorDescriptor>) {
        if is_canonical(path) {
            self.paths.insert(path.to_owned());
        } else {
            self.names.insert(last_segment(path).to_owned());
        }
        self.names.extend(vector.and_then(vector_name));
    }

    /// `path` is relative to the table.
    pub(super) fn contains(&self, path: &str) -> bool {
        self.paths.contains(path) || self.names.contains(last_segment(path))
    }
}

/// Whether a decoded path from the log is spelled as a listing of the table would spell it.
pub(super) fn is_canonical(path: &str) -> bool {
    Url::parse(path).is_err() && Path::parse(path).is_ok_and(|parsed| parsed.as_ref() == path)
}

/// The path of a file relative to its `table`, for a decoded `path` from the log. `None` if it is
/// outside of the table.
pub(super) fn path_in_table(table: &std::path::Path, path: &str) -> Option<String> {
    let is_absolute = path.starts_with('/')
        || path.starts_with("file:/")
        || runi_model::ir::scheme(path).is_some();
    let relative = match remote_address(table) {
        _ if !is_absolute => path.to_owned(),
        Some(address) => {
            let prefix = format!("{}/", with_standard_scheme(address).trim_end_matches('/'));
            with_standard_scheme(path).strip_prefix(&prefix)?.to_owned()
        }
        None => {
            let mut prefixes = ["file://localhost", "file://", "file:", ""].into_iter();
            let absolute = std::path::Path::new(prefixes.find_map(|it| path.strip_prefix(it))?);

            // The writer may have reached the table through a symbolic link.
            let is_table = |directory: &&std::path::Path| {
                *directory == table || directory.canonicalize().is_ok_and(|it| it == table)
            };
            let directory = absolute
                .ancestors()
                .find(is_table)
                .filter(|it| it.has_root())?;
            absolute.strip_prefix(directory).ok()?.to_str()?.to_owned()
        }
    };

    let mut parts = std::path::Path::new(&relative).components();
    let is_inside = parts.all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    is_inside.then_some(relative)
}

/// Replaces Hadoop's other names for a scheme.
fn with_standard_scheme(address: &str) -> String {
    match address.split_once("://") {
        Some(("s3a" | "s3n", rest)) => format!("s3://{rest}"),
        Some(("abfss", rest)) => format!("abfs://{rest}"),
        _ => address.to_owned(),
    }
}

fn vector_name(vector: &DeletionVectorDescriptor) -> Option<String> {
    let encoded = &vector.path_or_inline_dv;
    match vector.storage_type {
        StorageType::Inline => None,
        StorageType::UuidRelativePath => id_of(encoded).map(file_name),
        StorageType::AbsolutePath => Path::from_url_path(last_segment(encoded))
            .ok()
            .map(String::from),
    }
}

fn last_segment(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}
