//! A bounded queue and a worker thread for each receiver, so that runs never block on telemetry.
//! Overflow is dropped and counted.

use crate::settings::TelemetrySignal;
use crate::transport::{ExportMessage, ExportTransport};
use runi_http::RetryPolicy;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The capacity of a queue, in bytes.
const MAX_WAITING: usize = 16 << 20;
/// Batching stops once a request reaches this many bytes.
const FULL_REQUEST: usize = 1 << 20;
const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_secs(1)).max_attempts(6);
/// At shutdown, a delay is at most the remaining time divided by this, so that all retries fit.
const SHUTDOWN_DELAY_DIVISOR: u32 = 8;

/// Delivery statistics for one receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryStats {
    /// The signal name, such as `traces`.
    pub signal: &'static str,
    /// The endpoint, without credentials.
    pub receiver: String,
    /// The number of delivered messages. A message covers the start or the end of one run.
    pub sent: u64,
    pub dropped: u64,
    /// The reason for the most recent drop.
    pub reason: String,
}

#[derive(Default)]
struct QueueState {
    waiting: VecDeque<ExportMessage>,
    /// The total size of `waiting`, in bytes.
    bytes: usize,
    /// The number of messages in flight.
    sending: u64,
    /// The shutdown deadline, once it is known.
    end: Option<Instant>,
    delivery: DeliveryStats,
}

impl QueueState {
    fn record_dropped(&mut self, messages: u64, reason: impl Into<String>) {
        self.delivery.dropped += messages;
        self.delivery.reason = reason.into();
    }

    /// Dequeues the next request, batching messages if allowed.
    fn take(&mut self, can_batch: bool) -> Option<ExportMessage> {
        let mut request = self.waiting.pop_front()?;
        self.sending = 1;
        while can_batch
            && request.body.len() < FULL_REQUEST
            && let Some(next) = self.waiting.pop_front()
        {
            request.body.extend(next.body);
            self.sending += 1;
        }
        self.bytes -= request.body.len();
        Some(request)
    }
}

#[derive(Clone)]
pub(crate) struct ExportQueue {
    state: Arc<Mutex<QueueState>>,
    changed: Arc<Condvar>,
}

impl std::fmt::Debug for ExportQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.delivery().fmt(f)
    }
}

impl ExportQueue {
    pub(crate) fn start(signal: TelemetrySignal, transport: ExportTransport) -> Self {
        let delivery = DeliveryStats {
            signal: signal.as_str(),
            receiver: transport.to_string(),
            ..DeliveryStats::default()
        };
        let queue = Self {
            state: Arc::new(Mutex::new(QueueState {
                delivery,
                ..QueueState::default()
            })),
            changed: Arc::default(),
        };
        let worker = queue.clone();
        let can_batch = matches!(signal, TelemetrySignal::Traces | TelemetrySignal::Logs);
        // If the thread cannot be spawned, all messages are eventually dropped and reported.
        let _ = std::thread::Builder::new()
            .name("telemetry".to_owned())
            .spawn(move || worker.work(&transport, can_batch));
        queue
    }

    fn state(&self) -> MutexGuard<'_, QueueState> {
        runi_model::lock(&self.state)
    }

    fn wait_while(
        &self,
        limit: Duration,
        holds: impl FnMut(&mut QueueState) -> bool,
    ) -> MutexGuard<'_, QueueState> {
        self.changed
            .wait_timeout_while(self.state(), limit, holds)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }

    pub(crate) fn push(&self, message: ExportMessage) {
        let mut state = self.state();
        if state.bytes + message.body.len() > MAX_WAITING {
            return state.record_dropped(1, "the queue is full");
        }
        state.bytes += message.body.len();
        state.waiting.push_back(message);
        self.changed.notify_all();
    }

    /// Sends queued messages until the process exits.
    fn work(&self, transport: &ExportTransport, can_batch: bool) {
        transport.prepare();
        loop {
            let state = self
                .changed
                .wait_while(self.state(), |state| state.waiting.is_empty());
            let Some(request) = state
                .unwrap_or_else(PoisonError::into_inner)
                .take(can_batch)
            else {
                continue;
            };

            let sent =
                RETRY.run_with_sleep(|_| transport.send(&request), |delay| self.pause(delay));

            let mut state = self.state();
            let messages = std::mem::take(&mut state.sending);
            match sent {
                Ok(()) => state.delivery.sent += messages,
                Err(error) => state.record_dropped(messages, error.to_string()),
            }
            self.changed.notify_all();
        }
    }

    fn pause(&self, usual: Duration) {
        let end = self.state().end;
        match end {
            Some(end) => std::thread::sleep(
                usual.min(end.saturating_duration_since(Instant::now()) / SHUTDOWN_DELAY_DIVISOR),
            ),
            None => drop(self.wait_while(usual, |state| state.end.is_none())),
        }
    }

    /// Shortens the backoff, so that the last messages are retried before `end`.
    pub(crate) fn set_deadline(&self, end: Instant) {
        self.state().end = Some(end);
        self.changed.notify_all();
    }

    /// Waits until the queue is empty or `end` has passed.
    pub(crate) fn finish(&self, end: Instant) {
        let limit = end.saturating_duration_since(Instant::now());
        let mut state = self.wait_while(limit, |state| {
            state.sending > 0 || !state.waiting.is_empty()
        });
        let left =
            std::mem::take(&mut state.sending) + std::mem::take(&mut state.waiting).len() as u64;
        state.bytes = 0;
        if left > 0 {
            state.record_dropped(
                left,
                "the receiver did not respond in time; `RUNI_TELEMETRY_WAIT` sets the timeout in seconds",
            );
        }
    }

    pub(crate) fn delivery(&self) -> DeliveryStats {
        self.state().delivery.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn what_does_not_fit_is_dropped_and_counted() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let queue = ExportQueue::start(
            TelemetrySignal::Fluent,
            ExportTransport::Fluent(silent.local_addr().unwrap().to_string()),
        );
        for _ in 0..40 {
            queue.push(ExportMessage {
                key: "never".to_owned(),
                body: vec![0; 1 << 20],
            });
        }
        assert!(
            queue.delivery().dropped >= 20 && queue.state().bytes <= MAX_WAITING,
            "{queue:?}"
        );
        queue.finish(Instant::now());
        assert_eq!((queue.delivery().sent, queue.delivery().dropped), (0, 40));
    }
}
