//! The cluster's certificate authority (CA).
//!
//! A node's certificate is an [X.509-SVID] with the ID `spiffe://TRUST_DOMAIN/server/NAME` or
//! `spiffe://TRUST_DOMAIN/agent/NAME`.
//!
//! When the CA rotates, the old one cross-signs the new one. Servers send these certificates in their
//! chain, so a client that still trusts an earlier CA can connect and learn the current one.
//!
//! [X.509-SVID]: https://spiffe.io/docs/latest/spiffe-specs/x509-svid/

use super::{NodePublicKey, generate_key, other};
use chrono::{DateTime, Datelike, Days, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, SerialNumber, date_time_ymd,
};
use runi_api::SERVER_NAME;
use runi_api::v1::Certificate;
use serde::{Deserialize, Serialize};
use std::io;
use uuid::Uuid;

const CA_DAYS: u64 = 3650;
/// The validity of server certificates. They are renewed daily, but open connections keep the old
/// one.
const SERVER_DAYS: u64 = 365;
const AGENT_DAYS: u64 = 30;

/// How many rotations a client can miss. TLS libraries limit the length of a chain.
pub(super) const MAX_CROSS_CERTIFICATES: usize = 5;

/// The role that a node's certificate names.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NodeRole<'h> {
    /// Replicates the cluster state, and also runs an agent. Clients reach it at `hosts`.
    Server { hosts: &'h [String] },
    /// Only executes runs.
    Agent,
}

/// One generation of the CA. All certificates and keys are PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CertificateAuthority {
    trust_domain: String,
    generation: u32,
    pub certificate: String,
    key: String,
    /// Each is signed by the generation before it, newest first.
    cross_certificates: Vec<String>,
}

impl CertificateAuthority {
    /// The CA of a new cluster.
    pub(crate) fn generate() -> io::Result<Self> {
        Self::with_new_key(format!("runi-{}", Uuid::new_v4().simple()), 1)
    }

    fn with_new_key(trust_domain: String, generation: u32) -> io::Result<Self> {
        let key = generate_key()?;
        let mut ca = Self {
            trust_domain,
            generation,
            certificate: String::new(),
            key: key.serialize_pem(),
            cross_certificates: Vec::new(),
        };
        ca.certificate = ca.parameters()?.self_signed(&key).map_err(other)?.pem();
        Ok(ca)
    }

    /// The next generation.
    pub(crate) fn rotated(&self) -> io::Result<Self> {
        let mut next = Self::with_new_key(self.trust_domain.clone(), self.generation + 1)?;
        let key = KeyPair::from_pem(&next.key).map_err(other)?;
        let cross = next.parameters()?.signed_by(&key, &self.issuer()?);

        next.cross_certificates = std::iter::once(cross.map_err(other)?.pem())
            .chain(self.cross_certificates.iter().cloned())
            .take(MAX_CROSS_CERTIFICATES)
            .collect();
        Ok(next)
    }

    pub(crate) fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    /// Certifies the public key of a node.
    pub(crate) fn issue(
        &self,
        name: &str,
        key: &NodePublicKey,
        role: NodeRole<'_>,
    ) -> io::Result<Certificate> {
        let (kind, days, hosts) = match role {
            NodeRole::Server { hosts } => {
                let hosts = [&[SERVER_NAME.to_owned()], hosts].concat();
                ("server", SERVER_DAYS, hosts)
            }
            NodeRole::Agent => ("agent", AGENT_DAYS, Vec::new()),
        };

        let path = format!("/{kind}/{name}");
        let mut parameters = self.common_parameters(name, &path, hosts, days)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];

        let leaf = parameters.signed_by(key, &self.issuer()?).map_err(other)?;
        Ok(Certificate {
            chain: leaf.pem() + &self.cross_certificates.concat(),
            ca_certificate: self.certificate.clone(),
        })
    }

    fn issuer(&self) -> io::Result<Issuer<'static, KeyPair>> {
        let key = KeyPair::from_pem(&self.key).map_err(other)?;
        Ok(Issuer::new(self.parameters()?, key))
    }

    /// Issued certificates name their CA, so its subject must stay the same within a generation.
    fn parameters(&self) -> io::Result<CertificateParams> {
        let name = format!("Runi cluster CA {}", self.generation);
        let mut parameters = self.common_parameters(&name, "", Vec::new(), CA_DAYS)?;
        // The next generations are its intermediates.
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(parameters)
    }

    fn common_parameters(
        &self,
        name: &str,
        spiffe_path: &str,
        hosts: Vec<String>,
        valid_days: u64,
    ) -> io::Result<CertificateParams> {
        let mut parameters = CertificateParams::new(hosts).map_err(other)?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.use_authority_key_identifier_extension = true;

        let id = format!("spiffe://{}{spiffe_path}", self.trust_domain);
        let id = SanType::URI(id.try_into().map_err(other)?);
        parameters.subject_alt_names.push(id);

        // The default derives from the public key, which stays the same in a renewal.
        parameters.serial_number = Some(SerialNumber::from_slice(Uuid::new_v4().as_bytes()));

        let date = |at: DateTime<Utc>| date_time_ymd(at.year(), at.month() as u8, at.day() as u8);
        // Backdate the certificate, so that clock skew cannot lock a node out.
        parameters.not_before = date(DateTime::UNIX_EPOCH);
        parameters.not_after = date(Utc::now() + Days::new(valid_days));
        Ok(parameters)
    }
}
