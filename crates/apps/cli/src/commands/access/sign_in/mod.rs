//! People's sign-in at an identity provider (ADR 128), and `twinkeep token`.

mod file;
mod flow;
mod target;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use serde::Serialize;
use twinkeep_client::contexts::is_sign_in;
use twinkeep_client::{Error, v1};
use twinkeep_ops::caller_files::not_built;

use self::file::{Lock, Session, SignIn, failure};
use self::flow::Flow;
use self::target::Target;
use super::credential_file::read_secret;
use super::credentials::read_certificates;
use crate::context::file::{Config, builder};
use crate::context::{Context, Endpoint};
use crate::system::private::private_folder;
use crate::ui::exit::{Advice, Usage};
use crate::ui::output::{Show, plain, said, show, time};
use crate::ui::parse::not_empty;

#[derive(Debug, clap::Args)]
pub(super) struct AtProvider {
    /// A node or load balancer of the cluster; the default port is 7100. The new context is named
    /// after it, unless you pass --context. Default: sign in again in the current context.
    #[arg(value_name = "ADDRESS", value_parser = target::address, conflicts_with = "proof")]
    addresses: Vec<Endpoint>,
    #[command(flatten)]
    flow: Flow,
    /// The JWT issuer to sign in at, if the cluster offers several.
    #[arg(long, value_name = "NAME", value_parser = not_empty, conflicts_with = "proof")]
    issuer: Option<String>,
    /// Sign in only with this client of the provider. It is required if your context of another
    /// cluster uses the same client, if the client has changed, or if the page for a device code
    /// is not on the issuer's host.
    #[arg(long, value_name = "ID", value_parser = not_empty, conflicts_with = "proof")]
    client_id: Option<String>,
    /// The provider's CA certificates in PEM. Default: those of the last sign-in, or the system's.
    #[arg(long, value_name = "FILE", conflicts_with = "proof")]
    oidc_ca: Option<PathBuf>,
}

impl AtProvider {
    pub(super) async fn run(mut self, context: &Context) -> anyhow::Result<()> {
        let ca_pem = self.oidc_ca.as_deref().map(read_certificates).transpose()?;
        let mut target = Target::select(context, std::mem::take(&mut self.addresses))?;
        super::login::check_used(context, &target.path)?;
        let connect = |builder: twinkeep_client::Builder| {
            builder.build().map_err(|error| not_built(error, Path::new("")))
        };
        let offered = connect(builder(target.config.clone()))?.sign_in_issuers().await?;
        let mut sign_in = self.choose(offered, &target)?;
        sign_in.ca_pem = ca_pem.unwrap_or(sign_in.ca_pem);
        let (issuer, client_id) = (plain(&sign_in.issuer), plain(&sign_in.client_id));
        eprintln!("The cluster signs you in at {issuer}, with the client {client_id}.");

        let (provider, any_host) = (sign_in.provider()?, self.client_id.is_some());
        let session = Session::new(&Box::pin(self.flow.run(&provider, any_host)).await?);
        let client = connect(builder(target.config.clone()).token(&session.id_token))?;
        let identity = client.get_caller_identity(Default::default()).await?;
        target.add_nodes(&client).await;
        let signed_in = SignedIn {
            caller: identity.caller,
            display_name: identity.display_name,
            context: target.name.clone(),
            expires: session.refresh_token.is_none().then(|| time(identity.expires_unix_ms)),
        };
        sign_in.session = Some(session);
        let folder = target.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        folder.map(private_folder).transpose()?;
        let old = SignIn::read(&target.path).ok().and_then(|old| old.session);
        sign_in.write(&Lock::take(&target.path).await?)?;
        // Revoking it earlier could lose a working sign-in, and now could end the new one too.
        if old.is_some_and(|old| old.refresh_token.is_some()) {
            eprintln!(
                "Your last sign-in is replaced, but not revoked. If it may have been copied, end \
                 your sessions at the provider."
            );
        }
        target.save(context)?;
        show(context.format(), &signed_in)
    }

    /// Picks one of the cluster's issuers. The cluster gets the ID token, so it must not name the
    /// client of another cluster unnoticed.
    fn choose(&self, mut offered: Vec<v1::JwtIssuer>, target: &Target) -> anyhow::Result<SignIn> {
        let problem = "the cluster offers no sign-in; an admin can add one with `twinkeep access \
                       put-jwt-issuer --login-client-id`";
        ensure!(!offered.is_empty(), Error::Precondition(problem.into()));
        let names = offered.iter().map(|one| plain(&one.name)).collect::<Vec<_>>().join(", ");
        offered.retain(|one| self.issuer.as_ref().is_none_or(|name| *name == one.name));
        let Ok([v1::JwtIssuer { issuer, login_client: Some(client), .. }]) =
            <[_; 1]>::try_from(offered)
        else {
            bail!(Usage(format!("pass --issuer with one of: {names}")));
        };
        let v1::LoginClient { client_id, scopes, public_secret } = client;
        let old = SignIn::read(&target.path).ok();
        let ca_pem = old.as_ref().map(|old| old.ca_pem.clone()).unwrap_or_default();
        let new = SignIn { issuer, client_id, scopes, public_secret, ca_pem, session: None };
        let doubt = match (&self.client_id, target.other_cluster_with(&new)) {
            (Some(wanted), _) if *wanted == new.client_id => return Ok(new),
            (Some(_), _) => "you named another client".to_owned(),
            (None, Some(other)) => format!("it could then act as you in your context {other}"),
            _ if old.is_some_and(|it| it.issuer != new.issuer || it.client_id != new.client_id) => {
                "your last sign-in used another".to_owned()
            }
            (None, None) => return Ok(new),
        };
        bail!(Usage(format!(
            "the cluster asks for a token of the client {} at {}, but {doubt}; if your admin \
             confirms this client, pass it with --client-id",
            plain(&new.client_id),
            plain(&new.issuer)
        )))
    }
}

/// Revokes the refresh token of a sign-in, and removes its tokens.
pub(super) async fn logout(context: &Context, path: &Path) -> anyhow::Result<()> {
    let lock = Lock::take(path).await?;
    let mut sign_in = SignIn::read(path)?;
    let Some(session) = sign_in.session.take() else {
        return said(context.format(), "you are not signed in");
    };
    let revoked = match &session.refresh_token {
        Some(token) => sign_in.provider()?.revoke(token).await,
        None => Ok(true),
    };
    // The tokens stay stored if repeating the command can help.
    if let Err(error @ twinkeep_oidc::Error::Failed(_)) = revoked {
        return Err(failure("cannot revoke the refresh token, so you are still signed in")(error));
    }
    sign_in.write(&lock)?;
    let what = "your tokens are removed from this machine, but the provider did not revoke them";
    let hint = "if they may have been copied, end your sessions at the provider";
    if !revoked.context(Advice { what, hint })? {
        eprintln!(
            "twinkeep: warning: this provider cannot revoke a refresh token; if it may have been \
             copied, end your sessions at the provider"
        );
    }
    let until = time(session.expires_unix.saturating_mul(1000));
    said(context.format(), format!("signed out; a copy of the ID token is valid until {until}"))
}

/// Prints the bearer token that commands would call with.
pub(crate) async fn token(context: &Context) -> anyhow::Result<()> {
    // The client libraries name the file, and must not depend on the contexts.
    let Config { token_file, .. } = match context.given() {
        given if given.token_file.is_some() => given,
        _ => context.effective()?,
    };
    let problem = "the context has no token; sign in with `twinkeep login ADDRESS`";
    let path = token_file.with_context(|| Usage(problem.to_owned()))?;
    let printed = if is_sign_in(&path) {
        let session = SignIn::current(&path).await?;
        let expires_in_s = Some(u32::try_from(session.seconds_left()).unwrap_or(u32::MAX));
        Printed { token: session.id_token, expires_in_s }
    } else {
        Printed { token: read_secret(Some(&path))?, expires_in_s: None }
    };
    show(context.format(), &printed)
}

#[derive(Serialize)]
struct Printed {
    token: String,
    expires_in_s: Option<u32>,
}

impl Show for Printed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", plain(&self.token))
    }
}

#[derive(Serialize)]
struct SignedIn {
    caller: String,
    display_name: String,
    context: String,
    /// Set if the provider gave no refresh token.
    expires: Option<String>,
}

impl Show for SignedIn {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "caller       {}", plain(&self.caller))?;
        if !self.display_name.is_empty() {
            writeln!(out, "name         {}", plain(&self.display_name))?;
        }
        writeln!(out, "context      {}", self.context)?;
        self.expires.iter().try_for_each(|time| {
            writeln!(out, "expires      {time}, because the provider gave no refresh token")
        })
    }
}
