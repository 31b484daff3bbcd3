//! Builds and tests a commit in a slice, because nobody has to trust a repository.
//!
//! Such a slice reads one directory. It has no data, no network and no secret, and only what it prints leaves it.

use crate::agent::Agent;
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
/// How long a build may take with its tests.
const TIME: Duration = Duration::from_secs(15 * 60);
/// How much of its messages is kept, in bytes.
const MAX_MESSAGES: usize = 16 << 10;

impl Agent {
    /// Runs a command of Runi in a directory that it cannot change, and returns its standard output.
    ///
    /// # Errors
    /// What the command has printed if it fails, or why it was stopped.
    pub async fn build(&self, directory: &Path, arguments: Vec<String>) -> Result<Vec<u8>, String> {
        let name = format!(
            "build-{}",
            directory.file_name().unwrap_or_default().to_string_lossy()
        );
        let groups = self
            .limits
            .create(&name, &LIMITS)
            .map_err(|error| format!("cannot limit the build: {error}"))?;
        // Other systems have no root of their own.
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
            mount_point: self.options.directory.join("root"),
            groups: groups.paths.clone(),
            hostname: "build".to_owned(),
            network: false,
            hosts: Vec::new(),
            temporary: LIMITS.memory / 2,
            // This key only signs temporary files, which nobody else sees.
            files: BTreeMap::from([(Path::new(STATE).join("runi").join("key"), vec![0; 32])]),
            arguments,
            steps: BTreeMap::new(),
            written: Vec::new(),
            secrets: BTreeMap::new(),
        };
        let (mut child, _input) = spawn(self, slice, Stdio::piped()).await?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let ended = async {
            tokio::join!(
                child.wait(),
                beginning(stdout, MAX_MESSAGE + 1),
                beginning(stderr, MAX_MESSAGES)
            )
        };
        let Ok((status, output, messages)) = tokio::time::timeout(TIME, ended).await else {
            return Err(format!(
                "the build and its tests take longer than {} minutes",
                TIME.as_secs() / 60
            ));
        };
        let status = status.map_err(|error| format!("cannot wait for the build: {error}"))?;
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(bytes.get(..MAX_MESSAGES).unwrap_or(bytes))
                .trim()
                .to_owned()
        };
        match status.code() {
            Some(0) if output.len() > MAX_MESSAGE => Err(format!(
                "the artifact has more than {} MiB",
                MAX_MESSAGE >> 20
            )),
            Some(0) => Ok(output),
            _ if groups.ran_out_of_memory() => Err(format!(
                "the build needs more memory than {} MiB",
                LIMITS.memory >> 20
            )),
            Some(code) if code == i32::from(NOT_ISOLATED) => Err(format!(
                "the member cannot isolate the build: {}",
                text(&messages)
            )),
            _ if output.is_empty() && messages.is_empty() => {
                Err(format!("the build has ended with {status}"))
            }
            _ => Err(format!("{}\n{}", text(&output), text(&messages))
                .trim()
                .to_owned()),
        }
    }
}

/// The first bytes of a pipe. The rest is read too, so that its writer does not wait.
async fn beginning(pipe: Option<impl AsyncRead + Unpin>, limit: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        let _ = (&mut pipe).take(limit as u64).read_to_end(&mut bytes).await;
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    bytes
}
