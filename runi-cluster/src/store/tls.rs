//! The cluster's certificate authority (CA) and the mTLS identities of its nodes. Nodes and clients
//! trust no other CA.
//!
//! Subject alternative names encode the role: `NAME.server.runi` for servers and `NAME.agent.runi`
//! for agents. `SERIAL.serial.runi` distinguishes nodes that reuse a name.

use chrono::{DateTime, Datelike, Days, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use runi_api::{ConnectError, SERVER_NAME};
use runi_state::create_private_file;
use rustls::RootCertStore;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};

/// The validity of server certificates. They are rotated daily, but open connections keep the old
/// one.
const SERVER_DAYS: u64 = 365;
/// The validity of agent certificates. Agents reconnect after each renewal.
const AGENT_DAYS: u64 = 30;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The TLS handshake timeout. The kernel accepts connections even for a stalled process.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const SERVER: &str = ".server.runi";
const AGENT: &str = ".agent.runi";
const SERIAL: &str = ".serial.runi";

fn other(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

/// The role that a node's certificate grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeRole {
    /// Replicates the cluster state, and also runs an agent.
    Server,
    /// Only executes runs.
    Agent,
}

/// The cluster's CA. Every server has its private key.
pub(crate) struct CertificateAuthority {
    /// As PEM.
    pub certificate: String,
    /// As PEM.
    pub key: String,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertificateAuthority(…)")
    }
}

impl CertificateAuthority {
    /// Loads the CA, creating it first for a new cluster.
    pub(crate) fn open(directory: &Path, is_new: bool) -> io::Result<Self> {
        let (certificate, key) = (directory.join("ca.pem"), directory.join("ca.key"));
        if is_new && !key.try_exists()? {
            let new = KeyPair::generate().map_err(other)?;
            let signed = ca_parameters()?.self_signed(&new).map_err(other)?;
            Self {
                certificate: signed.pem(),
                key: new.serialize_pem(),
            }
            .write(directory)?;
        }
        let read = |path: &Path| {
            std::fs::read_to_string(path)
                .map_err(|error| io::Error::other(format!("`{}`: {error}", path.display())))
        };
        Ok(Self {
            certificate: read(&certificate)?,
            key: read(&key)?,
        })
    }

    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        // Write the key last: if it is missing after a crash, the certificate was never used.
        runi_state::write_file(&directory.join("ca.pem"), self.certificate.as_bytes())?;
        create_private_file(directory, &directory.join("ca.key"), self.key.as_bytes())
    }

    /// Issues a node certificate. A server's certificate also covers its agent, and the `addresses`
    /// at which clients reach it.
    pub(crate) fn issue(
        &self,
        name: &str,
        serial: &str,
        role: NodeRole,
        addresses: &[String],
    ) -> io::Result<NodeIdentity> {
        let is_server = role == NodeRole::Server;
        let mut names = vec![format!("{name}{AGENT}"), format!("{serial}{SERIAL}")];
        if is_server {
            names.extend([SERVER_NAME.to_owned(), format!("{name}{SERVER}")]);
            names.extend(addresses.iter().cloned());
        }

        // Certificates name the CA, so its parameters must stay the same.
        let issuer = Issuer::new(
            ca_parameters()?,
            KeyPair::from_pem(&self.key).map_err(other)?,
        );
        let key = KeyPair::generate().map_err(other)?;
        let certificate = parameters(
            name,
            names,
            if is_server { SERVER_DAYS } else { AGENT_DAYS },
        )?
        .signed_by(&key, &issuer)
        .map_err(other)?;

        Ok(NodeIdentity::new(
            name,
            &self.certificate,
            certificate.pem(),
            key.serialize_pem(),
        ))
    }
}

fn ca_parameters() -> io::Result<CertificateParams> {
    let mut parameters = CertificateParams::new(Vec::new()).map_err(other)?;
    parameters.distinguished_name = common_name("Runi cluster");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters)
}

fn parameters(name: &str, names: Vec<String>, valid_days: u64) -> io::Result<CertificateParams> {
    let mut parameters = CertificateParams::new(names).map_err(other)?;
    parameters.distinguished_name = common_name(name);
    let date = |at: DateTime<Utc>| date_time_ymd(at.year(), at.month() as u8, at.day() as u8);
    // Backdate the certificate, so that clock skew cannot lock a node out.
    parameters.not_before = date(DateTime::UNIX_EPOCH);
    parameters.not_after = date(Utc::now() + Days::new(valid_days));
    Ok(parameters)
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// The mTLS identity of the local node: its certificate, its private key, and the CA certificate.
pub struct NodeIdentity {
    name: String,
    ca_certificate: String,
    certified: Mutex<Arc<CertificateWithKey>>,
}

/// A certificate and its key, as PEM.
struct CertificateWithKey {
    certificate: String,
    key: String,
    since: SystemTime,
}

impl CertificateWithKey {
    fn decode(&self) -> io::Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let certificate =
            CertificateDer::from_pem_slice(self.certificate.as_bytes()).map_err(other)?;
        Ok((
            vec![certificate],
            PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(other)?,
        ))
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl NodeIdentity {
    pub(crate) fn new(name: &str, ca_certificate: &str, certificate: String, key: String) -> Self {
        let certified = CertificateWithKey {
            certificate,
            key,
            since: SystemTime::now(),
        };
        Self {
            name: name.to_owned(),
            ca_certificate: ca_certificate.to_owned(),
            certified: Mutex::new(Arc::new(certified)),
        }
    }

    fn certified(&self) -> Arc<CertificateWithKey> {
        Arc::clone(&runi_model::lock(&self.certified))
    }

    /// When the current certificate was installed.
    pub(crate) fn since(&self) -> SystemTime {
        self.certified().since
    }

    /// Whether the certificate is due for renewal, or was installed under a wrong clock.
    pub(crate) fn is_old(&self) -> bool {
        self.since().elapsed().map_or(true, |age| age > DAY)
    }

    /// Installs the certificate of `new`. Open connections are not affected.
    pub(crate) fn replace(&self, new: &Self) {
        *runi_model::lock(&self.certified) = new.certified();
    }

    /// The name of this node in the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The CA certificate, as PEM.
    #[must_use]
    pub fn ca_certificate(&self) -> &str {
        &self.ca_certificate
    }

    /// Whether this node is a server rather than only an agent.
    #[must_use]
    pub fn is_server(&self) -> bool {
        CertificateDer::from_pem_slice(self.certified().certificate.as_bytes())
            .is_ok_and(|certificate| PeerIdentity::from_certificate(&certificate).is_server)
    }

    pub(crate) fn to_certificate(&self) -> runi_api::v1::Certificate {
        let own = self.certified();
        runi_api::v1::Certificate {
            certificate: own.certificate.clone(),
            key: own.key.clone(),
        }
    }

    /// A copy of this identity with a renewed certificate.
    #[must_use]
    pub fn renewed(&self, certificate: &runi_api::v1::Certificate) -> Self {
        Self::new(
            &self.name,
            &self.ca_certificate,
            certificate.certificate.clone(),
            certificate.key.clone(),
        )
    }

    /// Client certificates are optional: nodes use mTLS, and users send a bearer token.
    pub(crate) fn server_config(&self) -> io::Result<rustls::ServerConfig> {
        let provider = Arc::new(default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::new(self.roots()?),
            Arc::clone(&provider),
        );
        let verifier = verifier.allow_unauthenticated().build().map_err(other)?;
        let (certificates, key) = self.certified().decode()?;
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(other)?;
        let mut config = config
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates, key)
            .map_err(other)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }

    fn roots(&self) -> io::Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_slice(self.ca_certificate.as_bytes()).map_err(other)?)
            .map_err(other)?;
        Ok(roots)
    }

    /// Creates a lazily connected mTLS channel to a server.
    ///
    /// # Errors
    /// When the address cannot be used.
    pub fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        let own = self.certified();
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.ca_certificate))
            .identity(tonic::transport::Identity::from_pem(
                &own.certificate,
                &own.key,
            ))
            .domain_name(SERVER_NAME)
            .timeout(HANDSHAKE_TIMEOUT);

        let endpoint = Endpoint::from_shared(format!("https://{address}"))
            .and_then(|endpoint| endpoint.tls_config(tls));
        let endpoint = endpoint.map_err(|source| ConnectError::Endpoint {
            address: address.to_owned(),
            source,
        })?;

        let keep_alive = Duration::from_secs(2);
        let endpoint = endpoint
            .http2_keep_alive_interval(keep_alive)
            .keep_alive_timeout(keep_alive)
            .keep_alive_while_idle(true);
        Ok(endpoint
            .connect_timeout(Duration::from_millis(500))
            .connect_lazy())
    }
}

/// The identity in a peer's client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerIdentity {
    pub is_server: bool,
    /// The node name. `None` if the certificate does not belong to a node.
    pub node: Option<String>,
    pub serial: String,
}

impl PeerIdentity {
    /// Parses the names in a verified certificate.
    pub(crate) fn from_certificate(certificate: &CertificateDer<'_>) -> Self {
        let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else {
            return Self::default();
        };
        let names: BTreeSet<&str> = parsed.valid_dns_names().collect();
        Self {
            is_server: names.iter().any(|name| name.ends_with(SERVER)),
            node: names
                .iter()
                .find_map(|name| name.strip_suffix(AGENT))
                .map(str::to_owned),
            serial: names
                .iter()
                .find_map(|name| name.strip_suffix(SERIAL))
                .unwrap_or_default()
                .to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_encodes_the_node_role() {
        let directory = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::open(directory.path(), true).unwrap();
        let node = |role| {
            let identity = ca
                .issue("one", "s1", role, &["127.0.0.1".to_owned()])
                .unwrap();
            PeerIdentity::from_certificate(
                &CertificateDer::from_pem_slice(identity.certified().certificate.as_bytes())
                    .unwrap(),
            )
        };
        let owner = |is_server| PeerIdentity {
            is_server,
            node: Some("one".to_owned()),
            serial: "s1".to_owned(),
        };

        assert_eq!(
            [node(NodeRole::Server), node(NodeRole::Agent)],
            [owner(true), owner(false)]
        );
        assert_eq!(
            CertificateAuthority::open(directory.path(), false)
                .unwrap()
                .certificate,
            ca.certificate
        );
    }
}
