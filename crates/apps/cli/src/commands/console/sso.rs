//! The options of single sign-on.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_console::sso::{self, Provider, Registration};
use twinkeep_files::input;
use zeroize::Zeroizing;

use crate::ui::output::shown;
use crate::ui::parse::not_empty;

#[derive(Debug, clap::Args)]
pub(super) struct Sso {
    /// Offer single sign-on with this OpenID Connect provider. The cluster must trust it as a JWT
    /// issuer. The redirect URI is --url followed by `/sign-in/callback`.
    #[arg(
        long,
        value_name = "URL",
        value_parser = sso::issuer,
        requires_all = ["listen", "oidc_client_id"]
    )]
    oidc_issuer: Option<String>,
    /// The console's client id at the provider. It must be one of the JWT issuer's audiences.
    #[arg(long, value_name = "ID", value_parser = not_empty, requires = "oidc_issuer")]
    oidc_client_id: Option<String>,
    /// File with the client secret. Omit it for a public client.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    oidc_client_secret_file: Option<PathBuf>,
    /// The provider's CA certificates in PEM. Default: the system's.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    oidc_ca: Option<PathBuf>,
    /// A scope to request besides `openid`, such as `groups`. Can be repeated.
    #[arg(long, value_name = "SCOPE", value_parser = not_empty, requires = "oidc_issuer")]
    oidc_scope: Vec<String>,
}

impl Sso {
    pub(super) fn provider(self) -> anyhow::Result<Option<Provider>> {
        let Some((issuer, client_id)) = self.oidc_issuer.zip(self.oidc_client_id) else {
            return Ok(None);
        };
        let client_secret = self.oidc_client_secret_file.as_deref().map(read).transpose();
        let client_secret = client_secret.context("--oidc-client-secret-file")?;
        let ca_pem = self.oidc_ca.as_deref().map(read).transpose().context("--oidc-ca")?;
        let registration =
            Registration { issuer, client_id, client_secret, scopes: self.oidc_scope };
        Provider::new(registration, &ca_pem.unwrap_or_default()).map(Some).context("--oidc-ca")
    }
}

fn read(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = input::text(path).with_context(|| format!("cannot read {}", shown(path)));
    let text = Zeroizing::new(text?);
    ensure!(!text.trim().is_empty(), "{} is empty", shown(path));
    Ok(text.trim().to_owned().into())
}
