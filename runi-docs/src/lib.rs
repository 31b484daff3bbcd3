//! The documentation in `docs`, as a site and for searches. The program contains it, so it needs no network and fits the version.
//!
//! ```text
//! page     a document, and its sections
//! html     Markdown as HTML, with links that work in the site
//! site     all files of the site; `docs/README.md` is its navigation
//! search   finds sections; `site.js` does the same in a browser
//! ```

mod html;
mod page;
mod search;
mod site;

pub use page::{Section, read};
pub use search::search;
pub use site::{START, site};

/// The files in `docs`, by their paths there.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

#[cfg(test)]
mod tests;
