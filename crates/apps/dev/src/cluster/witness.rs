//! Checks that a witness has started. It has no API port, so its readiness probe is used.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::process;
use crate::layout::{DevNode, Layout};

/// A witness that still runs after this time may be waiting for its peers, which is no failure.
const START_MAX: Duration = Duration::from_secs(10);
const PROBE_MAX: Duration = Duration::from_secs(1);

/// Waits until a witness is ready, and fails if it exits instead.
pub(super) async fn wait_until_started(layout: &Layout, node: &DevNode) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let is_ready = timeout(PROBE_MAX, is_ready(node.metrics_address)).await;
        process::ensure_running(layout, node)?;
        if matches!(is_ready, Ok(Ok(true))) || began.elapsed() > START_MAX {
            return Ok(());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

async fn is_ready(address: SocketAddr) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut status_line = [0; "HTTP/1.0 200".len()];
    stream.read_exact(&mut status_line).await?;
    Ok(status_line.ends_with(b"200"))
}
