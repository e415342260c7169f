//! A connection with its authenticated caller, which tonic adds to each request.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A connection and its caller. A service finds the caller by `request.extensions().get::<P>()`.
#[derive(Debug)]
pub struct CallerConnection<T, P> {
    io: T,
    caller: P,
}

impl<T, P> CallerConnection<T, P> {
    /// Combines a connection with its caller.
    pub fn new(io: T, caller: P) -> Self {
        Self { io, caller }
    }

    /// The connection.
    pub fn io_mut(&mut self) -> &mut T {
        &mut self.io
    }

    /// The caller.
    pub fn caller(&self) -> &P {
        &self.caller
    }
}

impl<T, P: Clone + Send + Sync + 'static> Connected for CallerConnection<T, P> {
    type ConnectInfo = P;

    fn connect_info(&self) -> P {
        self.caller.clone()
    }
}

impl<T: AsyncRead + Unpin, P: Unpin> AsyncRead for CallerConnection<T, P> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin, P: Unpin> AsyncWrite for CallerConnection<T, P> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
