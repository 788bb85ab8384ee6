//! The admin socket in a node's data directory.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use twinkeep_files::socket_path::SocketPath;

/// Opens a gRPC channel over the socket.
pub async fn connect(socket: &Path) -> anyhow::Result<Channel> {
    let path = socket.to_owned();
    // The address is not used: the connector goes to the socket.
    Endpoint::from_static("http://local")
        .connect_timeout(Duration::from_secs(5))
        .connect_with_connector(tower::service_fn(move |_| {
            let path = path.clone();
            async move {
                let short = SocketPath::new(&path)?;
                UnixStream::connect(short.as_path()).await.map(TokioIo::new)
            }
        }))
        .await
        .with_context(|| {
            format!(
                "cannot reach the node at {}; check that twinkeepd is running and that you are \
                 running as its user",
                socket.display()
            )
        })
}
