//! Errors about artifacts and their signatures.

codes! {
    /// The bytes of an artifact are not those that its digests promise.
    DAMAGED = "E1101", "artifact-damaged", Error;
    NOT_FOUND = "E1102", "artifact-not-found", Error;
    /// An artifact does not fulfil the policy of the workspace.
    NOT_VERIFIED = "E1103", "artifact-not-verified", Error;
    UNUSABLE_KEY = "E1104", "unusable-key", Error;
    /// The registry has other contents with the same version.
    ALREADY_PUBLISHED = "E1105", "already-published", Error;
    /// The version is too low for the changes since the last published one.
    VERSION_TOO_LOW = "E1106", "version-too-low", Error;
    /// A registry on the network rejects a request, or does not answer.
    REGISTRY_FAILED = "E1107", "registry-failed", Error;
    /// A file of an artifact cannot be read or written, for example because the disk is full.
    FILE_FAILED = "E1108", "artifact-file-failed", Error;
    /// The source of a package gives something that it should not, such as other contents under the
    /// same tag.
    PACKAGE_CHANGED = "E1109", "package-changed", Error;
}
