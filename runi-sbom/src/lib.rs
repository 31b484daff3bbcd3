//! Artifacts: what `runi build` makes of a workspace, and what runs in production.
//!
//! ```text
//! oci          the JSON documents of an OCI image
//! layout       an OCI image layout: blobs and an index in a directory
//! reference    how people name an artifact
//! contents     a checked workspace → the layers of an artifact
//! fresh        whether an artifact is still current
//! archive      the files of a workspace as one layer
//! bom          what an artifact consists of, as CycloneDX and SPDX
//! artifact     reads an artifact, and verifies its digests
//! connection   requests to a registry: the login, repetitions and limits
//! remote       a repository of an OCI registry
//! documents    lists and manifests of a registry
//! transfer     copies artifacts between places
//! catalog      what a registry contains
//! plans        whether the plans of an artifact are what its workspace says
//! tree         runs an artifact on the data of a directory
//! statement    what is claimed about an artifact: provenance and test results
//! bundle       signed statements, in the format of Sigstore
//! keys         private and public keys
//! identity     signatures without a key, certified by Sigstore
//! audit        vulnerabilities, secrets and licences
//! outputs      signatures of the files that a run has written
//! verify       compares an artifact and its signatures with a policy
//! ```
//!
//! An artifact consists of a manifest and its layers. The digest of the manifest identifies it. Signed statements refer to this digest, so they
//! can be added later.

mod archive;
mod artifact;
mod audit;
mod bom;
mod bundle;
mod catalog;
mod connection;
mod contents;
mod documents;
mod error;
mod fresh;
#[cfg_attr(not(feature = "keyless"), path = "identity_disabled.rs")]
mod identity;
mod keys;
mod layout;
mod login;
mod oci;
mod outputs;
mod plans;
mod reference;
mod remote;
mod statement;
mod test_data;
mod transfer;
mod tree;
mod verify;

pub use artifact::Artifact;
pub use audit::{Advisories, Audit, Exceptions, Findings};
pub use bundle::{Bundle, Signer};
pub use catalog::Listed;
pub use contents::{Commit, Contents, ContentsError, Origin};
pub use error::ArtifactError;
pub use fresh::{FileHashes, Inputs};
pub use identity::IdentitySigner;
pub use keys::{PublicKey, SigningKey};
pub use layout::Layout;
pub use oci::{Descriptor, Digest};
pub use outputs::{SignedOutput, sign_outputs, verify_output};
pub use plans::{Compiled, check_plans};
pub use reference::{Place, Reference, Which};
pub use statement::{Changes, Provenance, Statement, TestResults};
pub use transfer::Part;
pub use tree::ArtifactTree;
pub use verify::{Check, Trust, Verification, verify};
