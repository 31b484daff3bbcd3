//! Executors on other agents than that of their run.
//!
//! ```text
//! run ── socket ── its agent ══ TLS ══ other agent ── socket ── executor
//! ```
//!
//! The agent of the run opens one connection to hold an executor. The other agent asks the cluster whether this is allowed, and starts the
//! slice. The slice ends with this connection, so nothing is left if either agent is lost. Each connection of the run to the executor gets
//! a further one between the agents, which pass its bytes on and do not read them.

mod host;
mod remote;
mod strangers;

pub(crate) use host::{Hosted, host};
pub(crate) use remote::Remote;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// After this time without a message, the other agent counts as lost. It is shorter than the cluster waits for an agent, so the executors of a dead
/// agent are gone before their room is given away.
const SILENCE: Duration = Duration::from_secs(30);
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The size of the pieces in which rows are passed on, in bytes.
const BUFFER: usize = 128 << 10;

/// A connection to another agent.
pub trait Link: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Link for T {}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct ExecutorId {
    run: String,
    attempt: u32,
    number: u32,
}

/// The first message of a connection.
#[derive(Serialize, Deserialize)]
enum Hello {
    /// Both ends must be the same version of Runi, because they plan the same text.
    Hold {
        executor: ExecutorId,
        version: String,
    },
    Rows {
        executor: ExecutorId,
    },
}

/// The later messages of a connection that holds an executor.
#[derive(Serialize, Deserialize)]
enum Sign {
    /// The first one says that the executor takes rows.
    Alive,
    /// What the executor has used, once it has ended. It comes before the reason of a failure.
    Used {
        cpu_ms: u64,
        throttled_ms: u64,
        peak_memory: u64,
    },
    Failed(String),
}

/// A message is JSON after its length.
async fn send(
    link: &mut (impl AsyncWrite + Unpin),
    message: &(impl Serialize + Sync),
) -> io::Result<()> {
    let text = serde_json::to_vec(message)?;
    let length = u16::try_from(text.len()).map_err(io::Error::other)?;
    link.write_all(&[&length.to_be_bytes()[..], &text].concat())
        .await?;
    link.flush().await
}

async fn receive<T: DeserializeOwned>(link: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    in_time(async {
        let mut text = vec![0; link.read_u16().await?.into()];
        link.read_exact(&mut text).await?;
        Ok(serde_json::from_slice(&text)?)
    })
    .await
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("it has not answered for {} seconds", SILENCE.as_secs()),
        )
    };
    tokio::time::timeout(SILENCE, work).await.map_err(silent)?
}

/// Ends when the connection is broken.
async fn beat(link: &mut (impl AsyncWrite + Unpin)) {
    while send(link, &Sign::Alive).await.is_ok() {
        tokio::time::sleep(HEARTBEAT).await;
    }
}

/// Passes bytes on in both directions, until both have ended.
async fn bridge(one: impl Link, other: impl Link) {
    let ((from_one, to_one), (from_other, to_other)) =
        (tokio::io::split(one), tokio::io::split(other));
    tokio::join!(pass_on(from_one, to_other), pass_on(from_other, to_one));
}

async fn pass_on(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut from = BufReader::with_capacity(BUFFER, from);
    let passed = tokio::io::copy_buf(&mut from, &mut to).await;
    let _ = to.shutdown().await;
    // An executor can be done before it has all rows. To close a connection with unread bytes would reset it, and its answer could be lost.
    if passed.is_err() {
        let _ = tokio::io::copy_buf(&mut from, &mut tokio::io::sink()).await;
    }
}

#[cfg(unix)]
mod sockets {
    use std::io;
    use std::path::Path;
    pub(super) use tokio::net::UnixListener as Listener;
    use tokio::net::UnixStream;

    pub(super) fn listen(path: &Path) -> io::Result<Listener> {
        Listener::bind(path)
    }

    pub(super) async fn connect(path: &Path) -> io::Result<UnixStream> {
        UnixStream::connect(path).await
    }
}

/// Other systems have no slices for steps.
#[cfg(not(unix))]
mod sockets {
    use std::io;
    use std::path::Path;
    pub(super) use tokio::net::TcpListener as Listener;
    use tokio::net::TcpStream;

    pub(super) fn listen(_: &Path) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) async fn connect(_: &Path) -> io::Result<TcpStream> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
