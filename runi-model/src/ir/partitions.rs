//! The files of a sink with `partition=`, such as `sales/day=2026-01-05/part-runi.parquet`.

use super::{Compression, CsvDialect, DataLocation, StorageFormat};

/// A file name that other tools do not use, so a sink knows which files it may delete.
const STEM: &str = "part-runi";

impl DataLocation {
    /// The name of the file in each partition, if this is a directory with partitions. `None` for a
    /// table.
    #[must_use]
    pub fn partition_file(&self) -> Option<String> {
        let (extension, compression) = match self.format {
            StorageFormat::Csv(CsvDialect { compression, .. }) => ("csv", compression),
            StorageFormat::FixedWidth(_)
            | StorageFormat::Spreadsheet(_)
            | StorageFormat::Plugin(_) => return None,
            StorageFormat::Json { compression } => ("jsonl", compression),
            StorageFormat::Parquet { .. } => ("parquet", Compression::None),
            StorageFormat::Arrow => ("arrow", Compression::None),
            StorageFormat::Avro => ("avro", Compression::None),
            StorageFormat::Delta
            | StorageFormat::Postgres { .. }
            | StorageFormat::Database { .. }
            | StorageFormat::Kafka(_) => return None,
        };
        let compressed = match compression.resolve(&self.path) {
            Compression::Gzip => ".gz",
            Compression::Zstd => ".zst",
            Compression::Auto | Compression::None => "",
        };
        Some(format!("{STEM}.{extension}{compressed}"))
    }

    /// The glob for the files of all partitions by these columns. `None` without such columns, and
    /// for a table.
    #[must_use]
    pub fn partition_files(&self, columns: &[String]) -> Option<String> {
        if columns.is_empty() {
            return None;
        }

        let file = self.partition_file()?;
        let directories: String = columns
            .iter()
            .map(|column| format!("{column}=*/"))
            .collect();
        Some(format!(
            "{}/{directories}{file}",
            self.path.trim_end_matches('/')
        ))
    }
}

/// Whether a sink with `partition=` could have written this file, in any format. `path` is relative
/// to the sink's directory.
#[must_use]
pub fn is_partition_file(path: &str) -> bool {
    let mut parts = path.rsplit('/');
    let name = parts.next().unwrap_or_default();
    let plain = name
        .strip_suffix(".gz")
        .or_else(|| name.strip_suffix(".zst"))
        .unwrap_or(name);
    matches!(
        plain.strip_prefix(STEM),
        Some(".csv" | ".jsonl" | ".parquet" | ".arrow")
    ) && parts.all(|directory| directory.contains('='))
}
