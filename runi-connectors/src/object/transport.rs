//! The HTTP client of object stores.
//!
//! It replaces the one of `object_store`, which follows every redirect, and sends session tokens and
//! encryption keys along to other hosts.

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, SpawnService,
};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::redirect::Policy;
use reqwest::{Body, Certificate, NoProxy, Proxy};
use runi_http::ClientBuilder;
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::runtime::Handle;

const MAX_REDIRECTS: usize = 10;

type SettingsError = Box<dyn Error + Send + Sync>;

/// Creates the clients of a store and of its credential providers.
#[derive(Debug)]
pub(super) struct StoreConnector {
    /// The runtime that runs all requests.
    pub(super) runtime: Handle,
    /// Whether requests may have credentials, so that redirects must stay on the same server.
    pub(super) has_credentials: bool,
}

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self
            .client(options)
            .map_err(|source| object_store::Error::Generic {
                store: "HTTP client",
                source,
            })?;
        let service = SpawnService::new(StoreTransport(client), self.runtime.clone());
        Ok(HttpClient::new(service))
    }
}

impl StoreConnector {
    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, SettingsError> {
        let setting = |key: Key| options.get_config_value(&key);
        let flag = |key: Key| setting(key).map_or(Ok(false), |text| parse_flag(&text));
        let duration = |key: Key| setting(key).as_deref().map(parse_duration).transpose();

        // The size of an object is the length of its response, so that must not be decompressed.
        let mut builder = ClientBuilder::async_config_for_any_url()
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .http1_only()
            .redirect(self.redirects())
            .referer(false)
            .https_only(!flag(Key::AllowHttp)?)
            .tls_danger_accept_invalid_certs(flag(Key::AllowInvalidCertificates)?);

        if let Some(timeout) = duration(Key::Timeout)? {
            builder = builder.timeout(timeout);
        }
        if let Some(timeout) = duration(Key::ConnectTimeout)? {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(timeout) = duration(Key::PoolIdleTimeout)? {
            builder = builder.pool_idle_timeout(timeout);
        }
        if let Some(connections) = setting(Key::PoolMaxIdlePerHost) {
            builder = builder.pool_max_idle_per_host(connections.parse()?);
        }
        if let Some(name) = setting(Key::UserAgent) {
            builder = builder.user_agent(name);
        }

        if let Some(url) = setting(Key::ProxyUrl) {
            let excluded = setting(Key::ProxyExcludes).unwrap_or_default();
            let excluded = format!("localhost,127.0.0.0/8,::1,{excluded}");
            let excluded = NoProxy::from_string(excluded.trim_end_matches(','));
            builder = builder
                .no_proxy()
                .proxy(Proxy::all(url)?.no_proxy(excluded));

            if let Some(pem) = setting(Key::ProxyCaCertificate) {
                builder = builder.tls_certs_merge([Certificate::from_pem(pem.as_bytes())?]);
            }
        }

        Ok(builder.build()?)
    }

    fn redirects(&self) -> Policy {
        if !self.has_credentials {
            return Policy::limited(MAX_REDIRECTS);
        }

        Policy::custom(|attempt| {
            let (next, previous) = (attempt.url().origin(), attempt.previous());
            if previous.len() <= MAX_REDIRECTS && previous.iter().all(|url| url.origin() == next) {
                attempt.follow()
            } else {
                attempt.stop()
            }
        })
    }
}

/// Accepts the spellings of `object_store`.
fn parse_flag(text: &str) -> Result<bool, SettingsError> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Ok(true),
        "0" | "false" | "off" | "no" | "n" => Ok(false),
        _ => Err("cannot parse a setting as boolean".into()),
    }
}

/// Parses a duration such as `30s` or `1m 30s`.
fn parse_duration(text: &str) -> Result<Duration, SettingsError> {
    let mut total = Duration::ZERO;
    for part in text.trim().split(' ') {
        let part: runi_model::scalar::Duration = part.parse()?;
        total = total.saturating_add(Duration::from_millis(part.ms));
    }
    Ok(total)
}

/// A web server has answered with one page of several, where a whole file was expected.
#[derive(Debug, thiserror::Error)]
#[error("the response has a next page; add `next=link` to the source to read all pages")]
pub(super) struct HasNextPage;

#[derive(Debug, Clone)]
struct StoreTransport(reqwest::Client);

#[async_trait]
impl HttpService for StoreTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let request = request.map(|body| match body.as_bytes().cloned() {
            Some(bytes) => Body::from(bytes),
            None => Body::wrap(body),
        });
        let request = reqwest::Request::try_from(request).map_err(classify)?;

        let response: http::Response<Body> =
            self.0.execute(request).await.map_err(classify)?.into();
        if runi_http::next_link(response.headers()).is_some() {
            return Err(HttpError::new(HttpErrorKind::Unknown, HasNextPage));
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
    }
}

/// Tells `object_store` whether it may repeat the request.
fn classify(error: reqwest::Error) -> HttpError {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};

    let mut cause = error.source();
    while let Some(outer) = cause.filter(|cause| !cause.is::<io::Error>()) {
        cause = outer.source();
    }
    let system_error = cause
        .and_then(|cause| cause.downcast_ref::<io::Error>())
        .map(io::Error::kind);

    let kind = match system_error {
        _ if error.is_timeout() => HttpErrorKind::Timeout,
        _ if error.is_connect() => HttpErrorKind::Connect,
        _ if error.is_decode() => HttpErrorKind::Decode,
        Some(BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof) => {
            HttpErrorKind::Interrupted
        }
        // The server has closed an idle connection.
        None if error.is_request() => HttpErrorKind::Request,
        _ => HttpErrorKind::Unknown,
    };
    // The URL may contain a signature.
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use crate::object::{ObjectStores, StoreSettings, wait};
    use object_store::ObjectStoreExt;
    use std::io::{BufRead, BufReader, Error, ErrorKind, Write};
    use std::net::TcpListener;

    /// Starts a server that responds to one request, and returns its URL. `head` is the status,
    /// followed by any headers.
    fn serve(head: impl Into<String>) -> String {
        let head = head.into();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream)
                .lines()
                .map(Result::unwrap)
                .find(String::is_empty)
                .unwrap();
            write!(stream, "HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        url
    }

    /// A server that redirects to another one, which does not have the object.
    fn serve_redirect() -> String {
        let other = serve("404 Not Found");
        serve(format!("307 Temporary Redirect\r\nlocation: {other}/a.csv"))
    }

    fn head_error(address: &str, settings: &[(&str, &str)]) -> Error {
        let values = settings
            .iter()
            .chain(&[("AWS_ALLOW_HTTP", "true")])
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let stores = ObjectStores::new(StoreSettings {
            values: values.collect(),
            ..StoreSettings::default()
        });

        let (store, path) = stores.get(address).unwrap();
        wait(async move { store.head(&path).await }).unwrap_err()
    }

    #[test]
    fn loopback_requests_bypass_the_proxy() {
        let (endpoint, proxy) = (serve("404 Not Found"), serve("403 Forbidden"));
        let settings = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_PROXY_URL", proxy.as_str()),
            ("AWS_SKIP_SIGNATURE", "true"),
        ];

        let error = head_error("s3://bucket/a.csv", &settings);
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    }

    #[test]
    fn a_session_token_is_not_redirected_to_another_server() {
        let endpoint = serve_redirect();
        let settings = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            ("AWS_SESSION_TOKEN", "c"),
        ];

        let error = head_error("s3://bucket/a.csv", &settings);
        assert!(error.to_string().contains("307"), "{error}");
    }

    #[test]
    fn a_web_server_may_redirect_to_another_one() {
        let error = head_error(&format!("{}/a.csv", serve_redirect()), &[]);
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    }
}
