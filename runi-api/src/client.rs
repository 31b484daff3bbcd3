//! A client with the identity of a person or a program.

use crate::MAX_MESSAGE;
use crate::v1::cluster_client::ClusterClient;
use std::fmt;
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Error};
use tonic::{Request, Status};

/// The name that the certificates of all servers have. Clients trust only the authority of their own cluster, so they need no other name.
pub const SERVER_NAME: &str = "server.runi";

/// How long a server may take to agree on the encryption. A machine can accept connections although its programs do not run.
const HANDSHAKE: Duration = Duration::from_secs(10);

pub type LoginsClient = crate::v1::logins_client::LoginsClient<Channel>;

/// How to reach a cluster, and as whom.
#[derive(Clone)]
pub struct Credentials {
    /// Such as `127.0.0.1:7411`.
    pub address: String,
    /// The certificate of the authority that signs the certificates of the servers, as PEM.
    pub authority: String,
    pub token: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// Adds the token to each call.
#[derive(Clone)]
pub struct Bearer(MetadataValue<Ascii>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert("authorization", self.0.clone());
        Ok(request)
    }
}

pub type Client = ClusterClient<InterceptedService<Channel, Bearer>>;

/// The first call opens the connection.
///
/// # Errors
/// When the address, the certificate or the token cannot be used.
pub fn connect(credentials: &Credentials) -> Result<Client, String> {
    let channel = secure_channel(&credentials.address, &credentials.authority)
        .map_err(|error| error.to_string())?;
    let mut token: MetadataValue<Ascii> = format!("Bearer {}", credentials.token)
        .parse()
        .map_err(|_| "the token has invalid characters".to_owned())?;
    token.set_sensitive(true);
    let client = ClusterClient::with_interceptor(channel, Bearer(token));
    Ok(client
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE))
}

/// A connection to a server whose certificate this authority has signed. The first call opens it.
///
/// # Errors
/// When the address or the certificate of the authority cannot be used.
pub fn secure_channel(address: &str, authority: &str) -> Result<Channel, Error> {
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(authority))
        .domain_name(SERVER_NAME)
        .timeout(HANDSHAKE);
    let endpoint = Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?;
    Ok(endpoint
        .connect_timeout(Duration::from_secs(5))
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5))
        .connect_lazy())
}
