//! Runs the operator's scale-up and scale-down commands.

use std::io::{self, Read, Seek, SeekFrom};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Child;

/// How much of the output's tail is read, in bytes.
const TAIL: u64 = 16 << 10;
/// The maximum length of the line that is reported, in characters.
const MAX_LINE: usize = 300;

/// Why a scaling command failed. Each message continues the phrase "the command".
#[derive(Debug, thiserror::Error)]
pub(crate) enum HookError {
    #[error("failed to start: {0}")]
    Io(#[from] io::Error),
    #[error("failed ({status}){detail}")]
    Failed {
        status: std::process::ExitStatus,
        detail: String,
    },
    #[error("timed out after {}s{detail}", timeout.as_secs())]
    TimedOut { timeout: Duration, detail: String },
}

/// Runs a shell command. `secret` goes to its standard input, where process listings cannot show
/// it.
pub(super) async fn run(
    text: String,
    variables: Vec<(&'static str, String)>,
    secret: String,
    timeout: Duration,
) -> Result<(), HookError> {
    // A pipe would be held open by any process that outlives the command, such as the new agent.
    let output = tempfile::tempfile()?;
    let mut command = crate::util::shell_command(&text);
    command
        .envs(variables)
        .stdin(Stdio::piped())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?);
    #[cfg(unix)]
    command.process_group(0);

    let mut child = command.spawn()?;
    let input = child.stdin.take();
    let exit = async {
        if let Some(mut input) = input {
            // The command does not have to read its input.
            let _ = input.write_all(secret.as_bytes()).await;
        }
        child.wait().await
    };

    match tokio::time::timeout(timeout, exit).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(status) => Err(HookError::Failed {
            status: status?,
            detail: error_detail(output, &secret)?,
        }),
        Err(_) => {
            kill(&mut child).await;
            let detail = error_detail(output, &secret)?;
            Err(HookError::TimedOut { timeout, detail })
        }
    }
}

/// The last line of the output after a colon, with the secret redacted. Empty without output.
fn error_detail(mut output: std::fs::File, secret: &str) -> io::Result<String> {
    let mut tail = Vec::new();
    output.seek(SeekFrom::Start(
        output.metadata()?.len().saturating_sub(TAIL),
    ))?;
    output.take(TAIL).read_to_end(&mut tail)?;

    let tail = String::from_utf8_lossy(&tail);
    let Some(line) = tail.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
        return Ok(String::new());
    };

    let line = if secret.is_empty() {
        line.to_owned()
    } else {
        line.replace(secret, "(the token)")
    };
    let line: String = line
        .chars()
        .filter(|c| !c.is_control())
        .take(MAX_LINE)
        .collect();
    Ok(format!(": {line}"))
}

/// Kills the whole process group.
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
