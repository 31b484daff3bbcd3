//! [JSON Lines](https://jsonlines.org), and JSON documents that contain an array of records.

mod extra;
mod objects;
pub(crate) mod read;
mod records;
pub(crate) mod write;

pub use objects::open;
pub use read::SAMPLE;
