//! A proxy that connects slices only to the hosts on their herd's allowlist.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, copy_bidirectional};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::task::JoinHandle;

/// Longer than any host name with a port.
const MAX_HOST: u64 = 300;

/// The proxy's Unix socket for one slice. It is closed and removed on drop.
#[derive(Debug)]
pub(crate) struct EgressRelay {
    pub path: PathBuf,
    task: JoinHandle<()>,
}

impl EgressRelay {
    pub(crate) fn start(path: &Path, hosts: Vec<String>) -> io::Result<Self> {
        let _ = std::fs::remove_file(path);
        let listener = UnixListener::bind(path)?;
        let hosts = Arc::new(hosts);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let hosts = Arc::clone(&hosts);
                tokio::spawn(async move {
                    if let Err(error) = connect(stream, &hosts).await {
                        tracing::debug!(%error, "a proxied connection was closed");
                    }
                });
            }
        });
        Ok(Self {
            path: path.to_owned(),
            task,
        })
    }
}

impl Drop for EgressRelay {
    fn drop(&mut self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.path);
    }
}

async fn connect(stream: UnixStream, hosts: &[String]) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut host = String::new();
    (&mut stream).take(MAX_HOST).read_line(&mut host).await?;
    let host = host.trim_end();
    if !hosts.iter().any(|allowed| allowed == host) {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("`{host}` is not in the herd's network allowlist"),
        ));
    }
    let mut outside = TcpStream::connect(host).await?;
    copy_bidirectional(&mut stream, &mut outside)
        .await
        .map(drop)
}
