//! Errors about artifacts and their signatures.

codes! {
    /// An artifact's content does not match its digests.
    DAMAGED = "E1101", "artifact-damaged", Error;
    NOT_FOUND = "E1102", "artifact-not-found", Error;
    /// An artifact does not satisfy the workspace's policy.
    NOT_VERIFIED = "E1103", "artifact-not-verified", Error;
    UNUSABLE_KEY = "E1104", "unusable-key", Error;
    /// The registry already has this version with different content.
    ALREADY_PUBLISHED = "E1105", "already-published", Error;
    /// The version is too low for the changes since the last published one.
    VERSION_TOO_LOW = "E1106", "version-too-low", Error;
    /// A remote registry rejected a request or did not respond.
    REGISTRY_FAILED = "E1107", "registry-failed", Error;
    /// A file of an artifact cannot be read or written, for example because the disk is full.
    FILE_FAILED = "E1108", "artifact-file-failed", Error;
    /// A package source returned unexpected content, for example because a tag was moved.
    PACKAGE_CHANGED = "E1109", "package-changed", Error;
}
