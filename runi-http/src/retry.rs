//! Retries with a constant or an exponentially growing delay.

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use chrono::{DateTime, Utc};
use std::fmt::Display;
use std::time::Duration;
use ureq::http::HeaderMap;
use ureq::http::header::RETRY_AFTER;

/// How often an operation is attempted, and how long to wait between attempts.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct RetryPolicy(ExponentialBuilder);

impl RetryPolicy {
    /// Retries forever. The delay starts at `initial_delay` and doubles after each retry.
    pub const fn exponential(initial_delay: Duration) -> Self {
        Self(
            ExponentialBuilder::new()
                .with_min_delay(initial_delay)
                .without_max_delay()
                .without_max_times(),
        )
    }

    /// Retries forever, with the same delay before each retry.
    pub const fn constant(delay: Duration) -> Self {
        Self::exponential(delay).max_delay(delay)
    }

    /// Stops the delay from growing beyond `max_delay`.
    pub const fn max_delay(self, max_delay: Duration) -> Self {
        Self(self.0.with_max_delay(max_delay))
    }

    /// Gives up after this many attempts, including the first.
    pub const fn max_attempts(self, attempts: u32) -> Self {
        Self(self.0.with_max_times(attempts.saturating_sub(1) as usize))
    }

    /// The delays, for loops that are async or must stay interruptible.
    #[must_use]
    pub fn backoff(self) -> Backoff {
        Backoff {
            delays: self.0.build(),
            latest: Duration::ZERO,
        }
    }

    /// The delay that follows this many earlier retries, for callers that only store a count.
    #[must_use]
    pub fn delay(self, retries: u32) -> Duration {
        // Any delay has saturated after 64 doublings.
        self.backoff()
            .take(retries.min(64) as usize + 1)
            .last()
            .unwrap_or_default()
    }

    /// Calls `attempt` until it succeeds, blocking the thread between calls. Its argument is the
    /// number of earlier attempts.
    ///
    /// # Errors
    /// The first permanent error, or the last transient one when no attempts remain.
    pub fn run<T, E: Display>(
        self,
        attempt: impl FnMut(u32) -> Result<T, AttemptError<E>>,
    ) -> Result<T, E> {
        self.run_with_sleep(attempt, std::thread::sleep)
    }

    /// Like [`Self::run`], with a `sleep` that may cut the backoff short, for example at
    /// shutdown. A delay that the server asked for is always observed in full.
    ///
    /// # Errors
    /// See [`Self::run`].
    pub fn run_with_sleep<T, E: Display>(
        self,
        mut attempt: impl FnMut(u32) -> Result<T, AttemptError<E>>,
        mut sleep: impl FnMut(Duration),
    ) -> Result<T, E> {
        // backon's own blocking loop cannot adjust a delay for `Retry-After`.
        let mut backoff = self.backoff();
        let mut retries = 0;
        loop {
            let (error, retry_after) = match attempt(retries) {
                Ok(value) => return Ok(value),
                Err(AttemptError::Permanent(error)) => return Err(error),
                Err(AttemptError::Transient { error, retry_after }) => (error, retry_after),
            };
            let Some(delay) = backoff.next() else {
                return Err(error);
            };

            retries = retries.saturating_add(1);
            tracing::debug!(%error, retries, "retrying");
            std::thread::sleep(retry_after);
            sleep(delay.saturating_sub(retry_after));
        }
    }
}

/// The delay before each retry of a [`RetryPolicy`], in whole milliseconds.
#[derive(Debug)]
pub struct Backoff {
    delays: ExponentialBackoff,
    latest: Duration,
}

impl Backoff {
    /// The next delay of a loop that never gives up. If the policy runs out of attempts, its last
    /// delay repeats.
    pub fn next_delay(&mut self) -> Duration {
        self.next().unwrap_or(self.latest)
    }
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        // backon multiplies in `f32`, and users should read 1400ms rather than 1399ms.
        let millis = (self.delays.next()?.as_micros() + 500) / 1000;
        self.latest = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
        Some(self.latest)
    }
}

/// A failed attempt, classified by whether a retry can help.
#[derive(Debug)]
pub enum AttemptError<E> {
    /// A retry may succeed.
    Transient {
        error: E,
        /// The minimum delay that the server asked for, or zero.
        retry_after: Duration,
    },
    /// A retry would fail the same way, or is not safe.
    Permanent(E),
}

impl<E> AttemptError<E> {
    /// A transient error that is retried on the normal schedule.
    pub fn transient(error: E) -> Self {
        Self::Transient {
            error,
            retry_after: Duration::ZERO,
        }
    }
}

/// Makes `?` give up: retrying is always an explicit decision.
impl<E> From<E> for AttemptError<E> {
    fn from(error: E) -> Self {
        Self::Permanent(error)
    }
}

/// The delay in a [`Retry-After`] header, which holds seconds or an HTTP date. Zero if the header
/// is missing, malformed or in the past. The server controls this value, so callers must limit it.
///
/// [`Retry-After`]: https://www.rfc-editor.org/rfc/rfc9110#name-retry-after
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Duration {
    let Some(value) = headers
        .get(RETRY_AFTER)
        .and_then(|value| value.to_str().ok())
    else {
        return Duration::ZERO;
    };
    if let Ok(seconds) = value.parse() {
        return Duration::from_secs(seconds);
    }

    DateTime::parse_from_rfc2822(value)
        .ok()
        .and_then(|time| time.signed_duration_since(Utc::now()).to_std().ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(700))
        .max_delay(Duration::from_secs(3))
        .max_attempts(5);

    /// The final error, and the milliseconds of each sleep.
    fn exhaust(fail: impl Fn(u32) -> AttemptError<u32>) -> (u32, Vec<u128>) {
        let mut sleeps = Vec::new();
        let result: Result<(), u32> = POLICY.run_with_sleep(
            |retries| Err(fail(retries)),
            |delay| sleeps.push(delay.as_millis()),
        );
        (result.unwrap_err(), sleeps)
    }

    #[test]
    fn delays_double_up_to_the_cap() {
        assert_eq!(
            [0, 1, u32::MAX].map(|retries| POLICY.delay(retries).as_millis()),
            [700, 1400, 3000]
        );
        assert_eq!(
            exhaust(AttemptError::transient),
            (4, vec![700, 1400, 2800, 3000])
        );
    }

    #[test]
    fn a_constant_delay_does_not_grow() {
        let policy = RetryPolicy::constant(Duration::from_millis(200)).max_attempts(4);
        assert_eq!(
            policy.backoff().collect::<Vec<_>>(),
            [Duration::from_millis(200); 3]
        );
    }

    #[test]
    fn permanent_errors_are_not_retried() {
        assert_eq!(exhaust(AttemptError::Permanent), (0, vec![]));
    }

    #[test]
    fn a_requested_delay_counts_towards_the_backoff() {
        let retry_after = Duration::from_millis(1);
        let (_, sleeps) = exhaust(|error| AttemptError::Transient { error, retry_after });
        assert_eq!(sleeps, [699, 1399, 2799, 2999]);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |value: &str| {
            retry_after(&HeaderMap::from_iter([(
                RETRY_AFTER,
                value.parse().unwrap(),
            )]))
            .as_secs()
        };
        assert_eq!(seconds("120"), 120);
        assert_eq!(seconds("soon"), 0);
        assert_eq!(seconds("Fri, 31 Dec 1999 23:59:59 GMT"), 0);
        assert!(seconds("Fri, 31 Dec 9999 23:59:59 GMT") > 86_400);
    }
}
