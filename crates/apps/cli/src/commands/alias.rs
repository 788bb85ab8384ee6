//! `twinkeep alias …`.

use std::io::{self, Write};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::v1;

use crate::context::Context;
use crate::ui::effect::{Effect, durable, effect};
use crate::ui::names::Named as _;
use crate::ui::output::{Show, columns, show, time};

/// Create and manage aliases: names that work wherever a key id does.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Alias {
    /// Create an alias for a key.
    Create(Target),
    /// Point an alias at another key of the same instance.
    Update(Target),
    /// Delete an alias. Its key keeps working, and a Deny on the alias still applies to the key.
    Delete {
        /// `NAME` or `alias/NAME`, or `INSTANCE/alias/NAME` if several instances have the name.
        alias: String,
    },
    /// Remove a key's former alias, so that a Deny on that name no longer applies to the key.
    Forget(Target),
    /// List the aliases of an instance or key.
    List {
        /// The instance's id or name; default: your default instance.
        #[arg(long, default_value = "", hide_default_value = true)]
        instance: String,
        /// Only aliases of this key.
        #[arg(long, default_value = "", hide_default_value = true, conflicts_with = "instance")]
        key: String,
    },
}

/// An alias and its key.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Up to 255 letters, digits, `-`, `_`, `.` and `/`, with or without `alias/`.
    /// `INSTANCE/alias/NAME` requires the key to be in that instance.
    alias: String,
    /// The key's id or alias.
    #[arg(long)]
    key: String,
}

impl Alias {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        let (alias, effect, durability) = match self {
            Self::Create(Target { alias, key: key_id }) => {
                let response = client
                    .create_alias(v1::CreateAliasRequest { alias, key_id, ..Default::default() })
                    .await?;
                (response.alias, effect!(response), response.durability)
            }
            Self::Update(Target { alias, key: key_id }) => {
                let response = client
                    .update_alias(v1::UpdateAliasRequest { alias, key_id, ..Default::default() })
                    .await?;
                (response.alias, effect!(response), response.durability)
            }
            Self::Delete { alias } => {
                let response = client
                    .delete_alias(v1::DeleteAliasRequest {
                        alias: alias.clone(),
                        ..Default::default()
                    })
                    .await?;
                let message = format!("deleted {alias}, which pointed at {}", response.key_id);
                return show(format, &Deleted { message, effect: effect!(response) });
            }
            Self::Forget(Target { alias, key: key_id }) => {
                let request =
                    v1::ForgetAliasRequest { alias: alias.clone(), key_id, ..Default::default() };
                let response = client.forget_alias(request).await?;
                let message = format!("{alias} is no longer a former alias of {}", response.key_id);
                return show(format, &Deleted { message, effect: effect!(response) });
            }
            Self::List { instance: instance_id, key: key_id } => {
                let mut request =
                    v1::ListAliasesRequest { instance_id, key_id, ..Default::default() };
                let mut aliases = Vec::new();
                loop {
                    let page = client.list_aliases(request.clone()).await?;
                    aliases.extend(page.aliases.into_iter().map(View::of));
                    if page.next_page_token.is_empty() {
                        return show(format, &Aliases { aliases, effect: None, durability: None });
                    }
                    request.page_token = page.next_page_token;
                }
            }
        };
        let aliases = vec![View::of(alias.context("the response has no alias")?)];
        show(
            format,
            &Aliases {
                aliases,
                effect: Some(effect),
                durability: Some(v1::Durability::name(durability)),
            },
        )
    }
}

#[derive(Debug, Serialize)]
struct Aliases {
    aliases: Vec<View>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    effect: Option<Effect>,
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct View {
    alias: String,
    key_id: String,
    instance_id: String,
    created: String,
    updated: String,
}

impl View {
    fn of(
        v1::Alias { alias, instance_id, key_id, created_unix_ms, updated_unix_ms }: v1::Alias,
    ) -> Self {
        Self {
            alias,
            key_id,
            instance_id,
            created: time(created_unix_ms),
            updated: time(updated_unix_ms),
        }
    }
}

impl Show for Aliases {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |view: &View| [view.alias.clone(), view.key_id.clone(), view.updated.clone()];
        columns(
            out,
            ["ALIAS", "KEY", "UPDATED"],
            &self.aliases.iter().map(row).collect::<Vec<_>>(),
        )?;
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, self.durability)
    }
}

#[derive(Debug, Serialize)]
struct Deleted {
    message: String,
    #[serde(flatten)]
    effect: Effect,
}

impl Show for Deleted {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.message)?;
        self.effect.table(out)
    }
}
