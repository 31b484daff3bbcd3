//! Forwards what a run prints to the cluster. Of a large log, only the start and the end are kept.

use crate::agent::{Agent, is_transient};
use crate::run::attempt;
use runi_api::v1::{AppendLogRequest, Run};
use runi_http::RetryPolicy;
use runi_telemetry::{RunTelemetry, ScenarioLabels, WorkSummary};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncReadExt;
use tokio::process::ChildStderr;

/// The log flush interval.
const LOG_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum size of a log chunk, in bytes.
const LOG_PART: usize = 64 << 10;
const LOG_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));
/// The bytes that are kept from the start and from the end of a log. Together they fit into the 4 MiB
/// that the cluster stores.
const HEAD_BYTES: usize = 3 << 20;
const TAIL_BYTES: usize = 256 << 10;

/// What identifies a run in log records.
fn to_telemetry(run: &Run) -> RunTelemetry {
    RunTelemetry {
        id: run.id.parse().unwrap_or_default(),
        scenario: ScenarioLabels {
            herd: run.herd.clone(),
            workspace: run.workspace.clone(),
            environment: run.environment.clone(),
            name: run.scenario.clone(),
        },
        created: SystemTime::now(),
        parent: run.traceparent.parse().ok(),
        decisions: Vec::new(),
        attempts: Vec::new(),
        work: WorkSummary::default(),
    }
}

/// Log output that has not been sent yet.
#[derive(Default)]
struct LogBuffer {
    text: Vec<u8>,
    /// The bytes that the run has printed.
    total: usize,
    /// The newest output after the head. It is held back until the run ends.
    tail: VecDeque<u8>,
    has_ended: bool,
}

impl LogBuffer {
    fn push(&mut self, bytes: &[u8]) {
        let (head, tail) = bytes.split_at(bytes.len().min(HEAD_BYTES.saturating_sub(self.total)));
        self.total = self.total.saturating_add(bytes.len());
        self.text.extend(head);

        self.tail.extend(tail);
        self.tail
            .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
    }

    fn end(&mut self) {
        let omitted = self.total.saturating_sub(HEAD_BYTES + TAIL_BYTES);
        if omitted > 0 {
            let marker = format!("\n[log truncated: {omitted} bytes omitted]\n");
            self.text.extend(marker.as_bytes());
        }

        self.text.extend(self.tail.drain(..));
        self.has_ended = true;
    }
}

/// Streams the log to the cluster, and returns its last error line. The run continues while the
/// cluster is unreachable.
pub(crate) async fn send_log(agent: &Agent, run: &Run, stderr: Option<ChildStderr>) -> String {
    let Some(mut stderr) = stderr else {
        return String::new();
    };

    let pending = Mutex::new(LogBuffer::default());
    let lock = || runi_model::lock(&pending);
    let read = async {
        let mut part = [0; 8 << 10];
        while let Ok(length @ 1..) = stderr.read(&mut part).await {
            lock().push(part.get(..length).unwrap_or_default());
        }
        lock().end();
    };

    let send = async {
        let (mut last_error, mut offset) = (String::new(), 0);
        let telemetry = to_telemetry(run);
        loop {
            if lock().text.len() < LOG_PART {
                tokio::time::sleep(LOG_INTERVAL).await;
            }
            let (text, is_last) = {
                let mut pending = lock();
                // Send whole lines, unless one is very long.
                let lines = pending
                    .text
                    .iter()
                    .take(LOG_PART)
                    .rposition(|byte| *byte == b'\n')
                    .map(|at| at + 1);
                let end = match lines {
                    Some(end) => end,
                    None if pending.has_ended || pending.text.len() >= LOG_PART => {
                        pending.text.len().min(LOG_PART)
                    }
                    None => 0,
                };
                let part: Vec<u8> = pending.text.drain(..end).collect();
                (
                    String::from_utf8_lossy(&part).into_owned(),
                    pending.has_ended && pending.text.is_empty(),
                )
            };

            if let Some(error) = text.lines().rfind(|line| line.starts_with("error")) {
                error.clone_into(&mut last_error);
            }

            // Job logs are not stored, because a warning could identify the data subject.
            if !text.is_empty() && !run.job().is_some() {
                agent.options.telemetry.run_printed(&telemetry, &text);
                let length = text.len() as u64;
                let request = AppendLogRequest {
                    attempt: Some(attempt(run)),
                    offset,
                    text,
                };
                offset += length;

                let mut backoff = LOG_RETRY.backoff();
                while let Err(error) = agent
                    .call(async |client| client.append_log(request.clone()).await)
                    .await
                {
                    if !is_transient(&error) {
                        break;
                    }
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }

            if is_last {
                return last_error;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(read, send).1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_of_a_gigabyte_keeps_its_start_and_its_end() {
        let mut log = LogBuffer::default();
        log.push(b"first\n");
        let noise = vec![b'x'; 1 << 20];
        for _ in 0..1024 {
            log.push(&noise);
        }
        log.push(b"\nerror: last\n");
        log.end();

        let text = String::from_utf8(log.text).unwrap();
        assert!(text.len() < 4 << 20);
        assert!(text.starts_with("first\n") && text.ends_with("\nerror: last\n"));
        assert!(text.contains("\n[log truncated: 1070333971 bytes omitted]\n"));
    }

    #[test]
    fn a_log_that_fits_is_unchanged() {
        let printed: Vec<u8> = (0..=250).cycle().take(HEAD_BYTES + TAIL_BYTES).collect();
        let mut log = LogBuffer::default();
        printed.chunks(7001).for_each(|part| log.push(part));
        log.end();
        assert!(log.text == printed);
    }
}
