//! Sends the requests of one source, with its secrets, redirects and retries.

use super::is_plain_json;
use super::pagination::with_parameter;
use super::spool::ResponseSpool;
use chrono::{DateTime, Utc};
use flate2::bufread::MultiGzDecoder;
use runi_http::{AttemptError, ClientBuilder, RetryPolicy, retry_after};
use runi_io::source::SourceSpec;
use runi_io::{RETRY_HINT, StorageError};
use runi_model::ir::{Compression, HttpRequest};
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use ureq::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, DATE, LOCATION, RETRY_AFTER, TRANSFER_ENCODING,
};
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Version};
use ureq::{Body, Timeout};
use url::{Origin, Url};

pub(super) const RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(250)).max_attempts(7);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(15 * 60);
/// The Unix times from 2001 to 2286. Some APIs send milliseconds or a duration instead.
const EPOCH_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;
const MAX_REDIRECTS: usize = 10;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const BODY_TIMEOUT: Duration = Duration::from_secs(3600);

const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const CHUNK_BYTES: u64 = 1 << 20;

pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";
/// Gzip data starts with this byte (RFC 1952).
const GZIP_FIRST_BYTE: u8 = 0x1f;

/// No message has a URL or a body, which can contain secrets.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("the server responded with {0}; {advice}", advice = advice(*.0))]
    Status(StatusCode),
    #[error("the server responded with {0} because of its rate limit; {RETRY_HINT}")]
    Throttled(StatusCode),
    #[error("the server asks to wait {} s before the next request; run again after that", .0.as_secs())]
    RateLimited(Duration),
    #[error("the server's redirects do not end, or lead from HTTPS to HTTP; check the address")]
    Redirect,
    #[error("{0}; {RETRY_HINT}")]
    Transport(String),
    #[error("each response is incomplete; {RETRY_HINT}")]
    Incomplete,
    #[error(
        "the responses have no length and keep changing, so they may be cut off; {RETRY_HINT}; if \
         the content changes with each request, write `recheck=false`"
    )]
    Unconfirmed,
    #[error(
        "the response has no length, so it may be cut off, and the server answered a second \
         request for it with {0}; if it can only be downloaded once, write `recheck=false`"
    )]
    Unrepeatable(StatusCode),
    /// The request did not reach the server.
    #[error("{0}; {RETRY_HINT}")]
    Refused(String),
    #[error("the response cannot be stored: {0}")]
    Disk(#[from] io::Error),
    #[error("the run was interrupted")]
    Interrupted,
}

fn advice(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 | 403 => "check the secret in `headers=`, and whether it has expired",
        408 | 500.. => RETRY_HINT,
        _ => "check the address, its query and the pagination arguments",
    }
}

/// A response without its body.
pub(super) struct ApiResponse {
    /// The address after all redirects.
    pub(super) url: Url,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    /// The origin that receives secrets, if another server has sent or chosen this response. Its
    /// links must not lead there.
    pub(super) forbidden_origin: Option<Origin>,
    /// The hash of the body, if only the end of the connection has delimited it.
    pub(super) unframed_body: Option<blake3::Hash>,
}

pub(super) struct ApiClient<'a> {
    agent: ureq::Agent,
    /// Only its origin receives the headers and the secret parameters.
    first_url: Url,
    headers: HeaderMap,
    secret_parameters: Vec<(String, String)>,
    has_secrets: bool,
    /// Whether the source decompresses gzip itself. Servers often label a `.gz` file with
    /// `Content-Encoding: gzip` without compressing it again.
    keeps_gzip: bool,
    /// JSON pages form one file, which can only have a byte order mark at its start.
    strips_byte_order_mark: bool,
    interrupt: &'a AtomicBool,
}

impl<'a> ApiClient<'a> {
    /// `secret` resolves a reference.
    pub(super) fn new(
        spec: &SourceSpec<'a>,
        request: &HttpRequest,
        secret: impl Fn(&str) -> Result<String, StorageError>,
    ) -> Result<Self, StorageError> {
        let address = &spec.location.path;
        let resolved = |value: &str| -> Result<String, StorageError> {
            let (text, reference) = HttpRequest::split_secret(value);
            let secret = reference.map(&secret).transpose()?;
            Ok(format!("{text}{}", secret.unwrap_or_default()))
        };

        let mut first_url = Url::parse(address)
            .map_err(|error| spec.bad_input(address, format!("is not a valid URL: {error}")))?;
        first_url.set_query(Some(request.query.as_str()).filter(|query| !query.is_empty()));

        let mut secret_parameters = Vec::new();
        for (name, value) in request.parameters() {
            if HttpRequest::split_secret(value).1.is_some() {
                secret_parameters.push((name.to_owned(), resolved(value)?));
            }
        }

        let mut has_secrets = !secret_parameters.is_empty();
        let mut headers = HeaderMap::new();
        for (name, value) in &request.headers {
            has_secrets |= HttpRequest::split_secret(value).1.is_some();
            let header = HeaderName::try_from(name).ok();
            let Some((name, value)) = header.zip(HeaderValue::try_from(resolved(value)?).ok())
            else {
                let message = format!("cannot be requested: the header `{name}` has a line break");
                return Err(spec.bad_input(address, message));
            };
            headers.append(name, value);
        }

        let config = ClientBuilder::for_url(address)
            .connect_timeout(CONNECT_TIMEOUT)
            .blocking_config()
            .timeout_recv_response(Some(RESPONSE_TIMEOUT))
            .timeout_recv_body(Some(BODY_TIMEOUT));
        Ok(Self {
            agent: config.build().into(),
            first_url,
            headers,
            secret_parameters,
            has_secrets,
            keeps_gzip: spec.compression().resolve(address) == Compression::Gzip,
            strips_byte_order_mark: is_plain_json(spec),
            interrupt: spec.interrupt,
        })
    }

    pub(super) fn first_url(&self) -> &Url {
        &self.first_url
    }

    /// Appends the body of a successful response to `spool`. Calls `on_lost_response` after each
    /// transient failure of a request that the server may have processed.
    pub(super) fn get(
        &self,
        url: &Url,
        spool: &mut ResponseSpool,
        mut on_lost_response: impl FnMut(),
    ) -> Result<ApiResponse, RequestError> {
        let start = spool.size();
        let mut backoff = RETRY.backoff();

        loop {
            let mut is_redirected = false;
            let (error, retry_after) = match self.attempt(url.clone(), spool, &mut is_redirected) {
                Ok(response) => return Ok(response),
                Err(AttemptError::Permanent(error)) => return Err(error),
                Err(AttemptError::Transient { error, retry_after }) => (error, retry_after),
            };

            // A server that has sent a redirect has processed the request, whatever follows. A 503
            // is no refusal, because proxies also send it after a timeout, even with `Retry-After`.
            let is_refused = matches!(error, RequestError::Throttled(_) | RequestError::Refused(_));
            if is_redirected || !is_refused {
                on_lost_response();
            }

            if retry_after > MAX_RETRY_AFTER {
                return Err(RequestError::RateLimited(retry_after));
            }
            let Some(delay) = backoff.next() else {
                return Err(error);
            };

            tracing::info!(%error, "retrying in {:?}", delay.max(retry_after));
            self.sleep(delay.max(retry_after))?;
            spool.truncate(start);
        }
    }

    fn attempt(
        &self,
        mut url: Url,
        spool: &mut ResponseSpool,
        is_redirected: &mut bool,
    ) -> Result<ApiResponse, AttemptError<RequestError>> {
        let origin = self.first_url.origin();
        let mut withholds_secrets = false;

        for _ in 0..=MAX_REDIRECTS {
            // Another server must not choose the address of a request that has the secrets.
            let is_own = url.origin() == origin;
            withholds_secrets |= self.has_secrets && !is_own;

            let (head, body) = self.send(&url, is_own && !withholds_secrets)?.into_parts();
            match head.status.as_u16() {
                200 | 203 | 204 => {
                    let is_gzip = !self.keeps_gzip && has_gzip_encoding(&head.headers);
                    let body = self.interruptible(move || decoded(body, is_gzip))?;
                    let hash = self.store(body.map_err(|error| incomplete(&error))?, spool)?;
                    let is_framed = is_framed(head.version, &head.headers);
                    return Ok(ApiResponse {
                        url,
                        status: head.status,
                        headers: head.headers,
                        forbidden_origin: withholds_secrets.then_some(origin),
                        unframed_body: (!is_framed).then_some(hash),
                    });
                }
                301..=303 | 307 | 308 => {
                    *is_redirected = true;
                    url = redirect(&url, &head.headers)?;
                }
                _ => return Err(status_error(head.status, &head.headers)),
            }
        }
        Err(RequestError::Redirect.into())
    }

    /// Only a trusted request has the headers and the secret parameters.
    fn send(
        &self,
        url: &Url,
        is_trusted: bool,
    ) -> Result<Response<Body>, AttemptError<RequestError>> {
        let mut url = url.clone();
        for (name, value) in self.secret_parameters.iter().filter(|_| is_trusted) {
            url = with_parameter(&url, name, value);
        }
        let mut request = self.agent.get(url.as_str());
        for (name, value) in self.headers.iter().filter(|_| is_trusted) {
            request = request.header(name, value);
        }

        let response = self.interruptible(move || request.call())?;
        response.map_err(|error| match error {
            ureq::Error::BadUri(_) | ureq::Error::Http(_) => {
                RequestError::Transport("the address is not valid".to_owned()).into()
            }
            _ if error.to_string().contains("certificate") => {
                RequestError::Transport(error.to_string()).into()
            }
            _ if is_connect_error(&error) => {
                AttemptError::transient(RequestError::Refused(error.to_string()))
            }
            _ => AttemptError::transient(RequestError::Transport(error.to_string())),
        })
    }

    /// Returns the hash of the body.
    fn store(
        &self,
        mut body: Box<dyn Read + Send>,
        spool: &mut ResponseSpool,
    ) -> Result<blake3::Hash, AttemptError<RequestError>> {
        let mut hasher = blake3::Hasher::new();
        let mut strips_mark = self.strips_byte_order_mark;

        loop {
            let (rest, chunk) = self.interruptible(move || {
                let mut chunk = Vec::new();
                let result = body.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk);
                (body, result.map(|_| chunk))
            })?;
            let chunk = chunk.map_err(|error| incomplete(&error))?;

            let unmarked = chunk.strip_prefix(BYTE_ORDER_MARK).filter(|_| strips_mark);
            let content = unmarked.unwrap_or(chunk.as_slice());
            strips_mark = false;

            spool.append(content).map_err(RequestError::Disk)?;
            hasher.update(content);
            if (chunk.len() as u64) < CHUNK_BYTES {
                return Ok(hasher.finalize());
            }
            body = rest;
        }
    }

    /// Waits for a network call on another thread, because `ureq` cannot cancel one. After an
    /// interrupt, that thread ends with its timeout or with the process.
    fn interruptible<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.check_interrupt()?;

        let (sender, receiver) = mpsc::channel();
        std::thread::Builder::new()
            .name("http-source".to_owned())
            .spawn(move || sender.send(call()).is_ok())
            .map_err(|error| RequestError::Transport(error.to_string()))?;

        loop {
            match receiver.recv_timeout(INTERRUPT_POLL_INTERVAL) {
                Ok(result) => return Ok(result),
                Err(RecvTimeoutError::Timeout) => self.check_interrupt()?,
                Err(RecvTimeoutError::Disconnected) => {
                    let message = "the request ended unexpectedly".to_owned();
                    return Err(RequestError::Transport(message));
                }
            }
        }
    }

    pub(super) fn sleep(&self, duration: Duration) -> Result<(), RequestError> {
        let end = Instant::now() + duration;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.check_interrupt()?;
            std::thread::sleep(left.min(INTERRUPT_POLL_INTERVAL));
        }
        Ok(())
    }

    fn check_interrupt(&self) -> Result<(), RequestError> {
        if self.interrupt.load(Relaxed) {
            return Err(RequestError::Interrupted);
        }
        Ok(())
    }
}

fn has_gzip_encoding(headers: &HeaderMap) -> bool {
    let coding = headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes);
    coding.is_some_and(|it| it.eq_ignore_ascii_case(b"gzip") || it.eq_ignore_ascii_case(b"x-gzip"))
}

/// The body without its content coding. Blocks until the first bytes have arrived.
fn decoded(body: Body, is_gzip: bool) -> io::Result<Box<dyn Read + Send>> {
    let mut reader = BufReader::new(body.into_reader());

    // An empty body can have the header too.
    if is_gzip && reader.fill_buf()?.first() == Some(&GZIP_FIRST_BYTE) {
        return Ok(Box::new(MultiGzDecoder::new(reader)));
    }
    Ok(Box::new(reader))
}

fn incomplete(error: &io::Error) -> AttemptError<RequestError> {
    let message = format!("the response is incomplete: {error}");
    AttemptError::transient(RequestError::Transport(message))
}

/// Whether a dropped connection can be told from the end of the body (RFC 9112, section 6.3).
fn is_framed(version: Version, headers: &HeaderMap) -> bool {
    let is_chunked = |value: &HeaderValue| {
        let mut codings = value.to_str().unwrap_or_default().split(',');
        codings.any(|coding| coding.trim().eq_ignore_ascii_case("chunked"))
    };
    let has_chunks = headers.get_all(TRANSFER_ENCODING).iter().any(is_chunked);

    headers.contains_key(CONTENT_LENGTH) || (has_chunks && version != Version::HTTP_10)
}

/// Whether the error shows that no request was sent.
fn is_connect_error(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => error.kind() == io::ErrorKind::ConnectionRefused,
        ureq::Error::Timeout(Timeout::Resolve | Timeout::Connect)
        | ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed => true,
        _ => false,
    }
}

fn status_error(status: StatusCode, headers: &HeaderMap) -> AttemptError<RequestError> {
    let code = status.as_u16();
    let has_retry_after = headers.contains_key(RETRY_AFTER);
    // GitHub reports its rate limits with 403.
    let is_quota_used =
        matches!(code, 403 | 429) && header_number(headers, "x-ratelimit-remaining") == Some(0);

    let error = if code == 429 || (code == 403 && (has_retry_after || is_quota_used)) {
        RequestError::Throttled(status)
    } else if matches!(code, 408 | 500..) || has_retry_after {
        RequestError::Status(status)
    } else {
        return RequestError::Status(status).into();
    };

    let retry_after = if is_quota_used && !has_retry_after {
        time_until_reset(headers).unwrap_or_default()
    } else {
        retry_after(headers)
    };
    AttemptError::Transient { error, retry_after }
}

/// The time until `x-ratelimit-reset`, by the server's clock if it sends a `Date`.
fn time_until_reset(headers: &HeaderMap) -> Option<Duration> {
    let reset =
        header_number(headers, "x-ratelimit-reset").filter(|it| EPOCH_SECONDS.contains(it))?;
    let now = headers
        .get(DATE)
        .and_then(|date| DateTime::parse_from_rfc2822(date.to_str().ok()?).ok())
        .map_or_else(|| Utc::now().timestamp(), |date| date.timestamp());

    u64::try_from(reset - now).ok().map(Duration::from_secs)
}

fn header_number(headers: &HeaderMap, name: &str) -> Option<i64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

fn redirect(from: &Url, headers: &HeaderMap) -> Result<Url, RequestError> {
    let target = headers.get(LOCATION).and_then(|it| it.to_str().ok());
    let target = target.and_then(|target| from.join(target).ok());
    target
        .filter(|target| target.scheme() == "https" || target.scheme() == from.scheme())
        .ok_or(RequestError::Redirect)
}
