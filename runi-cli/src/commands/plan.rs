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
use runi_api::MAX_MESSAGE;
use runi_api::v1::{MakePlanRequest, Plan, UploadArtifactRequest};
use runi_lang::workspace::manifest::{
    DEFAULT_ENVIRONMENT, KeyOwner, SignaturePurpose, TrustSettings, TrustedKey,
};
use runi_sbom::{ArtifactSigner, TrustPolicy, verify};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Legend: + new, ~ changed, - removed, > rerun, ! drifted (no successful run of this version), * \
overridden, ? awaiting approval.

Examples:
  runi plan
  runi plan --env prod --out release.plan
  runi apply release.plan")]
pub(crate) struct PlanArgs {
    /// Save the plan for `runi apply FILE`
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Do not rerun drifted scenarios
    #[arg(long)]
    pub keep_drift: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &PlanArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let plan = make(&cluster, args.keep_drift, global, shell)?;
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

/// Builds, tests, signs and uploads the artifact of the workspace, and compares it with the
/// cluster. Prints errors before it fails.
pub(super) fn make(
    cluster: &ClusterSession,
    keep_drift: bool,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Plan, CommandError> {
    let artifact = artifact::current(global, shell)?;
    let environment = global
        .env
        .clone()
        .unwrap_or_else(|| DEFAULT_ENVIRONMENT.to_owned());
    let request = MakePlanRequest {
        artifact: artifact.digest().to_string(),
        environment,
        keep_drift,
    };

    // Skip the upload if the cluster already has this artifact and its signatures.
    if let Some(plan) = cluster.find(shell, async |client| {
        client.make_plan(request.clone()).await
    })? {
        return Ok(plan);
    }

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

    if !verify(&artifact, &trust).passed() {
        match test_and_sign(&artifact, &ArtifactSigner::Key(key), global, shell) {
            Ok(passed) => shell.status(
                StatusTone::Good,
                "Signed",
                &format!(
                    "{}; {} passed",
                    artifact::name(&artifact),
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

    let upload = UploadArtifactRequest {
        archive: artifact.pack()?.into(),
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
    cluster.call_and_warn(shell, async |client| {
        client.make_plan(request.clone()).await
    })
}
