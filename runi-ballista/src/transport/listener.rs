//! Accepts TLS connections, and limits what unauthenticated clients can occupy.
//!
//! tonic starts any number of handshakes, so silent clients could use up all file descriptors. A
//! limit alone would let them lock out everyone else. So a new connection always gets its handshake,
//! and displaces an earlier one if necessary.

use crate::credentials::HANDSHAKE_TIMEOUT;
use rustls::ServerConfig;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The limit of concurrent handshakes. Authenticated connections do not count.
const MAX_HANDSHAKES: usize = 128;

/// Without a free file descriptor, an immediate retry would only spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

pub(super) struct TlsListener {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    /// Includes the tasks that were aborted, until they have closed their connections.
    tasks: JoinSet<Option<TlsStream<TcpStream>>>,
    /// Oldest first.
    handshakes: Vec<Handshake>,
}

struct Handshake {
    client: IpAddr,
    task: AbortHandle,
}

impl TlsListener {
    pub(super) fn new(listener: TcpListener, config: ServerConfig) -> Self {
        Self {
            listener,
            acceptor: TlsAcceptor::from(Arc::new(config)),
            tasks: JoinSet::new(),
            handshakes: Vec::new(),
        }
    }

    /// The next connection whose handshake has succeeded.
    pub(super) async fn accept(&mut self) -> TlsStream<TcpStream> {
        loop {
            let has_room = self.tasks.len() <= MAX_HANDSHAKES;
            let accepted = tokio::select! {
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(Some(connection)) => return connection,
                    Ok(None) | Err(_) => continue,
                },
                accepted = self.listener.accept(), if has_room => accepted,
            };

            match accepted {
                Ok((connection, client)) => self.start_handshake(connection, client.ip()),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    fn start_handshake(&mut self, connection: TcpStream, client: IpAddr) {
        // If this fails, the connection is only slower.
        let _ = connection.set_nodelay(true);
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(connection));
        let task = self.tasks.spawn(async move { handshake.await.ok()?.ok() });

        self.handshakes.retain(|it| !it.task.is_finished());
        self.handshakes.push(Handshake { client, task });
        if self.handshakes.len() <= MAX_HANDSHAKES {
            return;
        }

        let clients: Vec<IpAddr> = self.handshakes.iter().map(|it| it.client).collect();
        if let Some(index) = oldest_of_busiest(&clients) {
            self.handshakes.remove(index).task.abort();
        }
    }
}

/// The first position of the most frequent address. A flood thus displaces its own connections.
fn oldest_of_busiest(clients: &[IpAddr]) -> Option<usize> {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for client in clients {
        *counts.entry(*client).or_default() += 1;
    }

    let most = counts.values().max();
    clients.iter().position(|client| counts.get(client) == most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_does_not_displace_the_handshakes_of_other_addresses() {
        let [peer, flood] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));

        assert_eq!(oldest_of_busiest(&[peer, flood, flood]), Some(1));
        assert_eq!(oldest_of_busiest(&[flood, peer]), Some(0));
    }
}
