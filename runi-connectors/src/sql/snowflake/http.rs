//! HTTP requests to Snowflake and its stages, with retries.

use crate::common::tls;
use runi_http::{AttemptError, ClientBuilder, RetryPolicy, is_loopback};
use runi_io::RETRY_HINT;
use runi_model::ir::SnowflakeUrl;
use std::io::{self, ErrorKind};
use std::time::Duration;
use ureq::http::{Request, StatusCode};
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Waits about a minute in total.
const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(250)).max_attempts(9);

/// Snowflake's drivers also retry these statuses. They are often permanent, so they get fewer
/// retries.
const AMBIGUOUS_STATUSES: [u16; 5] = [307, 308, 400, 403, 405];
const AMBIGUOUS_RETRIES: u32 = 4;

/// The maximum size of a response in bytes. The server splits results into chunks of at most 160
/// MB.
pub(super) const MAX_BYTES: u64 = 1 << 30;

pub(super) struct SnowflakeHttp {
    agent: ureq::Agent,
    /// The scheme and the server.
    pub(super) base: String,
    /// Whether the server is on this machine, where it can only be an emulator.
    pub(super) is_local: bool,
}

/// Determines the retry policy and the timeout of a request.
#[derive(Clone, Copy)]
pub(super) enum RequestKind {
    Login,
    Statement,
    /// A result chunk or an upload.
    Transfer,
    /// Best effort: without it, the server only takes longer to clean up.
    Cleanup,
}

impl RequestKind {
    fn retry_policy(self) -> RetryPolicy {
        match self {
            // A wrong URL is more likely than an outage, and no work is lost yet.
            Self::Login => RETRY.max_attempts(4),
            Self::Statement | Self::Transfer => RETRY,
            Self::Cleanup => RETRY.max_attempts(1),
        }
    }

    /// The limit for each attempt.
    fn timeout(self) -> Duration {
        match self {
            // The server responds within 45 seconds, even if the statement is still running.
            Self::Login | Self::Statement => Duration::from_secs(90),
            Self::Transfer => Duration::from_secs(600),
            Self::Cleanup => Duration::from_secs(5),
        }
    }
}

impl SnowflakeHttp {
    pub(super) fn new(url: &SnowflakeUrl) -> io::Result<Self> {
        let secure = format!("https://{}", url.server);
        let is_local = Url::parse(&secure).is_ok_and(|url| is_loopback(&url));
        let base = if is_local && url.ca_file.is_none() {
            format!("http://{}", url.server)
        } else {
            secure
        };

        let mut client = ClientBuilder::for_url(&base).connect_timeout(CONNECT_TIMEOUT);
        if let Some(path) = &url.ca_file {
            client = client.trust_only(tls::certificates(Some(path))?);
        }

        Ok(Self {
            agent: client.blocking(),
            base,
            is_local,
        })
    }

    /// Checks an address that the server has named.
    pub(super) fn address(&self, text: &str) -> io::Result<Url> {
        let is_safe = |url: &Url| url.scheme() == "https" || self.is_local && is_loopback(url);
        Url::parse(text)
            .ok()
            .filter(is_safe)
            .ok_or_else(|| io::Error::other("the server has named a store that does not use HTTPS"))
    }

    /// Returns the response body. `request` gets the number of earlier attempts. Errors omit the
    /// URL, which may contain a token.
    pub(super) fn send<'a>(
        &self,
        kind: RequestKind,
        request: impl Fn(u32) -> io::Result<Request<&'a [u8]>>,
    ) -> io::Result<Vec<u8>> {
        kind.retry_policy().run(|retries| {
            let request = request(retries)?;
            let host = request.uri().host().unwrap_or_default().to_owned();
            let response = if request.method() == "GET" {
                self.attempt(request.map(|_| ()), kind)
            } else {
                self.attempt(request, kind)
            };

            match response {
                Ok((status, body)) if status.is_success() => Ok(body),
                Ok((status, _)) => Err(status_error(&host, status, retries)),
                Err(error) => Err(transport_error(&host, &error)),
            }
        })
    }

    fn attempt(
        &self,
        request: Request<impl ureq::AsSendBody>,
        kind: RequestKind,
    ) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        let request = self
            .agent
            .configure_request(request)
            .timeout_global(Some(kind.timeout()))
            .build();
        let (head, body) = self.agent.run(request)?.into_parts();
        let body = body.into_with_config().limit(MAX_BYTES).read_to_vec()?;
        Ok((head.status, body))
    }
}

fn status_error(host: &str, status: StatusCode, retries: u32) -> AttemptError<io::Error> {
    match status.as_u16() {
        408 | 429 | 500..600 => unavailable(host, &format!("it responded with {status}")),
        code if AMBIGUOUS_STATUSES.contains(&code) && retries < AMBIGUOUS_RETRIES => {
            AttemptError::transient(rejected(host, status))
        }
        _ => AttemptError::Permanent(rejected(host, status)),
    }
}

fn transport_error(host: &str, error: &ureq::Error) -> AttemptError<io::Error> {
    if matches!(error, ureq::Error::BadUri(_) | ureq::Error::Http(_)) {
        return AttemptError::Permanent(invalid_response());
    }

    let reason = error.to_string();
    if reason.contains("certificate") {
        let help = "check the account in the URL, or add its CA: `?sslrootcert=/path/ca.pem`";
        return AttemptError::Permanent(io::Error::other(format!("`{host}`: {reason}; {help}")));
    }
    unavailable(host, &reason)
}

fn unavailable(host: &str, reason: &str) -> AttemptError<io::Error> {
    let message = format!("`{host}` cannot be reached: {reason}; {RETRY_HINT}");
    AttemptError::transient(io::Error::other(message))
}

fn rejected(host: &str, status: StatusCode) -> io::Error {
    io::Error::other(format!(
        "`{host}` responded with {status}; check the account in the address, and that its network \
         policy allows this machine"
    ))
}

pub(super) fn invalid_response() -> io::Error {
    io::Error::new(
        ErrorKind::Unsupported,
        "the server sent a response that Runi cannot read",
    )
}
