//! Builds HTTP clients with one policy for trusted CAs, proxies and redirects.

use reqwest::redirect::Policy;
use reqwest::{NoProxy, Proxy};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use std::sync::LazyLock;
use std::time::Duration;
use ureq::config::ConfigBuilder;
use ureq::tls::{Certificate, TlsConfig};
use ureq::typestate::AgentScope;
use url::{Host, Url};

const USER_AGENT: &str = concat!("runi/", env!("CARGO_PKG_VERSION"));

/// The CA certificates that TLS clients trust by default, loaded once per process.
///
/// They come from `SSL_CERT_FILE` and `SSL_CERT_DIR` if either is set, and otherwise from the
/// system trust store. A system without one, such as a minimal container, gets Mozilla's roots.
#[must_use]
pub fn root_certificates() -> &'static [CertificateDer<'static>] {
    static ROOTS: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(load_roots);
    &ROOTS
}

fn load_roots() -> Vec<CertificateDer<'static>> {
    let loaded = rustls_native_certs::load_native_certs();
    for error in &loaded.errors {
        tracing::debug!(%error, "cannot load CA certificates");
    }

    // Trust stores can contain malformed certificates, and `reqwest` fails on the first one.
    let mut roots = loaded.certs;
    roots.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());

    // A mistyped path must not widen trust from a private CA to every public one.
    let is_overridden = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
        .iter()
        .any(|name| std::env::var_os(name).is_some_and(|path| !path.is_empty()));
    if roots.is_empty() && !is_overridden {
        return webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
    }
    roots
}

/// Whether the host of `url` is `localhost` or a loopback address.
#[must_use]
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// The proxies of the environment, with exceptions for loopback servers.
fn proxies() -> Vec<Proxy> {
    let read = |name: &str| {
        std::env::var(name)
            .or_else(|_| std::env::var(name.to_ascii_lowercase()))
            .ok()
    };
    let excluded = format!(
        "localhost,127.0.0.0/8,::1,{}",
        read("NO_PROXY").unwrap_or_default()
    );

    [
        read("HTTP_PROXY").map(Proxy::http),
        read("HTTPS_PROXY").map(Proxy::https),
        read("ALL_PROXY").map(Proxy::all),
    ]
    .into_iter()
    .filter_map(|proxy| proxy?.ok())
    .map(|proxy| proxy.no_proxy(NoProxy::from_string(excluded.trim_end_matches(','))))
    .collect()
}

/// Configures an HTTP client. By default, the client:
///
/// - trusts [`root_certificates`];
/// - honors `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, except for loopback servers;
/// - does not follow redirects, which could send credentials to another host;
/// - returns 4xx and 5xx responses instead of turning them into errors;
/// - has no timeout.
#[derive(Debug, Clone)]
#[must_use]
pub struct ClientBuilder {
    roots: Option<Vec<CertificateDer<'static>>>,
    timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
    max_redirects: u8,
    bypass_proxy: bool,
}

impl ClientBuilder {
    /// Private, because a blocking client needs its URL to decide whether to use a proxy.
    const REMOTE: Self = Self {
        roots: None,
        timeout: None,
        connect_timeout: None,
        max_redirects: 0,
        bypass_proxy: false,
    };

    /// A client for the server at `url`.
    ///
    /// Loopback servers are reached directly: a proxy would connect to its own loopback
    /// interface, and could read credentials that are sent without TLS.
    pub fn for_url(url: &str) -> Self {
        let Some(url) = Url::parse(url).ok().filter(is_loopback) else {
            return Self::REMOTE;
        };
        Self {
            // Loading the trust store takes longer than a local request.
            roots: (url.scheme() == "http").then(Vec::new),
            bypass_proxy: true,
            ..Self::REMOTE
        }
    }

    /// The configuration of an async client for several servers. It chooses the proxy per request.
    pub fn async_config_for_any_url() -> reqwest::ClientBuilder {
        Self::REMOTE.async_config()
    }

    /// Limits a whole request, from the DNS lookup to the last byte of the response.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Limits the time to establish a connection.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Follows up to ten redirects. `Authorization` is not forwarded to other hosts.
    pub fn follow_redirects(mut self) -> Self {
        self.max_redirects = 10;
        self
    }

    /// Builds a blocking client.
    #[must_use]
    pub fn blocking(&self) -> ureq::Agent {
        self.blocking_config().build().into()
    }

    /// The configuration of [`Self::blocking`], for callers that tune the transport.
    #[must_use]
    pub fn blocking_config(&self) -> ConfigBuilder<AgentScope> {
        let roots = self
            .roots()
            .iter()
            .map(|root| Certificate::from_der(root).to_owned());
        let config = ureq::Agent::config_builder()
            .user_agent(USER_AGENT)
            .tls_config(TlsConfig::builder().root_certs(roots.into()).build())
            .timeout_global(self.timeout)
            .timeout_connect(self.connect_timeout)
            .max_redirects(self.max_redirects.into())
            .http_status_as_error(false);

        if self.bypass_proxy {
            config.proxy(None)
        } else {
            config
        }
    }

    /// The configuration of an async client.
    pub fn async_config(&self) -> reqwest::ClientBuilder {
        let roots = self
            .roots()
            .iter()
            .filter_map(|root| reqwest::Certificate::from_der(root).ok());
        let redirects = match self.max_redirects {
            0 => Policy::none(),
            limit => Policy::limited(limit.into()),
        };
        let mut config = reqwest::Client::builder()
            .user_agent(USER_AGENT)
            .tls_certs_only(roots)
            .redirect(redirects)
            .no_proxy();

        if let Some(timeout) = self.timeout {
            config = config.timeout(timeout);
        }
        if let Some(timeout) = self.connect_timeout {
            config = config.connect_timeout(timeout);
        }
        if !self.bypass_proxy {
            config = proxies()
                .into_iter()
                .fold(config, reqwest::ClientBuilder::proxy);
        }
        config
    }

    fn roots(&self) -> &[CertificateDer<'static>] {
        match &self.roots {
            Some(roots) => roots,
            None => root_certificates(),
        }
    }
}
