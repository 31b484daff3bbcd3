//! A socket wrapper that coalesces `CopyData` messages. The server sends one per row, and the
//! driver's per-message overhead exceeds the cost of the bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The maximum size of a message with joined rows.
const SIZE: usize = 64 << 10;

/// The first byte of a message with a row.
const ROW: u8 = b'd';

/// Opens connections. They are encrypted if there are settings for it.
#[derive(Clone)]
pub(super) struct PgConnect(pub(super) Option<MakeRustlsConnect>);

impl MakeTlsConnect<Socket> for PgConnect {
    type Stream = TlsConnection;
    type TlsConnect = ConnectOnce;
    type Error = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Error;

    fn make_tls_connect(&mut self, domain: &str) -> Result<ConnectOnce, Self::Error> {
        let tls = self
            .0
            .as_mut()
            .map(|tls| MakeTlsConnect::<Socket>::make_tls_connect(tls, domain));
        Ok(ConnectOnce(tls.transpose()?))
    }
}

pub(super) struct ConnectOnce(Option<<MakeRustlsConnect as MakeTlsConnect<Socket>>::TlsConnect>);

impl TlsConnect<Socket> for ConnectOnce {
    type Stream = TlsConnection;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TlsConnection>> + Send>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(async move {
            let stream: Box<dyn TlsStream + Send + Unpin> = match self.0 {
                Some(tls) => Box::new(tls.connect(socket).await?),
                None => Box::new(PlainConnection(socket)),
            };
            Ok(TlsConnection {
                stream,
                received: vec![0; SIZE],
                filled: 0,
                rest: 0,
                ready: Vec::with_capacity(SIZE),
                passed: 0,
            })
        })
    }
}

pub(super) struct TlsConnection {
    stream: Box<dyn TlsStream + Send + Unpin>,
    received: Vec<u8>,
    /// The number of bytes in `received`.
    filled: usize,
    /// The number of bytes that are left of a message without a row.
    rest: usize,
    ready: Vec<u8>,
    /// The number of bytes of `ready` that the library has.
    passed: usize,
}

impl TlsConnection {
    /// Moves all complete messages from `received` to `ready`.
    fn join(&mut self) {
        let (mut at, mut joined) = (0, None);
        while let Some(data) = self
            .received
            .get(at..self.filled)
            .filter(|data| !data.is_empty())
        {
            if self.rest > 0 {
                let part = data.get(..self.rest).unwrap_or(data);
                self.ready.extend_from_slice(part);
                self.rest -= part.len();
                at += part.len();
                continue;
            }

            let Some([kind, length @ ..]) = data.first_chunk::<5>() else {
                break;
            };
            let length = u32::from_be_bytes(*length) as usize + 1;
            if *kind != ROW || length > SIZE {
                self.rest = length;
                joined = None;
                continue;
            }

            let Some(row) = data.get(5..length) else {
                break;
            };
            let start = *joined.get_or_insert_with(|| {
                self.ready.extend_from_slice(&[ROW, 0, 0, 0, 0]);
                self.ready.len() - 4
            });
            self.ready.extend_from_slice(row);
            let size = (self.ready.len() - start) as u32;
            self.ready
                .iter_mut()
                .skip(start)
                .zip(size.to_be_bytes())
                .for_each(|(to, byte)| *to = byte);
            at += length;
        }

        self.received.copy_within(at..self.filled, 0);
        self.filled -= at;
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.passed == this.ready.len() {
            this.ready.clear();
            this.passed = 0;
            let mut free = ReadBuf::new(this.received.get_mut(this.filled..).unwrap_or_default());
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut free))?;
            let read = free.filled().len();
            if read == 0 {
                return Poll::Ready(Ok(()));
            }
            this.filled += read;
            this.join();
        }
        let ready = this.ready.get(this.passed..).unwrap_or_default();
        let part = ready.get(..to.remaining()).unwrap_or(ready);
        to.put_slice(part);
        this.passed += part.len();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl TlsStream for TlsConnection {
    fn channel_binding(&self) -> ChannelBinding {
        self.stream.channel_binding()
    }
}

/// A connection without encryption.
struct PlainConnection(Socket);

impl AsyncRead for PlainConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, to)
    }
}

impl AsyncWrite for PlainConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

impl TlsStream for PlainConnection {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}
