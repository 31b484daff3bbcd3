//! A gRPC client that authenticates with a bearer token over TLS.

use crate::MAX_MESSAGE;
use crate::v1::agents_client::AgentsClient;
use crate::v1::cluster_client::ClusterClient;
use rustls::RootCertStore;
use std::fmt;
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Error};
use tonic::{Request, Status};

/// The DNS name in every server certificate. Clients trust only their cluster's CA, so one name is
/// enough.
pub const SERVER_NAME: &str = "server.runi";

/// The TLS handshake timeout. A host can accept connections while its server process is stalled.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub type LoginsClient = crate::v1::logins_client::LoginsClient<Channel>;

/// The address and credentials for connecting to a cluster.
#[derive(Clone)]
pub struct Credentials {
    /// The server's `host:port`, such as `127.0.0.1:7411`, or the `https://` URL of a proxy.
    pub address: String,
    /// The cluster's CA certificate, as PEM.
    pub ca_certificate: String,
    pub token: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// An interceptor that adds the bearer token to each call.
#[derive(Clone)]
pub struct Bearer(MetadataValue<Ascii>);

impl Bearer {
    fn new(token: &str) -> Result<Self, ConnectError> {
        let mut value: MetadataValue<Ascii> = format!("Bearer {token}")
            .parse()
            .map_err(|_| ConnectError::InvalidToken)?;
        value.set_sensitive(true);
        Ok(Self(value))
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// Why a client cannot be configured. Network errors surface later, on the first call.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address or a certificate is malformed.
    #[error("`{address}`: {source}")]
    Endpoint { address: String, source: Error },
    #[error("the token has invalid characters")]
    InvalidToken,
}

/// An authenticated client for the `Cluster` service.
pub type Client = ClusterClient<InterceptedService<Channel, Bearer>>;

/// Creates a client that connects on its first call. Must be called inside a Tokio runtime.
///
/// # Errors
/// When the address, the certificate or the token cannot be used.
pub fn connect(credentials: &Credentials) -> Result<Client, ConnectError> {
    let channel =
        secure_channel(&credentials.address, &credentials.ca_certificate).map_err(|source| {
            ConnectError::Endpoint {
                address: credentials.address.clone(),
                source,
            }
        })?;
    let client = ClusterClient::with_interceptor(channel, Bearer::new(&credentials.token)?);
    Ok(client
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE))
}

/// A client for the `Agents` service.
pub type AgentClient = AgentsClient<InterceptedService<Channel, Bearer>>;

/// Creates a client that sends a node's `proof` over its mTLS channel.
///
/// # Errors
/// When the proof cannot be sent in a header.
pub fn connect_agent(channel: Channel, proof: &str) -> Result<AgentClient, ConnectError> {
    let client = AgentsClient::with_interceptor(channel, Bearer::new(proof)?);
    Ok(client.max_decoding_message_size(MAX_MESSAGE))
}

/// Whether an address is the URL of a proxy or load balancer, rather than a server's `host:port`.
#[must_use]
pub fn is_url(address: &str) -> bool {
    address.starts_with("https://")
}

/// Creates a lazily connected TLS channel. For a server, it trusts only the given CA certificate
/// (PEM). For [a URL](is_url), it verifies the host name, and also trusts the system's CAs.
///
/// # Errors
/// When the address or the CA certificate is invalid.
pub fn secure_channel(address: &str, ca_certificate: &str) -> Result<Channel, Error> {
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(ca_certificate))
        .timeout(HANDSHAKE_TIMEOUT);
    let (url, tls) = if is_url(address) {
        (address.to_owned(), tls.trust_anchors(system_roots().roots))
    } else {
        (format!("https://{address}"), tls.domain_name(SERVER_NAME))
    };

    let endpoint = Endpoint::from_shared(url)?.tls_config(tls)?;
    Ok(endpoint
        .connect_timeout(Duration::from_secs(5))
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5))
        .connect_lazy())
}

/// The system's CAs. Tonic's `tls-native-roots` feature would make every client in the
/// process fail without them, such as those of executors in a slice.
fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(runi_http::root_certificates().iter().cloned());
    roots
}
