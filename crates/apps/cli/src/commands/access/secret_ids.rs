//! `twinkeep access secret-id`.

use std::io::{self, Write};
use std::num::NonZeroU32;
use std::path::PathBuf;

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::credential_file::{check_writable, read_secret, write_secret};
use super::login_roles::Which;
use super::outcome::{Deleted, outcome};
use crate::ui::duration::seconds;
use crate::ui::effect::PendingNodes;
use crate::ui::output::{Format, Show, columns, named_file, show, time};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a secret id for an AppRole. It is shown only once.
    Create(Create),
    /// List a role's secret ids, without their secrets.
    List(Which),
    /// Revoke a secret id, and end its tokens.
    Revoke {
        #[command(flatten)]
        role: Which,
        /// Its accessor, which starts with `sid-`.
        accessor: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    role: Which,
    /// How long it is valid. Default and maximum: the role's --secret-id-ttl.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    ttl: Option<u32>,
    /// How many logins it allows. Default and maximum: the role's --secret-id-uses.
    #[arg(long, value_name = "N")]
    uses: Option<NonZeroU32>,
    /// Accept it only from this address range. Can be repeated.
    #[arg(long = "cidr", value_name = "CIDR")]
    cidrs: Vec<String>,
    /// What it is for.
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// Use the secret id in this file instead of generating one; `-` reads standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    from_file: Option<PathBuf>,
    /// Write it to this file, with mode 0600, instead of showing it. An existing file is replaced.
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Create(create) => show(format, &create.run(client).await?),
            Self::List(role) => {
                let mut request = v1::ListSecretIdsRequest {
                    role: Some(role.wire()),
                    page_size: 1000,
                    ..Default::default()
                };
                let mut secret_ids = Vec::new();
                loop {
                    let page = client.list_secret_ids(request.clone()).await?;
                    secret_ids.extend(page.secret_ids.into_iter().map(View::of));
                    if page.next_page_token.is_empty() {
                        return show(format, &Listed { secret_ids });
                    }
                    request.page_token = page.next_page_token;
                }
            }
            Self::Revoke { role, accessor } => {
                let deleted = accessor.clone();
                let request = v1::RevokeSecretIdRequest {
                    role: Some(role.wire()),
                    accessor,
                    ..Default::default()
                };
                let response = client.revoke_secret_id(request).await?;
                show(format, outcome!(response, Deleted { deleted }))
            }
        }
    }
}

impl Create {
    async fn run(self, client: &Client) -> anyhow::Result<Created> {
        let out = named_file(self.out.as_deref());
        out.map(check_writable).transpose()?;
        let request = v1::CreateSecretIdRequest {
            role: Some(self.role.wire()),
            secret_id: read_secret(self.from_file.as_deref())?,
            ttl_s: self.ttl.unwrap_or(0),
            uses: self.uses.map_or(0, u32::from),
            cidrs: self.cidrs,
            description: self.description,
            ..Default::default()
        };
        let response = client.create_secret_id(request).await?;
        let details = View::of(response.details.unwrap_or_default());
        if let Some(path) = out {
            write_secret(path, &response.secret_id)
                .with_context(|| format!("secret id {} is lost; revoke it", details.accessor))?;
        }
        let secret_id = (out.is_none() && self.from_file.is_none()).then_some(response.secret_id);
        Ok(Created { details, secret_id, pending: PendingNodes::of(response.pending_node_ids) })
    }
}

#[derive(Serialize)]
struct View {
    accessor: String,
    created: String,
    expires: Option<String>,
    uses_left: Option<u32>,
    cidrs: Vec<String>,
    description: String,
}

impl View {
    fn of(secret: v1::SecretId) -> Self {
        let v1::SecretId {
            accessor,
            created_unix_ms,
            expires_unix_ms,
            uses_left,
            cidrs,
            description,
        } = secret;
        let expires = (expires_unix_ms != 0).then(|| time(expires_unix_ms));
        Self { accessor, created: time(created_unix_ms), expires, uses_left, cidrs, description }
    }

    fn row(&self) -> [String; 5] {
        let uses = self.uses_left.map_or_else(|| "unlimited".to_owned(), |uses| uses.to_string());
        [
            &self.accessor,
            self.expires.as_deref().unwrap_or("never"),
            &uses,
            &self.cidrs.join(", "),
            &self.description,
        ]
        .map(str::to_owned)
    }
}

#[derive(Serialize)]
struct Created {
    #[serde(flatten)]
    details: View,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_id: Option<String>,
    #[serde(flatten)]
    pending: PendingNodes,
}

impl Show for Created {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        for (label, text) in ["accessor", "expires", "uses"].into_iter().zip(self.details.row()) {
            writeln!(out, "{label:12} {text}")?;
        }
        self.secret_id.iter().try_for_each(|text| writeln!(out, "secret id    {text}"))?;
        self.pending.table(out)
    }
}

#[derive(Serialize)]
struct Listed {
    secret_ids: Vec<View>,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.secret_ids.iter().map(View::row).collect();
        columns(out, ["ACCESSOR", "EXPIRES", "USES LEFT", "CIDRS", "NOTE"], &rows)
    }
}
