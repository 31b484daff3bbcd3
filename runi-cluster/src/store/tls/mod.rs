//! The mTLS identities of nodes.
//!
//! A node is known by its public key, which it generates itself and registers when it joins. So
//! whoever obtains the CA's key still cannot pass for a node. Certificates let clients and agents
//! recognize servers.

mod authority;
mod verify;

pub(crate) use authority::{CertificateAuthority, NodeRole};
pub(crate) use verify::{Peer, is_expired};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, SigningKey};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use runi_api::v1::Certificate;
use runi_api::{AgentClient, ConnectError, SERVER_NAME, connect_agent};
use runi_model::lock;
use rustls::ServerConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Identity};
use verify::{ProofOfPossession, ServerVerifier, ca_verifier};
use zeroize::Zeroizing;

/// The TLS handshake timeout. The kernel accepts connections even for a stalled process.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

fn other(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

/// A new P-256 key. The library's default curve differs between its versions.
pub(crate) fn generate_key() -> io::Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(other)
}

/// The public key of a node: an uncompressed P-256 point.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct NodePublicKey(Vec<u8>);

impl NodePublicKey {
    const LENGTH: usize = 65;

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == Self::LENGTH).then(|| Self(bytes.to_vec()))
    }

    /// The public key of a private key in PEM.
    pub(crate) fn of_private_key(key: &str) -> io::Result<Self> {
        let pair = KeyPair::from_pem(key).map_err(other)?;
        Ok(Self(pair.der_bytes().to_vec()))
    }

    fn of_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        let info = parsed.subject_public_key_info();
        let key = Self(info.last_chunk::<{ Self::LENGTH }>()?.to_vec());
        // Otherwise a key of another type could end in the bytes of a node's key.
        (key.subject_public_key_info() == *info).then_some(key)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl PublicKeyData for NodePublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl From<NodePublicKey> for String {
    fn from(key: NodePublicKey) -> Self {
        URL_SAFE_NO_PAD.encode(key.0)
    }
}

impl TryFrom<String> for NodePublicKey {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        URL_SAFE_NO_PAD.decode(text).map(Self)
    }
}

/// A node's signature of its own name. TLS ends at the first server, so this is what identifies the
/// node when that server forwards its call to the leader.
pub(crate) struct NodeProof<'t> {
    pub name: &'t str,
    signature: Vec<u8>,
}

impl<'t> NodeProof<'t> {
    fn message(name: &str) -> Vec<u8> {
        format!("runi 2026-12-31 proof of the node {name}").into_bytes()
    }

    fn sign(name: &str, key: &str) -> io::Result<String> {
        let pair = KeyPair::from_pem(key).map_err(other)?;
        let signature = pair.sign(&Self::message(name)).map_err(other)?;
        Ok(format!("{}.{}", URL_SAFE_NO_PAD.encode(signature), name))
    }

    pub(crate) fn parse(text: &'t str) -> Option<Self> {
        let (signature, name) = text.split_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        Some(Self { name, signature })
    }

    pub(crate) fn is_signed_by(&self, key: &NodePublicKey) -> bool {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &key.0)
            .verify(&Self::message(self.name), &self.signature)
            .is_ok()
    }
}

/// The mTLS identity of the local node, and what it trusts.
pub struct NodeIdentity {
    name: String,
    /// As PEM.
    private_key: Zeroizing<String>,
    proof: String,
    installed: Mutex<Arc<InstalledCertificate>>,
    /// The keys of the registered servers. Only servers know them.
    server_keys: Arc<Mutex<BTreeSet<NodePublicKey>>>,
}

struct InstalledCertificate {
    certificate: Certificate,
    ca: Arc<WebPkiServerVerifier>,
    since: SystemTime,
}

impl InstalledCertificate {
    fn new(certificate: Certificate) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            ca: ca_verifier(&certificate.ca_certificate)?,
            certificate,
            since: SystemTime::now(),
        }))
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
    pub(crate) fn new(name: &str, private_key: &str, certificate: Certificate) -> io::Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            private_key: Zeroizing::new(private_key.to_owned()),
            proof: NodeProof::sign(name, private_key)?,
            installed: Mutex::new(InstalledCertificate::new(certificate)?),
            server_keys: Arc::default(),
        })
    }

    fn installed(&self) -> Arc<InstalledCertificate> {
        Arc::clone(&lock(&self.installed))
    }

    /// When the current certificate was installed.
    pub(crate) fn since(&self) -> SystemTime {
        self.installed().since
    }

    /// Switches to a new certificate and its CA. Open connections are not affected.
    ///
    /// # Errors
    /// When the CA certificate is malformed.
    pub fn install(&self, certificate: Certificate) -> io::Result<()> {
        *lock(&self.installed) = InstalledCertificate::new(certificate)?;
        Ok(())
    }

    pub(crate) fn set_server_keys(&self, keys: BTreeSet<NodePublicKey>) {
        *lock(&self.server_keys) = keys;
    }

    /// The name of this node in the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The certificate of the CA that this node trusts, as PEM.
    #[must_use]
    pub fn ca_certificate(&self) -> String {
        self.installed().certificate.ca_certificate.clone()
    }

    /// For nodes and for Runi's own clients. Client certificates are optional: nodes use mTLS, and
    /// users send a bearer token.
    pub(crate) fn mutual_tls_config(&self) -> io::Result<ServerConfig> {
        let chain = &self.installed().certificate.chain;
        server_config(chain.as_bytes(), self.private_key.as_bytes(), true)
    }

    /// For browsers and other clients, which must not be asked for a certificate.
    pub(crate) fn public_tls_config(&self) -> io::Result<ServerConfig> {
        let chain = &self.installed().certificate.chain;
        server_config(chain.as_bytes(), self.private_key.as_bytes(), false)
    }

    /// Creates a lazily connected mTLS channel to a server.
    pub(crate) fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        let installed = self.installed();
        let identity = Identity::from_pem(&installed.certificate.chain, &self.private_key);
        let tls = ClientTlsConfig::new()
            .identity(identity)
            .domain_name(SERVER_NAME)
            .timeout(HANDSHAKE_TIMEOUT);
        let verifier = Arc::new(ServerVerifier {
            ca: Arc::clone(&installed.ca),
            registered: Arc::clone(&self.server_keys),
        });

        let endpoint = Endpoint::from_shared(format!("https://{address}"))
            .and_then(|endpoint| endpoint.tls_config_with_verifier(tls, verifier));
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

    /// Creates a lazily connected client for the `Agents` service of a server.
    ///
    /// # Errors
    /// When the address cannot be used.
    pub fn agent_client(&self, address: &str) -> Result<AgentClient, ConnectError> {
        connect_agent(self.channel(address)?, &self.proof)
    }
}

/// A TLS configuration from a certificate chain and its private key, both as PEM.
pub(crate) fn server_config(
    chain: &[u8],
    key: &[u8],
    asks_for_certificate: bool,
) -> io::Result<ServerConfig> {
    let chain: Result<_, _> = CertificateDer::pem_slice_iter(chain).collect();
    let key = PrivateKeyDer::from_pem_slice(key).map_err(other)?;

    let provider = Arc::new(default_provider());
    let verifier = ProofOfPossession(provider.signature_verification_algorithms);
    let builder = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(other)?;
    let builder = if asks_for_certificate {
        builder.with_client_cert_verifier(Arc::new(verifier))
    } else {
        builder.with_no_client_auth()
    };

    let mut config = builder
        .with_single_cert(chain.map_err(other)?, key)
        .map_err(other)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::authority::MAX_CROSS_CERTIFICATES;
    use super::*;

    const SERVER: NodeRole<'_> = NodeRole::Server { hosts: &[] };

    pub(crate) fn identity(ca: &CertificateAuthority, role: NodeRole<'_>) -> NodeIdentity {
        let private = generate_key().unwrap().serialize_pem();
        let public = NodePublicKey::of_private_key(&private).unwrap();
        NodeIdentity::new("one", &private, ca.issue("one", &public, role).unwrap()).unwrap()
    }

    fn peer(identity: &NodeIdentity) -> Peer {
        let chain = identity.installed().certificate.chain.clone();
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        Peer::from_chain(&chain.unwrap()).unwrap()
    }

    #[test]
    fn an_agent_cannot_pass_for_a_server() {
        let ca = CertificateAuthority::generate().unwrap();
        assert!(peer(&identity(&ca, SERVER)).is_server_under(&ca.certificate));
        assert!(!peer(&identity(&ca, NodeRole::Agent)).is_server_under(&ca.certificate));
    }

    #[test]
    fn trust_extends_to_later_generations_of_the_ca_but_not_to_earlier_ones() {
        let first = CertificateAuthority::generate().unwrap();
        let old_server = peer(&identity(&first, SERVER));

        let mut ca = first.clone();
        for rotations in 1..=MAX_CROSS_CERTIFICATES + 1 {
            ca = ca.rotated().unwrap();
            let server = peer(&identity(&ca, SERVER));

            assert!(server.is_server_under(&ca.certificate));
            assert_eq!(
                server.is_server_under(&first.certificate),
                rotations <= MAX_CROSS_CERTIFICATES
            );
            assert!(!old_server.is_server_under(&ca.certificate));
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_own_node() {
        let ca = CertificateAuthority::generate().unwrap();
        let [node, namesake] = [(); 2].map(|()| identity(&ca, NodeRole::Agent));
        let proof = NodeProof::parse(&node.proof).unwrap();

        assert_eq!(proof.name, peer(&node).name);
        assert!(proof.is_signed_by(&peer(&node).key));
        assert!(!proof.is_signed_by(&peer(&namesake).key));

        let renamed = node.proof.replace(".one", ".two");
        let renamed = NodeProof::parse(&renamed).unwrap();
        assert!(!renamed.is_signed_by(&peer(&node).key));
    }
}
