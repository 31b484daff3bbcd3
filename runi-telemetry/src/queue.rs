//! Lets nobody wait for a receiver: each has a thread and a queue of limited size. What does not fit is dropped, and counted.

use crate::settings::Signal;
use crate::transport::{Message, Transport};
use runi_http::RetryPolicy;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How much waits for a receiver, in bytes.
const MAX_WAITING: usize = 16 << 20;
/// A request gets no further message above this size, in bytes.
const FULL_REQUEST: usize = 1 << 20;
const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_secs(1)).max_attempts(6);
/// When the process is about to end, a pause takes at most this part of the remaining time. So all tries fit into it.
const PART_OF_REST: u32 = 8;

/// What a receiver has got.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    /// Such as `traces`.
    pub signal: &'static str,
    /// Without passwords.
    pub receiver: String,
    /// The number of messages. One has all that is said about the start or the end of a run.
    pub sent: u64,
    pub dropped: u64,
    /// Why the last one was dropped.
    pub reason: String,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Message>,
    /// The size of `waiting`.
    bytes: usize,
    /// How many messages the thread has taken.
    sending: u64,
    /// When the process ends, as soon as this is known.
    end: Option<Instant>,
    delivery: Delivery,
}

impl State {
    fn lose(&mut self, messages: u64, reason: impl Into<String>) {
        self.delivery.dropped += messages;
        self.delivery.reason = reason.into();
    }

    /// The next request.
    fn take(&mut self, joins: bool) -> Option<Message> {
        let mut request = self.waiting.pop_front()?;
        self.sending = 1;
        while joins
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
pub(crate) struct Queue(Arc<(Mutex<State>, Condvar)>);

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.delivery().fmt(f)
    }
}

impl Queue {
    pub(crate) fn start(signal: Signal, transport: Transport) -> Self {
        let delivery = Delivery {
            signal: signal.as_str(),
            receiver: transport.to_string(),
            ..Delivery::default()
        };
        let queue = Self(Arc::new((
            Mutex::new(State {
                delivery,
                ..State::default()
            }),
            Condvar::new(),
        )));
        let own = queue.clone();
        let joins = matches!(signal, Signal::Traces | Signal::Logs);
        // Without the thread, all messages are dropped sooner or later, and this is reported.
        let _ = std::thread::Builder::new()
            .name("telemetry".to_owned())
            .spawn(move || own.work(&transport, joins));
        queue
    }

    fn state(&self) -> MutexGuard<'_, State> {
        runi_model::lock(&self.0.0)
    }

    fn wait_while(
        &self,
        limit: Duration,
        holds: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'_, State> {
        self.0
            .1
            .wait_timeout_while(self.state(), limit, holds)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }

    pub(crate) fn push(&self, message: Message) {
        let mut state = self.state();
        if state.bytes + message.body.len() > MAX_WAITING {
            return state.lose(1, "too much waits for the receiver");
        }
        state.bytes += message.body.len();
        state.waiting.push_back(message);
        self.0.1.notify_all();
    }

    /// Works until the process ends.
    fn work(&self, transport: &Transport, joins: bool) {
        transport.prepare();
        loop {
            let state = self
                .0
                .1
                .wait_while(self.state(), |state| state.waiting.is_empty());
            let Some(request) = state.unwrap_or_else(PoisonError::into_inner).take(joins) else {
                continue;
            };

            let sent =
                RETRY.run_with_sleep(|_| transport.send(&request), |delay| self.pause(delay));

            let mut state = self.state();
            let messages = std::mem::take(&mut state.sending);
            match sent {
                Ok(()) => state.delivery.sent += messages,
                Err(error) => state.lose(messages, error.to_string()),
            }
            self.0.1.notify_all();
        }
    }

    fn pause(&self, usual: Duration) {
        let end = self.state().end;
        match end {
            Some(end) => std::thread::sleep(
                usual.min(end.saturating_duration_since(Instant::now()) / PART_OF_REST),
            ),
            None => drop(self.wait_while(usual, |state| state.end.is_none())),
        }
    }

    /// Shortens the pauses, so that the last messages get their tries before `end`.
    pub(crate) fn hurry(&self, end: Instant) {
        self.state().end = Some(end);
        self.0.1.notify_all();
    }

    /// Waits until everything is sent, but not beyond `end`.
    pub(crate) fn finish(&self, end: Instant) {
        let limit = end.saturating_duration_since(Instant::now());
        let mut state = self.wait_while(limit, |state| {
            state.sending > 0 || !state.waiting.is_empty()
        });
        let left =
            std::mem::take(&mut state.sending) + std::mem::take(&mut state.waiting).len() as u64;
        state.bytes = 0;
        if left > 0 {
            state.lose(left, "the receiver has not answered in time; `RUNI_TELEMETRY_WAIT` names the seconds to wait");
        }
    }

    pub(crate) fn delivery(&self) -> Delivery {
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
        let queue = Queue::start(
            Signal::Fluent,
            Transport::Fluent(silent.local_addr().unwrap().to_string()),
        );
        for _ in 0..40 {
            queue.push(Message {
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
