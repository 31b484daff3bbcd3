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
use runi_lang::workspace::manifest::{KeyOwner, SignaturePurpose, TrustSettings, TrustedKey};
use runi_sbom::{Artifact, ArtifactReference, ArtifactSigner, TrustPolicy, verify};
use std::collections::BTreeMap;
use std::path::PathBuf;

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
    let plan = make(&cluster, &args.source, global, shell)?;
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
) -> Result<Plan, CommandError> {
    let artifact = artifact::open_or_build(source.artifact.as_ref(), global, shell)?;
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
        sign_as_account(cluster, &artifact, global, shell)?;
    }

    upload(cluster, &artifact, &request.environment)?;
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
