//! The commands for AccessKeys.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::defaults::Defaults;
use crate::service::caller_names;
use crate::ui::effect::{Effect, PendingNodes, durable};
use crate::ui::exit::Usage;
use crate::ui::names::Named as _;
use crate::ui::output::{Format, Show, columns, is_stream, plain, replace, show, shown, time};

const NO_KEY: &str = "the response has no AccessKey";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create an AccessKey, with which a caller signs requests to the XKS proxy or Alibaba's
    /// OpenAPI. Its secret is shown only once.
    #[command(name = "create-access-key")]
    Create {
        /// The caller's name. The AccessKey has this caller's roles.
        caller: String,
        /// Write the secret to this new file, with mode 0600, instead of showing it.
        #[arg(short = 'o', long = "out", value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// List AccessKeys, without their secrets.
    #[command(name = "list-access-keys")]
    ListKeys {
        /// Only this caller's.
        caller: Option<String>,
    },
    /// Revoke an AccessKey.
    #[command(name = "revoke-access-key")]
    RevokeKey {
        /// The AccessKey's id.
        access_key_id: String,
    },
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let changed = match self {
            Self::Create { caller, secret_file } => {
                if let Some(path) = secret_file.as_ref().filter(|path| !is_stream(path)) {
                    if path.exists() {
                        return Err(
                            Usage(format!("{} exists; choose another file", shown(path))).into()
                        );
                    }
                    // The secret cannot be fetched again, so the file is tested first.
                    replace(path, b"", 0o600)?;
                    std::fs::remove_file(path)?;
                }
                let response = client
                    .create_access_key(v1::CreateAccessKeyRequest { caller, ..Default::default() })
                    .await?;
                let (access_key, secret) =
                    (View::of(response.access_key.context(NO_KEY)?), response.secret_access_key);
                if let Some(path) = &secret_file {
                    replace(path, format!("{secret}\n").as_bytes(), 0o600).with_context(|| {
                        format!("the secret of {} is lost; revoke it", access_key.access_key_id)
                    })?;
                }
                Changed {
                    access_key,
                    secret_access_key: secret_file.is_none().then_some(secret),
                    defaults: Defaults::of(response.default_instance_ids),
                    pending: Some(PendingNodes::of(response.pending_node_ids)),
                    effect: None,
                    durability: v1::Durability::name(response.durability),
                }
            }
            Self::ListKeys { caller } => {
                let response = client
                    .list_access_keys(v1::ListAccessKeysRequest {
                        caller: caller.unwrap_or_default(),
                        ..Default::default()
                    })
                    .await?;
                let access_keys = response.access_keys.into_iter().map(View::of).collect();
                return caller_names::show(client, format, Listed { access_keys }).await;
            }
            Self::RevokeKey { access_key_id } => {
                let response = client
                    .revoke_access_key(v1::RevokeAccessKeyRequest {
                        access_key_id,
                        ..Default::default()
                    })
                    .await?;
                Changed {
                    access_key: View::of(response.access_key.context(NO_KEY)?),
                    secret_access_key: None,
                    defaults: Defaults::default(),
                    pending: None,
                    effect: Some(Effect::of(response.effective_everywhere, response.pending_in)),
                    durability: v1::Durability::name(response.durability),
                }
            }
        };
        show(format, &changed)
    }
}

#[derive(Serialize)]
struct View {
    access_key_id: String,
    caller: String,
    created_by: String,
    created: String,
    revoked: Option<String>,
}

impl View {
    fn of(key: v1::AccessKey) -> Self {
        let v1::AccessKey { access_key_id, caller, created_by, created_unix_ms, revoked_unix_ms } =
            key;
        Self {
            access_key_id,
            caller,
            created_by,
            created: time(created_unix_ms),
            revoked: (revoked_unix_ms != 0).then(|| time(revoked_unix_ms)),
        }
    }
}

#[derive(Serialize)]
struct Changed {
    access_key: View,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_access_key: Option<String>,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    pending: Option<PendingNodes>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    effect: Option<Effect>,
    durability: &'static str,
}

impl Show for Changed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let View { access_key_id, caller, revoked, .. } = &self.access_key;
        for (label, text) in [
            ("AccessKey", Some(access_key_id)),
            ("caller", Some(caller)),
            ("secret", self.secret_access_key.as_ref()),
            ("revoked", revoked.as_ref()),
        ] {
            text.iter().try_for_each(|text| writeln!(out, "{label:12} {}", plain(text)))?;
        }
        self.defaults.table(out)?;
        self.pending.iter().try_for_each(|pending| pending.table(out))?;
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, Some(self.durability))
    }
}

#[derive(Serialize)]
struct Listed {
    access_keys: Vec<View>,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |key: &View| {
            [
                &key.access_key_id,
                &caller_names::label(&key.caller),
                &key.created,
                &caller_names::label(&key.created_by),
                key.revoked.as_deref().unwrap_or("-"),
            ]
            .map(str::to_owned)
        };
        columns(
            out,
            ["ACCESSKEY", "CALLER", "CREATED", "BY", "REVOKED"],
            &self.access_keys.iter().map(row).collect::<Vec<_>>(),
        )
    }
}
