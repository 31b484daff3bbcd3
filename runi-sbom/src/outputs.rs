//! Signed outputs: an attestation of the files that a run wrote, its inputs and its engine version.

use crate::bundle::{ArtifactSigner, SignatureBundle};
use crate::error::{ArtifactError, VerifyError};
use crate::statement::{Attestation, AttestationSubject};
use crate::verify::{TrustPolicy, trusted};
use runi_model::record::{FileRecord, RunRecord};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

const PREDICATE: &str = "urn:runi:attestation:outputs:v1";
/// The maximum size of a bundle in bytes.
const MAX_BYTES: usize = 16 << 20;

/// The hex-encoded digests of a file, by algorithm.
fn digests(path: &Path) -> Result<BTreeMap<String, String>, ArtifactError> {
    let mut file = File::open(path).map_err(ArtifactError::io("read", path))?;
    let mut sha256 = Sha256::new();
    let mut blake3 = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        let length = file
            .read(&mut buffer)
            .map_err(ArtifactError::io("read", path))?;
        let Some(part) = buffer.get(..length).filter(|part| !part.is_empty()) else {
            break;
        };
        sha256.update(part);
        blake3.update(part);
    }
    Ok(BTreeMap::from([
        ("sha256".to_owned(), hex::encode(sha256.finalize())),
        ("blake3".to_owned(), blake3.finalize().to_string()),
    ]))
}

/// Signs a run's output files, stores the bundle in `.runi`, and returns its path. `None` if no
/// output is a local file.
///
/// # Errors
/// When an output or the signature cannot be read or written, or when an output was changed since
/// the run.
pub fn sign_outputs(
    root: &Path,
    record: &RunRecord,
    signer: &ArtifactSigner,
) -> Result<Option<PathBuf>, ArtifactError> {
    let mut subject = Vec::new();
    for output in &record.outputs {
        let path = root.join(&output.path);
        if !path.is_file() {
            continue;
        }

        let digest = digests(&path)?;
        if digest.get("blake3").map(String::as_str)
            != Some(output.digest.trim_start_matches("blake3:"))
        {
            return Err(ArtifactError::damaged(
                &output.path,
                "it was changed after the run",
            ));
        }
        subject.push(AttestationSubject {
            name: output.path.clone(),
            digest,
        });
    }
    if subject.is_empty() {
        return Ok(None);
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
    });

    let bundle = SignatureBundle::sign(&Attestation::new(subject, PREDICATE, predicate), signer)?;
    let path = runi_state::writable_path(root, &format!("runs/{}.sigstore.json", record.run_id));
    let path = path.map_err(|error| ArtifactError::Io {
        action: "write",
        path: error.path,
        source: error.source,
    })?;
    runi_state::write_file(&path, bundle.as_json()).map_err(ArtifactError::io("write", &path))?;
    Ok(Some(path))
}

/// A verified output: the name of the trusted key, and the attested details of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedOutput {
    pub key: String,
    /// The path that the run wrote.
    pub name: String,
    pub predicate: Value,
}

/// Looks for a trusted signature of `file` in `bundle`, or else among the runs in `root`. The inner
/// result is the verdict.
///
/// # Errors
/// When the file cannot be read.
pub fn verify_output(
    file: &Path,
    bundle: Option<&Path>,
    root: &Path,
    trust: &TrustPolicy,
) -> Result<Result<SignedOutput, VerifyError>, ArtifactError> {
    let digest = digests(file)?;
    let bundles: Vec<PathBuf> = match bundle {
        Some(path) => vec![path.to_owned()],
        None => {
            let runs = runi_state::readable_path(root, "runs").map(std::fs::read_dir);
            let entries = runs
                .into_iter()
                .flatten()
                .flatten()
                .flatten()
                .map(|entry| entry.path());
            entries
                .filter(|path| path.to_string_lossy().ends_with(".sigstore.json"))
                .collect()
        }
    };

    let bundle_is_given = bundle.is_some();
    let mut reason = VerifyError::UnsignedOutput;
    for path in bundles {
        let (Some(directory), Some(name)) = (
            path.parent(),
            path.file_name().and_then(|name| name.to_str()),
        ) else {
            continue;
        };
        let directory = if directory.as_os_str().is_empty() {
            Path::new(".")
        } else {
            directory
        };
        let bytes = runi_state::read_file(directory, name, MAX_BYTES)
            .map_err(ArtifactError::io("read", &path))?;
        let bundle = SignatureBundle::from_json(bytes)?;

        match trusted(&bundle, trust) {
            Ok((key, statement)) if statement.predicate_type == PREDICATE => match statement
                .subject(&digest)
            {
                // Inside the workspace, the path must match too. A copy with its own bundle may
                // have any name.
                Some(name)
                    if bundle_is_given
                        || root.join(name).canonicalize().ok() == file.canonicalize().ok() =>
                {
                    let clock = trust
                        .check_clock(statement.predicate.get("startedAt").and_then(Value::as_str));
                    return Ok(clock.map(|_| SignedOutput {
                        key,
                        name: name.to_owned(),
                        predicate: statement.predicate.clone(),
                    }));
                }
                Some(name) => reason = VerifyError::MovedOutput(name.to_owned()),
                None => {}
            },
            Ok(_) => {}
            Err(found) => reason = found,
        }
    }

    Ok(Err(reason))
}
