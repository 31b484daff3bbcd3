//! Builds and tests a commit in a sandbox, because repositories are untrusted.
//!
//! A build slice reads one directory. It has no data, network or secrets, and only its output
//! leaves the sandbox.

use crate::agent::Agent;
use crate::error::{CommitBuildError, LaunchError};
use crate::run::{STATE, spawn};
use crate::slice::{Mount, NOT_ISOLATED, Slice};
use runi_api::MAX_MESSAGE;
use runi_api::v1::Resources;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

const LIMITS: Resources = Resources {
    cpu_milli: 1000,
    memory: 2 << 30,
    io: 0,
};
/// The timeout for a build, including its tests.
const BUILD_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The maximum size of the captured error output, in bytes.
const MAX_MESSAGES: usize = 16 << 10;

impl Agent {
    /// Runs a `runi` command in a read-only directory and returns its standard output.
    ///
    /// # Errors
    /// When the command cannot start, fails, or exceeds its time or memory limit.
    pub async fn build(
        &self,
        directory: &Path,
        arguments: Vec<String>,
    ) -> Result<Vec<u8>, CommitBuildError> {
        let name = format!(
            "build-{}",
            directory.file_name().unwrap_or_default().to_string_lossy()
        );
        let groups = self
            .limits
            .create(&name, &LIMITS)
            .map_err(LaunchError::io("apply the build's resource limits"))?;

        // Only Linux gives the slice its own root file system.
        let root = if cfg!(target_os = "linux") {
            Path::new("/input")
        } else {
            directory
        };
        let slice = Slice {
            root: root.into(),
            mounts: vec![Mount {
                target: root.into(),
                base: directory.into(),
                path: "".into(),
                writable: false,
            }],
            hidden: Vec::new(),
            drivers: Vec::new(),
            mount_point: self.options.directory.join("root"),
            groups: groups.paths.clone(),
            hostname: "build".to_owned(),
            network: false,
            hosts: Vec::new(),
            peers: None,
            temporary: LIMITS.memory / 2,
            // This key only signs temporary files inside the sandbox.
            files: BTreeMap::from([(Path::new(STATE).join("runi").join("key"), vec![0; 32])]),
            arguments,
            steps: BTreeMap::new(),
            secrets: BTreeMap::new(),
        };

        let (mut child, _input) = spawn(self, slice, Stdio::piped()).await?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let ended = async {
            tokio::join!(
                child.wait(),
                read_limited(stdout, MAX_MESSAGE + 1),
                read_limited(stderr, MAX_MESSAGES)
            )
        };
        let Ok((status, output, messages)) = tokio::time::timeout(BUILD_TIMEOUT, ended).await
        else {
            return Err(CommitBuildError::Timeout(BUILD_TIMEOUT));
        };
        let status = status.map_err(LaunchError::io("wait for the build"))?;

        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes.get(..MAX_MESSAGES).unwrap_or(bytes))
                .trim()
                .to_owned()
        };
        match status.code() {
            Some(0) if output.len() > MAX_MESSAGE => Err(CommitBuildError::ArtifactTooLarge),
            Some(0) => Ok(output),
            _ if groups.ran_out_of_memory() => Err(CommitBuildError::OutOfMemory {
                limit: LIMITS.memory,
            }),
            Some(code) if code == i32::from(NOT_ISOLATED) => {
                Err(CommitBuildError::NotIsolated(text(&messages)))
            }
            _ if output.is_empty() && messages.is_empty() => Err(CommitBuildError::Exited(status)),
            _ => Err(CommitBuildError::Failed(
                format!("{}\n{}", text(&output), text(&messages))
                    .trim()
                    .to_owned(),
            )),
        }
    }
}

/// Reads up to `limit` bytes, then drains the pipe so that the writer never blocks.
async fn read_limited(pipe: Option<impl AsyncRead + Unpin>, limit: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        let _ = (&mut pipe).take(limit as u64).read_to_end(&mut bytes).await;
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    bytes
}
