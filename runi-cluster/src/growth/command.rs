//! Runs a command of the operator.

use std::io::{self, Read, Seek, SeekFrom};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// How much of the end of its output is read, in bytes.
const TAIL: u64 = 16 << 10;
/// The greatest length of the line that is reported, in characters.
const MAX_LINE: usize = 300;

/// Gives `secret` to the command as its input, where no list of processes shows it. An error is a phrase such as `has failed (exit status: 1)`.
pub(super) async fn run(
    text: String,
    variables: Vec<(&'static str, String)>,
    secret: String,
    limit: Duration,
) -> Result<(), String> {
    let attempt = async {
        // A pipe would stay open as long as a process that the command has left behind, such as the agent itself.
        let mut output = tempfile::tempfile()?;
        let (shell, option) = if cfg!(windows) {
            ("cmd", "/C")
        } else {
            ("sh", "-c")
        };
        let mut command = Command::new(shell);
        command
            .args([option, &text])
            .envs(variables)
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn()?;
        let input = child.stdin.take();
        let end = async {
            if let Some(mut input) = input {
                // It does not have to read it.
                let _ = input.write_all(secret.as_bytes()).await;
            }
            child.wait().await
        };
        let ended = tokio::time::timeout(limit, end).await;
        let problem = match ended {
            Ok(Ok(status)) if status.success() => return Ok(Ok(())),
            Ok(status) => format!("has failed ({})", status?),
            Err(_) => {
                kill(&mut child).await;
                format!("has not ended within {}s", limit.as_secs())
            }
        };
        let mut tail = Vec::new();
        output.seek(SeekFrom::Start(
            output.metadata()?.len().saturating_sub(TAIL),
        ))?;
        output.take(TAIL).read_to_end(&mut tail)?;
        let tail = String::from_utf8_lossy(&tail);
        let line = tail
            .lines()
            .map(str::trim)
            .rfind(|line| !line.is_empty())
            .unwrap_or_default();
        let line = if secret.is_empty() {
            line.to_owned()
        } else {
            line.replace(&secret, "(the token)")
        };
        let line: String = line
            .chars()
            .filter(|c| !c.is_control())
            .take(MAX_LINE)
            .collect();
        Ok::<_, io::Error>(Err(if line.is_empty() {
            problem
        } else {
            format!("{problem}: {line}")
        }))
    };
    attempt
        .await
        .unwrap_or_else(|error| Err(format!("cannot be started: {error}")))
}

/// Also ends what the shell has started.
async fn kill(child: &mut Child) {
    #[cfg(unix)]
    if let Some(group) = child
        .id()
        .and_then(|id| rustix::process::Pid::from_raw(i32::try_from(id).ok()?))
    {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
    }
    let _ = child.kill().await;
}
