//! [Arrow IPC](https://arrow.apache.org/docs/format/Columnar.html#format-ipc) files and streams.

mod messages;
pub(crate) mod read;
pub(crate) mod write;

pub use read::open;
