//! Decides for each column of a Parquet file whether a dictionary and compression are worth their
//! time.
//!
//! The decisions depend only on the previous row groups. So the same rows always result in the same
//! bytes.

use parquet::basic::{Compression, Encoding, PageType};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::WriterPropertiesBuilder;
use parquet::schema::types::{ColumnPath, SchemaDescriptor};

/// After this number of row groups, all columns get the default settings again, because the rest of
/// the data may be different.
const GROUPS: usize = 32;

/// Smaller columns do not matter.
const MIN_BYTES: i64 = 64 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
struct ColumnEncoding {
    dictionary: bool,
    compression: bool,
}

const DEFAULT: ColumnEncoding = ColumnEncoding {
    dictionary: true,
    compression: true,
};

pub(crate) struct ColumnSettings(Vec<(ColumnPath, ColumnEncoding)>);

impl ColumnSettings {
    pub(crate) fn new(schema: &SchemaDescriptor) -> Self {
        Self(
            schema
                .columns()
                .iter()
                .map(|column| (column.path().clone(), DEFAULT))
                .collect(),
        )
    }

    /// Learns from the columns of the row group before row group `next`. Returns whether a setting
    /// has changed.
    pub(crate) fn learn(&mut self, next: usize, written: &[ColumnChunkMetaData]) -> bool {
        let mut is_changed = false;
        for ((_, settings), chunk) in self.0.iter_mut().zip(written) {
            let better = if next.is_multiple_of(GROUPS) {
                DEFAULT
            } else if has_full_dictionary(chunk) {
                ColumnEncoding {
                    dictionary: false,
                    ..*settings
                }
            } else if is_incompressible(chunk) {
                ColumnEncoding {
                    compression: false,
                    ..*settings
                }
            } else {
                *settings
            };
            is_changed |= better != *settings;
            *settings = better;
        }
        is_changed
    }

    /// Disables dictionary encoding for columns that used plain encoding in an earlier file with
    /// the same rows.
    pub(crate) fn learn_from(&mut self, earlier: &[ColumnChunkMetaData]) {
        for (path, settings) in &mut self.0 {
            let has_plain_pages = |chunk: &ColumnChunkMetaData| {
                chunk
                    .page_encoding_stats_mask()
                    .is_some_and(|used| used.is_set(Encoding::PLAIN))
            };
            settings.dictionary = !earlier
                .iter()
                .any(|chunk| chunk.column_path() == path && has_plain_pages(chunk));
        }
    }

    pub(crate) fn apply(&self, properties: WriterPropertiesBuilder) -> WriterPropertiesBuilder {
        self.0
            .iter()
            .fold(properties, |mut properties, (path, settings)| {
                if !settings.dictionary {
                    properties = properties.set_column_dictionary_enabled(path.clone(), false);
                }
                if !settings.compression {
                    properties =
                        properties.set_column_compression(path.clone(), Compression::UNCOMPRESSED);
                }
                properties
            })
    }
}

/// Whether the column has so many distinct values that the writer fell back to plain encoding.
fn has_full_dictionary(chunk: &ColumnChunkMetaData) -> bool {
    let is_plain = |page: &parquet::file::metadata::PageEncodingStats| {
        page.page_type != PageType::DICTIONARY_PAGE && page.encoding == Encoding::PLAIN
    };
    chunk.dictionary_page_offset().is_some()
        && chunk
            .page_encoding_stats()
            .is_some_and(|pages| pages.iter().any(is_plain))
}

/// Whether compression saves less than 5 %.
fn is_incompressible(chunk: &ColumnChunkMetaData) -> bool {
    chunk.uncompressed_size() >= MIN_BYTES
        && chunk.compressed_size() > chunk.uncompressed_size() / 100 * 95
}
