//! Starts a cluster server with its embedded agent, and saves the bootstrap user's credentials.

use super::agent::{StoredServers, protect_memory, serve};
use crate::cli::GlobalArgs;
use crate::commands::up::UpArgs;
use crate::commands::up::autoscale::AutoscaleArgs;
use crate::error::{CommandError, Exit};
use crate::host::runtime;
use crate::login::SavedCredentials;
use crate::shell::{Shell, StatusTone};
use crate::{telemetry, workspace};
use runi_agent::Agent;
use runi_cluster::{AuditArchive, RetentionPolicy};
use runi_cluster::{
    AutoscalerConfig, BackupSchedule, CertificateFiles, ClusterServer, NodeError, ServerOptions,
    SliceLauncher, lock_state_directory,
};
use runi_lang::workspace::WorkingCopy;
use runi_model::data_directory::{DataDirectory, DirectoryScope};
use runi_sbom::SigningKey;
use runi_telemetry::Telemetry;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

impl From<NodeError> for CommandError {
    fn from(error: NodeError) -> Self {
        Self::environment(error.to_string()).explained_if(error.code())
    }
}

pub(crate) fn run_server(
    args: &UpArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.listen.ip().is_unspecified() && args.address.is_none() {
        return Err(
            CommandError::usage(format!("`{}` is a wildcard address", args.listen))
                .hint("set the address to advertise to other nodes with `--address HOST`"),
        );
    }

    let node = &args.node;
    let directory = node.local.directory(global)?;
    let mut data = node.data_directories(global)?;
    let shared_root = WorkingCopy::find(global.directory()).filter(|_| data.is_empty());
    let apply_in = shared_root
        .as_ref()
        .map_or("a workspace", |_| "this workspace");
    if let Some(root) = shared_root {
        let path = std::path::absolute(&root).map_err(CommandError::io("use", &root))?;
        data.push(DataDirectory::new(DirectoryScope::Shared, path));
    }

    protect_memory()?;
    let _state_lock =
        lock_state_directory(&directory).map_err(CommandError::io("use", &directory))?;
    let exports = Arc::new(Telemetry::new(telemetry::settings(shell)));
    let options = server_options(args, global, &directory, &exports)?;

    runtime()?.block_on(async {
        let server = ClusterServer::start(&options).await?;
        if server.is_bootstrap_node() {
            login(&server, shell).await;
        }
        if server.is_new() {
            shell.status(
                StatusTone::Note,
                "Bootstrapped",
                "a new cluster; to join an existing one, use `--join`",
            );
        }

        if args.node.local.name.is_some() && options.name != server.name() {
            shell.warn(&format!(
                "`--name` has no effect, because this node is already called `{}`",
                server.name()
            ));
        }

        shell.status(
            StatusTone::Good,
            "Ready",
            &format!("`{}` at https://{}", server.name(), server.address()),
        );
        shell.status(
            StatusTone::Note,
            "Using",
            &format!("`{}` for the state", directory.display()),
        );

        let connector = StoredServers {
            identity: server.identity(),
            directory: directory.clone(),
            is_server: true,
        };
        let agent = node.start(connector, &server.servers(), data, &exports, shell)?;
        server.enable_deployments(directory.join("builds"), launcher(Arc::clone(&agent)));
        if server.is_bootstrap_node() {
            shell.help(&format!(
                "run `runi apply` in {apply_in}, in another terminal"
            ));
        }

        tokio::select! {
            served = serve(agent, &directory, shell) => served?,
            () = check_login(&server, shell) => {}
            () = report_disk(&server, shell) => {}
            () = telemetry::report_drops(&exports, shell) => {}
            failure = server.failure() => {
                return Err(server_failed(failure, &directory));
            }
        }

        server.stop().await;
        telemetry::close(&exports, shell);
        Ok(Exit::Ok)
    })
}

fn server_options(
    args: &UpArgs,
    global: &GlobalArgs,
    directory: &Path,
    exports: &Arc<Telemetry>,
) -> Result<ServerOptions, CommandError> {
    let resolve = |path: &PathBuf| global.directory().join(path);
    let certificate = args.tls_cert.as_ref().zip(args.tls_key.as_ref());
    let (backups, retention) = (&args.backups, &args.retention);

    Ok(ServerOptions {
        directory: directory.to_owned(),
        name: args.node.local.name(),
        listen: args.listen,
        address: args.address.clone(),
        join: args.node.join.clone(),
        key_protection: args.node.local.key.protection(global)?,
        certificate: certificate.map(|(chain, key)| CertificateFiles {
            chain: resolve(chain),
            key: resolve(key),
        }),
        public_url: args.public_url.clone(),
        backups: backups.backup_dir.as_ref().map(|directory| BackupSchedule {
            directory: resolve(directory),
            recipients: backups.backup_recipients.clone(),
            interval: Duration::from_secs(backups.backup_every.into()),
            keep: backups.backup_keep,
        }),
        retention: RetentionPolicy {
            runs: retention.keep_runs,
            logs: retention.keep_logs.unwrap_or(usize::MAX),
            audit: retention
                .audit_archive
                .as_ref()
                .map(|directory| AuditArchive {
                    directory: resolve(directory),
                    keep: retention.keep_audit_records,
                }),
        },
        inspection_interval: (!args.inspections.no_inspections)
            .then_some(Duration::from_secs(args.inspections.inspect_every.into())),
        issuer: args
            .issuer
            .as_ref()
            .map(|issuer| issuer.trim_end_matches('/').to_owned()),
        dashboard_hosts: args.dashboard_hosts.clone(),
        max_calls: args.rate_limit,
        autoscaler: args.autoscale.autoscaler()?,
        engine: workspace::engine,
        telemetry: Arc::clone(exports),
    })
}

/// Runs the server's builds in slices of the local agent.
fn launcher(agent: Arc<Agent>) -> SliceLauncher {
    Box::new(move |directory, arguments| {
        let agent = Arc::clone(&agent);
        Box::pin(async move { Ok(agent.build(&directory, arguments).await?) })
    })
}

/// Reports when the disk fills up, and when it has free space again.
async fn report_disk(server: &ClusterServer, shell: &Shell) {
    let mut is_full = server.is_full();
    while is_full.wait_for(|is_full| *is_full).await.is_ok() {
        shell.warn("the disk is full; this server rejects writes until more than 100 MB are free");
        if is_full.wait_for(|is_full| !is_full).await.is_ok() {
            shell.note("this server accepts writes again");
        }
    }
}

/// Ensures that the user has credentials and a trusted signing key for this cluster. The cluster
/// works without them, so a failure is only a warning.
async fn login(server: &ClusterServer, shell: &Shell) {
    if let Err(error) = try_login(server, shell).await {
        shell.warn(&format!(
            "you are not logged in: {}; the next `runi up` tries again",
            error.message
        ));
    }
}

async fn try_login(server: &ClusterServer, shell: &Shell) -> Result<(), CommandError> {
    // The credentials may have a CA from a rotation that this server has missed.
    if known_login(server)?.is_none() {
        server.catch_up().await?;
    }

    match known_login(server)? {
        Some(login) => login
            .with_ca_certificate(server.identity().ca_certificate())
            .with_first_address(server.local_address())
            .write(),
        None => new_login(server, shell).await,
    }
}

/// Replaces revoked credentials. Runs in the background, because the cluster may have no leader
/// yet. Never returns.
async fn check_login(server: &ClusterServer, shell: &Shell) {
    let known = known_login(server)
        .ok()
        .flatten()
        .filter(|_| server.is_bootstrap_node());
    if let Some(token) = known.as_ref().and_then(SavedCredentials::refresh_token)
        && server.rejects_refresh_token(token).await
    {
        match new_login(server, shell).await {
            Ok(()) => shell.status(
                StatusTone::Note,
                "Replaced",
                "your credentials, which were no longer valid",
            ),
            Err(error) => shell.warn(&format!(
                "you are not logged in: {}; the next `runi up` tries again",
                error.message
            )),
        }
    }
    std::future::pending().await
}

fn known_login(server: &ClusterServer) -> Result<Option<SavedCredentials>, CommandError> {
    Ok(SavedCredentials::read()?
        .filter(|login| server.has_had_ca(&login.location().ca_certificate)))
}

async fn new_login(server: &ClusterServer, shell: &Shell) -> Result<(), CommandError> {
    let key = SigningKey::generate();
    let user = std::env::var("USER").unwrap_or_else(|_| server.name().to_owned());
    let (credentials, refresh_token) = server
        .create_credentials(&user, key.public().to_base64())
        .await?;
    SavedCredentials::new(credentials, refresh_token, &key)?.replace(shell)
}

fn server_failed(failure: impl Display, directory: &Path) -> CommandError {
    CommandError::environment(format!("this server cannot continue: {failure}")).hint(format!(
        "make sure that `{}` has free space, and start it again",
        directory.display()
    ))
}

impl AutoscaleArgs {
    pub(crate) fn autoscaler(&self) -> Result<Option<AutoscalerConfig>, CommandError> {
        let (Some(add), Some(remove), Some(max)) = (
            self.scale_up_command.clone(),
            self.scale_down_command.clone(),
            self.autoscale_max,
        ) else {
            return Ok(None);
        };
        if self.autoscale_min > max {
            return Err(CommandError::usage(format!(
                "`--autoscale-min` ({}) is more than `--autoscale-max` ({max})",
                self.autoscale_min
            )));
        }
        Ok(Some(AutoscalerConfig {
            add,
            remove,
            min: self.autoscale_min.into(),
            max: max.into(),
            add_after: self.scale_up_after,
            remove_after: self.scale_down_after,
            timeout: self.scale_timeout,
        }))
    }
}
