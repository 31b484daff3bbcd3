//! Supervises a streaming run: forwards its progress, and stops it at the end of its term.
//!
//! The cluster then starts the next run. Regular restarts bound the log, record cost, renew tokens
//! and secrets, and give other runs a turn.

use crate::agent::Agent;
use crate::outcome::MAX_RECORD;
use crate::run::attempt;
use runi_api::v1::{Backlog, ReportProgressRequest, Run};
use runi_http::RetryPolicy;
use runi_model::record::{RunStatus, StreamRecord};
use runi_model::slice_report::StreamReport;
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStdout;
use tokio::sync::watch;

/// How long one streaming run lasts.
const TERM: Duration = Duration::from_secs(3600);
/// Progress reports slow down even when they succeed, because every server stores each one.
const REPORT_SCHEDULE: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(100)).max_delay(Duration::from_secs(3));
/// How often inputs are checked for replacement.
const CHECK: Duration = Duration::from_millis(500);
/// The maximum size of a report line, in bytes.
const MAX_LINE: u64 = 32 << 20;

/// Debug builds let tests override the term, in seconds.
fn term() -> Duration {
    let seconds =
        cfg!(debug_assertions).then(|| std::env::var("RUNI_TEST_TERM").ok()?.parse().ok());
    seconds.flatten().map_or(TERM, Duration::from_secs)
}

pub(crate) struct StreamSupervisor {
    /// The inputs and their identities at the start. A slice keeps seeing a replaced file or
    /// directory, and never sees one that was missing.
    inputs: Vec<(PathBuf, Option<(u64, u64)>)>,
    domain: String,
    report: watch::Sender<Option<ReportProgressRequest>>,
    /// Whether the slice has to stop.
    pub stop: watch::Sender<bool>,
}

impl StreamSupervisor {
    /// Creates the supervisor. Call this before the slice starts.
    pub(crate) async fn new(paths: &[PathBuf], domain: String) -> Self {
        let mut inputs = Vec::new();
        for path in paths {
            inputs.push((path.clone(), identity(path).await));
        }
        Self {
            inputs,
            domain,
            report: watch::Sender::new(None),
            stop: watch::Sender::new(false),
        }
    }

    /// Supervises the slice until it exits, and returns its last report line.
    pub(crate) async fn supervise(
        &self,
        agent: &Agent,
        run: &Run,
        stdout: ChildStdout,
        mut cancelled: watch::Receiver<bool>,
    ) -> String {
        let stop = async {
            tokio::select! {
                Ok(_) = cancelled.wait_for(|is_cancelled| *is_cancelled) => {}
                () = self.end_of_term(agent) => {}
            }
            self.stop.send_replace(true);
        };
        let meanwhile = async {
            tokio::join!(stop, self.send(agent));
            std::future::pending::<String>().await
        };
        tokio::select! {
            last = self.read(run, stdout) => last,
            never = meanwhile => never,
        }
    }

    async fn read(&self, run: &Run, stdout: ChildStdout) -> String {
        let mut stdout = BufReader::new(stdout);
        let mut last = String::new();
        loop {
            let mut line = Vec::new();
            if !matches!(
                (&mut stdout)
                    .take(MAX_LINE)
                    .read_until(b'\n', &mut line)
                    .await,
                Ok(1..)
            ) {
                return last;
            }

            // A kill can truncate a line.
            let Ok(StreamReport {
                runs,
                stream,
                caught_up,
                ..
            }) = serde_json::from_slice(&line)
            else {
                continue;
            };
            last = String::from_utf8_lossy(&line).into_owned();

            let Some(stream) = stream.filter(|_| {
                runs.iter()
                    .all(|record| record.status == RunStatus::Succeeded)
            }) else {
                continue;
            };
            let record = runs
                .last()
                .and_then(|record| record.to_bounded_json(MAX_RECORD));
            self.report.send_replace(Some(ReportProgressRequest {
                attempt: Some(attempt(run)),
                backlog: Some(backlog(&stream)),
                caught_up,
                record: record.unwrap_or_default(),
                domain: self.domain.clone(),
                snapshot: String::new(),
            }));
        }
    }

    /// Forwards progress reports. The stream continues while the cluster is unreachable.
    async fn send(&self, agent: &Agent) {
        let mut backoff = REPORT_SCHEDULE.backoff();
        let mut reports = self.report.subscribe();
        reports.mark_changed();
        while reports.changed().await.is_ok() {
            let Some(report) = reports.borrow_and_update().clone() else {
                continue;
            };
            if agent
                .call(async |client| client.report_progress(report).await)
                .await
                .is_err()
            {
                reports.mark_changed();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn end_of_term(&self, agent: &Agent) {
        let (begin, term) = (Instant::now(), term());
        loop {
            tokio::time::sleep(CHECK).await;
            // Wait for the first report, or a stream with a very long first batch would never
            // progress.
            let Some(report) = self.report.borrow().clone() else {
                continue;
            };
            for (path, seen) in &self.inputs {
                if identity(path).await != *seen {
                    return;
                }
            }
            // Without a leader, nobody would start the next run.
            if begin.elapsed() > term
                && agent
                    .call(async |client| client.report_progress(report).await)
                    .await
                    .is_ok()
            {
                return;
            }
        }
    }
}

fn backlog(stream: &StreamRecord) -> Backlog {
    let time = |ms: i64| match Duration::from_millis(ms.unsigned_abs()) {
        before if ms < 0 => UNIX_EPOCH.checked_sub(before),
        after => UNIX_EPOCH.checked_add(after),
    };
    let StreamRecord {
        batches,
        read,
        late,
        held,
        lag,
        watermark_ms,
        ..
    } = *stream;
    Backlog {
        batches,
        read,
        late,
        held,
        lag,
        watermark: watermark_ms.and_then(time).map(Into::into),
    }
}

/// The device and the inode. `None` if the file is missing.
#[cfg(target_os = "linux")]
async fn identity(path: &std::path::Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    tokio::fs::metadata(path)
        .await
        .ok()
        .map(|found| (found.dev(), found.ino()))
}

/// On other systems, a slice sees the node's files.
#[cfg(not(target_os = "linux"))]
async fn identity(_: &std::path::Path) -> Option<(u64, u64)> {
    None
}
