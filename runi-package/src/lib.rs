//! Fetches, verifies and vendors packages: contracts and steps shared by another workspace.
//!
//! A package comes from a Git repository or an artifact. [`Fetcher::fetch`] loads it into memory,
//! and [`FetchedPackage::install`] copies it to `packages/NAME` and pins it in `Runi.lock`.
//! In between, [`FetchedPackage::check_update`] guards against overwriting local edits and against
//! rollback or substitution attacks.
//!
//! ```
//! use runi_lang::workspace::manifest::PackageSource;
//! use runi_package::{Fetcher, PackageError, UpdateMode};
//!
//! let workspace = tempfile::tempdir()?;
//! let fetcher = Fetcher { root: workspace.path(), trust: None, offline: true };
//! let source = PackageSource::Artifact("oci://registry.example/orders:1.0.0".to_owned());
//!
//! let result = fetcher.fetch("orders", &source, UpdateMode::Latest);
//! assert!(matches!(result, Err(PackageError::Offline { .. })));
//! # Ok::<(), std::io::Error>(())
//! ```

mod error;
mod fetch;
mod install;

pub use error::PackageError;
pub use fetch::{FetchedPackage, Fetcher, UpdateMode};
