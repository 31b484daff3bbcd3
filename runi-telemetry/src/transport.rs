//! Sends one message over HTTP, gRPC or TCP, or to a file.

use crate::grpc::GrpcEndpoint;
use crate::otlp;
use runi_http::{AttemptError, ClientBuilder, retry_after};
use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;
use ureq::config::Config;
use ureq::http::header::CONTENT_TYPE;
use ureq::http::{HeaderMap, Method, Request, StatusCode, Uri};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout, time};
use url::{Position, Url};

/// The default timeout for one message.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a Fluentd acknowledgement, in bytes.
const MAX_ACK: usize = 1024;
/// The longest delay that a receiver can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// The connection buffer size in bytes, which must hold the headers. Zeroing the default size takes
/// longer than sending a message.
const BUFFER: usize = 32 << 10;

pub(crate) struct ExportMessage {
    /// The URL path suffix for HTTP, or the chunk id for Fluentd.
    pub key: String,
    pub body: Vec<u8>,
}

impl From<Vec<u8>> for ExportMessage {
    fn from(body: Vec<u8>) -> Self {
        Self {
            key: String::new(),
            body,
        }
    }
}

pub(crate) enum ExportTransport {
    Http(Box<HttpEndpoint>),
    Grpc(Box<GrpcEndpoint>),
    /// A Fluentd receiver at `host:port`.
    Fluent(String),
    /// A file to which messages are appended.
    File(PathBuf),
}

pub(crate) struct HttpEndpoint {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub timeout: Duration,
    /// Created on the worker thread, because loading certificates is slow.
    pub agent: OnceLock<ureq::Agent>,
}

/// Why a receiver did not accept a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    Http(ureq::Error),
    #[error("the response status is {0}")]
    Status(StatusCode),
    #[error("{:?}: {}", .0.code(), .0.message())]
    Grpc(tonic::Status),
    #[error("the receiver has rejected {0} of the spans or log records")]
    PartialSuccess(i64),
}

/// Omits user info, queries and headers, which can contain credentials.
impl fmt::Display for ExportTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(http) => write!(
                f,
                "{}://{}",
                http.url.scheme(),
                &http.url[Position::BeforeHost..Position::AfterPath]
            ),
            Self::Grpc(grpc) => f.write_str(&grpc.url.origin().ascii_serialization()),
            Self::Fluent(address) => f.write_str(address),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

impl fmt::Debug for ExportTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ExportTransport {
    /// Initializes the client early, because the first message often comes just before exit.
    pub(crate) fn prepare(&self) {
        match self {
            Self::Http(http) => _ = http.agent(),
            // `send` reports the error.
            Self::Grpc(grpc) => _ = grpc.client(),
            Self::Fluent(_) | Self::File(_) => {}
        }
    }

    pub(crate) fn send(&self, message: &ExportMessage) -> Result<(), AttemptError<ExportError>> {
        match self {
            Self::Http(http) => http.send(message),
            Self::Grpc(grpc) => grpc.send(&message.body),
            Self::Fluent(address) => forward(address, message)
                .map_err(ExportError::Io)
                .map_err(AttemptError::transient),
            Self::File(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path);
                file.and_then(|mut file| file.write_all(&message.body))
                    .map_err(ExportError::Io)
                    .map_err(AttemptError::transient)
            }
        }
    }
}

impl HttpEndpoint {
    fn send(&self, message: &ExportMessage) -> Result<(), AttemptError<ExportError>> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{}", self.url.path(), message.key));
        let request = Request::builder()
            .method(self.method.clone())
            .uri(url.as_str())
            .body(message.body.as_slice());
        let mut request = request.map_err(|error| ExportError::Http(error.into()))?;
        *request.headers_mut() = self.headers.clone();

        let mut response = self
            .agent()
            .run(request)
            .map_err(ExportError::Http)
            .map_err(AttemptError::transient)?;
        // Drain the body, so that the connection can be reused.
        let body = response.body_mut().read_to_vec().unwrap_or_default();
        let status = response.status();
        let is_otlp = self
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == otlp::CONTENT_TYPE);

        if status.is_success() {
            return match otlp::rejected(&body).filter(|_| is_otlp) {
                Some(items) => Err(ExportError::PartialSuccess(items).into()),
                None => Ok(()),
            };
        }

        // OTLP forbids retrying any other status.
        let is_transient =
            matches!(status.as_u16(), 429 | 502..=504) || (status.is_server_error() && !is_otlp);
        let error = ExportError::Status(status);
        if !is_transient {
            return Err(AttemptError::Permanent(error));
        }
        Err(AttemptError::Transient {
            error,
            retry_after: retry_after(response.headers()).min(MAX_RETRY_AFTER),
        })
    }

    fn agent(&self) -> &ureq::Agent {
        self.agent.get_or_init(|| {
            let config = ClientBuilder::for_url(self.url.as_str())
                .timeout(self.timeout)
                .blocking_config()
                .input_buffer_size(BUFFER)
                .output_buffer_size(BUFFER)
                .build();
            ureq::Agent::with_parts(config, DefaultConnector::default(), InlineResolver)
        })
    }
}

/// Resolves hosts on the calling thread. With a timeout, `ureq` would spawn a thread per request;
/// the system resolver has its own timeout.
#[derive(Debug)]
struct InlineResolver;

impl Resolver for InlineResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        mut timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        timeout.after = time::Duration::NotHappening;
        DefaultResolver::default().resolve(uri, config, timeout)
    }
}

fn forward(address: &str, message: &ExportMessage) -> io::Result<()> {
    let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        connected = connected.or_else(|_: io::Error| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    let mut stream = connected?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&message.body)?;
    // The response is `{"ack": KEY}`.
    let (mut response, mut part) = (Vec::new(), [0; 64]);
    while !response.ends_with(message.key.as_bytes()) {
        let length = stream.read(&mut part)?;
        if length == 0 || response.len() > MAX_ACK {
            return Err(io::Error::other(
                "the receiver has not acknowledged the records",
            ));
        }
        response.extend(part.iter().take(length));
    }
    Ok(())
}
