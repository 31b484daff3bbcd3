//! Where this build of Runi is published.
//!
//! The source code names no repository. The release workflow sets `RUNI_REPOSITORY` at compile
//! time, so a fork's binaries refer to the fork, and a build from source refers to nothing.
//!
//! Identifiers that are signed or compared, such as predicate types, must be the same in every
//! build. They are `urn:runi:` names and do not use this module.

/// The GitHub repository that released this build, as `OWNER/NAME`. `None` in a source build.
pub const REPOSITORY: Option<&str> = match option_env!("RUNI_REPOSITORY") {
    Some(repository) if !repository.is_empty() => Some(repository),
    _ => None,
};

/// The git tag of this version, such as `v0.1.0`.
pub const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// The URL of [`REPOSITORY`].
#[must_use]
pub fn repository_url() -> Option<String> {
    REPOSITORY.map(|repository| format!("https://github.com/{repository}"))
}

/// The URL of a file in this release. `path` is relative to the repository root.
#[must_use]
pub fn file_url(path: &str) -> Option<String> {
    repository_url().map(|repository| format!("{repository}/blob/{TAG}/{path}"))
}
