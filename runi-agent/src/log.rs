//! Forwards what a run prints. Telemetry receivers get all of it. Of a large log, the cluster gets
//! the start, and then the newest lines at a limited rate.

use crate::agent::{Agent, is_transient};
use crate::run::attempt;
use runi_api::v1::{AppendLogRequest, Run};
use runi_http::RetryPolicy;
use runi_model::lock;
use runi_telemetry::{RunTelemetry, ScenarioLabels, WorkSummary};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::ChildStderr;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The log flush interval.
const LOG_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum size of a log chunk, in bytes.
const LOG_PART: usize = 64 << 10;
const LOG_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));
/// The bytes at the start of a log that the cluster gets in full.
const HEAD_BYTES: usize = 3 << 20;
/// After the head, the cluster gets at most this many bytes per [`TAIL_INTERVAL`], because it
/// replicates each of them. A chunk fits even if each of its bytes became U+FFFD.
const TAIL_BYTES: usize = 3 * LOG_PART;
const TAIL_INTERVAL: Duration = Duration::from_secs(1);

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

/// The chunks that the cluster has not received yet.
#[derive(Default)]
struct LogBuffer {
    /// The bytes that the run has printed.
    total: usize,
    head: VecDeque<String>,
    /// The newest chunks after the head.
    tail: VecDeque<String>,
    /// The bytes that were dropped from `tail` since it was last taken.
    omitted: usize,
    has_ended: bool,
}

impl LogBuffer {
    fn push(&mut self, chunk: String) {
        let is_head = self.total < HEAD_BYTES;
        self.total = self.total.saturating_add(chunk.len());
        if is_head {
            self.head.push_back(chunk);
            return;
        }

        self.tail.push_back(chunk);
        let mut bytes: usize = self.tail.iter().map(String::len).sum();
        while bytes > TAIL_BYTES
            && let Some(oldest) = self.tail.pop_front()
        {
            bytes -= oldest.len();
            self.omitted = self.omitted.saturating_add(oldest.len());
        }
    }

    /// The next text to send: a chunk of the head, or else the whole tail.
    fn take(&mut self) -> Option<String> {
        if self.tail.is_empty() || !self.head.is_empty() {
            return self.head.pop_front();
        }

        let mut text = match std::mem::take(&mut self.omitted) {
            0 => String::new(),
            omitted => format!("\n[log truncated: {omitted} bytes omitted]\n"),
        };
        text.extend(self.tail.drain(..));
        Some(text)
    }
}

/// Streams the log to the cluster and to the telemetry receivers, and returns its last error line.
/// The run waits for neither, and the receivers do not wait for the cluster.
pub(crate) async fn send_log(agent: &Agent, run: &Run, stderr: Option<ChildStderr>) -> String {
    let Some(stderr) = stderr else {
        return String::new();
    };

    let (pending, changed) = (Mutex::new(LogBuffer::default()), Notify::new());
    let telemetry = to_telemetry(run);
    let mut last_error = String::new();
    let read = async {
        read_chunks(stderr, |chunk| {
            if let Some(error) = chunk.lines().rfind(|line| line.starts_with("error")) {
                error.clone_into(&mut last_error);
            }

            // Job logs are not stored, because a warning could identify the data subject.
            if !run.job().is_some() {
                agent.options.telemetry.run_printed(&telemetry, &chunk);
                lock(&pending).push(chunk);
                changed.notify_one();
            }
        })
        .await;

        lock(&pending).has_ended = true;
        changed.notify_one();
    };

    tokio::join!(read, send_pending(agent, run, &pending, &changed));
    last_error
}

/// Passes everything that `output` yields to `deliver`, in whole lines unless one is very long.
async fn read_chunks(mut output: impl AsyncRead + Unpin, mut deliver: impl FnMut(String)) {
    let (mut text, mut part) = (Vec::new(), vec![0; 8 << 10]);
    let mut flush_at = Instant::now() + LOG_INTERVAL;
    let mut has_ended = false;

    while !has_ended {
        let read = tokio::time::timeout_at(flush_at, output.read(&mut part)).await;
        match read {
            Ok(Ok(length @ 1..)) => text.extend(part.iter().take(length).copied()),
            Ok(_) => has_ended = true,
            Err(_) => {}
        }

        if has_ended || text.len() >= LOG_PART || Instant::now() >= flush_at {
            while let Some(chunk) = take_chunk(&mut text, has_ended) {
                deliver(chunk);
            }
            flush_at = Instant::now() + LOG_INTERVAL;
        }
    }
}

/// Removes the first lines of `text`. `None` if it only has the start of a line that may continue.
fn take_chunk(text: &mut Vec<u8>, has_ended: bool) -> Option<String> {
    let newline = text.iter().take(LOG_PART).rposition(|byte| *byte == b'\n');
    let end = match newline {
        Some(at) => at + 1,
        None if has_ended || text.len() >= LOG_PART => text.len().min(LOG_PART),
        None => 0,
    };

    let chunk = text.drain(..end);
    (end > 0).then(|| String::from_utf8_lossy(chunk.as_slice()).into_owned())
}

/// Sends the `pending` log to the cluster until it has ended.
async fn send_pending(agent: &Agent, run: &Run, pending: &Mutex<LogBuffer>, changed: &Notify) {
    let mut offset = 0;
    loop {
        let (is_tail, text, has_ended) = {
            let mut pending = lock(pending);
            (pending.head.is_empty(), pending.take(), pending.has_ended)
        };
        let Some(text) = text else {
            if has_ended {
                return;
            }
            changed.notified().await;
            continue;
        };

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

        if is_tail && !has_ended {
            tokio::time::sleep(TAIL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_large_log_is_sent_while_it_grows() {
        let mut log = LogBuffer::default();
        for _ in 0..1024 {
            log.push("x".repeat(LOG_PART));
        }
        log.push("newest\n".to_owned());

        let sent: Vec<String> = std::iter::from_fn(|| log.take()).collect();
        let (tail, head) = sent.split_last().unwrap();
        let omitted = 1022 * LOG_PART - HEAD_BYTES;
        assert_eq!(head.concat().len(), HEAD_BYTES);
        assert!(tail.starts_with(&format!("\n[log truncated: {omitted} bytes omitted]\n")));
        assert!(tail.ends_with("newest\n"));

        log.push("later\n".to_owned());
        assert_eq!(log.take().as_deref(), Some("later\n"));
    }

    #[tokio::test]
    async fn a_large_log_is_read_completely_and_in_whole_lines() {
        let printed = "a line of the log\n".repeat(300_000) + "no line break";
        let mut chunks = Vec::new();
        read_chunks(printed.as_bytes(), |chunk| chunks.push(chunk)).await;

        assert!(chunks.concat() == printed);
        assert_eq!(chunks.pop().unwrap(), "no line break");
        let is_valid = |chunk: &String| chunk.len() <= LOG_PART && chunk.ends_with('\n');
        assert!(chunks.iter().all(is_valid));
    }
}
