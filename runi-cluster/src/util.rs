//! Time and threading helpers that every layer uses.

use prost_types::Timestamp;
use std::time::{Duration, SystemTime};
use tonic::Status;

/// Twenty-four hours.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Reports a validation error to the client.
pub(crate) fn invalid_argument(error: impl std::error::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(crate) fn now() -> Option<Timestamp> {
    Some(SystemTime::now().into())
}

/// The current Unix time in seconds.
pub(crate) fn seconds_now() -> i64 {
    now().unwrap_or_default().seconds
}

/// Runs CPU-bound or blocking work outside the async runtime.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Status::internal(error.to_string()))?
}

/// A command that the system's shell interprets.
pub(crate) fn shell_command(text: &str) -> tokio::process::Command {
    let (shell, option) = if cfg!(windows) {
        ("cmd", "/C")
    } else {
        ("sh", "-c")
    };
    let mut command = tokio::process::Command::new(shell);
    command.args([option, text]);
    command
}
