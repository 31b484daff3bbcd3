//! Mutual TLS for the driver's port and the shuffle ports of the executors.
//!
//! Both ends of the driver's port derive the same certificate authority (CA) from the join token,
//! so the token itself is never sent. Shuffle ports trust another CA, whose key never leaves the
//! driver's memory. Each executor gets its own certificate from it when it joins.

use crate::error::DistributedError;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519,
};
use runi_io::sealed::RunKey;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use zeroize::Zeroizing;

/// The name in the driver's certificate.
pub(crate) const DRIVER: &str = "driver.runi";

/// The name in the certificate of every executor.
pub(crate) const EXECUTOR: &str = "executor.runi";

/// The kernel accepts connections even for a frozen process.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Anyone who can connect sees a certificate, and could test guesses of the token against it. So a
/// token must look like 256 random bits, which no passphrase does.
const MIN_TOKEN_DIGITS: usize = 64;

/// The least number of different substrings of four characters. A random token of the minimum length
/// has up to 61, and one that repeats a word has as many as that word has letters.
const MIN_DISTINCT_SUBSTRINGS: usize = 20;

/// The start of an Ed25519 private key in PKCS #8 (RFC 8410, section 10.3), before its seed.
const ED25519_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

const ACTION: &str = "create a certificate";

/// The secret that admits executors to a driver. Whoever has it can read all data of the run.
#[derive(Clone)]
pub struct JoinToken(Zeroizing<String>);

impl JoinToken {
    /// A token with 256 random bits.
    ///
    /// # Errors
    /// If the system provides no random bytes.
    pub fn random() -> Result<Self, DistributedError> {
        let key = RunKey::random().map_err(DistributedError::io("create a join token"))?;
        Ok(Self(Zeroizing::new(hex::encode(key.expose()))))
    }

    /// Ignores surrounding whitespace.
    ///
    /// # Errors
    /// Unless the token consists of at least 64 hexadecimal digits, and if it repeats a short pattern.
    pub fn parse(text: &str) -> Result<Self, DistributedError> {
        let text = text.trim();
        let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let substrings: BTreeSet<&[u8]> = text.as_bytes().windows(4).collect();

        if !is_hex || text.len() < MIN_TOKEN_DIGITS || substrings.len() < MIN_DISTINCT_SUBSTRINGS {
            return Err(DistributedError::WeakToken(MIN_TOKEN_DIGITS));
        }
        Ok(Self(Zeroizing::new(text.to_owned())))
    }

    /// The secret text, for passing it to an executor.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(…)")
    }
}

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// As PEM.
    certificate: String,
}

impl Authority {
    /// The CA of the driver's port.
    pub(crate) fn of_token(token: &JoinToken) -> Result<Self, DistributedError> {
        let seed = blake3::derive_key("runi 2026-12-30 executor join CA", token.0.as_bytes());
        let der = Zeroizing::new([&ED25519_PREFIX[..], &seed].concat());

        let der = PrivatePkcs8KeyDer::from(der.as_slice());
        Self::new(KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519))
    }

    /// The CA of the shuffle ports.
    pub(crate) fn random() -> Result<Self, DistributedError> {
        Self::new(KeyPair::generate_for(&PKCS_ED25519))
    }

    fn new(key: Result<KeyPair, rcgen::Error>) -> Result<Self, DistributedError> {
        let key = key.map_err(DistributedError::internal(ACTION))?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = common_name("Runi run");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];

        let certificate = parameters.self_signed(&key);
        let certificate = certificate.map_err(DistributedError::internal(ACTION))?;
        Ok(Self {
            certificate: certificate.pem(),
            issuer: Issuer::new(parameters, key),
        })
    }

    /// Issues a certificate with a new key. It does not expire, because its CA ends with the run.
    pub(crate) fn issue(&self, name: &str) -> Result<Credentials, DistributedError> {
        let issue = || {
            let mut parameters = CertificateParams::new([name.to_owned()])?;
            parameters.distinguished_name = common_name(name);
            let key = KeyPair::generate_for(&PKCS_ED25519)?;

            Ok::<_, rcgen::Error>(Credentials {
                authority: self.certificate.clone(),
                certificate: parameters.signed_by(&key, &self.issuer)?.pem(),
                private_key: Zeroizing::new(key.serialize_pem()),
            })
        };
        issue().map_err(DistributedError::internal(ACTION))
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// An identity, and the only CA that it trusts. All fields are PEM.
pub(crate) struct Credentials {
    pub(crate) authority: String,
    pub(crate) certificate: String,
    pub(crate) private_key: Zeroizing<String>,
}

impl Credentials {
    /// Requires a client certificate.
    pub(crate) fn server(&self) -> Result<ServerConfig, DistributedError> {
        let configure = || -> Result<ServerConfig, Box<dyn std::error::Error>> {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_slice(self.authority.as_bytes())?)?;
            let clients =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));

            let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes())?;
            let key = PrivateKeyDer::from_pem_slice(self.private_key.as_bytes())?;
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(clients.build()?)
                .with_single_cert(vec![certificate], key)?;

            config.alpn_protocols = vec![b"h2".to_vec()];
            Ok(config)
        };
        configure().map_err(DistributedError::internal("configure TLS"))
    }

    /// `server` is [`DRIVER`] or [`EXECUTOR`].
    pub(crate) fn client(&self, server: &str) -> ClientTlsConfig {
        let identity = Identity::from_pem(&self.certificate, self.private_key.as_bytes());
        ClientTlsConfig::new()
            .identity(identity)
            .ca_certificate(Certificate::from_pem(&self.authority))
            .domain_name(server)
            .timeout(HANDSHAKE_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_hexadecimal_tokens_without_a_pattern_are_accepted() {
        let random = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
        assert!(JoinToken::parse(random).is_ok());

        for weak in [
            random.chars().skip(1).collect::<String>(),
            "a".repeat(64),
            "it was the best of times, it was the worst of times, it was the age of wisdom".into(),
            "0123456789abcdef".repeat(4),
        ] {
            assert!(JoinToken::parse(&weak).is_err(), "{weak}");
        }
    }
}
