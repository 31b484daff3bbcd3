//! HTTP client configuration and retries, shared by every crate that uses the network.
//!
//! - [`ClientBuilder`] creates blocking and async clients that agree on trusted CAs, proxies and
//!   redirects. Other protocols get the same CAs from [`root_certificates`].
//! - [`RetryPolicy`] is a constant or exponential backoff schedule for any operation.
//! - [`post_webhook`] combines the two to deliver an alert.
//! - [`oidc`] discovers identity providers, and logs users and CI jobs in with them.
//!
//! ```
//! use runi_http::{AttemptError, RetryPolicy};
//! use std::time::Duration;
//!
//! const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(1)).max_attempts(3);
//!
//! let response = RETRY.run(|retries| match retries {
//!     0 | 1 => Err(AttemptError::transient("connection refused")),
//!     _ => Ok("200 OK"),
//! });
//! assert_eq!(response, Ok("200 OK"));
//! ```

mod client;
mod link;
pub mod oidc;
mod retry;
mod webhook;

pub use client::{ClientBuilder, is_loopback, root_certificates};
pub use link::next_link;
pub use retry::{AttemptError, Backoff, RetryPolicy, retry_after};
pub use webhook::{WebhookError, post_webhook};
