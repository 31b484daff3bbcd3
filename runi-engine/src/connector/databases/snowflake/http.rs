//! Requests to Snowflake and to its stores. Those that fail for a passing cause are sent again.

use crate::connector::{LATER, tls};
use runi_model::ir::SnowflakeUrl;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{Request, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use url::Url;

const CONNECT: Duration = Duration::from_secs(15);

/// The server answers within 45 seconds, even if a statement is still in progress.
pub(super) const ANSWER: Duration = Duration::from_secs(90);

/// How long a piece of a result or of an upload may take.
pub(super) const TRANSFER: Duration = Duration::from_secs(600);

/// The pause doubles after each try, so all of them wait for about a minute.
pub(super) const TRIES: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// The drivers of Snowflake also repeat a request after these statuses. Their cause often lasts, so they get fewer tries.
const MAY_PASS: [u16; 5] = [307, 308, 400, 403, 405];
const FEW_TRIES: u32 = 5;

/// The most bytes of an answer. The server cuts results into chunks of at most 160 MB.
pub(super) const MAX_BYTES: u64 = 1 << 30;

pub(super) struct Http {
    agent: ureq::Agent,
    /// The scheme and the server.
    pub(super) base: String,
    /// Whether the server is on this machine, where it can only be an emulator.
    pub(super) is_local: bool,
}

/// How often a request is sent, and how long each try may take.
#[derive(Clone, Copy)]
pub(super) struct Patience(pub(super) u32, pub(super) Duration);

fn is_loopback(host: &str) -> bool {
    ["localhost", "127.0.0.1"].contains(&host)
}

impl Http {
    pub(super) fn new(url: &SnowflakeUrl) -> io::Result<Self> {
        let is_local = url.server.split(':').next().is_some_and(is_loopback);
        let is_plain = is_local && url.authorities.is_none();
        let trusted = if is_plain {
            Vec::new()
        } else {
            tls::certificates(url.authorities.as_deref())?
        };
        let roots = match trusted.is_empty() && url.authorities.is_none() {
            true => RootCerts::WebPki,
            false => RootCerts::Specific(Arc::new(
                trusted
                    .iter()
                    .map(|root| Certificate::from_der(root).to_owned())
                    .collect(),
            )),
        };
        // A redirect could lead a secret to another server.
        let config = ureq::Agent::config_builder()
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_connect(Some(CONNECT));
        let config = config
            .user_agent(concat!("Runi/", env!("CARGO_PKG_VERSION")))
            .tls_config(TlsConfig::builder().root_certs(roots).build());
        let agent = ureq::Agent::new_with_config(
            if is_local { config.proxy(None) } else { config }.build(),
        );
        Ok(Self {
            agent,
            base: format!(
                "{}://{}",
                if is_plain { "http" } else { "https" },
                url.server
            ),
            is_local,
        })
    }

    /// Checks an address that the server has named.
    pub(super) fn address(&self, text: &str) -> io::Result<Url> {
        let is_safe = |url: &Url| {
            url.scheme() == "https" || self.is_local && url.host_str().is_some_and(is_loopback)
        };
        Url::parse(text)
            .ok()
            .filter(is_safe)
            .ok_or_else(|| io::Error::other("the server has named a store that does not use HTTPS"))
    }

    /// Returns the body of the answer. `request` gets the number of the earlier tries. No error has the address, which may contain a token.
    pub(super) fn send<'a>(
        &self,
        Patience(tries, limit): Patience,
        request: impl Fn(u32) -> io::Result<Request<&'a [u8]>>,
    ) -> io::Result<Vec<u8>> {
        let mut earlier = 0;
        loop {
            let request = request(earlier)?;
            let host = request.uri().host().unwrap_or_default().to_owned();
            let sent = if request.method() == "GET" {
                self.agent.run(
                    self.agent
                        .configure_request(request.map(|_| ()))
                        .timeout_global(Some(limit))
                        .build(),
                )
            } else {
                self.agent.run(
                    self.agent
                        .configure_request(request)
                        .timeout_global(Some(limit))
                        .build(),
                )
            };
            let answer = sent.and_then(|mut answer| {
                Ok((
                    answer.status(),
                    answer
                        .body_mut()
                        .with_config()
                        .limit(MAX_BYTES)
                        .read_to_vec()?,
                ))
            });
            let why = match answer {
                Ok((status, body)) if status.is_success() => return Ok(body),
                Ok((status, _))
                    if status.is_server_error() || [408, 429].contains(&status.as_u16()) =>
                {
                    format!("it answers {status}")
                }
                Ok((status, _))
                    if MAY_PASS.contains(&status.as_u16())
                        && earlier + 1 < tries.min(FEW_TRIES) =>
                {
                    status.to_string()
                }
                Ok((status, _)) => return Err(rejected(&host, status)),
                Err(error) if error.to_string().contains("certificate") => {
                    let help = "check the account in the address, or name the certificate of the authority there: `?sslrootcert=/path/ca.pem`";
                    return Err(io::Error::other(format!("`{host}`: {error}; {help}")));
                }
                Err(ureq::Error::BadUri(_) | ureq::Error::Http(_)) => return Err(invalid_answer()),
                Err(error) => error.to_string(),
            };
            earlier += 1;
            if earlier >= tries {
                return Err(io::Error::other(format!(
                    "`{host}` cannot be reached: {why}; {LATER}"
                )));
            }
            tracing::debug!(host, why, "the request is sent again");
            std::thread::sleep(FIRST_PAUSE * 2_u32.pow(earlier - 1));
        }
    }
}

fn rejected(host: &str, status: StatusCode) -> io::Error {
    io::Error::other(format!(
        "`{host}` answers {status}; check the account in the address, and that its network policy allows this machine"
    ))
}

pub(super) fn invalid_answer() -> io::Error {
    io::Error::new(
        ErrorKind::Unsupported,
        "the server has sent an answer that Runi cannot read",
    )
}
