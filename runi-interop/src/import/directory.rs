//! Directories that hold one dataset: Delta tables, and files with Hive partitioning.

use super::{ImportFormat, ImportInput, import, remove_invalid_parts, sample};
use crate::error::ImportError;
use crate::loss::ImportedContracts;
use chrono::NaiveDate;
use runi_io::connector::Connectors;
use runi_io::source::DELTA_LOG;
use runi_io::{StorageError, hive};
use runi_model::contract::{Field, FieldRules};
use runi_model::ir::{DataLocation, StorageFormat};
use runi_model::types::DataType;
use std::path::{Path, PathBuf};

/// A directory that a single source reads.
#[derive(Debug, Clone)]
pub enum DatasetDirectory {
    DeltaTable,
    /// Data files below directories such as `day=2026-01-31`.
    Partitioned {
        format: StorageFormat,
        /// The files, relative to the directory and sorted. There is at least one.
        files: Vec<String>,
    },
}

impl DatasetDirectory {
    /// `None` if `path` is anything else.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    pub fn detect(path: &Path) -> Result<Option<Self>, StorageError> {
        if !path.is_dir() {
            return Ok(None);
        }
        if path.join(DELTA_LOG).is_dir() {
            return Ok(Some(Self::DeltaTable));
        }

        let files = partition_files(path)?;
        let first = files.first().and_then(DataLocation::from_path);
        Ok(first.map(|first| Self::Partitioned {
            format: first.format,
            files,
        }))
    }

    /// The `type=` of its source.
    #[must_use]
    pub fn format(&self) -> StorageFormat {
        match self {
            Self::DeltaTable => StorageFormat::Delta,
            Self::Partitioned { format, .. } => format.clone(),
        }
    }

    /// Infers the contract of the directory at [`ImportInput::path`]. Of partitioned files, only the
    /// first is read, so the contract has types but no rules.
    ///
    /// # Errors
    /// If the table or the file cannot be read.
    pub fn import(
        &self,
        input: &ImportInput<'_>,
        connectors: &Connectors,
    ) -> Result<ImportedContracts, ImportError> {
        let directory = input.path.unwrap_or(Path::new(input.name));
        let Self::Partitioned { files, .. } = self else {
            let imported = sample::import_table(directory, input, connectors)?;
            return remove_invalid_parts(imported, input);
        };

        let first = files.first().map_or("", String::as_str);
        let path = directory.join(first);
        let format = ImportFormat::guess(first, &[]).unwrap_or(ImportFormat::Parquet);
        let file = ImportInput {
            path: Some(&path),
            ..*input
        };
        let mut imported = import(format, &file)?;
        imported.notes.clear();

        for contract in &mut imported.contracts {
            contract.name = sample::contract_name(directory);
            contract.keys.clear();
            for field in &mut contract.fields {
                field.rules = FieldRules::default();
            }

            for (name, _) in hive::values(first) {
                if contract.fields.iter().all(|field| field.name != name) {
                    let ty = partition_type(&name, files);
                    contract.fields.push(Field::new(&name, ty));
                }
            }
        }
        Ok(imported)
    }
}

/// The data files in the partition directories below `root`.
fn partition_files(root: &Path) -> Result<Vec<String>, StorageError> {
    let mut files = Vec::new();
    let mut pending = vec![(PathBuf::from(root), String::new())];

    while let Some((directory, prefix)) = pending.pop() {
        let entries =
            std::fs::read_dir(&directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        for entry in entries.map_err(StorageError::io("read", &directory))? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(['.', '_']) {
                continue;
            }

            // Symbolic links are not followed, because they can form a cycle.
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                let partition = (entry.path(), format!("{prefix}{name}/"));
                pending.extend(name.contains('=').then_some(partition));
            } else if !prefix.is_empty() && DataLocation::from_path(&name).is_some() {
                files.push(format!("{prefix}{name}"));
            }
        }
    }

    files.sort();
    Ok(files)
}

/// The type that reproduces each value of a partition column, so `007` stays a string.
fn partition_type(column: &str, files: &[String]) -> DataType {
    let values: Vec<String> = files
        .iter()
        .flat_map(|file| hive::values(file))
        .filter_map(|(name, value)| value.filter(|_| name == column))
        .collect();

    if values.is_empty() {
        DataType::String
    } else if values.iter().all(|value| round_trips::<i64>(value)) {
        DataType::Int64
    } else if values.iter().all(|value| round_trips::<NaiveDate>(value)) {
        DataType::Date
    } else {
        DataType::String
    }
}

fn round_trips<T: std::str::FromStr + ToString>(text: &str) -> bool {
    text.parse::<T>()
        .is_ok_and(|value| value.to_string() == text)
}
