//! Builds, signs, publishes and verifies artifacts: the immutable form in which a workspace runs
//! in production.
//!
//! An artifact is an [OCI image] with layers for contracts, compiled plans, workspace files and
//! SBOMs. The digest of its manifest identifies it. Signed [in-toto] attestations refer to that
//! digest, so they can be attached later.
//!
//! | Step | Start at |
//! |---|---|
//! | Build | [`ArtifactContents::of`], with [`BuildInputs`] as the build cache |
//! | Sign | [`Artifact::attach`], with the key or keyless identity of a [`SignerRequest`] |
//! | Publish and pull | [`ArtifactLocation::publish`], [`ArtifactReference::pull`] |
//! | Verify | [`verify`], against the caller's [`TrustPolicy`] |
//! | Audit | [`SecurityAudit::run`], for vulnerabilities, secrets and licenses |
//!
//! Registries and artifacts are untrusted: sizes are limited, and every byte is checked against its
//! digest before use.
//!
//! ```
//! use runi_sbom::{ArtifactReference, VersionSelector};
//!
//! let reference: ArtifactReference = "oci://registry.example/acme/orders:1.2.0".parse()?;
//! assert_eq!(reference.location.to_string(), "oci://registry.example/acme/orders");
//! assert_eq!(reference.selector, VersionSelector::Version("1.2.0".to_owned()));
//! # Ok::<(), runi_sbom::InvalidReference>(())
//! ```
//!
//! [OCI image]: https://github.com/opencontainers/image-spec
//! [in-toto]: https://github.com/in-toto/attestation

mod archive;
mod artifact;
mod audit;
mod bom;
mod build_cache;
mod bundle;
mod catalog;
mod connection;
mod contents;
mod documents;
mod error;
#[cfg_attr(not(feature = "keyless"), path = "identity_disabled.rs")]
mod identity;
mod key_store;
mod keys;
mod layout;
mod login;
mod oci;
mod outputs;
mod plans;
mod reference;
mod remote;
mod rollback;
mod statement;
mod test_data;
mod transfer;
mod unpack;
mod verify;

pub use artifact::Artifact;
pub use audit::{AdvisoryDatabase, AuditFindings, SecurityAudit, VexExceptions};
pub use build_cache::{BuildInputs, FileHashes};
pub use bundle::{ArtifactSigner, SignatureBundle};
pub use catalog::PublishedWorkspace;
pub use contents::{ArtifactContents, BuildOrigin, ContentsError, SourceCommit};
pub use error::{ArtifactError, VerifyError};
pub use identity::IdentitySigner;
pub use key_store::{
    KeyStoreError, SignerRequest, create_private_key, find_private_key, private_key_path,
};
pub use keys::{PublicKey, SigningKey};
pub use layout::OciLayout;
pub use oci::{Descriptor, Digest, InvalidDigest};
pub use outputs::{OutputContent, SignedOutput, is_signed_location, sign_outputs, verify_output};
pub use plans::{CompiledArtifact, check_plans};
pub use reference::{ArtifactLocation, ArtifactReference, InvalidReference, VersionSelector};
pub use rollback::{LastVersionError, check_rollback, record_last_version};
pub use statement::{Attestation, AttestedChanges, Provenance, TestResults};
pub use transfer::PendingUpload;
pub use verify::{TrustPolicy, Verification, VerificationCheck, verify, verify_with_detached};
