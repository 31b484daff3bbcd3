//! Delivers a JSON payload to a webhook.

use crate::{AttemptError, ClientBuilder, RetryPolicy};
use std::time::Duration;
use ureq::http::StatusCode;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Outlasts a restart of the receiver without holding up the sender for long.
const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(800)).max_attempts(3);

/// Why a payload was not delivered.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("the webhook responded with {0}")]
    Status(StatusCode),
    #[error(transparent)]
    Transport(ureq::Error),
}

/// Posts `json` to `url`. Connection errors, 429 and 5xx are retried twice, so the receiver may
/// see duplicates.
///
/// # Errors
/// If no attempt gets a 2xx response, or one takes more than ten seconds. A redirect is an
/// error, because following it would drop the payload.
pub fn post_webhook(url: &str, json: &str) -> Result<(), WebhookError> {
    let client = ClientBuilder::for_url(url).timeout(TIMEOUT).blocking();

    RETRY.run(|_| {
        let error = match client.post(url).content_type("application/json").send(json) {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => WebhookError::Status(response.status()),
            Err(error) => WebhookError::Transport(error),
        };

        let is_transient = match &error {
            WebhookError::Status(status) => matches!(status.as_u16(), 429 | 500..),
            WebhookError::Transport(error) => {
                matches!(error, ureq::Error::Io(_) | ureq::Error::ConnectionFailed)
            }
        };
        if is_transient {
            Err(AttemptError::transient(error))
        } else {
            Err(AttemptError::Permanent(error))
        }
    })
}
