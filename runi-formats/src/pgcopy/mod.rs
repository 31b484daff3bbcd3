//! The binary format of PostgreSQL's
//! [`COPY`](https://www.postgresql.org/docs/current/sql-copy.html).

pub(crate) mod read;
pub(crate) mod value;
pub(crate) mod write;

pub use read::{CopyColumns, row_end};
pub use value::CopyEncoding;
