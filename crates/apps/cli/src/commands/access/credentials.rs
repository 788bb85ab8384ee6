//! `twinkeep access`: certificates and bearer tokens.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::credential::Serial;
use twinkeep_files::input;
use twinkeep_pki::{PrivateKey, pem};

use super::Grant;
use super::credential_file::{self, check_writable, write_secret};
use super::defaults::Defaults;
use super::outcome::outcome;
use super::policies::Holder;
use crate::context::Context;
use crate::service::{caller_names, instance_names};
use crate::system::private::{private_folder, write_private};
use crate::ui::duration;
use crate::ui::effect::PendingNodes;
use crate::ui::exit::{Advice, Usage};
use crate::ui::names::Named as _;
use crate::ui::output::{Show, columns, named_file, show, shown, time};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show who you are to the cluster, with your roles, policies and default instances.
    Whoami,
    /// List caller certificates.
    ListCertificates(Filter),
    /// Revoke a caller certificate, and the others in its chain of renewals. This cannot be undone.
    RevokeCertificate {
        /// The certificate's file, or its serial number.
        #[arg(value_name = "FILE|SERIAL")]
        which: String,
        /// Leave the other certificates in its chain of renewals valid.
        #[arg(long)]
        only_this: bool,
        /// Revoke the serial number even if no certificate with it is on record.
        #[arg(long)]
        unrecorded: bool,
    },
    /// Renew your own certificate. Without --out, its file is replaced and its key is kept.
    RenewCertificate {
        /// Write a new key and its certificate to this directory instead.
        #[arg(long, value_name = "FOLDER")]
        out: Option<PathBuf>,
        /// How long it is valid. Default and maximum: that of the current certificate.
        #[arg(long = "ttl", value_name = "DURATION")]
        #[arg(value_parser = certificate_ttl_s)]
        ttl_s: Option<u64>,
    },
    /// Create a bearer token for a caller. It is shown only once.
    CreateToken {
        /// The caller's name. The token has this caller's roles and policies.
        caller: String,
        /// How long it is valid, such as 15m, 12h or 30d; at most 397 days.
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = lifetime)]
        ttl: Duration,
        /// What it is for.
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
        /// Write the token to this file, with mode 0600, instead of showing it. An existing file is
        /// replaced.
        #[arg(short, long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List bearer tokens, without their secrets.
    ListTokens(Filter),
    /// Revoke a bearer token, or a token from a login with its child tokens.
    RevokeToken {
        /// The token's id, which starts with `tok-`.
        token_id: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Filter {
    /// Only this caller's.
    caller: Option<String>,
    /// Include those that have expired.
    #[arg(long)]
    all: bool,
}

/// Reads a certificate's validity in seconds.
pub(super) fn certificate_ttl_s(text: &str) -> Result<u64, &'static str> {
    let seconds = duration::parse(text)?.as_secs();
    (1..=397 * 86_400).contains(&seconds).then_some(seconds).ok_or("must be 1s to 397d")
}

fn lifetime(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text)
        .ok()
        .filter(|time| time.as_secs() > 0)
        .ok_or("write a duration of at least a second, such as 15m, 12h or 30d")
}

impl Command {
    pub(super) async fn run(self, client: &Client, context: &Context) -> anyhow::Result<()> {
        let format = context.format();
        match self {
            Self::Whoami => {
                let caller =
                    client.get_caller_identity(v1::GetCallerIdentityRequest::default()).await?;
                instance_names::load(client, format).await;
                show(format, &Identity::of(caller, context.instance()))
            }
            Self::ListCertificates(filter) => {
                let listed = filter.list(client, v1::CredentialType::Certificate).await?;
                caller_names::show(client, format, listed).await
            }
            Self::ListTokens(filter) => {
                let listed = filter.list(client, v1::CredentialType::Token).await?;
                caller_names::show(client, format, listed).await
            }
            Self::RevokeCertificate { which, only_this, unrecorded } => {
                let request = match which.parse::<Serial>() {
                    Ok(serial) if !Path::new(&which).exists() => v1::RevokeCertificateRequest {
                        serial: serial.to_string(),
                        ..Default::default()
                    },
                    _ => v1::RevokeCertificateRequest {
                        certificate_pem: read_certificates(Path::new(&which)).context(
                            "give a certificate's file, or its serial number of 32 hex digits",
                        )?,
                        ..Default::default()
                    },
                };
                let request = v1::RevokeCertificateRequest { only_this, unrecorded, ..request };
                let response = client.revoke_certificate(request).await?;
                show(format, outcome!(response, Listed::of(response.certificates)))
            }
            Self::RenewCertificate { out, ttl_s } => {
                show(format, &renew(client, context, out, ttl_s.unwrap_or(0)).await?)
            }
            Self::CreateToken { caller, ttl, description, out } => {
                let out = named_file(out.as_deref());
                out.map(check_writable).transpose()?;
                let response = client
                    .create_token(v1::CreateTokenRequest {
                        caller,
                        lifetime_s: ttl.as_secs(),
                        description,
                        ..Default::default()
                    })
                    .await?;
                let credential = View::of(response.credential.unwrap_or_default());
                if let Some(path) = out {
                    write_secret(path, &response.token)
                        .with_context(|| format!("token {} is lost; revoke it", credential.id))?;
                }
                show(
                    format,
                    &Created {
                        credential,
                        token: out.is_none().then_some(response.token),
                        defaults: Defaults::named(client, format, response.default_instance_ids)
                            .await,
                        pending: Some(PendingNodes::of(response.pending_node_ids)),
                        files: Vec::new(),
                    },
                )
            }
            Self::RevokeToken { token_id } => {
                let response = client
                    .revoke_token(v1::RevokeTokenRequest { token_id, ..Default::default() })
                    .await?;
                show(format, outcome!(response, Listed::of(response.credential)))
            }
        }
    }
}

/// Reads only the certificates of a file, which may also hold a private key.
pub(crate) fn read_certificates(path: &Path) -> anyhow::Result<String> {
    let read = || {
        anyhow::Ok(pem::certificates(&pem::read_certificates(&input::pem(
            path,
            input::TEXT_BYTES_MAX,
        )?)?))
    };
    read().with_context(|| format!("cannot read {}", shown(path)))
}

async fn renew(
    client: &Client,
    context: &Context,
    out: Option<PathBuf>,
    lifetime_s: u64,
) -> anyhow::Result<Created> {
    let (certificate, key_file) = context.identity_files()?.ok_or(Usage(
        "only a caller with a certificate can renew it; remove --token-file, or pass --certificate"
            .to_owned(),
    ))?;
    let key = match out {
        Some(_) => PrivateKey::generate().context("cannot generate a key")?,
        None if certificate.canonicalize()? == key_file.canonicalize()? => {
            return Err(Usage(
                "the certificate's file also holds the key; pass --out FOLDER".to_owned(),
            )
            .into());
        }
        None => pem::read_private_key(&input::pem(&key_file, input::SECRET_BYTES_MAX)?)
            .with_context(|| format!("cannot read {}", shown(&key_file)))?,
    };
    // Before the call, so that no certificate is issued that cannot be saved.
    let target = match &out {
        Some(folder) => private_folder(folder).map(|()| folder.clone())?,
        None => credential_file::certificate_target(&certificate)?,
    };
    let csr_pem = pem::certificate_request(&key.certificate_request()?);
    let response = client
        .renew_certificate(v1::RenewCertificateRequest {
            csr_pem,
            lifetime_s,
            ..Default::default()
        })
        .await
        .map_err(|error| match error {
            twinkeep_client::Error::Denied(_) => anyhow::Error::from(error).context(Advice {
                what: "cannot renew the certificate",
                hint: "an admin can replace it with `twinkeep access issue-certificate`",
            }),
            other => other.into(),
        })?;
    if !response.warning.is_empty() {
        eprintln!("twinkeep: warning: {}", crate::ui::output::plain(&response.warning));
    }
    let (credential, chain) =
        (View::of(response.certificate.unwrap_or_default()), response.certificate_chain_pem);
    let files = match out {
        Some(folder) => {
            let [key_file, certificate] =
                ["key", "pem"].map(|ending| folder.join(format!("{}.{ending}", credential.caller)));
            write_private(&key_file, pem::danger_private_key(&key).as_bytes())?;
            write_private(&certificate, chain.as_bytes())?;
            vec![certificate, key_file]
        }
        None => {
            credential_file::write_certificate(&target, &chain)?;
            vec![certificate]
        }
    };
    Ok(Created { credential, token: None, defaults: Defaults::default(), pending: None, files })
}

impl Filter {
    async fn list(self, client: &Client, kind: v1::CredentialType) -> anyhow::Result<Listed> {
        let request = v1::ListCredentialsRequest {
            r#type: kind.into(),
            caller: self.caller.unwrap_or_default(),
            include_expired: self.all,
            page_size: 1000,
            ..Default::default()
        };
        let mut all = client.all_credentials(request).await?;
        all.sort_by(|one, other| {
            (&one.caller, one.created_unix_ms).cmp(&(&other.caller, other.created_unix_ms))
        });
        Ok(Listed::of(all))
    }
}

fn moment(unix_ms: u64) -> Option<String> {
    (unix_ms != 0).then(|| time(unix_ms))
}

#[derive(Serialize)]
struct View {
    id: String,
    caller: String,
    description: String,
    created_by: String,
    created: Option<String>,
    expires: Option<String>,
    revoked: Option<String>,
    renewal_of: String,
    public_key_sha256: String,
    not_renewable: bool,
}

impl View {
    fn of(credential: v1::Credential) -> Self {
        let v1::Credential {
            id,
            caller,
            description,
            created_by,
            created_unix_ms,
            expires_unix_ms,
            revoked_unix_ms,
            renewal_of,
            public_key_sha256,
            not_renewable,
            ..
        } = credential;
        Self {
            id,
            caller,
            description,
            created_by,
            created: moment(created_unix_ms),
            expires: moment(expires_unix_ms),
            revoked: moment(revoked_unix_ms),
            renewal_of,
            public_key_sha256,
            not_renewable,
        }
    }
}

#[derive(Serialize)]
struct Listed {
    credentials: Vec<View>,
}

impl Listed {
    fn of(credentials: impl IntoIterator<Item = v1::Credential>) -> Self {
        Self { credentials: credentials.into_iter().map(View::of).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &View| {
            let note = if one.not_renewable {
                "not renewable".to_owned()
            } else if one.renewal_of.is_empty() {
                one.description.clone()
            } else {
                format!("renewal of {}", one.renewal_of)
            };
            [
                &one.id,
                &caller_names::label(&one.caller),
                one.expires.as_deref().unwrap_or("-"),
                one.revoked.as_deref().unwrap_or("-"),
                &caller_names::label(&one.created_by),
                &note,
            ]
            .map(str::to_owned)
        };
        columns(
            out,
            ["ID", "CALLER", "EXPIRES", "REVOKED", "BY", "NOTE"],
            &self.credentials.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

#[derive(Serialize)]
struct Created {
    credential: View,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    pending: Option<PendingNodes>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<PathBuf>,
}

impl Show for Created {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let View { id, caller, expires, .. } = &self.credential;
        for (label, text) in [
            ("id", Some(id)),
            ("caller", Some(caller)),
            ("expires", expires.as_ref()),
            ("token", self.token.as_ref()),
        ] {
            text.iter().try_for_each(|text| writeln!(out, "{label:12} {text}"))?;
        }
        self.defaults.table(out)?;
        self.pending.iter().try_for_each(|pending| pending.table(out))?;
        self.files.iter().try_for_each(|path| writeln!(out, "written      {}", shown(path)))
    }
}

#[derive(Serialize)]
struct Identity {
    caller: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    display_name: String,
    credential_type: &'static str,
    credential_id: String,
    expires: Option<String>,
    source_address: String,
    grants: Vec<Grant>,
    policies: Vec<Holder>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    groups: Vec<Group>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    issuers_without_groups: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context_instance: Option<String>,
    #[serde(flatten)]
    defaults: Defaults,
}

#[derive(Serialize)]
struct Group {
    name: String,
    grants: Vec<Grant>,
}

impl Identity {
    fn of(response: v1::GetCallerIdentityResponse, context_instance: Option<String>) -> Self {
        let group = |v1::CallerGroup { name, grants }| Group {
            name,
            grants: grants.iter().map(Grant::of).collect(),
        };
        Self {
            groups: response.groups.into_iter().map(group).collect(),
            display_name: response.display_name,
            issuers_without_groups: response.issuers_without_groups,
            caller: response.caller,
            credential_type: v1::CredentialType::name(response.credential_type),
            credential_id: response.credential_id,
            expires: moment(response.expires_unix_ms),
            source_address: response.source_address,
            grants: response.grants.iter().map(Grant::of).collect(),
            policies: response.policies.into_iter().map(Holder::of).collect(),
            context_instance,
            defaults: Defaults::of(response.default_instance_ids),
        }
    }
}

impl Show for Identity {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "caller       {}", self.caller)?;
        if !self.display_name.is_empty() {
            writeln!(out, "name         {}", self.display_name)?;
        }
        writeln!(out, "credential   {} {}", self.credential_type, self.credential_id)?;
        self.expires.iter().try_for_each(|expires| writeln!(out, "expires      {expires}"))?;
        writeln!(out, "address      {}", self.source_address)?;
        self.groups.iter().try_for_each(|group| writeln!(out, "group        {}", group.name))?;
        for issuer in &self.issuers_without_groups {
            let text = "this credential does not list them, so all of their Denies apply";
            writeln!(out, "groups       of {issuer} are unknown: {text}")?;
        }
        for grant in &self.grants {
            let groups = self.groups.iter().filter(|group| group.grants.contains(grant));
            let from: String = groups.map(|group| format!(", from {}", group.name)).collect();
            writeln!(out, "role         {}{from}", grant.describe())?;
        }
        self.policies
            .iter()
            .try_for_each(|policy| writeln!(out, "policy       {}", policy.describe()))?;
        if let Some(name) = &self.context_instance {
            writeln!(out, "instance     {name}: the context's default")?;
        }
        self.defaults.table(out)
    }
}
