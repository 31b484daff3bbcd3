//! Runs the compiler on untrusted workspaces in a slice, so that they cannot exhaust the memory of a
//! server.

use futures::future::BoxFuture;
use runi_api::leader_unavailable;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tempfile::TempDir;
use tonic::Status;

/// Runs `runi` with the given arguments in a slice that sees only the given directory, and returns
/// its standard output.
pub type SliceLauncher =
    Box<dyn Fn(PathBuf, Vec<String>) -> BoxFuture<'static, SliceResult> + Send + Sync>;

type SliceResult = Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>>;

/// Starts slices once the node's agent is ready. Cloning is cheap.
#[derive(Clone, Default)]
pub(crate) struct Sandbox(Arc<OnceLock<(PathBuf, SliceLauncher)>>);

impl Sandbox {
    /// `directory` is emptied, and then holds the inputs of slices.
    pub(crate) fn enable(&self, directory: PathBuf, launcher: SliceLauncher) {
        self.0.get_or_init(|| {
            // A crash leaves inputs behind.
            let _ = std::fs::remove_dir_all(&directory);
            (directory, launcher)
        });
    }

    fn ready(&self) -> Result<&(PathBuf, SliceLauncher), Status> {
        self.0
            .get()
            .ok_or_else(|| leader_unavailable("this server is still starting; try again"))
    }

    /// A new directory for the inputs of one slice.
    pub(crate) fn input_directory(&self) -> Result<TempDir, Status> {
        let (parent, _) = self.ready()?;
        runi_state::create_private_directory(parent)?;
        Ok(tempfile::tempdir_in(parent)?)
    }

    pub(crate) async fn run(
        &self,
        inputs: &Path,
        arguments: Vec<String>,
    ) -> Result<Vec<u8>, Status> {
        let (_, launch) = self.ready()?;
        launch(inputs.to_owned(), arguments).await.map_err(|error| {
            Status::failed_precondition(error.to_string().trim_start_matches("error: "))
        })
    }

    /// Recompiles the workspace in an archive, and rejects it if the plans differ.
    pub(crate) async fn check_plans(&self, archive: &[u8]) -> Result<(), Status> {
        self.compile(archive, Vec::new()).await
    }

    /// Rejects variables with which compiling the workspace exceeds the limits of a slice.
    pub(crate) async fn check_variables(
        &self,
        archive: &[u8],
        environment: &str,
        variables: &[(String, String)],
    ) -> Result<(), Status> {
        let overrides = variables
            .iter()
            .map(|(name, value)| format!("--override={name}={value}"));
        let options = overrides.chain([format!("--env={environment}")]);
        self.compile(archive, options.collect()).await
    }

    async fn compile(&self, archive: &[u8], options: Vec<String>) -> Result<(), Status> {
        const FILE: &str = "artifact.tar";

        let inputs = self.input_directory()?;
        tokio::fs::write(inputs.path().join(FILE), archive).await?;
        let command = ["cluster", "check-plans", FILE].map(str::to_owned);
        self.run(inputs.path(), [command.into(), options].concat())
            .await
            .map(drop)
    }
}
