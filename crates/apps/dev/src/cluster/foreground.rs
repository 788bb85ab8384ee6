//! `twinkeep dev up --foreground`: a cluster that ends with its command, for tests and containers.
//!
//! Nodes always listen on loopback. This process forwards the addresses of `--listen` to the first
//! node without terminating TLS, so a cluster is reachable from outside only while it runs.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use twinkeep_cli_base::system::interrupt::{Interrupts, Stop};
use twinkeep_cli_base::ui::output::{Format, replace, show, shown};

use super::up::{CALLER, progress};
use super::view::Ready;
use super::{Up, console, process, stop_all};
use crate::layout::Layout;

/// The context file for callers that use `--listen`. It is written when the cluster is ready.
const CONTEXT_FILE: &str = "callers/listen.toml";
/// The interval between checks for running nodes, and the pause after a failed accept.
const POLL: Duration = Duration::from_millis(200);

/// Runs the cluster until a signal arrives or no node is left, and then stops it.
pub(super) async fn run(home: &Path, up: Up, format: Format) -> anyhow::Result<()> {
    // Otherwise this command would stop a cluster that is not its own.
    drop(process::lock(home)?);
    ensure!(
        !Layout::load(home)?.as_ref().is_some_and(is_running),
        "--foreground: the cluster in {} is already running; stop it with `twinkeep dev down`, or \
         choose another directory with --home",
        shown(home)
    );
    std::fs::remove_file(home.join(CONTEXT_FILE)).ok();
    let mut interrupts = Interrupts::listen();
    let mut guard = stop_when_killed(home).context("cannot start a shell")?;
    let ended = interrupts.unless(Box::pin(serve(home, up, format))).await;
    if let Some(layout) = Layout::load(home)? {
        console::stop(&layout).await;
        progress(&stop_all(&layout)?);
    }
    guard.kill().and_then(|()| guard.wait())?;
    match ended {
        Err(Stop::Failed(error)) => Err(error),
        Ok(()) | Err(Stop::Signal(_)) => Ok(()),
    }
}

/// Starts a process that stops the cluster once this one is gone, even after SIGKILL. It waits for
/// the end of a pipe that only this process has open.
fn stop_when_killed(home: &Path) -> std::io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", r#"read -r _; exec "$0" dev --home "$1" down"#])
        .arg(std::env::current_exe()?)
        .arg(home)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // A signal to this command's group must not reach it.
        .process_group(0)
        .spawn()
}

async fn serve(home: &Path, up: Up, format: Format) -> anyhow::Result<()> {
    // These come first, so that a new cluster chooses other ports.
    let grpc = bind("--listen", up.listen).await?;
    let https = bind("--listen-https", up.listen_https).await?;
    let (layout, took) = up.start(home).await?;
    let node = layout.nodes().iter().find(|node| !node.witness).context("there is no data node")?;
    if let Some(listener) = https {
        let target =
            node.https_address.context("--listen-https: this cluster has no HTTPS port")?;
        tokio::spawn(forward(listener, target));
    }
    if let Some(listener) = grpc {
        write_context(&layout, listener.local_addr()?.port())?;
        tokio::spawn(forward(listener, node.client_address));
    }
    show(format, &Ready::of(&layout, took))?;
    // `dev add-node` changes the layout, which may be half written at this moment.
    while Layout::open(home).map_or_else(|_| is_running(&layout), |now| is_running(&now)) {
        sleep(POLL).await;
    }
    bail!("all nodes have exited; see {}", process::log_location(&layout, node))
}

fn is_running(layout: &Layout) -> bool {
    layout.nodes().iter().any(|node| process::running(layout, node).is_some())
}

async fn bind(flag: &str, address: Option<SocketAddr>) -> anyhow::Result<Option<TcpListener>> {
    let Some(address) = address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("{flag}: cannot listen on {address}"))?;
    if !address.ip().is_loopback() {
        progress(&format!(
            "warning: other hosts can reach this development cluster on {address}. Its passphrase \
             and credentials are unprotected files, so use it only for tests"
        ));
    }
    Ok(Some(listener))
}

fn write_context(layout: &Layout, port: u16) -> anyhow::Result<()> {
    let host = layout.dns_names().first().map_or("localhost", String::as_str);
    let text = format!(
        "endpoints = [{{ address = \"{host}:{port}\" }}]\nroot = \"endpoint-root.pem\"\n\
         certificate = \"{CALLER}.pem\"\nprivate-key = \"{CALLER}.key\"\n"
    );
    let path = layout.path(CONTEXT_FILE);
    replace(&path, text.as_bytes(), 0o644)?;
    progress(&format!("callers reach {host}:{port} with the context file {}", shown(&path)));
    Ok(())
}

async fn forward(listener: TcpListener, target: SocketAddr) {
    loop {
        match listener.accept().await {
            // A failure closes the caller's connection, as a stopped node would.
            Ok((caller, _)) => drop(tokio::spawn(relay(caller, target))),
            Err(_) => sleep(POLL).await,
        }
    }
}

async fn relay(mut caller: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut node = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut caller, &mut node).await.map(drop)
}
