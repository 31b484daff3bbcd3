//! `runi plan`: compares what the workspace declares with what the cluster runs.

use crate::artifact;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::commands::artifact::sign::test_and_sign;
use crate::error::{CommandError, Exit};
use crate::render;
use crate::render::text::{bytes, plural};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use prost::Message;
use runi_api::v1::{MakePlanRequest, Plan, UploadArtifactRequest};
use runi_api::{Client, MAX_MESSAGE};
use runi_lang::workspace::WorkingCopy;
use runi_lang::workspace::manifest::{
    self, DEFAULT_ENVIRONMENT, Environment, KeyOwner, SignaturePurpose, TrustSettings, TrustedKey,
};
use runi_model::diagnostics::cluster::FOREIGN_DIRECTORY;
use runi_model::diagnostics::nearest;
use runi_model::ir::RowRoute;
use runi_model::location_pattern::LocationPattern;
use runi_model::name::slug;
use runi_sbom::{Artifact, ArtifactReference, ArtifactSigner, TrustPolicy, verify};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Legend: + new, ~ changed, - removed, > rerun, ! drifted (no successful run of this version), * \
overridden, ? awaiting approval, x breaks a consumer in another deployment.

Examples:
  runi plan
  runi plan --env prod --out release.plan
  runi plan --env prod --artifact oci://ghcr.io/acme/orders:1.2.0
  runi apply release.plan")]
pub(crate) struct PlanArgs {
    /// Save the plan for `runi apply FILE`
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    #[command(flatten)]
    pub source: PlanSource,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// What `runi plan` and `runi apply` deploy.
#[derive(Debug, Args)]
pub(crate) struct PlanSource {
    /// Deploy a published artifact instead of building the workspace, such as
    /// oci://ghcr.io/acme/orders@sha256:…
    #[arg(long, value_name = "REF")]
    pub artifact: Option<ArtifactReference>,
    /// Do not rerun drifted scenarios
    #[arg(long)]
    pub keep_drift: bool,
}

pub(super) fn exec(
    args: &PlanArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let (plan, _) = make(&cluster, &args.source, global, shell)?;
    match args.format {
        DataFormat::Human => print(&plan, shell),
        DataFormat::Json => shell.print_json(&runi_api::json::value(&plan))?,
    }
    if let Some(out) = &args.out {
        let path = global.directory().join(out);
        runi_state::write_file(&path, &plan.encode_to_vec())
            .map_err(CommandError::io("write", &path))?;
        shell.help(&format!("run `runi apply {}`", out.display()));
    }
    Ok(Exit::Ok)
}

pub(super) fn print(plan: &Plan, shell: &Shell) {
    shell.print(&render::cluster::plan(plan));
    let changes = plural(plan.actions.len() as u64, "action");
    let unchanged = plan.unchanged;
    shell.status(
        StatusTone::Good,
        "Planned",
        &format!(
            "{changes} for `{}` in `{}`; {unchanged} unchanged",
            plan.workspace, plan.environment
        ),
    );
}

/// Uploads an artifact, and compares it with the cluster. Prints errors before it fails.
pub(super) fn make(
    cluster: &ClusterSession,
    source: &PlanSource,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(Plan, Artifact), CommandError> {
    let artifact = artifact::open_or_build(source.artifact.as_ref(), global, shell)?;
    check_environment(&artifact, &global.environment())?;
    let plan = request_plan(cluster, &artifact, source, global, shell)?;

    check_directories(&plan, global, shell)?;
    warn_about_shared_outputs(&artifact, &plan, global, shell)?;
    Ok((plan, artifact))
}

/// The cluster verifies an artifact before it reads it, so it would reject a misspelled environment
/// for lacking a trust policy.
fn check_environment(artifact: &Artifact, environment: &str) -> Result<(), CommandError> {
    if !matches!(artifact.plan(environment), Ok(None)) {
        return Ok(());
    }

    let settings = settings(artifact)?;
    let declared = settings.environments.keys().map(String::as_str);
    let error = CommandError::usage(format!("the artifact has no environment `{environment}`"));
    Err(error.suggest(
        nearest(environment, declared),
        "declare it in `Runi.toml`, and build the artifact again",
    ))
}

pub(super) fn settings(artifact: &Artifact) -> Result<manifest::WorkspaceManifest, CommandError> {
    let files = artifact.files()?;
    let text = files.get(manifest::FILE).map_or(&[][..], Vec::as_slice);
    Ok(manifest::read(manifest::FILE, &String::from_utf8_lossy(text)).manifest)
}

/// Names the directories against which the cluster resolves relative paths. `runi up` uses its own
/// workspace for all others too, whose scenarios would then read its files of the same name.
///
/// # Errors
/// If one of them holds another workspace. Names are compared, because an artifact has no directory.
pub(super) fn check_directories(
    plan: &Plan,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let root = WorkingCopy::find(global.directory());
    for directory in &plan.working_directories {
        let path = Path::new(directory);
        if let Some(owner) = workspace_name(path)
            && slug(&owner) != slug(&plan.workspace)
        {
            let message = format!(
                "the relative paths of `{}` would read and write the files of the workspace \
                 `{owner}` in `{directory}`",
                plan.workspace
            );
            return Err(CommandError::problems(message)
                .hint("restart `runi up` with `--data HERD=DIR` for each herd of both workspaces")
                .explained(FOREIGN_DIRECTORY.id));
        }

        let is_other_copy = path.join(manifest::FILE).exists()
            && root.as_ref().is_some_and(|root| !is_same_path(root, path));
        if is_other_copy {
            shell.warn(&format!(
                "the cluster resolves relative paths against another directory, `{directory}`, so \
                 runs read and write its files instead of those here; restart `runi up` in this \
                 workspace, or give each herd a directory with `--data HERD=DIR`"
            ));
        } else {
            let text = format!("`{directory}` in the cluster for relative paths");
            shell.status(StatusTone::Note, "Using", &text);
        }
    }
    Ok(())
}

/// The name of the workspace in a directory. A manifest without one may be only a trust policy.
fn workspace_name(directory: &Path) -> Option<String> {
    let text = std::fs::read_to_string(directory.join(manifest::FILE)).ok()?;
    let parsed = manifest::read(manifest::FILE, &text);
    parsed.has_name.then_some(parsed.manifest.name)
}

fn is_same_path(one: &Path, other: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().ok();
    real(one).is_some_and(|one| Some(one) == real(other))
}

/// The root of the current workspace, if the cluster resolves relative paths against it.
pub(super) fn shared_root(plan: &Plan, global: &GlobalArgs) -> Option<PathBuf> {
    WorkingCopy::find(global.directory()).filter(|root| {
        let mut directories = plan.working_directories.iter();
        directories.any(|directory| is_same_path(root, Path::new(directory)))
    })
}

/// Warns if the cluster would write an output of local runs. It only knows the environments that are
/// deployed, and rejects their conflicts itself.
fn warn_about_shared_outputs(
    artifact: &Artifact,
    plan: &Plan,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let environment = plan.environment.as_str();
    if environment == DEFAULT_ENVIRONMENT {
        return Ok(());
    }

    let settings = settings(artifact)?;
    let environments = &settings.environments;
    let (Some(deployed), Some(local)) = (
        environments.get(environment),
        environments.get(DEFAULT_ENVIRONMENT),
    ) else {
        return Ok(());
    };

    let runs_here = shared_root(plan, global).is_some();
    let has_same_servers =
        deployed.connections == local.connections && deployed.stores == local.stores;
    let is_same_storage = |location: &&String| {
        if LocationPattern::new(location).is_local() {
            runs_here
        } else {
            has_same_servers
        }
    };

    let (written, written_locally) = (outputs(artifact, deployed), outputs(artifact, local));
    let shared: Vec<&String> = written
        .intersection(&written_locally)
        .filter(is_same_storage)
        .collect();
    if let Some((first, others)) = shared.split_first() {
        let others = match others.len() {
            0 => String::new(),
            count => format!(" and {}", plural(count as u64, "other output")),
        };
        shell.warn(&format!(
            "the environments `{environment}` and `{DEFAULT_ENVIRONMENT}` both write \
             `{first}`{others}; give one of them its own location with `outputs` in `[env.NAME]`"
        ));
    }
    Ok(())
}

/// The locations of the valid rows in an environment. Empty if this version of Runi cannot read the
/// artifact's pipelines, which the cluster may still run.
fn outputs(artifact: &Artifact, environment: &Environment) -> BTreeSet<String> {
    let pipelines = artifact.plan(&environment.name).ok().flatten();
    let redirect = environment.outputs.as_deref();
    pipelines
        .iter()
        .flatten()
        .flat_map(|pipeline| &pipeline.sinks)
        .filter(|sink| sink.route != RowRoute::Invalid)
        .map(|sink| sink.location.redirected(&environment.name, redirect))
        .collect()
}

fn request_plan(
    cluster: &ClusterSession,
    artifact: &Artifact,
    source: &PlanSource,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Plan, CommandError> {
    let request = MakePlanRequest {
        artifact: artifact.digest().to_string(),
        environment: global.environment(),
        keep_drift: source.keep_drift,
        rollback: false,
    };
    let make_plan = async |client: &mut Client| client.make_plan(request.clone()).await;

    if source.artifact.is_some() {
        // The cluster verifies it. It may have been signed again since an earlier upload.
        let using = format!("{}@{}", artifact.name(), artifact.digest());
        shell.status(StatusTone::Note, "Using", &using);
    } else if let Some(plan) = cluster.find(shell, make_plan)? {
        return Ok(plan);
    } else {
        sign_as_account(cluster, artifact, global, shell)?;
    }

    upload(cluster, artifact, &request.environment)?;
    cluster.call_and_warn(shell, make_plan)
}

/// Tests the artifact and signs it with the account's key, unless that has already happened.
fn sign_as_account(
    cluster: &ClusterSession,
    artifact: &Artifact,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let key = cluster.login().signing_key()?;
    let owner = KeyOwner::Key {
        public: key.public().to_base64(),
    };
    let trust = TrustPolicy {
        workspace: None,
        keys: BTreeMap::from([("local".to_owned(), TrustedKey::new(owner))]),
        purpose: SignaturePurpose::Artifacts,
        policy: TrustSettings {
            allow_uncommitted: true,
            ..TrustSettings::default()
        },
        trusted_root: None,
        today: crate::comparison::today(),
    };

    if !verify(artifact, &trust).passed() {
        match test_and_sign(artifact, &ArtifactSigner::Key(key), global, shell) {
            Ok(passed) => shell.status(
                StatusTone::Good,
                "Signed",
                &format!(
                    "{}; {} passed",
                    artifact::name(artifact),
                    plural(passed, "test")
                ),
            ),
            Err(error) if error.is_reported => {
                shell.status(
                    StatusTone::Bad,
                    "Stopped",
                    "before the change; the current deployment is unchanged",
                );
                return Err(error);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) fn upload(
    cluster: &ClusterSession,
    artifact: &Artifact,
    environment: &str,
) -> Result<(), CommandError> {
    let upload = UploadArtifactRequest {
        archive: artifact.pack()?.into(),
        environment: environment.to_owned(),
    };
    if upload.encoded_len() > MAX_MESSAGE {
        let size = bytes(upload.archive.len() as u64);
        let message = format!(
            "the artifact is {size}, but a cluster accepts at most {}",
            bytes(MAX_MESSAGE as u64)
        );
        return Err(CommandError::problems(message).hint("split the workspace into smaller ones"));
    }

    cluster.call(async |client| client.upload_artifact(upload.clone()).await)?;
    Ok(())
}
