//! `twinkeep console`.

mod sso;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use twinkeep_cli_base::system::console_socket::{self, Link};
use twinkeep_client::{Builder, Client};
use twinkeep_console::health::Health;
use twinkeep_console::{Clusters, Mode, Origin};
use twinkeep_pki::supplied::SuppliedCertificate;
use twinkeep_sysmem::signal::Signals;

use crate::context::Context;
use crate::context::selection::Selection;
use crate::system::interrupt::Interrupts;
use crate::ui::output::{said, show};

/// Serve the web console.
///
/// By default it listens on loopback, acts as the context's caller, and prints a sign-in link that
/// works once. With --listen it serves a team over TLS, and each user signs in with their own token
/// or by single sign-on.
#[derive(Debug, clap::Args)]
pub(crate) struct Console {
    /// The port on 127.0.0.1. Default: a free one.
    #[arg(long, conflicts_with = "listen")]
    port: Option<u16>,
    /// Serve a team at this address.
    #[arg(
        long,
        value_name = "IP:PORT",
        requires_all = ["url", "tls_certificate", "tls_key"],
        conflicts_with = "socket"
    )]
    listen: Option<SocketAddr>,
    /// The URL that the team opens, such as `https://kms.example.com:8443`. Other host names are
    /// refused.
    #[arg(long, requires = "listen", value_parser = Origin::https)]
    url: Option<Origin>,
    /// The console's certificate chain in PEM, reloaded on SIGHUP.
    #[arg(long, value_name = "FILE", requires = "listen")]
    tls_certificate: Option<PathBuf>,
    /// That certificate's private key in PEM.
    #[arg(long, value_name = "FILE", requires = "listen")]
    tls_key: Option<PathBuf>,
    /// Do not tell the nodes each user's address. VPC checks, policies and audit records then see
    /// the console's address.
    #[arg(long, requires = "listen")]
    no_proxy_protocol: bool,
    #[command(flatten)]
    sso: Box<sso::Sso>,
    /// The socket through which `link` and `stop` reach a console on loopback. Default:
    /// console.sock in the development cluster's directory, or else
    /// ~/.cache/twinkeep/console-CONTEXT.sock.
    #[arg(long, value_name = "FILE", global = true)]
    socket: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print another sign-in link for the running console.
    Link,
    /// Stop the running console and end its sessions.
    Stop,
}

impl Clusters for Selection {
    fn contexts(&self) -> Vec<String> {
        self.names.clone()
    }

    fn builder(&self, context: &str) -> Result<Builder, String> {
        self.client_of(context).map_err(|error| format!("{error:#}"))
    }

    fn health<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<Health, String>> {
        Box::pin(async {
            crate::commands::cluster::overview(client).await.map_err(|error| format!("{error:#}"))
        })
    }
}

async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}; choose another port"))
}

impl Console {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let format = context.format();
        let socket = || match &self.socket {
            Some(path) => Ok(path.clone()),
            None => context.console_socket(),
        };
        match (&self.command, self.listen) {
            (Some(Command::Link), _) => show(format, &console_socket::link(&socket()?).await?),
            (Some(Command::Stop), _) => {
                console_socket::stop(&socket()?).await?;
                said(format, "the console has stopped")
            }
            (None, Some(address)) => self.serve_team(context, address).await,
            (None, None) => {
                // A credential that cannot work is reported here, not in the browser.
                context.client()?;
                let (mut signals, control) =
                    (Interrupts::listen(), console_socket::Socket::bind(socket()?).await?);
                let listener = listen((Ipv4Addr::LOCALHOST, self.port.unwrap_or(0)).into()).await?;
                let origin = Origin::loopback(listener.local_addr()?.port());
                let console = Arc::new(twinkeep_console::Console::new(
                    Mode::Personal,
                    origin,
                    context.selection()?,
                ));
                show(format, &Link { url: console.link() })?;
                tokio::select! {
                    () = Arc::clone(&console).serve(listener, None) => {}
                    () = control.serve(|| console.link()) => {}
                    _ = signals.next() => {}
                }
                Ok(())
            }
        }
    }

    async fn serve_team(self, context: &Context, address: SocketAddr) -> anyhow::Result<()> {
        let given = self.url.zip(self.tls_certificate.zip(self.tls_key));
        let (origin, (chain, key)) =
            given.context("--listen needs --url, --tls-certificate and --tls-key")?;
        let certificate = Arc::new(
            SuppliedCertificate::from_files(chain, key)
                .context("--tls-certificate and --tls-key cannot be used")?,
        );
        let tls = twinkeep_console::tls(certificate.clone())?;
        let stop = [SignalKind::interrupt(), SignalKind::terminate()];
        let mut signals = Signals::unless_ignored(&stop).and(SignalKind::hangup());
        let mode = Mode::Team { proxy_protocol: !self.no_proxy_protocol };
        let console = twinkeep_console::Console::new(mode, origin, context.selection()?);
        let console = Arc::new(console.with_provider(self.sso.provider()?));
        tokio::spawn(Arc::clone(&console).serve(listen(address).await?, Some(tls)));
        show(context.format(), &Link { url: console.link() })?;
        while signals.next().await == SignalKind::hangup() {
            if let Err(error) = certificate.reload().map_err(anyhow::Error::from) {
                eprintln!("twinkeep: the old certificate stays in use: {error:#}");
            }
        }
        Ok(())
    }
}
