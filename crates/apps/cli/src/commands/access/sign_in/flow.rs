//! Takes a person to the provider, with a browser or a device code.

use std::env;
use std::ffi::OsString;
use std::process::{Command, Stdio};

use anyhow::bail;
use twinkeep_oidc::{Device, Loopback, Provider, Tokens};

use super::file::failure;
use crate::ui::exit::Usage;

#[derive(Debug, clap::Args)]
pub(super) struct Flow {
    /// Print a code to enter on another device. This is the default on a host without a display or
    /// $BROWSER.
    #[arg(long, conflicts_with = "proof")]
    device_code: bool,
    /// Use a browser even if none can be started here. It must reach port 8250 of this host, as
    /// with `ssh -L 8250:127.0.0.1:8250`.
    #[arg(long, conflicts_with_all = ["proof", "device_code"])]
    browser: bool,
}

impl Flow {
    /// `any_host` permits a page for device codes that is not on the issuer's host.
    pub(super) async fn run(&self, provider: &Provider, any_host: bool) -> anyhow::Result<Tokens> {
        let (browser, failed) = (browser(), failure("cannot sign in"));
        if self.device_code || browser.is_none() && !self.browser {
            let show = |page: &str, code: &str| eprintln!("Open {page} and enter the code {code}");
            bail!(Usage(match provider.device(any_host, show).await.map_err(failed)? {
                Device::SignedIn(tokens) => return Ok(tokens),
                Device::Unsupported => {
                    "the identity provider has no device codes; pass --browser".to_owned()
                }
                Device::ForeignPage(host) => format!(
                    "the issuer sends you to another host, {host}, and could get your tokens from \
                     there; if your admin confirms both the issuer and this host, pass --client-id"
                ),
            }));
        }
        let open = |page: &str| {
            eprintln!("Sign in with your browser at {page}");
            let Some(program) = browser else { return };
            let mut command = Command::new(program);
            command.arg(page).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            if let Err(error) = command.spawn() {
                eprintln!("twinkeep: warning: cannot start a browser: {error}");
            }
        };
        let listener = Loopback::bind().await?;
        listener.sign_in(provider, open).await.map_err(failed)
    }
}

/// Returns the program that opens a page on this host.
fn browser() -> Option<OsString> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let display = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY"));
    variable("BROWSER").or_else(|| display.map(|_| "xdg-open".into()))
}
