//! `runi artifact verify`: compares an artifact and its signatures with the policy.

use crate::artifact::{in_directory, name, trust, verify_with_policy};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_lang::workspace::manifest::SignaturePurpose;
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_sbom::{
    Artifact, ArtifactError, ArtifactLocation, ArtifactReference, TrustPolicy, verify_output,
};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Works offline. Keys and policy come from the current workspace's `Runi.toml`, never from the \
artifact.

Examples:
  runi artifact verify
  runi artifact verify registry/orders:1.0.0
  runi artifact verify registry/orders --policy Runi.toml
  runi artifact verify out/orders.parquet")]
pub(crate) struct VerifyArgs {
    /// Artifact to verify, or an output file of `runi run --sign`
    #[arg(value_name = "ARTIFACT", default_value = ".runi/artifact")]
    pub artifact: String,
    /// Signature bundle for an output file (default: search this directory's runs)
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
    /// File with `[keys]` and `[policy]` (default: the workspace's Runi.toml)
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &VerifyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let file = global.directory().join(&args.artifact);
    if file.is_file() && file.extension().is_none_or(|extension| extension != "tar") {
        return verify_file(&file, args, global, shell);
    }
    if args.bundle.is_some() {
        return Err(CommandError::ignored_flag("--bundle", "output files"));
    }

    let reference: ArtifactReference = args
        .artifact
        .parse()
        .map_err(|reason| CommandError::usage(format!("`{}`: {reason}", args.artifact)))?;
    let reference = in_directory(&reference, global);
    if matches!(&reference.location, ArtifactLocation::Directory(path) if !path.exists()) {
        return Err(ArtifactError::NotFound(format!(
            "there is neither a file nor an artifact `{}`",
            args.artifact
        ))
        .into());
    }

    let artifact = Artifact::open(&reference)?;
    let verification = verify_with_policy(&reference, &artifact, args.policy.as_deref(), global)?;
    match args.format {
        DataFormat::Json => shell.print_json(&verification)?,
        DataFormat::Human => {
            for check in &verification.checks {
                shell.print(&format!(
                    "  {:<6}  {:<10}  {}",
                    if check.passed { "ok" } else { "FAILED" },
                    check.name,
                    check.detail
                ));
            }
        }
    }

    if verification.passed() {
        shell.status(StatusTone::Good, "Verified", &name(&artifact));
        return Ok(Exit::Ok);
    }
    shell.status(
        StatusTone::Bad,
        "Rejected",
        &format!("{}; `runi explain E1103` says what to do", name(&artifact)),
    );
    Ok(Exit::Problems)
}

/// Verifies an output of a run.
fn verify_file(
    file: &Path,
    args: &VerifyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let bundle = args
        .bundle
        .as_ref()
        .map(|path| global.directory().join(path));
    let root = workspace::root(global).unwrap_or_else(|_| global.directory().to_owned());
    let trust = TrustPolicy {
        purpose: SignaturePurpose::Outputs,
        ..trust(args.policy.as_deref(), global)?
    };
    let found = verify_output(file, bundle.as_deref(), &root, &trust)?;

    if args.format == DataFormat::Json {
        let (key, run) = found.as_ref().map_or((None, None), |signed| {
            (Some(&signed.key), Some(&signed.predicate))
        });
        shell.print_json(&json!({
            "file": args.artifact,
            "passed": found.is_ok(),
            "key": key,
            "run": run,
            "reason": found.as_ref().err().map(ToString::to_string),
        }))?;
    }

    match found {
        Ok(signed) => {
            let text = |key: &str| {
                signed
                    .predicate
                    .get(key)
                    .and_then(|value| value.as_str())
                    .unwrap_or_default()
                    .to_owned()
            };
            let run = format!(
                "written to `{}` by `{}` on {} (run {})",
                signed.name,
                text("scenario"),
                text("startedAt"),
                text("run")
            );
            shell.status(
                StatusTone::Good,
                "Verified",
                &format!("`{}`: {run}, signed by `{}`", args.artifact, signed.key),
            );
            Ok(Exit::Ok)
        }
        Err(reason) => {
            let error =
                CommandError::problems(format!("`{}` is not verified: {reason}", args.artifact));
            shell.error(&error.explained(NOT_VERIFIED.id));
            Ok(Exit::Problems)
        }
    }
}
