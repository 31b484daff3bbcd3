//! Encrypted connections between agents. Rows travel on them, so they never pass the members.
//!
//! Both ends show the certificate of their machine. They go by its serial number, because a removed machine keeps a certificate with its name.

use crate::identity::{Identity, Owner, SERIAL};
use runi_api::v1::Peer;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// A connection is silent while an executor sorts. Firewalls must not forget it meanwhile.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

fn prepared(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(KEEP_ALIVE)
            .with_interval(KEEP_ALIVE),
    )?;
    Ok(stream)
}

impl Identity {
    /// Connects to another agent.
    ///
    /// # Errors
    /// When it cannot be reached, or another machine answers.
    pub async fn call_agent(&self, peer: &Peer) -> io::Result<client::TlsStream<TcpStream>> {
        let name =
            ServerName::try_from(format!("{}{SERIAL}", peer.serial)).map_err(io::Error::other)?;
        let stream = prepared(TcpStream::connect(&peer.address).await?)?;
        TlsConnector::from(Arc::new(self.client_config()?))
            .connect(name, stream)
            .await
    }

    /// Accepts the connection of another agent. Also returns the serial number of its machine.
    ///
    /// # Errors
    /// When the other end has no certificate of this cluster.
    pub async fn accept_agent(
        &self,
        stream: TcpStream,
    ) -> io::Result<(server::TlsStream<TcpStream>, String)> {
        let stream = TlsAcceptor::from(Arc::new(self.server_config()?))
            .accept(prepared(stream)?)
            .await?;
        match stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first)
            .map(Owner::of)
        {
            Some(Owner {
                machine: Some(_),
                serial,
                ..
            }) => Ok((stream, serial)),
            _ => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the caller is not a machine of this cluster",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::barn::tests::runtime;
    use crate::identity::Authority;
    use tokio::net::TcpListener;

    #[test]
    fn both_agents_prove_who_they_are() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [own, foreign] = directories
            .each_ref()
            .map(|directory| Authority::open(directory.path(), true).unwrap());
        let (host, caller) = (
            own.issue("host", "s1", false, &[]).unwrap(),
            own.issue("caller", "s2", false, &[]).unwrap(),
        );
        let forged = caller.renewed(
            &foreign
                .issue("caller", "s2", false, &[])
                .unwrap()
                .to_certificate(),
        );
        runtime().block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let accept = async || {
                Some(
                    host.accept_agent(listener.accept().await.unwrap().0)
                        .await
                        .ok()?
                        .1,
                )
            };
            for (identity, expected, seen) in [
                (&caller, "s1", Some("s2")),
                (&caller, "s3", None),
                (&forged, "s1", None),
            ] {
                let peer = Peer {
                    address: address.clone(),
                    serial: expected.to_owned(),
                };
                assert_eq!(
                    tokio::join!(identity.call_agent(&peer), accept())
                        .1
                        .as_deref(),
                    seen
                );
            }
            let mut anonymous = caller.client_config().unwrap();
            let empty = rustls::ClientConfig::builder_with_provider(Arc::clone(
                anonymous.crypto_provider(),
            ));
            let empty = empty
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(rustls::RootCertStore::empty());
            anonymous.client_auth_cert_resolver =
                empty.with_no_client_auth().client_auth_cert_resolver;
            let stream = TcpStream::connect(&address).await.unwrap();
            let call = TlsConnector::from(Arc::new(anonymous))
                .connect("s1.serial.runi".try_into().unwrap(), stream);
            let (called, accepted) = tokio::join!(call, accept());
            assert!(called.is_ok() && accepted.is_none());
        });
    }
}
