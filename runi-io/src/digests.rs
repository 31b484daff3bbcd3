//! Content digests, as they appear in run records and commit journals.

use std::collections::BTreeSet;

/// Begins each [`version_digest`].
const VERSION_PREFIX: &str = "version:";

/// Formats a hash as it appears in records and journals: `blake3:` and 64 hexadecimal digits.
pub fn digest(hash: blake3::Hash) -> String {
    format!("blake3:{}", hash.to_hex())
}

/// Formats the hash of a file's metadata, or of the part of a table that a scenario uses. It
/// changes with the content, but also without it.
pub fn version_digest(hash: blake3::Hash) -> String {
    format!("{VERSION_PREFIX}{}", hash.to_hex())
}

/// Whether this is a [`version_digest`], rather than the hash of some content.
#[must_use]
pub fn is_version_digest(digest: &str) -> bool {
    digest.starts_with(VERSION_PREFIX)
}

/// Formats a hash that covers other digests. It only identifies content if all of these `parts` do.
pub fn derived_digest(hash: blake3::Hash, parts: &[&str]) -> String {
    if parts.iter().any(|part| is_version_digest(part)) {
        version_digest(hash)
    } else {
        digest(hash)
    }
}

/// Combines `(name, digest)` pairs into one digest, regardless of their order.
pub fn digest_of<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let lines: BTreeSet<String> = files
        .map(|(name, digest)| format!("{digest} {name}\n"))
        .collect();
    digest(blake3::hash(
        lines.into_iter().collect::<String>().as_bytes(),
    ))
}

/// The digest that a sink reports if it writes exactly these files to `directory`. Each file is
/// given with its path and its digest.
pub fn directory_digest<'a>(
    directory: &str,
    files: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let start = format!("{}/", directory.trim_end_matches('/'));
    digest_of(files.filter_map(|(path, digest)| Some((path.strip_prefix(&start)?, digest))))
}
