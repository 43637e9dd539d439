//! Replays the bytes that were read from a stream to detect its protocol.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A stream that yields a buffered prefix before reading from the underlying stream.
#[derive(Debug)]
pub struct Prefixed<S> {
    buffered: Vec<u8>,
    inner: S,
}

impl<S: AsyncRead + Unpin> Prefixed<S> {
    /// Reads and buffers `bytes` bytes, or fewer if the stream ends first.
    pub async fn peek(mut inner: S, bytes: u8) -> io::Result<Self> {
        let mut buffered = Vec::new();
        (&mut inner).take(bytes.into()).read_to_end(&mut buffered).await?;
        Ok(Self { buffered, inner })
    }

    /// Returns the buffered bytes that have not been consumed yet.
    pub fn buffered(&self) -> &[u8] {
        &self.buffered
    }
}

impl<S: Connected> Connected for Prefixed<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let given = self.buffered.len().min(buf.remaining());
        if given > 0 {
            buf.put_slice(&self.buffered[..given]);
            self.buffered.drain(..given);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
