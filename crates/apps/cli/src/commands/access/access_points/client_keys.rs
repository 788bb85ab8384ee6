//! The commands for client keys.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_crypto::random;
use twinkeep_files::input;
use zeroize::Zeroizing;

use super::outcome::{Deleted, outcome};
use crate::commands::access::defaults::Defaults;
use crate::service::caller_names;
use crate::system::private::{private_folder, write_private};
use crate::ui::effect::{PendingNodes, durable};
use crate::ui::names::Named as _;
use crate::ui::output::{Format, Show, columns, plain, show, shown, time};
use crate::ui::parse::expiry_ms;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a client key, and write the files that Alibaba Cloud's SDKs read.
    #[command(name = "create-client-key")]
    Create(Create),
    /// Delete a client key. Its signatures are no longer accepted.
    #[command(name = "delete-client-key")]
    Delete {
        /// The client key's id, which starts with `KAAP.`.
        client_key_id: String,
    },
    /// List client keys, including expired ones.
    #[command(name = "list-client-keys")]
    List {
        /// Only this access point's.
        access_point: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// The access point's name.
    access_point: String,
    /// The directory for `clientKey_ID.json` and `clientKey_ID_Password.txt`.
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// Encrypt the key with the password in this file instead of generating one.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// When it becomes valid, such as `1d` or `2030-01-31T00:00:00Z`. Default: now.
    #[arg(long, value_name = "WHEN", value_parser = time_ms)]
    not_before: Option<u64>,
    /// When it expires, such as `365d` or `2030-01-31T00:00:00Z`. Default: after 5 years.
    #[arg(long, value_name = "WHEN", value_parser = time_ms)]
    expires: Option<u64>,
}

fn time_ms(text: &str) -> Result<u64, &'static str> {
    expiry_ms(text)
        .ok()
        .filter(|ms| *ms != 0)
        .ok_or("give a duration such as 90d, or a time such as 2030-01-31T00:00:00Z")
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Create(create) => show(format, &create.run(client).await?),
            Self::Delete { client_key_id } => {
                let deleted = client_key_id.clone();
                let request = v1::DeleteClientKeyRequest { client_key_id, ..Default::default() };
                let response = client.delete_client_key(request).await?;
                show(format, outcome!(response, Deleted { deleted }))
            }
            Self::List { access_point } => {
                let access_point = access_point.unwrap_or_default();
                let request = v1::ListClientKeysRequest { access_point, ..Default::default() };
                let keys = client.all_client_keys(request).await?;
                let client_keys = keys.into_iter().map(View::of).collect();
                caller_names::show(client, format, Listed { client_keys }).await
            }
        }
    }
}

impl Create {
    async fn run(self, client: &Client) -> anyhow::Result<Created> {
        let password = self.password()?;
        // The private key cannot be fetched again, so the directory is tested first.
        private_folder(&self.out)?;
        tempfile::tempfile_in(&self.out)
            .with_context(|| format!("cannot write to {}", shown(&self.out)))?;
        let request = v1::CreateClientKeyRequest {
            access_point: self.access_point,
            password: password.to_string(),
            not_before_unix_ms: self.not_before.unwrap_or(0),
            not_after_unix_ms: self.expires.unwrap_or(0),
            ..Default::default()
        };
        let response = client.create_client_key(request).await?;
        let client_key = View::of(response.client_key.context("the response has no client key")?);
        let id = &client_key.client_key_id;
        let write = |suffix: &str, text: &str| {
            let path = self.out.join(format!("clientKey_{id}{suffix}"));
            write_private(&path, text.as_bytes())
                .map(|()| shown(&path))
                .with_context(|| format!("the private key of {id} is lost; delete the client key"))
        };
        let file =
            serde_json::json!({"KeyId": id, "PrivateKeyData": STANDARD.encode(&response.pkcs12)});
        Ok(Created {
            client_key_file: write(".json", &format!("{file:#}\n"))?,
            password_file: match &self.password_file {
                Some(path) => shown(path),
                // No line ending: some SDKs would take it as part of the password.
                None => write("_Password.txt", &password)?,
            },
            client_key,
            defaults: Defaults::of(response.default_instance_ids),
            pending: PendingNodes::of(response.pending_node_ids),
            durability: v1::Durability::name(response.durability),
        })
    }

    fn password(&self) -> anyhow::Result<Zeroizing<String>> {
        Ok(Zeroizing::new(match &self.password_file {
            Some(path) => {
                let text = input::secret(path)
                    .with_context(|| format!("--password-file: cannot read {}", shown(path)))?;
                text.trim().to_owned()
            }
            // The prefix supplies the two required character classes.
            None => format!("Tk{}", hex::encode(random::bytes(16)?)),
        }))
    }
}

#[derive(Serialize)]
struct View {
    client_key_id: String,
    access_point: String,
    created_by: String,
    created: String,
    not_before: String,
    expires: String,
}

impl View {
    fn of(key: v1::ClientKey) -> Self {
        Self {
            client_key_id: key.client_key_id,
            access_point: key.access_point,
            created_by: key.created_by,
            created: time(key.created_unix_ms),
            not_before: time(key.not_before_unix_ms),
            expires: time(key.not_after_unix_ms),
        }
    }
}

#[derive(Serialize)]
struct Created {
    client_key: View,
    client_key_file: String,
    password_file: String,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(flatten)]
    pending: PendingNodes,
    durability: &'static str,
}

impl Show for Created {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        for (label, text) in [
            ("client key", &self.client_key.client_key_id),
            ("access point", &self.client_key.access_point),
            ("expires", &self.client_key.expires),
            ("key file", &self.client_key_file),
            ("password in", &self.password_file),
        ] {
            writeln!(out, "{label:12} {}", plain(text))?;
        }
        self.defaults.table(out)?;
        self.pending.table(out)?;
        durable(out, Some(self.durability))
    }
}

#[derive(Serialize)]
struct Listed {
    client_keys: Vec<View>,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |key: &View| {
            let created_by = caller_names::label(&key.created_by);
            [&key.client_key_id, &key.access_point, &key.not_before, &key.expires, &created_by]
                .map(String::clone)
        };
        let rows: Vec<_> = self.client_keys.iter().map(row).collect();
        columns(out, ["CLIENT KEY", "ACCESS POINT", "VALID FROM", "EXPIRES", "CREATED BY"], &rows)
    }
}
