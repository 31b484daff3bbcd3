//! CSV, as in [RFC 4180](https://www.rfc-editor.org/rfc/rfc4180), with a configurable dialect.

mod charset;
pub(crate) mod read;
mod records;
pub(crate) mod write;
