//! The HTTP layer of the [OCI distribution](https://github.com/opencontainers/distribution-spec)
//! client: authentication, retries, and limits on response size and speed.

use crate::error::ArtifactError;
use crate::login::{RegistryCredentials, TokenService};
use crate::oci::Digest;
use reqwest::header::{
    ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, LOCATION, WWW_AUTHENTICATE,
};
use reqwest::{Method, RequestBuilder, StatusCode, Url};
use runi_http::{AttemptError, ClientBuilder, RetryPolicy, is_loopback, retry_after};
use runi_model::error::with_causes;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::time::timeout;

const RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_millis(500)).max_attempts(4);
/// The longest `Retry-After` that is honored.
const MAX_DELAY: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum speed of a transfer in bytes per second.
const MIN_SPEED: usize = 10_000;
/// How long a bearer token is reused.
const TOKEN_TTL: Duration = Duration::from_secs(60);
/// The maximum size of a document in bytes. This is also the limit of the OCI specification for
/// manifests.
const MAX_DOCUMENT: usize = 4 << 20;
const BYTES: &str = "application/octet-stream";

pub(crate) struct RegistryRequest<'r> {
    pub method: Method,
    pub url: Url,
    /// The `Content-Type` of a write, or the `Accept` header of a read.
    pub media_type: &'r str,
    pub body: &'r [u8],
    /// The maximum response size in bytes. A hostile registry could send an endless body.
    pub limit: usize,
}

impl<'r> RegistryRequest<'r> {
    pub(crate) fn new(method: Method, url: Url, media_type: &'r str) -> Self {
        Self {
            method,
            url,
            media_type,
            body: &[],
            limit: MAX_DOCUMENT,
        }
    }

    fn writes(&self) -> bool {
        !self.method.is_safe()
    }
}

pub(crate) struct RegistryResponse {
    headers: HeaderMap,
    pub body: Vec<u8>,
}

impl RegistryResponse {
    pub(crate) fn header(&self, name: HeaderName) -> impl Iterator<Item = &str> {
        self.headers
            .get_all(name)
            .into_iter()
            .filter_map(|value| value.to_str().ok())
    }
}

/// Why a request failed. Each message is shown after the registry's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", with_causes(.0))]
    Transport(reqwest::Error),
    #[error("it is too slow")]
    TooSlow,
    #[error("it has sent more than {limit} bytes for `{path}`")]
    TooLarge { limit: usize, path: String },
    #[error("it responded with {status} to {method} {path} {body}")]
    Status {
        status: StatusCode,
        method: Method,
        path: String,
        body: String,
    },
    #[error("it is busy; try again in {} seconds", .0.as_secs())]
    Busy(Duration),
    #[error("it does not say where to upload")]
    NoUploadLocation,
    #[error("it wants the login at `{0}`, which is not an address with `https://`")]
    InsecureTokenService(String),
    #[error("it demands another login; run `docker login {0}`")]
    Unauthorized(String),
}

type AttemptResult<T> = Result<T, AttemptError<RequestError>>;

/// Awaits a network operation. Timeouts are not retried, because they have taken long enough.
async fn with_timeout<T>(
    limit: Duration,
    operation: impl Future<Output = reqwest::Result<T>>,
) -> AttemptResult<T> {
    match timeout(limit, operation).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if error.is_builder() || error.is_timeout() => {
            Err(RequestError::Transport(error).into())
        }
        Ok(Err(error)) => Err(AttemptError::transient(RequestError::Transport(error))),
        Err(_) => Err(RequestError::TooSlow.into()),
    }
}

struct CachedToken {
    /// `None` if the registry does not use token authentication.
    value: Option<String>,
    since: Instant,
    may_write: bool,
}

pub(crate) struct RegistryClient {
    runtime: Runtime,
    http: reqwest::Client,
    token: RefCell<Option<CachedToken>>,
    login: RegistryCredentials,
    pub host: String,
    pub repository: String,
    /// The repository URL, with a trailing slash.
    base: Url,
}

impl RegistryClient {
    pub(crate) fn connect(host: &str, repository: &str) -> Result<Self, ArtifactError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| failed(host, error))?;
        let server = if host == "docker.io" {
            "index.docker.io"
        } else {
            host
        };
        let address = |scheme: &str| {
            Url::parse(&format!("{scheme}://{server}/v2/{repository}/"))
                .map_err(|error| failed(host, error))
        };
        let (plain, secure) = (address("http")?, address("https")?);

        // As with Docker, a loopback registry may use plain HTTP. Blobs often redirect to a CDN.
        let is_local = is_loopback(&secure);
        let http = ClientBuilder::for_url(secure.as_str())
            .connect_timeout(TIMEOUT)
            .follow_redirects()
            .async_config()
            .https_only(!is_local)
            .build()
            .map_err(|error| failed(host, error))?;
        let base = if is_local && !runtime.block_on(expects_tls(&http, &plain)) {
            plain
        } else {
            secure
        };

        let login = RegistryCredentials::for_host(host);
        let host = host.to_owned();
        let repository = repository.to_owned();
        Ok(Self {
            runtime,
            http,
            token: RefCell::default(),
            login,
            host,
            repository,
            base,
        })
    }

    pub(crate) fn failed(&self, reason: impl ToString) -> ArtifactError {
        failed(&self.host, reason)
    }

    /// Resolves a path against the repository URL.
    pub(crate) fn url(&self, path: &str) -> Result<Url, ArtifactError> {
        self.base.join(path).map_err(|error| self.failed(error))
    }

    /// Sends a request, and retries transient errors. `None` if a read gets a 404.
    pub(crate) fn call(
        &self,
        request: &RegistryRequest<'_>,
    ) -> Result<Option<RegistryResponse>, ArtifactError> {
        self.with_retries(async || self.attempt(request).await)
    }

    /// Each attempt starts a new upload, because the registry may have kept a part of the last one.
    pub(crate) fn upload(&self, digest: &Digest, body: &[u8]) -> Result<(), ArtifactError> {
        let start = RegistryRequest::new(Method::POST, self.url("blobs/uploads/")?, BYTES);
        self.with_retries(async || {
            let location = self.attempt(&start).await?.and_then(|response| {
                response
                    .header(LOCATION)
                    .find_map(|location| start.url.join(location).ok())
            });
            let mut url = location.ok_or(RequestError::NoUploadLocation)?;
            url.query_pairs_mut()
                .append_pair("digest", &digest.to_string());
            self.attempt(&RegistryRequest {
                body,
                ..RegistryRequest::new(Method::PUT, url, BYTES)
            })
            .await
            .map(|_| ())
        })
    }

    fn with_retries<T>(
        &self,
        work: impl AsyncFn() -> AttemptResult<T>,
    ) -> Result<T, ArtifactError> {
        RETRY
            .run(|_| self.runtime.block_on(work()))
            .map_err(|error| self.failed(error))
    }

    async fn attempt(
        &self,
        request: &RegistryRequest<'_>,
    ) -> AttemptResult<Option<RegistryResponse>> {
        let (status, response) = Self::exchange(request, self.prepare(request).await?).await?;
        self.check_status(request, status, response)
    }

    async fn exchange(
        request: &RegistryRequest<'_>,
        prepared: RequestBuilder,
    ) -> AttemptResult<(StatusCode, RegistryResponse)> {
        let allowed = |bytes: usize| TIMEOUT + Duration::from_secs((bytes / MIN_SPEED) as u64);
        let mut response = with_timeout(allowed(request.body.len()), prepared.send()).await?;
        let (status, start, mut body) = (response.status(), Instant::now(), Vec::new());
        let limit = if status.is_success() {
            request.limit
        } else {
            MAX_DOCUMENT
        };

        while let Some(part) = with_timeout(TIMEOUT, response.chunk()).await? {
            if body.len() + part.len() > limit {
                return Err(RequestError::TooLarge {
                    limit,
                    path: request.url.path().to_owned(),
                }
                .into());
            }
            if start.elapsed() > allowed(body.len()) {
                return Err(RequestError::TooSlow.into());
            }
            body.extend_from_slice(&part);
        }

        Ok((
            status,
            RegistryResponse {
                headers: response.headers().clone(),
                body,
            },
        ))
    }

    fn check_status(
        &self,
        request: &RegistryRequest<'_>,
        status: StatusCode,
        response: RegistryResponse,
    ) -> AttemptResult<Option<RegistryResponse>> {
        let error = || RequestError::Status {
            status,
            method: request.method.clone(),
            path: request.url.path().to_owned(),
            body: String::from_utf8_lossy(&response.body).into_owned(),
        };

        match status.as_u16() {
            200..300 => Ok(Some(response)),
            404 if !request.writes() => Ok(None),
            401 => Err(self.unauthorized()),
            429 | 500.. => match retry_after(&response.headers) {
                delay if delay > MAX_DELAY => Err(RequestError::Busy(delay).into()),
                retry_after => Err(AttemptError::Transient {
                    error: error(),
                    retry_after,
                }),
            },
            _ => Err(error().into()),
        }
    }

    async fn prepare(&self, request: &RegistryRequest<'_>) -> AttemptResult<RequestBuilder> {
        let prepared = self
            .http
            .request(request.method.clone(), request.url.clone());
        let prepared = if request.writes() {
            prepared
                .header(CONTENT_TYPE, request.media_type)
                .header(CONTENT_LENGTH, request.body.len())
                .body(request.body.to_vec())
        } else {
            prepared.header(ACCEPT, request.media_type)
        };
        // Upload and pagination URLs can point anywhere, and only the registry may see the
        // credentials.
        if request.url.origin() != self.base.origin() {
            return Ok(prepared);
        }
        Ok(match self.token(request.writes()).await? {
            Some(token) => prepared.bearer_auth(token),
            None => self.login.add_to(prepared),
        })
    }

    async fn token(&self, may_write: bool) -> AttemptResult<Option<String>> {
        if let Some(token) =
            self.token.borrow().as_ref().filter(|token| {
                token.since.elapsed() < TOKEN_TTL && (token.may_write || !may_write)
            })
        {
            return Ok(token.value.clone());
        }
        let value = if matches!(self.login, RegistryCredentials::Token(_)) {
            None
        } else {
            self.new_token(may_write).await?
        };
        *self.token.borrow_mut() = Some(CachedToken {
            value: value.clone(),
            since: Instant::now(),
            may_write,
        });
        Ok(value)
    }

    /// `None` if the registry does not use token authentication.
    async fn new_token(&self, may_write: bool) -> AttemptResult<Option<String>> {
        let mut start = RegistryRequest::new(Method::GET, self.base.clone(), "");
        start.url.set_path("/v2/");
        let (status, response) = Self::exchange(&start, self.http.get(start.url.clone())).await?;
        let Some(service) = response
            .header(WWW_AUTHENTICATE)
            .find_map(TokenService::parse)
        else {
            // An overloaded registry sends no authentication challenge.
            return if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                self.check_status(&start, status, response).map(|_| None)
            } else {
                Ok(None)
            };
        };

        let request = RegistryRequest::new(
            Method::GET,
            service.url(&self.base, &self.repository, may_write)?,
            "",
        );
        let (status, response) = Self::exchange(
            &request,
            self.login.add_to(self.http.get(request.url.clone())),
        )
        .await?;

        let response = if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
            None
        } else {
            self.check_status(&request, status, response)?
        };
        response
            .and_then(|response| TokenService::token(&response.body))
            .map(Some)
            .ok_or_else(|| self.unauthorized())
    }

    fn unauthorized(&self) -> AttemptError<RequestError> {
        RequestError::Unauthorized(self.host.clone()).into()
    }
}

fn failed(host: &str, reason: impl ToString) -> ArtifactError {
    // The text may come from the registry, which must not be able to forge Runi's output.
    let reason: String = reason
        .to_string()
        .chars()
        .take(300)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    ArtifactError::Registry {
        host: host.to_owned(),
        reason: reason.trim_end().to_owned(),
    }
}

/// Probes without credentials. A TLS server responds to plain HTTP with 400, or not at all.
async fn expects_tls(client: &reqwest::Client, plain: &Url) -> bool {
    let mut url = plain.clone();
    url.set_path("/v2/");
    match client.get(url).timeout(TIMEOUT).send().await {
        Ok(response) => response.status() == StatusCode::BAD_REQUEST,
        Err(_) => true,
    }
}
