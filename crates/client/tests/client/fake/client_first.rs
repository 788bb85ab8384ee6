//! A server connection that sends nothing until the client has sent data, as some proxies do.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use twinkeep_net::server::{ConnectInfo, TlsConnection};

/// Buffers writes until the first read.
pub(super) struct ClientFirst {
    connection: TlsConnection,
    held: Vec<u8>,
    waits_for_client: bool,
}

impl ClientFirst {
    pub(super) fn new(connection: TlsConnection, waits_for_client: bool) -> Self {
        Self { connection, held: Vec::new(), waits_for_client }
    }

    fn poll_write_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.waits_for_client && !self.held.is_empty() {
            let written = ready!(Pin::new(&mut self.connection).poll_write(cx, &self.held))?;
            self.held.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl Connected for ClientFirst {
    type ConnectInfo = ConnectInfo;

    fn connect_info(&self) -> ConnectInfo {
        self.connection.connect_info()
    }
}

impl AsyncRead for ClientFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.connection).poll_read(cx, buffer))?;
        self.waits_for_client = false;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientFirst {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.waits_for_client {
            self.held.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_write_held(cx))?;
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_held(cx))?;
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_held(cx))?;
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}
