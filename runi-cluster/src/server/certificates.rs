//! Keeps the certificates of a server current, without a restart: its own after a key rotation, and
//! the operator's when their files change.

use super::cluster::Cluster;
use crate::membership::error::NodeError;
use crate::membership::local_node::{CA_FILE, store_certificate};
use crate::membership::registry::NODES;
use crate::store::BarnError;
use crate::store::tls::{CertificateAuthority, NodePublicKey, NodeRole, is_expired, server_config};
use crate::util::DAY;
use runi_api::SERVER_NAME;
use runi_api::v1::Certificate;
use runi_model::lock;
use rustls::ServerConfig;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often the operator's files and the registered servers are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A certificate that the operator provides, such as from cert-manager or SPIRE. Both files are PEM.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    pub chain: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// A hash of both files.
    fn digest(&self) -> Option<blake3::Hash> {
        let (chain, key) = (
            std::fs::read(&self.chain).ok()?,
            std::fs::read(&self.key).ok()?,
        );
        Some(blake3::hash(&[chain, key].concat()))
    }

    fn is_expired(&self) -> bool {
        std::fs::read(&self.chain).is_ok_and(|chain| is_expired(&chain))
    }

    fn load(&self) -> Result<Arc<ServerConfig>, NodeError> {
        let failed = |path: &PathBuf| {
            let path = path.clone();
            |source| NodeError::Certificate { path, source }
        };
        let chain = std::fs::read(&self.chain).map_err(failed(&self.chain))?;
        let key = std::fs::read(&self.key).map_err(failed(&self.key))?;
        let config = server_config(&chain, &key, false).map_err(failed(&self.chain))?;
        Ok(Arc::new(config))
    }
}

/// What a server's own certificate states.
pub(super) struct CertificateSubject {
    name: String,
    key: NodePublicKey,
    hosts: Vec<String>,
}

impl CertificateSubject {
    /// `addresses` are those at which clients reach the server, as `host:port` or as URLs.
    pub(super) fn new<'a>(
        name: &str,
        key: &NodePublicKey,
        addresses: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let host = |address: &String| {
            let url = format!("https://{}", address.trim_start_matches("https://"));
            let url = url::Url::parse(&url).ok()?;
            Some(url.host_str()?.trim_matches(['[', ']']).to_owned())
        };
        let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);

        Self {
            name: name.to_owned(),
            key: key.clone(),
            hosts: addresses
                .into_iter()
                .filter_map(host)
                .chain(local)
                .collect(),
        }
    }

    pub(super) fn certify(&self, ca: &CertificateAuthority) -> io::Result<Certificate> {
        let hosts = &self.hosts;
        ca.issue(&self.name, &self.key, NodeRole::Server { hosts })
    }
}

/// The TLS configurations with the server's own certificate.
#[derive(Clone)]
struct OwnConfigs {
    mutual: Arc<ServerConfig>,
    public: Arc<ServerConfig>,
}

/// Chooses the TLS configuration of each connection.
pub(super) struct ServerCertificates {
    cluster: Cluster,
    directory: PathBuf,
    subject: CertificateSubject,
    own: Mutex<Option<OwnConfigs>>,
    operator: Option<(CertificateFiles, Mutex<Arc<ServerConfig>>)>,
}

impl ServerCertificates {
    pub(super) fn new(
        cluster: Cluster,
        directory: PathBuf,
        subject: CertificateSubject,
        files: Option<CertificateFiles>,
    ) -> Result<Self, NodeError> {
        let operator = match files {
            Some(files) => {
                let config = files.load()?;
                Some((files, Mutex::new(config)))
            }
            None => None,
        };
        let certificates = Self {
            cluster,
            directory,
            subject,
            own: Mutex::default(),
            operator,
        };

        certificates.own_configs()?;
        certificates.trust_registered_servers()?;
        Ok(certificates)
    }

    /// Nodes and Runi's own clients ask for [`SERVER_NAME`], and verify the cluster's CA. All others
    /// get the operator's certificate, if there is one.
    pub(super) fn config_for(&self, name: Option<&str>) -> Result<Arc<ServerConfig>, BarnError> {
        Ok(match &self.operator {
            _ if name == Some(SERVER_NAME) => self.own_configs()?.mutual,
            Some((_, config)) => Arc::clone(&lock(config)),
            None => self.own_configs()?.public,
        })
    }

    /// Renews the server's certificate daily, after a clock jump, and as soon as the CA has rotated:
    /// a client that has learned the new CA rejects the old certificate.
    fn own_configs(&self) -> Result<OwnConfigs, BarnError> {
        let identity = &self.cluster.identity;
        let mut own = lock(&self.own);
        let keyring = self.cluster.vault.keyring()?;

        let is_current = identity.since().elapsed().is_ok_and(|age| age < DAY)
            && identity.ca_certificate() == keyring.ca.certificate;
        if let Some(configs) = own.as_ref().filter(|_| is_current) {
            return Ok(configs.clone());
        }

        let certificate = self.subject.certify(&keyring.ca)?;
        self.store(&certificate);
        identity.install(certificate)?;
        let configs = OwnConfigs {
            mutual: Arc::new(identity.mutual_tls_config()?),
            public: Arc::new(identity.public_tls_config()?),
        };
        Ok(own.insert(configs).clone())
    }

    /// Only `runi cluster leave` and operators read these files, so a full disk must not stop the
    /// server.
    fn store(&self, certificate: &Certificate) {
        let stored = std::fs::read_to_string(self.directory.join(CA_FILE)).ok();
        if let Err(error) = store_certificate(&self.directory, certificate)
            && stored.as_ref() != Some(&certificate.ca_certificate)
        {
            tracing::warn!(%error, "cannot store the certificate of the new CA");
        }
    }

    fn trust_registered_servers(&self) -> Result<(), BarnError> {
        let servers = self.cluster.membership.server_records()?.into_values();
        let keys = servers.map(|node| node.public_key).collect();
        self.cluster.identity.set_server_keys(keys);
        Ok(())
    }

    /// Follows the registered servers, the CA and the operator's files. Never returns.
    pub(super) async fn keep_current(self: Arc<Self>) {
        let barn = &self.cluster.barn;
        let (mut seen, mut loaded, mut was_expired) = (0, None, false);

        loop {
            let revision = *barn.revisions().borrow();
            let mut followed = self.own_configs().map(drop);
            if NODES.changed_since(barn, seen) {
                followed = followed.and(self.trust_registered_servers());
            }
            match followed {
                Ok(()) => seen = revision,
                Err(error) => tracing::warn!(%error, "cannot renew this server's certificate"),
            }

            // The two files are not replaced together, so a mismatch keeps the last valid pair.
            if let Some((files, config)) = &self.operator
                && let Some(digest) = files.digest().filter(|digest| Some(*digest) != loaded)
            {
                loaded = Some(digest);
                match files.load() {
                    Ok(new) => *lock(config) = new,
                    Err(error) => tracing::warn!(target: "runi::waiting", "{error}"),
                }
            }

            if let Some((files, _)) = &self.operator {
                let is_expired = files.is_expired();
                if is_expired && !was_expired {
                    tracing::warn!(
                        target: "runi::waiting",
                        "the certificate in `{}` has expired, so clients will reject it; replace \
                         the file, which needs no restart",
                        files.chain.display()
                    );
                }
                was_expired = is_expired;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
