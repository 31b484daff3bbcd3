//! How nodes recognize each other in a TLS handshake.

use super::{NodePublicKey, other};
use runi_api::SERVER_NAME;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

/// The other end of a connection, which has proven that it has the private key of its certificate.
/// Only the node registry can tell whether that key belongs to `name`.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub name: String,
    pub key: NodePublicKey,
    chain: Arc<[CertificateDer<'static>]>,
}

impl Peer {
    /// `None` unless the first certificate has the form of a node's.
    pub(crate) fn from_chain(chain: &[CertificateDer<'static>]) -> Option<Self> {
        let leaf = webpki::EndEntityCert::try_from(chain.first()?).ok()?;
        let (_, name) = leaf.valid_uri_names().next()?.rsplit_once('/')?;
        Some(Self {
            name: name.to_owned(),
            key: NodePublicKey::of_certificate(chain.first()?)?,
            chain: chain.into(),
        })
    }

    /// Whether this CA, or a later generation of it, has certified the peer as a server.
    pub(crate) fn is_server_under(&self, ca_certificate: &str) -> bool {
        let verify = || {
            let (leaf, intermediates) = self.chain.split_first()?;
            let name = ServerName::try_from(SERVER_NAME).ok()?;
            ca_verifier(ca_certificate)
                .ok()?
                .verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now())
                .ok()
        };
        verify().is_some()
    }
}

/// Whether the first certificate of a PEM chain has expired.
pub(crate) fn is_expired(chain: &[u8]) -> bool {
    let check = || {
        let first = CertificateDer::from_pem_slice(chain).ok()?;
        let leaf = webpki::EndEntityCert::try_from(&first).ok()?;
        // The validity period is checked before an issuer is looked for.
        let usage = webpki::KeyUsage::server_auth();
        leaf.verify_for_usage(&[], &[], &[], UnixTime::now(), usage, None, None)
            .err()
    };
    matches!(check(), Some(webpki::Error::CertExpired { .. }))
}

pub(super) fn ca_verifier(ca_certificate: &str) -> io::Result<Arc<WebPkiServerVerifier>> {
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(ca_certificate.as_bytes()).map_err(other)?;
    roots.add(certificate).map_err(other)?;

    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(default_provider()))
        .build()
        .map_err(other)
}

/// Accepts a server by its CA, or by its registered key. A server that has missed a rotation still
/// has a certificate from the old CA, and must be able to catch up.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub ca: Arc<WebPkiServerVerifier>,
    pub registered: Arc<Mutex<BTreeSet<NodePublicKey>>>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let key = NodePublicKey::of_certificate(leaf);
        if key.is_some_and(|key| runi_model::lock(&self.registered).contains(&key)) {
            return Ok(ServerCertVerified::assertion());
        }
        self.ca
            .verify_server_cert(leaf, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca.supported_verify_schemes()
    }
}

/// Only establishes that a client has the private key of its certificate, if it sends one. Each
/// request is then authorized by that key, as a [`Peer`].
#[derive(Debug)]
pub(super) struct ProofOfPossession(pub WebPkiSupportedAlgorithms);

impl ClientCertVerifier for ProofOfPossession {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_detected_without_the_issuer() {
        let valid_until = |year| {
            let mut params = rcgen::CertificateParams::new(["runi.example".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let key = rcgen::KeyPair::generate().unwrap();
            params.self_signed(&key).unwrap().pem()
        };

        assert!(is_expired(valid_until(2001).as_bytes()));
        assert!(!is_expired(valid_until(2999).as_bytes()));
    }
}
