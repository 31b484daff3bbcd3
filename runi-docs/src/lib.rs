//! The user documentation, embedded at build time so that it works offline and matches the binary.
//!
//! [`site`] renders `docs` as a static website, with `docs/README.md` as its navigation. [`search`]
//! and [`read`] serve the same content in a terminal.
//!
//! ```
//! let best = runi_docs::search("E0102")[0];
//! assert_eq!(best.address, "errors/E0102.md");
//! assert!(runi_docs::read(&best.address).is_some_and(|markdown| markdown.starts_with("# ")));
//! ```

mod html;
mod page;
mod search;
mod site;

pub use page::{DocSection, read};
pub use search::search;
pub use site::{START, site};

/// The files in `docs`, by relative path.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

#[cfg(test)]
mod tests;
