//! Forwards the live counters of a batch run, and collects its report.

use crate::agent::Agent;
use crate::outcome::MAX_RECORD;
use crate::run::attempt;
use runi_api::v1::{ReportProgressRequest, Run};
use runi_model::slice_report::PROGRESS_PREFIX;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::sync::watch;

/// The maximum size of a run's report, in bytes.
const MAX_REPORT: usize = 32 << 20;

/// Reads the output of a slice until it ends, and returns all but its progress lines.
pub(crate) async fn read_report(agent: &Agent, run: &Run, stdout: ChildStdout) -> String {
    let (snapshots, receiver) = watch::channel(String::new());
    tokio::select! {
        report = read(stdout, &snapshots) => report,
        () = forward(agent, run, receiver) => String::new(),
    }
}

async fn read(stdout: ChildStdout, snapshots: &watch::Sender<String>) -> String {
    let mut stdout = BufReader::new(stdout);
    let mut report = Vec::new();

    while report.len() < MAX_REPORT {
        let start = report.len();
        let mut rest = (&mut stdout).take((MAX_REPORT - start) as u64);
        if !matches!(rest.read_until(b'\n', &mut report).await, Ok(1..)) {
            break;
        }

        if let Some(snapshot) = report[start..].strip_prefix(PROGRESS_PREFIX.as_bytes()) {
            if snapshot.len() <= MAX_RECORD {
                snapshots.send_replace(String::from_utf8_lossy(snapshot).into_owned());
            }
            report.truncate(start);
        }
    }
    String::from_utf8_lossy(&report).into_owned()
}

/// Sends the newest snapshot, until its sender is dropped. A lost one is not sent again, because the
/// next one supersedes it.
async fn forward(agent: &Agent, run: &Run, mut snapshots: watch::Receiver<String>) {
    while snapshots.changed().await.is_ok() {
        let request = ReportProgressRequest {
            attempt: Some(attempt(run)),
            snapshot: snapshots.borrow_and_update().clone(),
            ..ReportProgressRequest::default()
        };

        let sent = agent.call(async |client| client.report_progress(request).await);
        if let Err(error) = sent.await {
            tracing::debug!(%error, run = run.id, "cannot report the progress");
        }
    }
}
