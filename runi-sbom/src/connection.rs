//! Requests to a repository of an OCI registry: the login, repetitions, and limits for what a registry sends.

use crate::error::ArtifactError;
use crate::login::{Login, TokenService, is_local};
use crate::oci::Digest;
use reqwest::header::{
    ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, LOCATION, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use reqwest::{Method, RequestBuilder, StatusCode, Url};
use runi_model::error::with_causes;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The number of attempts for a request that fails for a reason that may go away.
const ATTEMPTS: u32 = 4;
/// The time before the second attempt. It doubles with each further one.
const DELAY: Duration = Duration::from_millis(500);
/// The longest time for which a registry can make Runi wait.
const MAX_DELAY: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum speed of a transfer in bytes per second.
const MIN_SPEED: usize = 10_000;
/// How long a token of the registry is used.
const TOKEN: Duration = Duration::from_secs(60);
/// The maximum size of a document in bytes. This is also the limit of the OCI specification for manifests.
const MAX_DOCUMENT: usize = 4 << 20;
const BYTES: &str = "application/octet-stream";
const USER_AGENT: &str = concat!("runi/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Request<'r> {
    pub method: Method,
    pub url: Url,
    /// The media type of the body, or else those that the answer may have.
    pub media_type: &'r str,
    pub body: &'r [u8],
    /// The maximum size of the answer in bytes, because a registry could send endless ones.
    pub limit: usize,
}

impl<'r> Request<'r> {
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

pub(crate) struct Answer {
    headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    pub(crate) fn header(&self, name: HeaderName) -> impl Iterator<Item = &str> {
        self.headers
            .get_all(name)
            .into_iter()
            .filter_map(|value| value.to_str().ok())
    }
}

enum Failure {
    /// It may go away. The registry may have said when.
    Temporary(String, Option<Duration>),
    Lasting(String),
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let reason = with_causes(&error);
        if error.is_builder() || error.is_timeout() {
            Self::Lasting(reason)
        } else {
            Self::Temporary(reason, None)
        }
    }
}

impl From<tokio::time::error::Elapsed> for Failure {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::Lasting("it is too slow".to_owned())
    }
}

struct Token {
    /// `None` if the registry has no tokens.
    value: Option<String>,
    since: Instant,
    may_write: bool,
}

pub(crate) struct Remote {
    runtime: Runtime,
    http: reqwest::Client,
    token: RefCell<Option<Token>>,
    login: Login,
    pub host: String,
    pub repository: String,
    /// The address of the repository, with a `/` at its end.
    base: Url,
}

impl Remote {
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
        let client = || {
            reqwest::Client::builder()
                .user_agent(USER_AGENT)
                .connect_timeout(TIMEOUT)
        };
        let (plain, secure) = (address("http")?, address("https")?);
        // A proxy is another machine, and must not see a password in clear text.
        let local = is_local(&plain)
            .then(|| client().no_proxy().build())
            .transpose()
            .map_err(|error| failed(host, error))?;
        let (http, base) = match local {
            Some(local) if !runtime.block_on(expects_tls(&local, &plain)) => (local, plain),
            Some(local) => (local, secure),
            None => (
                client()
                    .https_only(true)
                    .build()
                    .map_err(|error| failed(host, error))?,
                secure,
            ),
        };
        let (login, host, repository) = (Login::at(host), host.to_owned(), repository.to_owned());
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

    /// The address of a path in the repository.
    pub(crate) fn url(&self, path: &str) -> Result<Url, ArtifactError> {
        self.base.join(path).map_err(|error| self.failed(error))
    }

    /// Makes a request, again if it fails for a reason that may go away. `None` if what it should read does not exist.
    pub(crate) fn call(&self, request: &Request<'_>) -> Result<Option<Answer>, ArtifactError> {
        self.repeat(async || self.attempt(request).await)
    }

    /// Each attempt starts a new upload, because the registry may have kept a part of the last one.
    pub(crate) fn upload(&self, digest: &Digest, body: &[u8]) -> Result<(), ArtifactError> {
        let start = Request::new(Method::POST, self.url("blobs/uploads/")?, BYTES);
        self.repeat(async || {
            let place = self.attempt(&start).await?.and_then(|answer| {
                answer
                    .header(LOCATION)
                    .find_map(|place| start.url.join(place).ok())
            });
            let mut url = place
                .ok_or_else(|| Failure::Lasting("it does not say where to upload".to_owned()))?;
            url.query_pairs_mut()
                .append_pair("digest", &digest.to_string());
            self.attempt(&Request {
                body,
                ..Request::new(Method::PUT, url, BYTES)
            })
            .await
            .map(|_| ())
        })
    }

    fn repeat<T>(&self, work: impl AsyncFn() -> Result<T, Failure>) -> Result<T, ArtifactError> {
        let (mut attempt, mut delay) = (1, DELAY);
        loop {
            match self.runtime.block_on(work()) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Temporary(_, Some(wait))) if wait > MAX_DELAY => {
                    return Err(self.failed(format!(
                        "it is busy; try again in {} seconds",
                        wait.as_secs()
                    )));
                }
                Err(Failure::Temporary(reason, wait)) if attempt < ATTEMPTS => {
                    tracing::debug!(reason, attempt, "the registry is asked again");
                    std::thread::sleep(wait.unwrap_or(delay));
                    (attempt, delay) = (attempt + 1, delay * 2);
                }
                Err(Failure::Temporary(reason, _) | Failure::Lasting(reason)) => {
                    return Err(self.failed(reason));
                }
            }
        }
    }

    async fn attempt(&self, request: &Request<'_>) -> Result<Option<Answer>, Failure> {
        let (status, answer) = Self::exchange(request, self.prepare(request).await?).await?;
        self.judge(request, status, answer)
    }

    async fn exchange(
        request: &Request<'_>,
        prepared: RequestBuilder,
    ) -> Result<(StatusCode, Answer), Failure> {
        let allowed = |bytes: usize| TIMEOUT + Duration::from_secs((bytes / MIN_SPEED) as u64);
        let mut response = timeout(allowed(request.body.len()), prepared.send()).await??;
        let (status, start, mut body) = (response.status(), Instant::now(), Vec::new());
        let limit = if status.is_success() {
            request.limit
        } else {
            MAX_DOCUMENT
        };
        while let Some(part) = timeout(TIMEOUT, response.chunk()).await?? {
            if body.len() + part.len() > limit {
                return Err(Failure::Lasting(format!(
                    "it has sent more than {limit} bytes for `{}`",
                    request.url.path()
                )));
            }
            if start.elapsed() > allowed(body.len()) {
                return Err(Failure::Lasting("it is too slow".to_owned()));
            }
            body.extend_from_slice(&part);
        }
        Ok((
            status,
            Answer {
                headers: response.headers().clone(),
                body,
            },
        ))
    }

    fn judge(
        &self,
        request: &Request<'_>,
        status: StatusCode,
        answer: Answer,
    ) -> Result<Option<Answer>, Failure> {
        let reason = || {
            format!(
                "it answers {status} to {} {} {}",
                request.method,
                request.url.path(),
                String::from_utf8_lossy(&answer.body)
            )
        };
        match status.as_u16() {
            200..300 => Ok(Some(answer)),
            404 if !request.writes() => Ok(None),
            401 => Err(self.wrong_login()),
            429 | 500.. => Err(Failure::Temporary(
                reason(),
                answer.header(RETRY_AFTER).find_map(retry_after),
            )),
            _ => Err(Failure::Lasting(reason())),
        }
    }

    async fn prepare(&self, request: &Request<'_>) -> Result<RequestBuilder, Failure> {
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
        // A registry can name any address for an upload or for the next page, and only it may get the login.
        if request.url.origin() != self.base.origin() {
            return Ok(prepared);
        }
        Ok(match self.token(request.writes()).await? {
            Some(token) => prepared.bearer_auth(token),
            None => self.login.add_to(prepared),
        })
    }

    async fn token(&self, may_write: bool) -> Result<Option<String>, Failure> {
        if let Some(token) = self
            .token
            .borrow()
            .as_ref()
            .filter(|token| token.since.elapsed() < TOKEN && (token.may_write || !may_write))
        {
            return Ok(token.value.clone());
        }
        let value = if matches!(self.login, Login::Token(_)) {
            None
        } else {
            self.new_token(may_write).await?
        };
        *self.token.borrow_mut() = Some(Token {
            value: value.clone(),
            since: Instant::now(),
            may_write,
        });
        Ok(value)
    }

    /// `None` if the registry has no tokens.
    async fn new_token(&self, may_write: bool) -> Result<Option<String>, Failure> {
        let mut start = Request::new(Method::GET, self.base.clone(), "");
        start.url.set_path("/v2/");
        let (status, answer) = Self::exchange(&start, self.http.get(start.url.clone())).await?;
        let Some(service) = answer
            .header(WWW_AUTHENTICATE)
            .find_map(TokenService::parse)
        else {
            // A busy registry does not say how to log in.
            return if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                self.judge(&start, status, answer).map(|_| None)
            } else {
                Ok(None)
            };
        };
        let request = Request::new(
            Method::GET,
            service
                .url(&self.base, &self.repository, may_write)
                .map_err(Failure::Lasting)?,
            "",
        );
        let (status, answer) = Self::exchange(
            &request,
            self.login.add_to(self.http.get(request.url.clone())),
        )
        .await?;
        let answer = if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
            None
        } else {
            self.judge(&request, status, answer)?
        };
        answer
            .and_then(|answer| TokenService::token(&answer.body))
            .map(Some)
            .ok_or_else(|| self.wrong_login())
    }

    fn wrong_login(&self) -> Failure {
        Failure::Lasting(format!(
            "it demands another login; run `docker login {}`",
            self.host
        ))
    }
}

fn failed(host: &str, reason: impl ToString) -> ArtifactError {
    // The registry may have written it, and the output must not look like other lines of Runi.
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

/// A server with TLS answers a plain request with 400, or not with HTTP at all. This request has no login.
async fn expects_tls(client: &reqwest::Client, plain: &Url) -> bool {
    let mut url = plain.clone();
    url.set_path("/v2/");
    match client.get(url).timeout(TIMEOUT).send().await {
        Ok(answer) => answer.status() == StatusCode::BAD_REQUEST,
        Err(_) => true,
    }
}

/// The value of `Retry-After` is a number of seconds or a time.
fn retry_after(text: &str) -> Option<Duration> {
    let until = || {
        chrono::DateTime::parse_from_rfc2822(text)
            .ok()
            .map(|time| time.timestamp() - chrono::Utc::now().timestamp())
    };
    text.parse()
        .ok()
        .or_else(|| Some(u64::try_from(until()?).unwrap_or_default()))
        .map(Duration::from_secs)
}
