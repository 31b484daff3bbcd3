//! Signed outputs: an attestation of the content that a run published, its inputs and its engine
//! version.
//!
//! The subject of a file has the hashes of its bytes, so that other tools can verify it. That of a
//! directory or a table has the SHA-256 hash of its [`ContentManifest`]. The predicate repeats the
//! manifests, to explain a mismatch. Only the predicate has the history of a table, because that
//! shrinks as it expires.

use crate::bundle::{ArtifactSigner, SignatureBundle};
use crate::error::{ArtifactError, VerifyError};
use crate::layout::json;
use crate::oci::Digest;
use crate::statement::{Attestation, AttestationSubject};
use crate::verify::{TrustPolicy, trusted};
use runi_model::content::ContentManifest;
use runi_model::ir::scheme;
use runi_model::record::{FileRecord, RunRecord};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const PREDICATE: &str = "urn:runi:attestation:outputs:v1";
/// The key of the manifests in the predicate. The oldest bundles do not have it.
const OUTPUTS: &str = "outputs";
/// The maximum size of a bundle in bytes, which is enough for about 500,000 data files.
const MAX_BYTES: usize = 256 << 20;

/// An output and its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputContent {
    /// A URL, or a path that is absolute or relative to the workspace.
    pub name: String,
    pub manifest: ContentManifest,
}

impl OutputContent {
    /// The hex-encoded digests of its subject, by algorithm.
    fn digests(&self) -> Result<BTreeMap<String, String>, ArtifactError> {
        if let ContentManifest::File(hashes) = &self.manifest {
            return Ok(BTreeMap::from([
                ("sha256".to_owned(), hashes.sha256.clone()),
                ("blake3".to_owned(), hashes.blake3.clone()),
            ]));
        }

        let mut manifest = self.manifest.clone();
        if let ContentManifest::Table(table) = &mut manifest {
            table.history = None;
        }

        let sha256 = Digest::of(&json(&manifest)?).hex().to_owned();
        Ok(BTreeMap::from([("sha256".to_owned(), sha256)]))
    }

    /// Whether the remaining history of a table is part of the one that was `signed` under `name`.
    /// Files and directories have no history.
    fn has_signed_history(&self, signed: &[Self], name: &str) -> bool {
        let Some(found) = self.manifest.table() else {
            return true;
        };

        signed
            .iter()
            .filter(|output| output.name == name)
            .filter_map(|output| output.manifest.table())
            .any(|table| found.history_differences(table).is_empty())
    }
}

/// Whether `location` is where a run in `root` has written the output `name`.
fn is_at(location: &str, root: &Path, name: &str) -> bool {
    if scheme(location).is_some() {
        return location.trim_end_matches('/') == name.trim_end_matches('/');
    }

    let resolve = |name: &str| root.join(name).canonicalize().ok();
    resolve(location).is_some_and(|path| resolve(name) == Some(path))
}

/// Signs the `outputs` of a run, stores the bundle in `.runi`, and returns its path.
///
/// # Errors
/// When a table lacks one of its files, or the bundle cannot be signed or written.
pub fn sign_outputs(
    root: &Path,
    record: &RunRecord,
    outputs: &[OutputContent],
    signer: &ArtifactSigner,
) -> Result<PathBuf, ArtifactError> {
    let mut subject = Vec::new();
    for output in outputs {
        let files = output.manifest.files();
        if let Some(missing) = files.iter().find(|file| file.sha256.is_none()) {
            let reason = format!("`{}` is missing", missing.path);
            return Err(ArtifactError::damaged(&output.name, reason));
        }

        subject.push(AttestationSubject {
            name: output.name.clone(),
            digest: output.digests()?,
        });
    }

    let inputs = |input: &FileRecord| {
        json!({
            "name": input.path,
            "digest": { "blake3": input.digest.trim_start_matches("blake3:") },
        })
    };
    let predicate = json!({
        "run": record.run_id,
        "scenario": record.slug,
        "environment": record.environment,
        "interval": record.interval,
        "startedAt": record.started_at,
        "engine": format!("runi {}", record.engine),
        "artifact": record.artifact,
        "contracts": record.contracts,
        "inputs": record.inputs.iter().map(inputs).collect::<Vec<_>>(),
        OUTPUTS: outputs,
    });

    let bundle = SignatureBundle::sign(&Attestation::new(subject, PREDICATE, predicate), signer)?;
    let path = runi_state::writable_path(root, &format!("runs/{}.sigstore.json", record.run_id));
    let path = path.map_err(|error| ArtifactError::Io {
        action: "write",
        path: error.path,
        source: error.source,
    })?;
    if bundle.as_json().len() > MAX_BYTES {
        let why = "the outputs have too many files for one signature; compact them";
        return Err(ArtifactError::io("write", &path)(io::Error::other(why)));
    }

    runi_state::write_file(&path, bundle.as_json()).map_err(ArtifactError::io("write", &path))?;
    Ok(path)
}

/// A verified output: the name of the trusted key, and the attested details of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedOutput {
    pub key: String,
    /// The path that the run wrote.
    pub name: String,
    /// Without the manifests.
    pub predicate: Value,
}

/// Looks for a trusted signature of `output` in `bundle`, or else among the runs in `root`. The
/// inner result is the verdict.
///
/// # Errors
/// When the given `bundle` cannot be read.
pub fn verify_output(
    output: &OutputContent,
    bundle: Option<&Path>,
    root: &Path,
    trust: &TrustPolicy,
) -> Result<Result<SignedOutput, VerifyError>, ArtifactError> {
    let digests = output.digests()?;
    let found = &output.manifest;
    let (bundles, is_given) = match bundle {
        Some(path) => (vec![path.to_owned()], true),
        None => (bundles_of_runs(root), false),
    };
    // Inside the workspace, the path must match too. A copy with its own bundle may have any name.
    let may_be_copy = |signed: &ContentManifest| {
        is_given && signed.kind() == found.kind() && !signed.files().is_empty()
    };

    let (mut moved, mut untrusted, mut skipped) = (None, None, None);
    let mut closest: Option<ContentManifest> = None;
    for path in bundles {
        // Any one signature is enough, and none revokes another, so skipping one accepts no more.
        let candidate = match read_bundle(&path) {
            Ok(candidate) => candidate,
            Err(error) if is_given => return Err(error),
            Err(error) => {
                skipped.get_or_insert(error);
                continue;
            }
        };
        let (key, mut statement) = match trusted(&candidate, trust) {
            Ok((_, statement)) if statement.predicate_type != PREDICATE => continue,
            Ok(signed) => signed,
            Err(reason) => {
                untrusted = Some(reason);
                continue;
            }
        };
        let signed_outputs = take_outputs(&mut statement.predicate);

        for name in statement.subjects_with(&digests) {
            if !is_given && !is_at(&output.name, root, &name) {
                moved = Some(VerifyError::MovedOutput(name));
                continue;
            }
            if !output.has_signed_history(&signed_outputs, &name) {
                continue;
            }

            let predicate = statement.predicate;
            let clock = trust.check_clock(predicate.get("startedAt").and_then(Value::as_str));
            return Ok(clock.map(|_| SignedOutput {
                key,
                name,
                predicate,
            }));
        }

        // Of equally similar manifests, the last one wins, so that of the newest run comes last.
        closest = signed_outputs
            .into_iter()
            .filter(|signed| {
                is_at(&output.name, root, &signed.name) || may_be_copy(&signed.manifest)
            })
            .map(|signed| signed.manifest)
            .chain(closest)
            .max_by_key(|signed| similarity(found, signed));
    }

    let changed = closest.map(|signed| mismatch(found, &signed));
    let reason = moved.or(changed).or(untrusted);
    let reason = reason.unwrap_or(VerifyError::UnsignedOutput(found.kind()));
    Ok(Err(match skipped {
        Some(error) => VerifyError::SkippedBundle {
            reason: Box::new(reason),
            skipped: Box::new(error),
        },
        None => reason,
    }))
}

/// Whether a run in `root` has signed an output at `location` with a trusted key, whatever is stored
/// there now. Unreadable bundles are skipped.
#[must_use]
pub fn is_signed_location(location: &str, root: &Path, trust: &TrustPolicy) -> bool {
    let signs_location = |statement: &Attestation| {
        let mut names = statement.subject_names();
        statement.predicate_type == PREDICATE && names.any(|name| is_at(location, root, name))
    };

    bundles_of_runs(root)
        .iter()
        .filter_map(|path| trusted(&read_bundle(path).ok()?, trust).ok())
        .any(|(_, statement)| signs_location(&statement))
}

/// The paths of the bundles in a workspace, newest first.
fn bundles_of_runs(root: &Path) -> Vec<PathBuf> {
    let runs = runi_state::readable_path(root, "runs").map(std::fs::read_dir);
    let entries = runs.into_iter().flatten().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().ends_with(".sigstore.json"))
        .collect();

    // Run IDs sort by time.
    paths.sort_unstable();
    paths.reverse();
    paths
}

fn read_bundle(path: &Path) -> Result<SignatureBundle, ArtifactError> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    let name = path.file_name().unwrap_or_default().to_string_lossy();

    let bytes = runi_state::read_file(parent.unwrap_or(Path::new(".")), &name, MAX_BYTES)
        .map_err(ArtifactError::io("read", path))?;
    SignatureBundle::from_json(bytes).map_err(|error| match error {
        ArtifactError::Damaged { reason, .. } => ArtifactError::damaged(path.display(), reason),
        other => other,
    })
}

/// Removes the manifests from a predicate.
fn take_outputs(predicate: &mut Value) -> Vec<OutputContent> {
    predicate
        .as_object_mut()
        .and_then(|fields| fields.remove(OUTPUTS))
        .and_then(|outputs| serde_json::from_value(outputs).ok())
        .unwrap_or_default()
}

/// Ranks the signed manifests that could explain why the `found` one is not signed: the same
/// version of the same table is the best, and then the last signed version.
fn similarity(found: &ContentManifest, signed: &ContentManifest) -> Option<(bool, u64)> {
    let (found, signed) = found.table().zip(signed.table())?;
    (found.id == signed.id).then_some((found.version == signed.version, signed.version))
}

fn mismatch(found: &ContentManifest, signed: &ContentManifest) -> VerifyError {
    match found.table().zip(signed.table()) {
        Some((found, signed)) if found.id == signed.id && found.version != signed.version => {
            VerifyError::UnsignedVersion {
                last_signed: signed.version,
            }
        }
        _ => VerifyError::ChangedOutput(found.differences(signed)),
    }
}
