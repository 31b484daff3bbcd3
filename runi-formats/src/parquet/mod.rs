//! [Apache Parquet](https://parquet.apache.org/docs/file-format/) files.

mod column_settings;
mod deleted_rows;
pub mod int96;
pub(crate) mod read;
mod row_group;
mod statistics;
mod write;

pub use deleted_rows::DeletedRows;
pub use read::{ParquetFile, ParquetReader, VersionedTableName, read_footer};
pub use statistics::column_statistics;
pub use write::ParquetEncoder;
