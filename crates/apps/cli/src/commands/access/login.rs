//! `twinkeep login`, `twinkeep logout`, and the other commands on the caller's own token.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::bail;
use serde::Serialize;
use twinkeep_client::contexts::is_sign_in;
use twinkeep_client::v1::RenewalOutcome as Outcome;
use twinkeep_client::{Client, Error, v1};

use super::credential_file::{check_writable, read_secret, write_secret};
use super::outcome::outcome;
use super::sign_in;
use crate::commands::context::edit::Edit;
use crate::context::file::Config;
use crate::context::{Context, Source};
use crate::ui::duration::seconds;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, named_file, plain, show, shown, time};
use crate::ui::parse::not_empty;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("proof"))]
#[command(group = clap::ArgGroup::new("for_role")
    .args(["secret_id_file", "jwt_file", "mount", "instance", "cluster_wide", "out"])
    .multiple(true)
    .requires("proof"))]
pub(crate) struct Login {
    #[command(flatten)]
    at_provider: sign_in::AtProvider,
    /// The role id of an AppRole.
    #[arg(long, group = "proof", requires = "secret_id_file")]
    role_id: Option<String>,
    /// File with one of its secret ids; `-` reads standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "role")]
    secret_id_file: Option<PathBuf>,
    /// The name of a role that accepts JWTs.
    #[arg(long, value_name = "NAME", group = "proof", requires = "jwt_file")]
    role: Option<String>,
    /// File with the JWT; `-` reads standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "role_id")]
    jwt_file: Option<PathBuf>,
    /// The role's mount. Default: approle or jwt.
    #[arg(long, value_parser = not_empty)]
    mount: Option<String>,
    #[command(flatten)]
    scope: crate::commands::scope::Scope,
    /// Write the token to this file, with mode 0600, instead of storing it in the context.
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Login {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        if self.role_id.is_none() && self.role.is_none() {
            return Box::pin(self.at_provider.run(context)).await;
        }
        let (name, path) = match self.out {
            Some(path) => (None, path),
            None => {
                let name = token_context(context)?;
                let path = context.file_path()?.with_extension(format!("{name}.token"));
                check_used(context, &path)?;
                (Some(name), path)
            }
        };
        let out = named_file(Some(&path));
        out.map(check_writable).transpose()?;
        let proof = self
            .secret_id_file
            .as_ref()
            .or(self.jwt_file.as_ref())
            .and_then(|file| file.canonicalize().ok());
        if proof.is_some() && proof == path.canonicalize().ok() {
            return Err(Usage(
                "the token would replace the file that you sign in with; pass another --out"
                    .to_owned(),
            )
            .into());
        }
        let request = v1::LoginRequest {
            instance_id: self.scope.instance().to_owned(),
            mount: self.mount.unwrap_or_default(),
            role_id: self.role_id.unwrap_or_default(),
            secret_id: read_secret(self.secret_id_file.as_deref())?,
            role: self.role.unwrap_or_default(),
            jwt: read_secret(self.jwt_file.as_deref())?,
            ..Default::default()
        };
        let response = context.anonymous_client()?.login(request).await?;
        let view = View::of(response.details).with_token(response.token, out)?;
        if let Some(name) = name {
            let mut edit = Edit::open(&context.file_path()?)?;
            edit.set(&name, &Config { token_file: Some(path), ..Config::default() })?;
            edit.save()?;
        }
        show(context.format(), &view)
    }
}

/// Refuses to store a token that commands would not use.
pub(super) fn check_used(context: &Context, path: &Path) -> anyhow::Result<()> {
    let stored = Config { token_file: Some(path.to_owned()), ..Config::default() };
    if context.selector().with_environment_token(stored).token_file.as_deref() != Some(path) {
        bail!(Usage(
            "$TWINKEEP_TOKEN_FILE would override the new token; unset it, or for a role pass --out \
             \"$TWINKEEP_TOKEN_FILE\""
                .to_owned()
        ));
    }
    Ok(())
}

/// Returns the current context, unless a token would replace its certificate.
fn token_context(context: &Context) -> anyhow::Result<String> {
    match context.load(None)? {
        (Some(Source::Named(name)), Config { certificate: None, .. }) => Ok(name),
        _ => Err(Usage(
            "the token needs a context without a certificate; create one with `twinkeep context \
             set NAME --endpoint ADDRESS:PORT --root FILE`, or pass --out FILE"
                .to_owned(),
        )
        .into()),
    }
}

/// Revokes the token of the call.
pub(crate) async fn logout(context: &Context) -> anyhow::Result<()> {
    if let Some(path) = context.effective()?.token_file.filter(|path| is_sign_in(path)) {
        return Box::pin(sign_in::logout(context, &path)).await;
    }
    let client = context.client()?;
    // A stored token may be shared with applications.
    let token = client.get_caller_identity(Default::default()).await?.login_token;
    let problem = "only a token from a login can sign out; an admin revokes a stored one with \
                   `twinkeep access revoke-token`";
    let revoked = token.ok_or_else(|| Usage(problem.to_owned()))?.id;
    let response = client.revoke_own_token(Default::default()).await?;
    show(context.format(), outcome!(response, Revoked { revoked }))
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Extend your short-lived token as far as its role allows, and show when it expires. Fails
    /// if the token needs an extension and gets none.
    RenewToken {
        /// How long it should be valid from now. Default: as long as at first.
        #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
        ttl: Option<u32>,
    },
    /// Create a token that has the access of yours, and is valid only as long as yours.
    CreateChildToken {
        /// How long it is valid. It cannot be renewed beyond that.
        #[arg(
            long,
            value_name = "DURATION",
            default_value = "1h",
            value_parser = seconds(1..=u32::MAX)
        )]
        ttl: u32,
        /// Write the token to this file, with mode 0600, instead of showing it. An existing file is
        /// replaced.
        #[arg(short, long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let view = match self {
            Self::RenewToken { ttl } => {
                let request =
                    v1::RenewOwnTokenRequest { ttl_s: ttl.unwrap_or(0), ..Default::default() };
                let renewed = client.renew_own_token(request).await?;
                let outcome = renewed.outcome();
                let view = View::of(renewed.details);
                let problem = format!("{}. It expires at {}", renewed.warning, view.expires);
                match outcome {
                    Outcome::Final | Outcome::NoRoom => bail!(Error::Precondition(problem.into())),
                    Outcome::TryAgain => bail!(problem),
                    _ if renewed.warning.is_empty() => {}
                    _ => eprintln!("twinkeep: warning: {}", plain(&renewed.warning)),
                }
                let is_known = outcome != Outcome::Unspecified;
                View { extended: is_known.then_some(outcome == Outcome::Extended), ..view }
            }
            Self::CreateChildToken { ttl, out } => {
                let request = v1::CreateChildTokenRequest {
                    ttl_s: ttl,
                    max_ttl_s: ttl,
                    ..Default::default()
                };
                let response = client.create_child_token(request).await?;
                View::of(response.details).with_token(response.token, named_file(out.as_deref()))?
            }
        };
        show(format, &view)
    }
}

#[derive(Serialize)]
struct View {
    id: String,
    caller: String,
    expires: String,
    renewable_until: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extended: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
}

impl View {
    fn of(details: Option<v1::LoginToken>) -> Self {
        let v1::LoginToken { id, caller, expires_unix_ms, max_expires_unix_ms: max_ms, .. } =
            details.unwrap_or_default();
        Self {
            id,
            caller,
            expires: time(expires_unix_ms),
            renewable_until: (max_ms != 0).then(|| time(max_ms)),
            extended: None,
            token: None,
            file: None,
        }
    }

    /// Writes the token to a file, or else adds it to the output.
    fn with_token(self, token: String, out: Option<&Path>) -> anyhow::Result<Self> {
        out.map(|path| write_secret(path, &token)).transpose()?;
        Ok(Self { token: out.is_none().then_some(token), file: out.map(Path::to_owned), ..self })
    }
}

impl Show for View {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        for (label, text) in
            [("id", &self.id), ("caller", &self.caller), ("expires", &self.expires)]
        {
            writeln!(out, "{label:12} {text}")?;
        }
        self.renewable_until
            .iter()
            .try_for_each(|time| writeln!(out, "renewable    until {time}"))?;
        self.token.iter().try_for_each(|token| writeln!(out, "token        {token}"))?;
        self.file.iter().try_for_each(|path| writeln!(out, "written      {}", shown(path)))
    }
}

#[derive(Serialize)]
struct Revoked {
    revoked: String,
}

impl Show for Revoked {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "revoked      {}", self.revoked)
    }
}
