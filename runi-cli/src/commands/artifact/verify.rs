//! `runi artifact verify`: compares an artifact or an output, and its signatures, with the policy.

use crate::artifact::{in_directory, name, trust, verify_with_policy};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_connectors::describe_content;
use runi_connectors::object::ObjectStores;
use runi_io::ErrorCategory;
use runi_lang::workspace::WorkingCopy;
use runi_lang::workspace::manifest::SignaturePurpose;
use runi_model::diagnostics::artifacts::NOT_VERIFIED;
use runi_model::ir::is_bucket;
use runi_sbom::{
    Artifact, ArtifactError, ArtifactLocation, ArtifactReference, OciLayout, OutputContent,
    SignedOutput, TrustPolicy, is_signed_location, verify_output,
};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Keys and policy come from the current workspace's `Runi.toml`, never from the artifact. An output \
is read in full. Only registries and object stores need a network.

Examples:
  runi artifact verify
  runi artifact verify registry/orders:1.0.0
  runi artifact verify registry/orders --policy Runi.toml
  runi artifact verify out/orders.parquet")]
pub(crate) struct VerifyArgs {
    /// Artifact to verify, or the path or URL of a file, directory or Delta table that
    /// `runi run --sign` has written
    #[arg(value_name = "TARGET", default_value = ".runi/artifact")]
    pub target: String,
    /// Version of a Delta table, as listed by `runi table history` (default: the latest)
    #[arg(long, value_name = "VERSION")]
    pub table_version: Option<u64>,
    /// Signature bundle for an output (default: search this directory's runs)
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
    if let Some(path) = output_path(args, global)? {
        return exec_for_output(&path, args, global, shell);
    }
    if args.bundle.is_some() {
        return Err(CommandError::ignored_flag("--bundle", "outputs"));
    }
    if args.table_version.is_some() {
        return Err(not_a_table());
    }

    let reference: ArtifactReference = args
        .target
        .parse()
        .map_err(|reason| CommandError::usage(format!("`{}`: {reason}", args.target)))?;
    let reference = in_directory(&reference, global);
    if matches!(&reference.location, ArtifactLocation::Directory(path) if !path.exists()) {
        return Err(ArtifactError::NotFound(format!(
            "there is neither a file nor an artifact `{}`",
            args.target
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

fn not_a_table() -> CommandError {
    CommandError::ignored_flag("--table-version", "Delta tables")
}

/// The URL or the resolved path of the target. `None` unless it is an output rather than an
/// artifact.
fn output_path(args: &VerifyArgs, global: &GlobalArgs) -> Result<Option<PathBuf>, CommandError> {
    if is_bucket(&args.target) {
        return Ok(Some(args.target.trim_end_matches('/').into()));
    }

    let path = global.directory().join(&args.target);
    if !path.exists() {
        return Ok(None);
    }
    let resolved = path
        .canonicalize()
        .map_err(CommandError::io("read", &path))?;

    // A signed output must not pass because somebody has copied a valid artifact into it.
    let is_output = !has_artifact_format(&path) || is_signed_output(&resolved, args, global);
    Ok(is_output.then_some(resolved))
}

/// Whether `path` is an OCI layout, even a damaged one, or a tar archive.
fn has_artifact_format(path: &Path) -> bool {
    if path.is_file() {
        path.extension().is_some_and(|extension| extension == "tar")
    } else {
        !matches!(OciLayout::open(path), Err(ArtifactError::NotFound(_)))
    }
}

fn is_signed_output(path: &Path, args: &VerifyArgs, global: &GlobalArgs) -> bool {
    // If the policy cannot be read, the verification reports that.
    output_trust(args, global)
        .is_ok_and(|trust| is_signed_location(&path.to_string_lossy(), &runs_root(global), &trust))
}

fn output_trust(args: &VerifyArgs, global: &GlobalArgs) -> Result<TrustPolicy, CommandError> {
    Ok(TrustPolicy {
        purpose: SignaturePurpose::Outputs,
        ..trust(args.policy.as_deref(), global)?
    })
}

/// The directory whose `.runi` has the signatures of outputs.
fn runs_root(global: &GlobalArgs) -> PathBuf {
    workspace::root(global).unwrap_or_else(|_| global.directory().to_owned())
}

/// The object stores of the selected environment. Outside of a workspace, only environment
/// variables configure them.
fn object_stores(global: &GlobalArgs) -> Result<ObjectStores, CommandError> {
    if global.env.is_none() && WorkingCopy::find(global.directory()).is_none() {
        return Ok(ObjectStores::default());
    }

    let (root, workspace) = (workspace::root(global)?, workspace::open(global)?);
    Ok(workspace::connector_settings(global, &workspace, &root).object_stores())
}

/// The result of verifying an output.
struct OutputVerdict {
    /// `None` unless it is a table whose log can be read.
    version: Option<u64>,
    /// The signature, or the reason why there is none.
    signature: Result<SignedOutput, String>,
}

fn check_output(
    path: &Path,
    args: &VerifyArgs,
    global: &GlobalArgs,
) -> Result<OutputVerdict, CommandError> {
    let trust = output_trust(args, global)?;
    let stores = if is_bucket(&args.target) {
        object_stores(global)?
    } else {
        ObjectStores::default()
    };

    let rejected = |reason: String| OutputVerdict {
        version: None,
        signature: Err(reason),
    };
    let manifest = match describe_content(&stores, path, args.table_version) {
        Ok(Some(manifest)) => manifest,
        Ok(None) => return Ok(rejected("no data is stored there".to_owned())),
        Err(error) if error.category() == ErrorCategory::Data => {
            return Ok(rejected(error.to_string()));
        }
        Err(error) => return Err(error.into()),
    };
    let version = manifest.table().map(|table| table.version);
    if args.table_version.is_some() && version.is_none() {
        return Err(not_a_table());
    }

    let bundle = args.bundle.as_ref().map(|it| global.directory().join(it));
    let output = OutputContent {
        name: path.to_string_lossy().into_owned(),
        manifest,
    };
    let signature = verify_output(&output, bundle.as_deref(), &runs_root(global), &trust)?;
    Ok(OutputVerdict {
        version,
        signature: signature.map_err(|reason| reason.to_string()),
    })
}

/// Verifies an output of a run.
fn exec_for_output(
    path: &Path,
    args: &VerifyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let OutputVerdict { version, signature } = check_output(path, args, global)?;

    if args.format == DataFormat::Json {
        let signed = signature.as_ref().ok();
        shell.print_json(&json!({
            "file": args.target,
            "version": version,
            "passed": signed.is_some(),
            "key": signed.map(|signed| &signed.key),
            "run": signed.map(|signed| &signed.predicate),
            "reason": signature.as_ref().err(),
        }))?;
    }

    let target = match version {
        Some(version) => format!("version {version} of `{}`", args.target),
        None => format!("`{}`", args.target),
    };
    match signature {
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
                &format!("{target}: {run}, signed by `{}`", signed.key),
            );
            Ok(Exit::Ok)
        }
        Err(reason) => {
            let error = CommandError::problems(format!("{target} is not verified: {reason}"));
            shell.error(&error.explained(NOT_VERIFIED.id));
            Ok(Exit::Problems)
        }
    }
}
