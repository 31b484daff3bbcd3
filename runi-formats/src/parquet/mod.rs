//! [Apache Parquet](https://parquet.apache.org/docs/file-format/) files.

mod calendar;
mod column_settings;
mod concatenate;
mod deleted_rows;
mod distributed;
mod footer;
pub mod int96;
mod logical_types;
mod mapping;
pub(crate) mod read;
mod row_group;
mod split;
mod statistics;
mod verification;
mod write;
mod zone_maps;

pub use calendar::LegacyCalendar;
pub(crate) use concatenate::concatenate;
pub use deleted_rows::DeletedRows;
pub use footer::{read_footers, read_table_footers};
pub use logical_types::{LogicalTypes, logical_schema};
pub use mapping::{ColumnMapping, MappedField, MappingMode, Nesting};
pub use read::{ParquetFile, ParquetReader, VersionedTableName};
pub use split::{ParquetSplit, SplitBatches};
pub use statistics::column_statistics;
pub use verification::Reliance;
pub use write::ParquetEncoder;
pub use zone_maps::{ParquetCatalog, ZoneMap};
